defmodule Tsunagi.OptionsTest do
  use ExUnit.Case, async: true

  alias Tsunagi.{Drain, RPC, Store}

  @store :"absent@127.0.0.1"

  test "an unknown option raises before anything is sent" do
    for call <- [
          &RPC.child_spec/1,
          &RPC.call(:pricing, :quote, [], &1),
          &RPC.call_actor("Room", "lobby", :join, [], &1),
          &Drain.child_spec/1,
          &Store.get(@store, "key", &1),
          &Store.get_or_put(@store, "key", fn -> 1 end, &1),
          &Store.delete(@store, "key", &1),
          &Store.watch(@store, "key", &1)
        ] do
      assert_raise ArgumentError, ~r/unknown keys \[:timout\]/, fn -> call.(timout: 1) end
    end
  end

  test "a call is not idempotent because of a string, which is always truthy" do
    assert_raise ArgumentError, ~r/^idempotent: /, fn -> RPC.call(:pricing, :quote, [], idempotent: "false") end
  end
end
