defmodule Tsunagi.JS.Reader do
  @moduledoc false

  # The caller's side of calls that return a stream or take stream arguments. The calling process enumerates both.

  alias Tsunagi.JS.{Error, Inputs, Pool, Telemetry}

  # `alias` receives the pool's messages and doubles as its monitor reference. `call` is nil when there is nothing to
  # cancel. `outcome` is what the last wait ended with. A failure is stored there and raised on the next step, because
  # `close/1` would otherwise get an outdated state, and resume stream arguments that have already moved on.
  defstruct [:pool, :alias, :call, :timeout, :span, :outcome, inputs: %{}]

  @spec stream(GenServer.server(), term, binary, Inputs.t(), timeout) :: Enumerable.t()
  def stream(pool, function, frame, inputs, timeout) do
    Stream.resource(fn -> open(pool, function, frame, inputs, timeout) end, &next/1, &close/1)
  end

  @doc "Calls a function that takes stream arguments and returns a single result."
  @spec call(GenServer.server(), term, binary, Inputs.t(), timeout) :: {:ok, term} | {:error, Error.t()}
  def call(pool, function, frame, inputs, timeout) do
    state = pool |> open(function, frame, inputs, timeout) |> wait("result")
    close(state)
    with {:raise, kind, reason, stack} <- state.outcome, do: :erlang.raise(kind, reason, stack)
  end

  defp open(name, function, frame, inputs, timeout) do
    span = Telemetry.start(name, function)
    missing = {:noproc, {Tsunagi.JS, :stream!, [function]}}
    pool = Telemetry.stop_on_exit(span, fn -> GenServer.whereis(name) || exit(missing) end)
    reader = :erlang.monitor(:process, pool, alias: :demonitor)
    state = %__MODULE__{pool: pool, alias: reader, timeout: timeout, span: span, inputs: inputs}

    case Telemetry.stop_on_exit(span, fn -> Pool.stream(pool, frame, reader) end) do
      {:ok, call} -> %{state | call: call}
      {:error, reason, message} -> %{state | outcome: failure(reason, message)}
    end
  end

  defp next(%{outcome: nil} = state), do: {[], wait(state, "item")}
  defp next(%{outcome: :done} = state), do: {:halt, state}
  defp next(%{outcome: {:error, error}}), do: raise(error)
  defp next(%{outcome: {:raise, kind, reason, stack}}), do: :erlang.raise(kind, reason, stack)

  defp next(%{outcome: {:part, part}} = state) do
    Pool.taken(state.pool, state.call)
    items = for <<size::32, item::binary-size(size) <- part>>, do: :erlang.binary_to_term(item, [:safe])
    {items, %{state | outcome: nil}}
  end

  defp next(%{outcome: {:ok, _}} = state),
    do:
      {[], %{state | outcome: failure(:thrown, "the worker was bundled with a version of Tsunagi that has no streams")}}

  # Waits for a chunk or the final result, enumerating the stream arguments in the meantime.
  defp wait(%{timeout: timeout} = state, what) do
    deadline = if timeout == :infinity, do: :infinity, else: System.monotonic_time(:millisecond) + timeout
    wait(state, what, deadline)
  end

  defp wait(%{outcome: nil} = state, what, deadline), do: state |> step(what, left(deadline)) |> wait(what, deadline)
  defp wait(state, _what, _deadline), do: state

  defp step(%{alias: reader} = state, what, left) do
    feed? = left != 0 and Inputs.wanted?(state.inputs)

    receive do
      {^reader, {:pull, index, count}} -> update_inputs(state, &{Inputs.want(&1, index, count), []})
      {^reader, {:part, _} = part} -> %{state | outcome: part}
      {^reader, {:ok, answer}} -> %{state | outcome: Error.decode(answer), call: nil}
      {^reader, {:error, reason, message}} -> %{state | outcome: failure(reason, message), call: nil}
      {:DOWN, ^reader, :process, _, _} -> %{state | outcome: failure(:exited, "the pool has ended"), call: nil}
    after
      if(feed?, do: 0, else: left) ->
        if feed?,
          do: update_inputs(state, &Inputs.next/1),
          else: %{state | outcome: failure(:timeout, "there was no #{what} within #{state.timeout} ms")}
    end
  end

  defp update_inputs(state, update) do
    {inputs, messages} = update.(state.inputs)
    Enum.each(messages, &Pool.feed(state.pool, state.call, &1))
    %{state | inputs: inputs}
  catch
    kind, reason -> %{state | inputs: %{}, outcome: {:raise, kind, reason, __STACKTRACE__}}
  end

  defp left(:infinity), do: :infinity
  defp left(deadline), do: max(0, deadline - System.monotonic_time(:millisecond))

  defp failure(reason, message), do: {:error, %Error{reason: reason, message: message}}

  defp close(%{alias: reader} = state) do
    if state.call, do: Pool.close(state.pool, state.call)
    Process.demonitor(reader, [:flush])
    drop(reader)
    Telemetry.stop(state.span, result(state.outcome))
    Inputs.close(state.inputs)
  end

  defp result({:error, error}), do: error.reason
  defp result({:raise, _kind, _reason, _stack}), do: :raised
  defp result(_outcome), do: :ok

  # Flushes messages that arrived before the alias was deactivated.
  defp drop(reader) do
    receive do
      {^reader, _} -> drop(reader)
    after
      0 -> :ok
    end
  end
end
