defmodule Tsunagi.Trace do
  @moduledoc """
  Continues an OpenTelemetry trace across calls between Elixir and a Node.js node.

  Start the Node.js node with `tracing: openTelemetry({ beam: true })`. Functions that it calls with `rpc` then join its
  trace automatically. Use `propagate/1` around a call to Node.js, and `continue/1` in a GenServer that Node.js calls.

  The trace context travels as the label of a `:seq_trace` token, so messages keep their shape. Without the
  `opentelemetry_api` application, both functions simply run the function that they are given.
  """

  @compile {:no_warn_undefined, [:otel_ctx, :otel_propagator_text_map]}

  @metadata_keys [:otel_trace_id, :otel_span_id, :otel_trace_flags]

  @doc """
  Runs `fun`, whose call to Node.js becomes part of the current trace.

      Tsunagi.Trace.propagate(fn -> GenServer.call({Renderer, service}, :home) end)

  Wrap each call separately, because receiving a reply clears the token.
  """
  @spec propagate((() -> result)) :: result when result: term
  def propagate(fun) when is_function(fun, 0) do
    # Read the token first: loading a module receives a message, which can replace it.
    previous = :seq_trace.get_token()

    case current_headers() do
      [] -> fun.()
      headers -> with_label({:tsunagi_trace, headers}, previous, fun)
    end
  end

  @doc """
  Runs `fun` in the trace of the Node.js caller, and restores the previous context afterward.

      def handle_call(request, _from, state) do
        Tsunagi.Trace.continue(fn -> {:reply, answer(request), state} end)
      end

  Call it before the process receives another message or makes a call, either of which can clear the token.
  """
  @spec continue((() -> result)) :: result when result: term
  def continue(fun) when is_function(fun, 0) do
    case attach() do
      {:ok, previous} ->
        try do
          fun.()
        after
          detach(previous)
        end

      :error ->
        fun.()
    end
  end

  # Node.js spawns this instead of `:erpc.execute_call/4`. The process exits with the result, so nothing is restored.
  @doc false
  @spec execute_call(reference, module, atom, [term]) :: no_return
  def execute_call(ref, module, function, args) do
    attach()
    :erpc.execute_call(ref, module, function, args)
  end

  defp attach do
    with {:label, {:tsunagi_trace, fields}} when is_list(fields) <- :erlang.seq_trace_info(:label),
         # Otherwise the token would spread to every process that this one sends a message to.
         :erlang.seq_trace(:sequential_trace_token, []),
         true <- Code.ensure_loaded?(:otel_propagator_text_map) do
      headers = for [name, value] <- Enum.chunk_every(fields, 2), do: {name, value}
      previous = {:otel_ctx.get_current(), Logger.metadata()}
      :otel_ctx.attach(:otel_propagator_text_map.extract_to(:otel_ctx.new(), headers))
      {:ok, previous}
    else
      _ -> :error
    end
  end

  defp detach({context, metadata}) do
    :otel_ctx.attach(context)
    # OpenTelemetry leaves its IDs in the log metadata if the restored context has no span.
    Logger.metadata(for key <- @metadata_keys, do: {key, metadata[key]})
  end

  defp current_headers do
    # A process that has a context has loaded this module. Searching the code path on every call would be slow.
    if function_exported?(:otel_ctx, :get_current, 0) do
      Enum.flat_map(:otel_propagator_text_map.inject([]), fn {name, value} -> [name, IO.iodata_to_binary(value)] end)
    else
      []
    end
  end

  defp with_label(label, previous, fun) do
    :seq_trace.set_token(:label, label)
    fun.()
  after
    :seq_trace.set_token(previous)
  end
end
