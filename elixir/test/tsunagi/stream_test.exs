defmodule Tsunagi.JS.StreamTest do
  use ExUnit.Case, async: true

  alias Tsunagi.JS
  alias Tsunagi.JS.Error

  setup context do
    name = Module.concat(context.module, "Pool#{System.unique_integer([:positive])}")

    start_supervised!(
      {JS, Keyword.merge([name: name, path: "test/modules", pool_size: 1], Map.get(context, :pool, []))}
    )

    {:ok, name: name}
  end

  defp stream(function, args, %{name: name}, options \\ []),
    do: JS.stream!({"streams.mjs", function}, args, [name: name] ++ options)

  defp state(context), do: JS.call!({"streams.mjs", :state}, [], name: context.name)
  defp eventually(fun), do: fun.() || (Process.sleep(20) && eventually(fun))
  defp ended?(context, name), do: name in state(context)["ended"]
  # The places in the processes that calls have.
  defp places(context), do: for({_, worker} <- :sys.get_state(context.name).workers, do: worker.calls)

  test "yields every item that precedes an error", context do
    items = stream(:failsAfter, [Enum.to_list(1..50)], context)
    assert_raise Error, fn -> Enum.each(items, &send(self(), &1)) end
    assert_received 50
  end

  @tag pool: [concurrency: 1]
  test "frees its slot when it is closed while its generator waits", context do
    state(context)
    assert_raise Error, fn -> stream(:stall, ["stall"], context, timeout: 500) |> Stream.run() end
    assert state(context)
  end

  test "is closed if the function returns it after the reader has given up", context do
    reader = spawn(fn -> stream(:late, ["late"], context) |> Stream.run() end)
    eventually(fn -> places(context) == [1] end)
    state(context)
    Process.exit(reader, :kill)
    eventually(fn -> not Enum.any?(:sys.get_state(context.name).calls, fn {_, call} -> call.from end) end)

    JS.call!({"streams.mjs", :proceed}, [], name: context.name)
    assert eventually(fn -> ended?(context, "late") end)
  end

  test "does not crash the process if it fails without a reader", context do
    assert {:error, %Error{name: "TypeError"}} = JS.call({"streams.mjs", :missingFile}, [], name: context.name)
    assert eventually(fn -> ended?(context, "missing") end)
  end

  test "does not crash the process if it is canceled while a stream argument is piped into it", context do
    pid = fn -> JS.call({"functions.mjs", :pid}, [], name: context.name) end
    before = pid.()
    rows = Stream.repeatedly(fn -> Process.sleep(50) && "row" end)

    assert [_] = stream(:piped, [rows], context) |> Enum.take(1)
    assert [pid.(), pid.()] == [before, before]
  end

  test "an invalid timeout or size raises in the caller", context do
    for timeout <- [-1, nil, 1.5] do
      assert_raise ArgumentError, fn -> JS.call({"streams.mjs", :state}, [], name: context.name, timeout: timeout) end
      assert_raise ArgumentError, fn -> stream(:values, [], context, timeout: timeout) end
    end

    assert_raise ArgumentError, fn -> JS.start_link(path: ".", pool_size: 0) end
  end

  @tag :tmp_dir
  test "stays open while an edit takes effect", %{tmp_dir: folder} do
    name = Module.concat(__MODULE__, Editing)
    start_supervised!({JS, name: name, path: folder, pool_size: 1})
    file = Path.join(folder, "page.mjs")
    File.write!(file, "export const get = () => 1; export function* all() { for (let i = 0; i < 5e4; i++) yield i }")

    edit = fn ->
      File.write!(file, "export const get = () => 2")
      File.touch!(file, 1_000_000_000)
      assert JS.call({"page.mjs", :get}, [], name: name) == {:ok, 2}
    end

    assert JS.stream!({"page.mjs", :all}, [], name: name) |> Stream.each(&(&1 == 0 && edit.())) |> Enum.count() ==
             50_000
  end

  test "yields what generators, streams and lists of JavaScript do", context do
    assert stream(:count, [1000, "all"], context) |> Enum.to_list() == Enum.to_list(1..1000)
    assert stream(:node, [["a", <<255>>], "node"], context) |> Enum.to_list() == ["a", <<255>>]
    assert stream(:web, [[1, nil, %{a: 1}]], context) |> Enum.to_list() == [1, nil, %{"a" => 1}]
    assert stream(:values, [], context) |> Enum.to_list() == ["a", %{"b" => "1970-01-01T00:00:00.000Z"}]
    assert stream(:count, [0, "none"], context) |> Enum.to_list() == []
    assert places(context) == [0]
  end

  test "calls the function when it is read, each time", context do
    stream = stream(:count, [3, "lazy"], context)
    assert state(context) == %{"yielded" => 0, "ended" => []}
    assert {Enum.sum(stream), Enum.sum(stream)} == {6, 6}
    assert state(context)["ended"] == ["lazy", "lazy"]
  end

  test "JavaScript waits for a reader that is busy", context do
    [first] =
      stream(:count, [10_000_000, "slow"], context)
      |> Stream.map(fn item ->
        Process.sleep(300)
        {item, state(context)["yielded"]}
      end)
      |> Enum.take(1)

    assert {1, yielded} = first
    assert yielded in 2..20_000
    eventually(fn -> ended?(context, "slow") and places(context) == [0] end)
  end

  test "ends the JavaScript side when the reader stops, also while that waits", context do
    for {function, args} <- [count: [1_000_000], silent: [], endless: []] do
      name = to_string(function)
      assert [_] = stream(function, args ++ [name], context) |> Enum.take(1)
      eventually(fn -> ended?(context, name) end)
    end

    assert catch_throw(stream(:count, [10, "thrown"], context) |> Enum.each(&throw/1)) == 1
    eventually(fn -> ended?(context, "thrown") and places(context) == [0] end)
  end

  test "ends the JavaScript side when the process that reads is killed", context do
    parent = self()
    reader = spawn(fn -> stream(:silent, ["killed"], context) |> Enum.each(&send(parent, &1)) end)
    assert_receive "first", 10_000
    Process.exit(reader, :kill)
    eventually(fn -> ended?(context, "killed") and places(context) == [0] end)
  end

  test "raises when the Node.js process is killed", context do
    assert_raise Error, ~r/the Node.js process \d+ ended/, fn ->
      stream(:stall, ["x"], context) |> Enum.each(&System.cmd("kill", ["-KILL", "#{&1}"]))
    end

    assert stream(:count, [2, "next"], context) |> Enum.to_list() == [1, 2]
  end

  test "raises when the pool ends", context do
    assert_raise Error, "the pool has ended", fn ->
      stream(:stall, ["x"], context) |> Enum.each(fn _ -> stop_supervised!(context.name) end)
    end
  end

  test "raises what the function throws, after the items before it", context do
    parent = self()
    error = assert_raise Error, fn -> stream(:broken, [], context) |> Enum.each(&send(parent, &1)) end
    assert %{reason: :thrown, name: "RangeError", message: "no more"} = error
    assert_received 1

    assert_raise Error, ~r/Cannot find module/, fn ->
      JS.stream!("missing", [], name: context.name) |> Enum.to_list()
    end

    assert catch_exit(JS.stream!("x", [], name: :missing) |> Enum.to_list()) |> elem(0) == :noproc
  end

  test "raises when there is no item in time", context do
    assert_raise Error, "there was no item within 100 ms", fn ->
      stream(:stall, ["x"], context, timeout: 100) |> Stream.run()
    end
  end

  @tag pool: [hang_timeout: 500]
  test "a process that hangs in a stream is killed after the timeout", context do
    pid = JS.call!({"functions.mjs", :pid}, [], name: context.name)
    assert_raise Error, fn -> stream(:blocks, [], context, timeout: 100) |> Stream.run() end
    assert JS.call!({"functions.mjs", :pid}, [], name: context.name) != pid
  end

  @tag pool: [concurrency: 1, max_waiting: 0]
  test "counts as a call", context do
    eventually(fn -> match?({:ok, _}, JS.call({"streams.mjs", :state}, [], name: context.name)) end)

    stream(:count, [1, "full"], context)
    |> Enum.each(fn _ ->
      eventually(fn -> places(context) == [0] end)
      assert [1] = stream(:count, [1, "inner"], context) |> Enum.to_list()
    end)

    stream(:stall, [], context)
    |> Enum.find(fn _ ->
      assert_raise Error, ~r/already waiting/, fn -> stream(:count, [1, "full"], context) |> Enum.to_list() end
    end)
  end

  test "call and stream! name each other", context do
    assert {:error, %Error{name: "TypeError", message: message}} =
             JS.call({"streams.mjs", :refused}, [], name: context.name)

    assert message == "refused returned a stream: call it with Tsunagi.JS.stream!"

    assert_raise Error, ~r/returned no stream: call it with Tsunagi.JS.call/, fn ->
      stream(:state, [], context) |> Stream.run()
    end
  end

  test "leaves no messages behind", context do
    for _ <- 1..50, do: stream(:count, [100_000, "x"], context) |> Enum.take(1)
    Process.sleep(50)
    assert Process.info(self(), :messages) == {:messages, []}
  end
end
