defmodule Tsunagi.RPC.Lanes do
  @moduledoc false

  # Gives each call to an actor the identity by which the actor recognizes a repeated call.
  #
  # An actor stores the last reply to each of its callers, and runs a caller's calls only in ascending order of their
  # numbers. One caller per call would make every commit grow with the recent traffic. One caller per node would need an
  # order among unrelated processes. So a caller is a lane, which carries one call to a given actor at a time, and is
  # then reused. An actor remembers only as many lanes as it has had concurrent calls from this node.

  use GenServer

  # Further calls to the same actor wait their turn, as they would in its mailbox.
  @lanes_per_actor 128

  @type lane :: %{caller: non_neg_integer, number: pos_integer}

  def start_link([]), do: GenServer.start_link(__MODULE__, [], name: __MODULE__)

  @doc "Runs `fun` with a lane to `actor`, or returns `:timeout` if none becomes free."
  @spec run(term, timeout, (lane -> result)) :: result | :timeout when result: term
  def run(actor, timeout, fun) do
    ticket = make_ref()

    try do
      case GenServer.call(__MODULE__, {:acquire, actor, ticket, timeout}, :infinity) do
        {:ok, lane} -> fun.(lane)
        :timeout -> :timeout
      end
    after
      GenServer.cast(__MODULE__, {:release, ticket})
    end
  end

  # `base` is random, so that the lanes differ from those of other nodes, and from this node's before a restart.
  # `tickets` has the calls that hold or await a lane, and `actors` each busy actor's taken lanes and queue of tickets.
  @impl true
  def init([]), do: {:ok, %{base: :rand.uniform(2 ** 52), tickets: %{}, actors: %{}}}

  @impl true
  def handle_call({:acquire, actor, ticket, timeout}, {pid, _} = from, state) do
    call = %{
      actor: actor,
      from: from,
      lane: nil,
      monitor: :erlang.monitor(:process, pid, tag: {:down, ticket}),
      timer: Process.send_after(self(), {:timeout, ticket}, timeout)
    }

    {taken, queue} = Map.get(state.actors, actor, {MapSet.new(), :queue.new()})
    {:noreply, grant(put_in(state.tickets[ticket], call), actor, taken, :queue.in(ticket, queue))}
  end

  @impl true
  def handle_cast({:release, ticket}, state), do: {:noreply, release(state, ticket)}

  @impl true
  def handle_info({{:down, ticket}, _, _, _, _}, state), do: {:noreply, release(state, ticket)}

  def handle_info({:timeout, ticket}, state) do
    case state.tickets[ticket] do
      %{lane: nil, from: from} ->
        GenServer.reply(from, :timeout)
        {:noreply, release(state, ticket)}

      _ ->
        {:noreply, state}
    end
  end

  defp release(state, ticket) do
    case pop_in(state.tickets[ticket]) do
      {nil, state} ->
        state

      {call, state} ->
        Process.demonitor(call.monitor, [:flush])
        Process.cancel_timer(call.timer)
        {taken, queue} = state.actors[call.actor]
        grant(state, call.actor, MapSet.delete(taken, call.lane), queue)
    end
  end

  # Hands the lowest free lanes to the longest waiting calls, and skips those that have given up.
  defp grant(state, actor, taken, queue) do
    case MapSet.size(taken) < @lanes_per_actor and :queue.out(queue) do
      {{:value, ticket}, queue} when is_map_key(state.tickets, ticket) ->
        lane = Enum.find(1..@lanes_per_actor, &(&1 not in taken))
        number = System.unique_integer([:positive, :monotonic])
        GenServer.reply(state.tickets[ticket].from, {:ok, %{caller: state.base + lane, number: number}})
        grant(put_in(state.tickets[ticket].lane, lane), actor, MapSet.put(taken, lane), queue)

      {{:value, _gone}, queue} ->
        grant(state, actor, taken, queue)

      _ ->
        actors =
          if MapSet.size(taken) == 0,
            do: Map.delete(state.actors, actor),
            else: Map.put(state.actors, actor, {taken, queue})

        %{state | actors: actors}
    end
  end
end
