defmodule Tsunagi.JS.Telemetry do
  @moduledoc false

  @spec start(GenServer.server(), term) :: {integer, map}
  def start(pool, function) do
    start = System.monotonic_time()
    metadata = %{pool: pool, function: function}
    emit(:start, %{monotonic_time: start}, metadata)
    {start, metadata}
  end

  @spec stop({integer, map}, atom) :: :ok
  def stop({start, metadata}, result),
    do: emit(:stop, %{duration: System.monotonic_time() - start}, Map.put(metadata, :result, result))

  @doc "Runs `fun`, and ends the span if it exits, as a call does when its pool is not running or crashes."
  @spec stop_on_exit({integer, map}, (() -> result)) :: result when result: term
  def stop_on_exit(span, fun) do
    fun.()
  catch
    :exit, reason ->
      stop(span, :exited)
      :erlang.raise(:exit, reason, __STACKTRACE__)
  end

  # Before 1.4, `:telemetry` logs a warning for each event unless its application is running.
  defp emit(event, measurements, metadata) do
    if Process.whereis(:telemetry_handler_table),
      do: apply(:telemetry, :execute, [[:tsunagi, :js, :call, event], measurements, metadata])

    :ok
  end
end
