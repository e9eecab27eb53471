defmodule Tsunagi.RPC do
  @moduledoc """
  Calls any instance of a Node.js service in the cluster, with failover.

  Add `Tsunagi.RPC` to your supervision tree. It tracks the nodes that have called `node.expose({ pricing })`:

      Tsunagi.RPC.call(:pricing, :quote, ["tea"])
      #=> {:ok, 4.5}

  Each call goes to a random instance. It moves to another instance if the function provably did not run, and continues
  the current OpenTelemetry trace, if there is one. `call_actor/5` calls actors.

  ## Telemetry

  If the `:telemetry` application is running, each call is one `:telemetry.span/3`, which includes any failover:

  | Event prefix | Metadata |
  | --- | --- |
  | `[:tsunagi, :rpc, :call]` | `module`, `function` |
  | `[:tsunagi, :rpc, :call_actor]` | `class`, `id`, `method` |

  The `:stop` event has a `duration` measurement in native time units. It adds `result` to the metadata, which is either
  `:ok` or the error's `reason`, and `node`, which is the instance that produced the result, or `nil` if there was none.
  A failed call also ends with `:stop`. The `:exception` event is for mistakes, such as an invalid option.
  """

  alias Tsunagi.RPC.{ActorCall, Deadline, Error, Instances, Lanes}

  # Instances join the `:pg` group that is named after the module, in this scope.
  @scope :tsunagi
  # Actor hosts join the groups that are named after their classes, as strings.
  @actor_scope :tsunagi_actor_hosts
  # Stores join the groups `{name, cluster}`. See `Tsunagi.Store.Client`.
  @store_scope :tsunagi_stores

  @poll_interval_ms 25

  @typedoc "An option of `call/4`."
  @type option :: {:timeout, timeout} | {:idempotent, boolean} | {:node, node | nil}

  @doc "Returns the child specification of the processes that track instances, actor hosts and stores. It takes no options."
  @spec child_spec([]) :: Supervisor.child_spec()
  def child_spec(options) do
    Keyword.validate!(options, [])

    scopes =
      for scope <- [@scope, @actor_scope, @store_scope], do: %{id: scope, start: {__MODULE__, :start_scope, [scope]}}

    %{id: __MODULE__, type: :supervisor, start: {Supervisor, :start_link, [[Lanes | scopes], [strategy: :one_for_one]]}}
  end

  @doc false
  def start_scope(scope) do
    # The application may run a scope itself.
    result = with {:error, {:already_started, _}} <- :pg.start_link(scope), do: :ignore

    # A new scope announces itself only to visible nodes, so hidden ones would not find it until their next poll.
    if pid = Process.whereis(scope), do: Enum.each(Node.list(:hidden), &send(pid, {:nodeup, &1}))
    result
  end

  @doc "Lists the connected nodes that accept calls to `module`."
  @spec instances(atom) :: [node]
  def instances(module) when is_atom(module), do: nodes({@scope, module})

  @doc "Lists the connected nodes that host an actor class, such as `\"Room\"`."
  @spec actor_hosts(String.t()) :: [node]
  def actor_hosts(class) when is_binary(class), do: nodes({@actor_scope, class})

  defp nodes(group), do: for(pid <- Instances.members(group), uniq: true, do: node(pid))

  @doc """
  Calls a function on one of the instances of `module`.

  ## Options

    * `:timeout` - the total time in milliseconds, including the wait for an instance to appear. Default 5,000.
    * `:idempotent` - also retries if the instance stops or disconnects during the call, in which case the function may
      run twice. Default `false`.
    * `:node` - calls only this instance, such as one from `instances/1`. The call waits until that node exposes
      `module`, and never moves to another. Default `nil`, for any instance.
  """
  @spec call(atom, atom, [term], [option]) :: {:ok, term} | {:error, Error.t()}
  def call(module, function, args \\ [], options \\ []) when is_atom(module) and is_atom(function) and is_list(args) do
    request = %{group: {@scope, module}, mfa: {module, function, args}}
    span(:call, %{module: module, function: function}, fn -> start(request, options) end)
  end

  @doc "Like `call/4`, but returns the result or raises a `Tsunagi.RPC.Error`."
  @spec call!(atom, atom, [term], [option]) :: term
  def call!(module, function, args \\ [], options \\ []) do
    case call(module, function, args, options) do
      {:ok, result} -> result
      {:error, error} -> raise error
    end
  end

  @doc """
  Calls a method of an actor through one of the hosts of its class.

      Tsunagi.RPC.call_actor("Room", "lobby", :join, ["ada"])
      #=> {:ok, 1}

  If a host crashes, freezes or shuts down, the call is retried through another host, and changes the actor's state
  once. A call that fails with `:timeout` or `:exited` may have taken effect, and repeating it makes a new call.

  ## Options

    * `:timeout` - the total time in milliseconds. Default 15,000, which leaves time for a failover. A call waits at
      most 5 minutes.
    * `:node` - the only host that may receive the call. It forwards the call if the actor lives on another node.
    * `:meta` - a map for the host's interceptor.
  """
  @spec call_actor(String.t(), String.t(), atom, [term], [option | {:meta, map}]) :: {:ok, term} | {:error, Error.t()}
  def call_actor(class, id, method, args \\ [], options \\ [])
      when is_binary(class) and is_binary(id) and is_atom(method) and is_list(args) do
    span(:call_actor, %{class: class, id: id, method: method}, fn ->
      options = validate!(options, timeout: 15_000, meta: nil)
      request = {class, id, method, args, options[:meta] || %{}}
      ActorCall.run({@actor_scope, class}, request, options[:timeout], options[:node])
    end)
  end

  defp span(event, metadata, call) do
    run = fn ->
      case call.() do
        {:ok, value, node} -> {{:ok, value}, Map.merge(metadata, %{result: :ok, node: node})}
        {:error, error} -> {{:error, error}, Map.merge(metadata, %{result: error.reason, node: error.node})}
      end
    end

    # Before 1.4, `:telemetry` logs a warning for each event unless its application is running.
    if Process.whereis(:telemetry_handler_table),
      do: apply(:telemetry, :span, [[:tsunagi, :rpc, event], metadata, run]),
      else: elem(run.(), 0)
  end

  defp start(request, options) do
    options = validate!(options, timeout: 5_000)
    settings = %{deadline: Deadline.new(options[:timeout]), idempotent: !!options[:idempotent], node: options[:node]}
    dispatch(Map.merge(request, settings), [], nil)
  end

  defp validate!(options, defaults) do
    options = Keyword.validate!(options, defaults ++ [idempotent: false, node: nil])
    node = options[:node]
    is_atom(node) || raise ArgumentError, "node: expected a node name as an atom, got #{inspect(node)}"
    idempotent = options[:idempotent] || false
    is_boolean(idempotent) || raise ArgumentError, "idempotent: expected true or false, got #{inspect(idempotent)}"
    options
  end

  defp dispatch(request, tried, last_error) do
    instances = for node <- nodes(request.group), request.node in [nil, node], do: node

    case instances -- tried do
      [] when instances == [] -> await_instance(request, last_error)
      [] -> {:error, last_error}
      untried -> attempt(request, Instances.choose(untried), tried, last_error)
    end
  end

  defp await_instance(%{group: {_, name}} = request, last_error) do
    case Deadline.remaining_ms(request.deadline) do
      0 ->
        {:error, if(may_have_run?(last_error), do: last_error, else: Error.unavailable(name, request.node))}

      remaining ->
        Process.sleep(min(remaining, @poll_interval_ms))
        # A restarted instance can have the name of one that has failed.
        dispatch(request, [], last_error)
    end
  end

  defp attempt(request, node, tried, last_error) do
    with {:error, error} <- invoke(request, node) do
      if error.reason == :timeout, do: Instances.probe(node)

      if retry?(request, error) do
        # Never report that the function did not run if an earlier attempt may have run it.
        dispatch(request, [node | tried], if(may_have_run?(last_error), do: last_error, else: error))
      else
        {:error, error}
      end
    end
  end

  defp invoke(%{mfa: {module, function, args} = mfa, deadline: deadline}, node) do
    {:ok, Tsunagi.Trace.propagate(fn -> :erpc.call(node, module, function, args, Deadline.remaining_ms(deadline)) end),
     node}
  catch
    kind, reason -> {:error, Error.from_erpc(kind, reason, node, mfa)}
  end

  defp retry?(request, %Error{reason: reason}) do
    Deadline.remaining_ms(request.deadline) != 0 and
      (reason in [:undefined, :overloaded] or (reason == :exited and request.idempotent))
  end

  defp may_have_run?(error), do: match?(%Error{reason: :exited}, error)
end
