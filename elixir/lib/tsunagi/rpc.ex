defmodule Tsunagi.RPC do
  @moduledoc """
  Calls any instance of a Node.js service in the cluster, with failover.

  Add `Tsunagi.RPC` to your supervision tree. It tracks the nodes that have called `node.expose({ pricing })`:

      Tsunagi.RPC.call(:pricing, :quote, ["tea"])
      #=> {:ok, 4.5}

  Each call goes to a random instance. It moves to another instance if the function provably did not run, and continues
  the current OpenTelemetry trace, if there is one.
  """

  alias Tsunagi.RPC.Error

  # Instances join the `:pg` group that is named after the module, in this scope.
  @scope :tsunagi

  @poll_interval_ms 25

  @type option :: {:timeout, timeout} | {:idempotent, boolean}

  @doc "Returns the child specification of the process that tracks instances. It takes no options."
  @spec child_spec(term) :: Supervisor.child_spec()
  def child_spec(_options), do: %{id: __MODULE__, start: {:pg, :start_link, [@scope]}}

  @doc "Lists the connected nodes that accept calls to `module`."
  @spec instances(atom) :: [node]
  def instances(module) when is_atom(module) do
    Process.whereis(@scope) || raise ArgumentError, "Tsunagi.RPC is not running: add it to your supervision tree"

    # `:pg` removes the members of a disconnected node a moment later.
    connected = Node.list(:connected)
    for pid <- :pg.get_members(@scope, module), node(pid) in connected, uniq: true, do: node(pid)
  end

  @doc """
  Calls a function on one of the instances of `module`.

  ## Options

    * `:timeout` - the total time in milliseconds, including the wait for an instance to appear. Default 5,000.
    * `:idempotent` - also retries if the instance stops or disconnects during the call, in which case the function may
      run twice. Default `false`.
  """
  @spec call(atom, atom, [term], [option]) :: {:ok, term} | {:error, Error.t()}
  def call(module, function, args \\ [], options \\ []) when is_atom(module) and is_atom(function) and is_list(args) do
    options = Keyword.validate!(options, timeout: 5_000, idempotent: false)
    request = %{mfa: {module, function, args}, deadline: deadline(options[:timeout]), idempotent: options[:idempotent]}
    dispatch(request, [], nil)
  end

  @doc "Like `call/4`, but returns the result or raises a `Tsunagi.RPC.Error`."
  @spec call!(atom, atom, [term], [option]) :: term
  def call!(module, function, args \\ [], options \\ []) do
    case call(module, function, args, options) do
      {:ok, result} -> result
      {:error, error} -> raise error
    end
  end

  defp dispatch(%{mfa: {module, _, _}} = request, tried, last_error) do
    instances = instances(module)

    case instances -- tried do
      [] when instances == [] -> await_instance(request, last_error)
      [] -> {:error, last_error}
      untried -> attempt(request, Enum.random(untried), tried, last_error)
    end
  end

  defp await_instance(%{mfa: {module, _, _}} = request, last_error) do
    case remaining_ms(request.deadline) do
      0 ->
        {:error, if(may_have_run?(last_error), do: last_error, else: Error.unavailable(module))}

      remaining ->
        Process.sleep(min(remaining, @poll_interval_ms))
        # A restarted instance can have the name of one that has failed.
        dispatch(request, [], last_error)
    end
  end

  defp attempt(request, node, tried, last_error) do
    with {:error, error} <- invoke(request, node) do
      if retry?(request, error) do
        # Never report that the function did not run if an earlier attempt may have run it.
        dispatch(request, [node | tried], if(may_have_run?(last_error), do: last_error, else: error))
      else
        {:error, error}
      end
    end
  end

  defp invoke(%{mfa: {module, function, args} = mfa, deadline: deadline}, node) do
    {:ok, Tsunagi.Trace.propagate(fn -> :erpc.call(node, module, function, args, remaining_ms(deadline)) end)}
  catch
    kind, reason -> {:error, Error.from_erpc(kind, reason, node, mfa)}
  end

  defp retry?(request, %Error{reason: reason}) do
    remaining_ms(request.deadline) != 0 and
      (reason in [:undefined, :overloaded] or (reason == :exited and request.idempotent))
  end

  defp may_have_run?(error), do: match?(%Error{reason: :exited}, error)

  defp deadline(:infinity), do: :infinity
  defp deadline(ms) when is_integer(ms) and ms >= 0, do: System.monotonic_time(:millisecond) + ms

  defp remaining_ms(:infinity), do: :infinity
  defp remaining_ms(deadline), do: max(deadline - System.monotonic_time(:millisecond), 0)
end
