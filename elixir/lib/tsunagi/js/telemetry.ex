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

  # Before 1.4, `:telemetry` logs a warning for each event unless its application is running.
  defp emit(event, measurements, metadata) do
    if Process.whereis(:telemetry_handler_table),
      do: apply(:telemetry, :execute, [[:tsunagi, :js, :call, event], measurements, metadata])

    :ok
  end
end
