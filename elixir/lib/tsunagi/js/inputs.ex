defmodule Tsunagi.JS.Inputs do
  @moduledoc false

  # A call's stream arguments. The caller enumerates them one item at a time, as JavaScript demands more.

  alias Tsunagi.JS.Arguments

  # Maps an argument's index to its outstanding demand and its continuation.
  @type t :: %{non_neg_integer => {integer, function}}

  @doc "Converts the arguments for JavaScript, and returns the stream arguments separately."
  @spec split([term]) :: {[term], t}
  def split(args) do
    if Enum.any?(args, &stream?/1) do
      args = Enum.with_index(args)

      inputs = for {arg, index} <- args, stream?(arg), into: %{}, do: {index, {0, &start(arg, &1)}}
      {for({arg, index} <- args, do: if(stream?(arg), do: {:stream, index}, else: Arguments.to_js(arg))), inputs}
    else
      {Arguments.to_js(args), %{}}
    end
  end

  defp start(_stream, {:halt, items}), do: {:halted, items}

  # The items are collected, because a stream need not suspend after each: `Stream.take/2` halts with its last item.
  # They are converted here, so that the stream cleans up after itself if that fails.
  defp start(stream, command), do: Enumerable.reduce(stream, command, &{:suspend, [Arguments.to_js(&1) | &2]})

  defp stream?(%module{}), do: module in [Stream, File.Stream, IO.Stream]
  defp stream?(arg), do: is_function(arg, 2)

  @doc "Records JavaScript's demand for `count` more items. A count of 0 halts the stream."
  @spec want(t, non_neg_integer, non_neg_integer) :: t
  def want(inputs, index, count) do
    case inputs do
      %{^index => _} when count == 0 ->
        resume(inputs, index, :halt)
        Map.delete(inputs, index)

      %{^index => {wanted, continue}} ->
        %{inputs | index => {wanted + count, continue}}

      _ ->
        inputs
    end
  end

  @spec wanted?(t) :: boolean
  def wanted?(inputs), do: Enum.any?(inputs, fn {_, {wanted, _}} -> wanted > 0 end)

  @doc "Advances a stream with outstanding demand, and returns the messages for JavaScript."
  @spec next(t) :: {t, [{:item, non_neg_integer, term} | {:last, non_neg_integer}]}
  def next(inputs) do
    {index, {wanted, _}} = Enum.find(inputs, fn {_, {wanted, _}} -> wanted > 0 end)
    step = resume(inputs, index, :cont)
    items = for item <- Enum.reverse(elem(step, 1)), do: {:item, index, item}

    case step do
      {:suspended, _, continue} -> {%{inputs | index => {wanted - length(items), continue}}, items}
      _ -> {Map.delete(inputs, index), items ++ [{:last, index}]}
    end
  end

  @doc "Halts the streams. `want/3` and `next/1` do this themselves before they raise."
  @spec close(t) :: :ok
  def close(inputs), do: Enum.each(inputs, fn {_, {_, continue}} -> continue.({:halt, []}) end)

  defp resume(inputs, index, command) do
    elem(inputs[index], 1).({command, []})
  catch
    kind, reason ->
      close(Map.delete(inputs, index))
      :erlang.raise(kind, reason, __STACKTRACE__)
  end
end
