defmodule Tsunagi.JS.Error do
  @moduledoc """
  A failed JavaScript call. `reason` is one of:

    * `:thrown` - the function threw, or its promise was rejected. `name`, `message`, `stack`, `code` (such as
      `"ENOENT"`) and `cause` come from the JavaScript error. `cause` is a nested `Tsunagi.JS.Error` or any other value.
    * `:timeout` - no result arrived in time. The function may still be running, and its result will be discarded.
    * `:overloaded` - the queue is full. The function did not run.
    * `:exited` - the Node.js process exited during the call.

  If source maps are available, `stack` refers to locations in your original source files.
  """

  defexception [:reason, :message, :name, :stack, :code, :cause]

  @type t :: %__MODULE__{
          reason: :thrown | :timeout | :overloaded | :exited,
          message: String.t(),
          name: String.t() | nil,
          stack: String.t() | nil,
          code: String.t() | number | nil,
          cause: t | term
        }

  # Decodes the value that a function returned or threw.
  @doc false
  @spec decode(binary) :: {:ok, term} | :done | {:error, t}
  def decode(answer) do
    result = :erlang.binary_to_term(answer, [:safe])
    if is_tuple(result) and elem(result, 0) == :error, do: {:error, thrown(result)}, else: result
  end

  defp thrown({:error, name, message, stack, {code, cause}}) do
    cause =
      case cause do
        nil -> nil
        {:value, value} -> value
        error -> thrown(error)
      end

    %__MODULE__{reason: :thrown, name: name, message: message, stack: stack, code: code, cause: cause}
  end

  @impl true
  def message(%{stack: stack}) when is_binary(stack) and stack != "",
    do: stack |> String.split("\n") |> Enum.map_join("\n", &entry/1)

  def message(%{message: message}), do: message

  @frame ~r/^\s+at (?:(?:async )?(?:(?:Module|Object)\.)?(.+) \()?(?:async )?(file:\/\/)?(\/.+):(\d+):\d+\)?$/

  # Formats a stack frame as Elixir does: relative file path, line number and function.
  defp entry(line) do
    case Regex.run(@frame, line) do
      [_, function, url, file, line] ->
        file = if url == "", do: file, else: URI.decode(file)
        "    at #{Path.relative_to_cwd(file)}:#{line}#{if function != "", do: ": #{function}"}"

      nil ->
        line
    end
  end
end
