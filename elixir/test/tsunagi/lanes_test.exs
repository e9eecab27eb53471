defmodule Tsunagi.LanesTest do
  use ExUnit.Case, async: false

  alias Tsunagi.RPC.Lanes

  setup do
    start_supervised!(Tsunagi.RPC)
    :ok
  end

  defp hold(actor) do
    parent = self()

    report = fn lane ->
      send(parent, {self(), lane})
      Process.sleep(:infinity)
    end

    pid = spawn(fn -> Lanes.run(actor, 30_000, report) end)
    on_exit(fn -> Process.exit(pid, :kill) end)
    pid
  end

  test "consecutive calls share a lane, with ascending numbers" do
    [first, second] = for _ <- 1..2, do: Lanes.run(:actor, 0, & &1)
    assert first.caller == second.caller
    assert first.number < second.number
  end

  test "a call waits while all lanes to its actor are taken, and gets the lane of a caller that is killed" do
    lanes = for _ <- 1..128, pid = hold(:actor), do: receive(do: ({^pid, lane} -> {pid, lane.caller}))
    assert length(Enum.uniq_by(lanes, &elem(&1, 1))) == 128
    assert Lanes.run(:actor, 10, & &1) == :timeout
    assert %{} = Lanes.run(:other, 0, & &1)

    {holder, caller} = Enum.at(lanes, 5)
    waiter = hold(:actor)
    Process.exit(holder, :kill)
    assert_receive {^waiter, %{caller: ^caller}}, 10_000
  end
end
