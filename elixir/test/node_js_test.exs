defmodule NodeJSTest do
  use ExUnit.Case, async: true

  setup do
    start_supervised!({NodeJS.Supervisor, path: "test/modules", pool_size: 1})
    :ok
  end

  test "calls functions as elixir-nodejs does" do
    assert NodeJS.call({"functions.mjs", :add}, [1, 2]) == {:ok, 3}
    assert NodeJS.call!({"functions.mjs", "echo"}, [%{a: :b}], binary: true, esm: true) == %{"a" => "b"}
    assert NodeJS.call("common") == {:ok, "from common.js"}
    assert NodeJS.Supervisor.call!("common") == "from common.js"
  end

  test "raises for an option that elixir-nodejs does not have" do
    assert_raise ArgumentError, ~r/unknown keys \[:timout\]/, fn -> NodeJS.call("common", [], timout: 1) end
  end

  test "returns what JSON.stringify makes of a result" do
    assert NodeJS.call!({"functions.mjs", :echo}, [<<255>>]) == %{"0" => 255}
    assert NodeJS.call!({"functions.mjs", :buffer}, [[1, 2]]) == %{"type" => "Buffer", "data" => [1, 2]}
  end

  test "returns errors as text, and raises them" do
    assert {:error, "oops\nTypeError: oops\n    at " <> _} = NodeJS.call({"functions.mjs", :oops})
    assert_raise NodeJS.Error, ~r/^oops\nTypeError/, fn -> NodeJS.call!({"functions.mjs", :oops}) end
    assert NodeJS.call({"functions.mjs", :wait}, [1000], timeout: 0) == {:error, "Call timed out."}
    assert {:error, {:node_js_worker_exit, _}} = NodeJS.call({"functions.mjs", :exit}, [1])
    assert {:noproc, _} = catch_exit(NodeJS.call("common", [], name: Missing))
  end

  test "gives each call a process to itself, even after a timeout" do
    render = &NodeJS.call({"functions.mjs", :render}, [&1, 30])
    assert 1..4 |> Task.async_stream(render) |> Enum.map(&elem(&1, 1)) == Enum.map(1..4, &{:ok, &1})

    pid = NodeJS.call!({"functions.mjs", :pid})
    assert NodeJS.call({"functions.mjs", :render}, [:late, 300], timeout: 50) == {:error, "Call timed out."}
    assert NodeJS.call!({"functions.mjs", :rendering}) == 0
    assert NodeJS.call!({"functions.mjs", :pid}) == pid
  end

  test "replaces a process whose function does not end after its timeout" do
    options = [path: "test/modules", name: NodeJSTest.Stuck, pool_size: 1, hang_timeout: 100]
    start_supervised!({NodeJS.Supervisor, options}, id: :stuck)
    call = &NodeJS.call({"functions.mjs", &1}, &2, name: NodeJSTest.Stuck, timeout: &3)

    {:ok, pid} = call.(:pid, [], 30_000)
    assert call.(:pass, ["never"], 50) == {:error, "Call timed out."}
    assert {:ok, other} = call.(:pid, [], 30_000)
    assert other != pid
  end

  test "modules can require others by their path below the folder" do
    assert NodeJS.call!("inner/by-path") == "from common.js"
  end

  test "finds the modules that elixir-nodejs finds" do
    assert NodeJS.call!({"functions.mjs?q=#{System.unique_integer()}", :add}, [1, 2], esm: true) == 3
    assert NodeJS.call!(Path.expand("test/modules/common.js")) == "from common.js"
    assert NodeJS.call!({"path", :basename}, ["/a/b.txt"]) == "b.txt"
  end

  test "resolves modules in the same way when the pool has its own environment variables" do
    options = [path: "test/modules", name: NodeJSTest.WithEnv, pool_size: 1, env: [TZ: "UTC"]]
    start_supervised!({NodeJS.Supervisor, options}, id: :with_env)
    assert NodeJS.call!("inner/by-path", [], name: NodeJSTest.WithEnv) == "from common.js"
  end

  test "has pools with a name, and stops the one without" do
    {:ok, _} = NodeJS.start_link(path: "test/modules", name: NodeJSTest.Other, pool_size: 1)
    assert NodeJS.call!("common", [], name: NodeJSTest.Other) == "from common.js"
    stop_supervised!(NodeJS.Supervisor)
    {:ok, pool} = NodeJS.start_link(path: "test/modules")
    assert NodeJS.stop() == :ok
    refute Process.alive?(pool)
  end
end
