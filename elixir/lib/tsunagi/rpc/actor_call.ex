defmodule Tsunagi.RPC.ActorCall do
  @moduledoc false

  # Sends a call to any host of the actor's class, which forwards it. If that host fails, the call goes to another one
  # with the same lane and number, so the actor repeats its stored reply instead of running the method again. The
  # messages are described in `src/actors/host/beam-gateway.ts`.

  alias Tsunagi.RPC.{Deadline, Error, Instances, Lanes}

  # An actor keeps its replies only long enough for calls with at most this timeout.
  @max_timeout_ms 300_000
  # The extra wait for the host, whose timeout error explains the delay.
  @reply_margin_ms 250
  # Every commit rewrites an actor's stored replies, so it is told when one of this size is no longer needed.
  @confirmed_reply_bytes 256

  @doc "`request` is `{class, id, method, args, meta}`. If `node` is not `nil`, only that host receives it."
  @spec run(Instances.group(), tuple, timeout, node | nil) :: {:ok, term, node} | {:error, Error.t()}
  def run(group, {class, id, method, _args, _meta} = request, timeout, node) do
    timeout = if timeout == :infinity or is_integer(timeout), do: min(timeout, @max_timeout_ms), else: timeout
    call = %{group: group, request: request, node: node, deadline: Deadline.new(timeout), label: "#{class}.#{method}"}

    # This also raises if `Tsunagi.RPC` is not running.
    if Instances.await(fn -> hosts(call) end, call.deadline) do
      with :timeout <- Lanes.run({class, id}, Deadline.remaining_ms(call.deadline), &dispatch(call, &1, nil)) do
        message = "#{call.label} did not run: this node's earlier calls to the actor #{class}:#{id} are still waiting"
        {:error, %Error{reason: :overloaded, message: message}}
      end
    else
      {:error, Error.unavailable(class, node)}
    end
  end

  defp hosts(call), do: for(pid <- Instances.members(call.group), call.node in [nil, node(pid)], do: pid)

  # `lost` is the error of an earlier attempt that may have run.
  defp dispatch(%{group: {_, class}} = call, lane, lost) do
    host = Instances.await(fn -> hosts(call) end, call.deadline)

    cond do
      host == nil -> {:error, lost || Error.unavailable(class, call.node)}
      clusters = rival_clusters(call) -> {:error, lost || Error.ambiguous(class, clusters)}
      true -> attempt(call, lane, host, lost)
    end
  end

  # Two clusters have separate actors with the same ids, unless they keep them in the same store on a server.
  defp rival_clusters(%{group: {scope, _}} = call) do
    hosts = hosts(call)

    clusters =
      for {:cluster, name, store} = group <- :pg.which_groups(scope),
          Enum.any?(:pg.get_members(scope, group), &(&1 in hosts)),
          do: {name, store}

    rivals = for {a, store} <- clusters, {b, other} <- clusters, a < b, store == "" or store != other, do: {a, b}
    List.first(rivals)
  end

  defp attempt(call, lane, host, lost) do
    timeout = Deadline.remaining_ms(call.deadline)
    message = {:once, {lane.caller, lane.number, lost != nil, timeout}, call.request}
    forward = fn -> Instances.call(host, message, call.deadline + @reply_margin_ms, fn -> hosts(call) end) end

    case Tsunagi.Trace.propagate(forward) do
      {:reply, {outcome, value}} ->
        if :erlang.external_size(value) >= @confirmed_reply_bytes, do: confirm(call, lane)
        if outcome == :ok, do: {:ok, value, node(host)}, else: {:error, Error.from_actor(value, node(host))}

      {_, reason} ->
        error = Error.from_exit(reason, node(host), call.label)
        lost = if reason == :noproc, do: lost, else: error
        if Instances.pause(call.deadline), do: dispatch(call, lane, lost), else: {:error, lost || error}
    end
  end

  # Only the hosts know which of them has the actor.
  defp confirm(%{group: group, request: {class, id, _, _, _}}, lane) do
    for host <- Instances.members(group),
        do: send(host, {:received, class, id, lane.caller, lane.number})
  end
end
