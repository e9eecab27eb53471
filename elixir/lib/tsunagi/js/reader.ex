defmodule Tsunagi.JS.Reader do
  @moduledoc false

  # The caller's side of calls that return a stream or take stream arguments. The calling process enumerates both.

  alias Tsunagi.JS.{Error, Inputs, Pool, Telemetry}

  # `alias` receives the pool's messages and doubles as its monitor reference. `call` is nil when there is nothing to
  # cancel. `error` is stored and raised on the next step, because `close/1` would not see it otherwise.
  defstruct [:pool, :alias, :call, :timeout, :span, :error, inputs: %{}]

  @spec stream(GenServer.server(), term, binary, Inputs.t(), timeout) :: Enumerable.t()
  def stream(pool, function, frame, inputs, timeout) do
    Stream.resource(fn -> open(pool, function, frame, inputs, timeout) end, &next/1, &close/1)
  end

  @doc "Calls a function that takes stream arguments and returns a single result."
  @spec call(GenServer.server(), term, binary, Inputs.t(), timeout) :: {:ok, term} | {:error, Error.t()}
  def call(pool, function, frame, inputs, timeout) do
    state = open(pool, function, frame, inputs, timeout)

    try do
      {answer, state} = if state.error, do: {{:error, state.error}, state}, else: wait(state, "result")
      {answer, with({:error, error} <- answer, do: %{state | error: error}, else: (_ -> state))}
    catch
      # One of the caller's stream arguments has failed.
      kind, reason ->
        close(state)
        :erlang.raise(kind, reason, __STACKTRACE__)
    else
      {answer, state} ->
        close(state)
        answer
    end
  end

  defp open(name, function, frame, inputs, timeout) do
    pool = GenServer.whereis(name) || exit({:noproc, {Tsunagi.JS, :stream!, [function]}})
    span = Telemetry.start(name, function)
    reader = :erlang.monitor(:process, pool, alias: :demonitor)
    state = %__MODULE__{pool: pool, alias: reader, timeout: timeout, span: span, inputs: inputs}

    case Pool.stream(pool, frame, reader) do
      {:ok, call} -> %{state | call: call}
      {:error, reason, message} -> %{state | error: %Error{reason: reason, message: message}}
    end
  end

  defp next(%{error: nil} = state) do
    case wait(state, "item") do
      {{:part, part}, state} ->
        Pool.taken(state.pool, state.call)
        {for(<<size::32, item::binary-size(size) <- part>>, do: :erlang.binary_to_term(item, [:safe])), state}

      {:done, state} ->
        {:halt, state}

      {{:error, error}, state} ->
        {[], %{state | error: error}}

      {{:ok, _}, state} ->
        message = "the worker was bundled with a version of Tsunagi that has no streams"
        {[], %{state | error: %Error{reason: :thrown, message: message}}}
    end
  end

  defp next(%{error: error}), do: raise(error)

  # Waits for a chunk or the final result, enumerating the stream arguments in the meantime.
  defp wait(%{timeout: timeout} = state, what) do
    deadline = if timeout == :infinity, do: :infinity, else: System.monotonic_time(:millisecond) + timeout
    wait(state, what, deadline, false)
  end

  defp wait(%{alias: reader} = state, what, deadline, wanted?) do
    receive do
      {^reader, {:pull, index, count}} ->
        wait(%{state | inputs: Inputs.want(state.inputs, index, count)}, what, deadline, true)

      {^reader, {:part, _} = part} ->
        {part, state}

      {^reader, {:ok, answer}} ->
        {Error.decode(answer), %{state | call: nil}}

      {^reader, {:error, reason, message}} ->
        {failure(reason, message), %{state | call: nil}}

      {:DOWN, ^reader, :process, _pool, _reason} ->
        {failure(:exited, "the pool has ended"), %{state | call: nil}}
    after
      if(wanted?, do: 0, else: left(deadline)) ->
        case wanted? && left(deadline) != 0 && Inputs.next(state.inputs) do
          {inputs, message} ->
            Pool.feed(state.pool, state.call, message)
            wait(%{state | inputs: inputs}, what, deadline, true)

          nil ->
            wait(state, what, deadline, false)

          false ->
            {failure(:timeout, "there was no #{what} within #{state.timeout} ms"), state}
        end
    end
  end

  defp left(:infinity), do: :infinity
  defp left(deadline), do: max(0, deadline - System.monotonic_time(:millisecond))

  defp failure(reason, message), do: {:error, %Error{reason: reason, message: message}}

  defp close(%{alias: reader} = state) do
    if state.call, do: Pool.close(state.pool, state.call)
    Process.demonitor(reader, [:flush])
    drop(reader)
    Telemetry.stop(state.span, if(state.error, do: state.error.reason, else: :ok))
    Inputs.close(state.inputs)
  end

  # Flushes messages that arrived before the alias was deactivated.
  defp drop(reader) do
    receive do
      {^reader, _} -> drop(reader)
    after
      0 -> :ok
    end
  end
end
