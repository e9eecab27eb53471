defmodule Tsunagi.RPC.Instances do
  @moduledoc false

  # Finds the members of a `:pg` group on Node.js nodes, and notices when one stops serving.

  alias Tsunagi.RPC.Deadline

  @poll_interval_ms 25
  @check_interval_ms 1_000

  @type group :: {scope :: atom, name :: term}

  @doc "Lists the members on connected nodes."
  @spec members(group) :: [pid]
  def members({scope, name}) do
    Process.whereis(scope) || raise ArgumentError, "Tsunagi.RPC is not running: add it to your supervision tree"

    # `:pg` removes the members of a disconnected node a moment later.
    connected = Node.list(:connected)
    for pid <- :pg.get_members(scope, name), node(pid) in connected, do: pid
  end

  @doc "Picks one of some nodes or processes at random, and prefers those that respond."
  @spec choose([candidate, ...]) :: candidate when candidate: node | pid
  def choose(candidates) do
    responsive = Enum.filter(candidates, &responsive?/1)
    Enum.random(if responsive == [], do: candidates, else: responsive)
  end

  @doc "Waits until `list` returns a member, and picks one. Returns `nil` at the deadline."
  @spec await((() -> [pid]), Deadline.t()) :: pid | nil
  def await(list, deadline) do
    case list.() do
      [] -> if pause(deadline), do: await(list, deadline)
      members -> choose(members)
    end
  end

  @doc "Waits before another attempt, and returns whether there is still time for it."
  @spec pause(Deadline.t()) :: boolean
  def pause(deadline) do
    Process.sleep(min(Deadline.remaining_ms(deadline), @poll_interval_ms))
    Deadline.remaining_ms(deadline) != 0
  end

  @doc """
  Like `GenServer.call/3`, but returns the exit reason. Only `:noproc` proves that the server has not seen the message.

  If `server` is slow to reply, new calls avoid it for as long as it does not respond to a ping. The call is
  `:abandoned` if `replace?/3` finds a better server in `list`, so pass an empty list unless the message may be repeated.
  """
  @spec call(pid | {atom, node}, term, Deadline.t(), (() -> [pid])) :: {:reply, term} | {:error, term}
  def call(server, message, deadline, list),
    do: wait(:gen_server.send_request(server, message), server, deadline, list, nil)

  defp wait(request, server, deadline, list, probe) do
    case :gen_server.wait_response(request, min(Deadline.remaining_ms(deadline), @check_interval_ms)) do
      :timeout ->
        cond do
          Deadline.remaining_ms(deadline) == 0 -> abandon(request, server, :timeout)
          replace?(server, probe, list.()) -> abandon(request, server, :abandoned)
          true -> wait(request, server, deadline, list, probe(server))
        end

      response ->
        result(response)
    end
  end

  # Unlike `wait_response`, `receive_response` keeps a late reply out of the mailbox.
  defp abandon(request, server, reason) do
    probe(server)

    case :gen_server.receive_response(request, 0) do
      :timeout -> {:error, reason}
      response -> result(response)
    end
  end

  defp result({:error, {reason, _server}}), do: {:error, reason}
  defp result({:reply, _} = reply), do: reply

  @doc "Whether `server` has left its group or has not answered an earlier `probe/1`, and another member could take over."
  @spec replace?(pid | {atom, node}, pid | nil, [pid]) :: boolean
  def replace?(server, probe, members) do
    (server not in members or (probe != nil and Process.alive?(probe))) and
      Enum.any?(members, &(&1 != server and responsive?(&1)))
  end

  @doc """
  Pings a node, and returns a process that lives until the node has answered or disconnected.

  A node is avoided while a ping is waiting for it, so a frozen node gets no more calls, but a slow function costs its
  node only a round trip.
  """
  @spec probe(node | pid | {atom, node}) :: pid | nil
  def probe(server) do
    node = node_of(server)
    Process.whereis(prober(node)) || start_probe(node)
  end

  defp start_probe(node) do
    pid = spawn(fn -> receive(do: (:ping -> Node.ping(node)), after: (5_000 -> :ok)) end)
    Process.register(pid, prober(node))
    send(pid, :ping)
    pid
  rescue
    # Another process has just started one.
    ArgumentError -> Process.whereis(prober(node))
  end

  defp responsive?(server), do: Process.whereis(prober(node_of(server))) == nil

  defp prober(node), do: :"tsunagi_ping_#{node}"

  defp node_of(pid) when is_pid(pid), do: node(pid)
  defp node_of({_name, node}), do: node
  defp node_of(node), do: node
end
