defmodule Tsunagi.Drain do
  @moduledoc """
  Lets calls from Node.js finish before your application stops.

  Add it as the last child of your supervision tree, so that it stops first:

      children = [MyApp.Repo, MyAppWeb.Endpoint, Tsunagi.Drain]

  It covers generated clients and `{ nodes }` proxies. Calls that arrive during the shutdown are not run, and their
  callers send them to another node. In an umbrella project, add it only to the application that starts last.

  ## Options

    * `:timeout` - how long to wait for running calls, in milliseconds. Default 15,000.
  """

  use GenServer
  require Logger

  # Callers rely on a node's status for 250 ms. If the node halted sooner, a call that is still on its way would lose
  # its connection, and the caller could not know that the call never ran.
  @linger_ms 500

  @doc "Returns the child specification."
  @spec child_spec(timeout: non_neg_integer) :: Supervisor.child_spec()
  def child_spec(options) do
    timeout = Keyword.validate!(options, timeout: 15_000)[:timeout]

    unless is_integer(timeout) and timeout >= 0 do
      raise ArgumentError, ":timeout must be a number of milliseconds, got: #{inspect(timeout)}"
    end

    start = {GenServer, :start_link, [__MODULE__, timeout, [name: __MODULE__]]}
    %{id: __MODULE__, start: start, shutdown: timeout + 5_000}
  end

  # Node.js spawns this instead of `:erpc.execute_call/4`.
  @doc false
  @spec execute_call(reference, module, atom, [term]) :: no_return
  def execute_call(ref, module, function, args) do
    Process.whereis(__MODULE__) || exit({ref, :error, {:erpc, :unavailable}})
    Tsunagi.Trace.execute_call(ref, module, function, args)
  end

  @impl true
  def init(timeout) do
    Process.flag(:trap_exit, true)
    # Loading the module during a call would clear that call's trace token.
    Code.ensure_loaded!(Tsunagi.Trace)
    {:ok, timeout}
  end

  @impl true
  def terminate(_reason, timeout) do
    # Every call that has seen the name already has a process, so the scan cannot miss it.
    Process.unregister(__MODULE__)
    calls = Enum.filter(Process.list(), &call?/1)
    Enum.each(calls, &Process.monitor/1)

    Process.send_after(self(), :deadline, timeout)
    await(length(calls), timeout)
    Process.sleep(@linger_ms)
  end

  defp call?(pid), do: Process.info(pid, :initial_call) == {:initial_call, {__MODULE__, :execute_call, 4}}

  defp await(0, _timeout), do: :ok

  defp await(count, timeout) do
    receive do
      {:DOWN, _, :process, _, _} -> await(count - 1, timeout)
      :deadline -> Logger.warning("Tsunagi.Drain gave up after #{timeout} ms with #{count} call(s) still running")
    end
  end
end
