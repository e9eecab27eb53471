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

  # The pool has already loaded `:telemetry` if it is available.
  defp emit(event, measurements, metadata) do
    if function_exported?(:telemetry, :execute, 3),
      do: apply(:telemetry, :execute, [[:tsunagi, :js, :call, event], measurements, metadata])

    :ok
  end
end
