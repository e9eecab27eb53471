defmodule Tsunagi.Store.Client do
  @moduledoc false

  # Delivers a request to a store's GenServer, on a named node or on any node of a cluster.

  alias Tsunagi.RPC.{Deadline, Instances}

  @scope :tsunagi_stores

  # These errors are about one node, so another node may be able to answer a read.
  @node_errors [:ERR_CLOSED, :ERR_TIMEOUT, :ERR_NO_LOADER, :ERR_NO_QUORUM, :ERR_STORE_SPLIT]

  @type server :: {name :: atom, Tsunagi.Store.location()}

  @doc "Returns the store's reply, which may be an error, and the process that sent it."
  @spec request(:read | :write, server, term, timeout) :: {:reply, term, pid | {atom, node}} | Tsunagi.Store.error()
  def request(kind, {_name, node} = server, request, timeout) when is_atom(node) do
    case Instances.call(server, request, Deadline.new(timeout), fn -> [] end) do
      {:reply, reply} -> {:reply, reply, server}
      {:error, reason} -> failure(kind, reason, server)
    end
  end

  def request(kind, server, request, timeout), do: dispatch(kind, server, request, Deadline.new(timeout), nil)

  @doc "Lists the processes that offer a cluster's store."
  @spec members(server) :: [pid]
  def members(server), do: Instances.members({@scope, server})

  defp dispatch(kind, server, request, deadline, last_error) do
    case Instances.await(fn -> members(server) end, deadline) do
      nil ->
        last_error || not_found(server)

      pid ->
        with {:retry, error} <- attempt(kind, server, pid, request, deadline) do
          if Instances.pause(deadline), do: dispatch(kind, server, request, deadline, error), else: error
        end
    end
  end

  # Consecutive requests go to different nodes, so a local read could miss the caller's own write.
  defp attempt(:read, {name, _} = server, pid, request, deadline) do
    case Instances.call(pid, {:consistent, request}, deadline, fn -> members(server) end) do
      {:reply, {:error, {code, _}} = error} when code in @node_errors -> {:retry, error}
      {:reply, reply} -> {:reply, reply, pid}
      {:error, reason} -> {:retry, failure(:read, reason, {name, node(pid)})}
    end
  end

  # Nothing deduplicates a write, so it is sent again only if its first recipient no longer existed.
  defp attempt(:write, {name, _}, pid, request, deadline) do
    case Instances.call(pid, request, deadline, fn -> [] end) do
      {:reply, reply} -> {:reply, reply, pid}
      {:error, :noproc} -> {:retry, failure(:write, :noproc, {name, node(pid)})}
      {:error, reason} -> failure(:write, reason, {name, node(pid)})
    end
  end

  @doc "Converts the reason for which a request or a watch has lost its server."
  @spec failure(:read | :write, term, {atom, node}) :: Tsunagi.Store.error()
  def failure(_kind, :noproc, {name, node}), do: {:error, {:ERR_NOT_FOUND, "the store #{name} is not open on #{node}"}}

  def failure(kind, reason, {name, node}) do
    {code, problem} =
      case reason do
        _ when reason in [:timeout, :abandoned] -> {:ERR_TIMEOUT, "did not reply in time"}
        :noconnection -> {:ERR_NOCONNECTION, "is unreachable"}
        {:nodedown, _} -> {:ERR_NOCONNECTION, "is unreachable"}
        _ -> {:ERR_CLOSED, "has stopped serving: #{inspect(reason)}"}
      end

    outcome = if kind == :write, do: ". The request may still take effect", else: ""
    {:error, {code, "the store #{name} on #{node} #{problem}#{outcome}"}}
  end

  defp not_found({name, cluster}) do
    problem = "no connected node of the cluster #{inspect(cluster)} has opened the store #{name} and can write to it"
    offered = :pg.which_groups(@scope)
    hint = if offered == [], do: "", else: ". The available stores are #{inspect(Enum.sort(offered))}"
    {:error, {:ERR_NOT_FOUND, problem <> hint}}
  end
end
