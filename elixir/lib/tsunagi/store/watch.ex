defmodule Tsunagi.Store.Watch do
  @moduledoc false

  # A process that relays the events of a watch on a Node.js node, the source, and replaces a source that fails.
  #
  # A new source starts with all existing values. Comparing them with `versions`, which is what the owner has been told,
  # gives the changes that the owner has missed. `unseen` has the keys that the new source has yet to confirm, and is
  # `nil` once it has synced. A source first catches up with the store, so a key never goes back to an older value.

  alias Tsunagi.RPC.Instances
  alias Tsunagi.Store.Client

  @check_interval_ms 2_000

  defstruct [:owner, :store, :request, :timeout, :server, :source, :monitor, :probe, :unseen, :synced?, versions: %{}]

  @spec start(Client.server(), term, timeout) :: {:ok, pid} | Tsunagi.Store.error()
  def start({_name, location} = store, request, timeout) do
    # These raise in the caller if the timeout is invalid, or `Tsunagi.RPC` is not running.
    Tsunagi.RPC.Deadline.new(timeout)
    if is_binary(location), do: Client.members(store)

    state = %__MODULE__{owner: self(), store: store, request: request, timeout: timeout}
    {pid, ref} = spawn_monitor(fn -> init(state) end)

    receive do
      {^pid, :started} ->
        Process.demonitor(ref, [:flush])
        {:ok, pid}

      {:DOWN, ^ref, _, _, {:shutdown, error}} ->
        {:error, error}

      {:DOWN, ^ref, _, _, reason} ->
        exit(reason)
    end
  end

  # The source monitors the watch, and ends with it.
  @spec stop(pid) :: :ok
  def stop(watch) do
    ref = Process.monitor(watch)
    Process.exit(watch, :shutdown)
    receive do: ({:DOWN, ^ref, _, _, _} -> :ok)
  end

  defp init(%{owner: owner, store: {_name, location}} = state) do
    exit_with(owner)

    case subscribe(state) do
      {:ok, state} ->
        send(owner, {self(), :started})
        if is_binary(location), do: schedule_check()
        loop(state)

      {:error, error} ->
        exit({:shutdown, error})
    end
  end

  # The watch cannot monitor its owner itself, because it may be waiting for a node indefinitely.
  defp exit_with(owner) do
    watch = self()

    spawn(fn ->
      Enum.each([owner, watch], &Process.monitor/1)
      receive do: ({:DOWN, _, _, _, _} -> Process.exit(watch, :shutdown))
    end)
  end

  defp subscribe(state) do
    case Client.request(:read, state.store, state.request, state.timeout) do
      {:reply, {:ok, source}, server} ->
        {:ok,
         %{state | server: server, source: source, monitor: Process.monitor(source), probe: nil, unseen: state.versions}}

      {:reply, error, _server} ->
        error

      error ->
        error
    end
  end

  defp loop(%{source: source, monitor: monitor, store: {name, location}} = state) do
    receive do
      {:tsunagi_store, ^source, event} ->
        state |> relay(event) |> loop()

      # A source that was replaced, or whose node answered after the request had moved on.
      {:tsunagi_store, former, _event} ->
        Process.exit(former, :shutdown)
        loop(state)

      {:DOWN, ^monitor, _, _, reason} ->
        if is_binary(location), do: resume(state), else: finish(state, Client.failure(:read, reason, {name, location}))

      :check ->
        schedule_check()
        check(state)
    end
  end

  # A node that is frozen, or cut off from the store's quorum, stays connected but reports no more changes.
  defp check(%{server: server} = state) do
    members = Client.members(state.store)

    if server not in members or Instances.replace?(server, state.probe, members) do
      Process.demonitor(state.monitor, [:flush])
      Process.exit(state.source, :shutdown)
      resume(state)
    else
      loop(%{state | probe: Instances.probe(server)})
    end
  end

  defp schedule_check, do: Process.send_after(self(), :check, @check_interval_ms)

  defp resume(state) do
    case subscribe(state) do
      {:ok, state} -> loop(state)
      error -> finish(state, error)
    end
  end

  defp finish(state, {:error, error}) do
    notify(state, {:ended, error})
    exit({:shutdown, error})
  end

  defp relay(state, {:put, key, _value, version} = event) do
    if state.unseen == nil or state.versions[key] != version, do: notify(state, event)
    remember(state, key, Map.put(state.versions, key, version))
  end

  defp relay(state, {:delete, key, _version} = event) do
    notify(state, event)
    remember(state, key, Map.delete(state.versions, key))
  end

  defp relay(state, :synced) do
    state = Enum.reduce(Map.keys(state.unseen), state, &relay(&2, {:delete, &1, nil}))
    if !state.synced?, do: notify(state, :synced)
    %{state | unseen: nil, synced?: true}
  end

  defp remember(state, key, versions),
    do: %{state | versions: versions, unseen: state.unseen && Map.delete(state.unseen, key)}

  defp notify(state, event), do: send(state.owner, {:tsunagi_store, self(), event})
end
