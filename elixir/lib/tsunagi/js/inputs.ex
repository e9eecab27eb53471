defmodule Tsunagi.JS.Inputs do
  @moduledoc false

  # A call's stream arguments. The caller enumerates them one item at a time, as JavaScript demands more.

  alias Tsunagi.JS.Arguments

  # Maps an argument's index to its outstanding demand and its continuation.
  @type t :: %{non_neg_integer => {non_neg_integer, function}}

  @doc "Converts the arguments for JavaScript, and returns the stream arguments separately."
  @spec split([term]) :: {[term], t}
  def split(args) do
    if Enum.any?(args, &stream?/1) do
      args = Enum.with_index(args)

      inputs =
        for {arg, index} <- args,
            stream?(arg),
            into: %{},
            do: {index, {0, &Enumerable.reduce(arg, &1, fn item, _ -> {:suspend, item} end)}}

      {for({arg, index} <- args, do: if(stream?(arg), do: {:stream, index}, else: Arguments.to_js(arg))), inputs}
    else
      {Arguments.to_js(args), %{}}
    end
  end

  defp stream?(%module{}), do: module in [Stream, File.Stream, IO.Stream]
  defp stream?(arg), do: is_function(arg, 2)

  @doc "Records JavaScript's demand for `count` more items. A count of 0 halts the stream."
  @spec want(t, non_neg_integer, non_neg_integer) :: t
  def want(inputs, index, count) do
    case inputs do
      %{^index => {_, continue}} when count == 0 ->
        continue.({:halt, nil})
        Map.delete(inputs, index)

      %{^index => {wanted, continue}} ->
        %{inputs | index => {wanted + count, continue}}

      _ ->
        inputs
    end
  end

  @doc "Takes the next item from a stream with outstanding demand. Returns `nil` if no stream has any demand."
  @spec next(t) :: {t, {:item, non_neg_integer, term} | {:last, non_neg_integer}} | nil
  def next(inputs) do
    with {index, {wanted, continue}} <- Enum.find(inputs, fn {_, {wanted, _}} -> wanted > 0 end) do
      case continue.({:cont, nil}) do
        {:suspended, item, continue} ->
          {%{inputs | index => {wanted - 1, continue}}, {:item, index, Arguments.to_js(item)}}

        _ ->
          {Map.delete(inputs, index), {:last, index}}
      end
    end
  end

  @spec close(t) :: :ok
  def close(inputs), do: Enum.each(inputs, fn {_, {_, continue}} -> continue.({:halt, nil}) end)
end
