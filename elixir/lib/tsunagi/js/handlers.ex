defmodule Tsunagi.JS.Handlers do
  @moduledoc false

  # Runs the Elixir functions that JavaScript can call. Each call runs in its own process, linked to the pool.

  require Logger

  alias Tsunagi.JS.Arguments

  @type t :: %{String.t() => function}

  @doc "Validates and normalizes a pool's `:handlers` option."
  @spec new(Enumerable.t()) :: t
  def new(handlers) do
    Map.new(handlers, fn {name, handler} ->
      is_function(handler) ||
        raise ArgumentError, "handlers: #{inspect(name)} should be a function, but is #{inspect(handler)}"

      {to_string(name), handler}
    end)
  end

  @doc """
  Runs a handler in a linked process, which sends `{:handled, pid, reply}` back to the current process. `caller` is the
  process whose JavaScript call invoked the handler.
  """
  @spec start(t, binary, pid | nil) :: pid
  def start(handlers, call, caller) do
    pool = self()

    spawn_link(fn ->
      # As in a `Task`, this lets tests find the caller's mocks and database connections.
      Process.put(:"$callers", callers(caller))
      send(pool, {:handled, self(), run(handlers, call)})
    end)
  end

  defp callers(pid) when is_pid(pid) and node(pid) == node() do
    with {:dictionary, dictionary} <- Process.info(pid, :dictionary),
         do: [pid | Keyword.get(dictionary, :"$callers", [])],
         else: (_ -> [])
  end

  defp callers(_), do: []

  defp run(handlers, call) do
    {name, args} = :erlang.binary_to_term(call, [:safe])

    case handlers do
      %{^name => handler} -> {true, handler |> apply(args) |> Arguments.to_js()}
      _ -> failure("ReferenceError", "#{name} is not one of the handlers of the pool")
    end
  catch
    # Log the failure, because JavaScript might not await the result.
    kind, reason ->
      Logger.error("a handler for JavaScript failed: #{Exception.format(kind, reason, own(__STACKTRACE__))}")
      describe(kind, reason, own(__STACKTRACE__))
  end

  defp describe(:error, reason, stack) do
    error = Exception.normalize(:error, reason, stack)
    failure(inspect(error.__struct__), Exception.message(error), Exception.format_stacktrace(stack))
  end

  defp describe(kind, reason, stack),
    do: failure("Error", Exception.format_banner(kind, reason), Exception.format_stacktrace(stack))

  @doc "Builds the reply that JavaScript receives when a handler fails."
  @spec failure(String.t(), String.t(), String.t()) :: tuple
  def failure(name, message, stack \\ ""), do: {false, name, message, stack}

  defp own(stacktrace), do: Enum.reject(stacktrace, &(elem(&1, 0) == __MODULE__))
end
