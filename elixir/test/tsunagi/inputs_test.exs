defmodule Tsunagi.JS.InputsTest do
  use ExUnit.Case, async: true

  alias Tsunagi.JS
  alias Tsunagi.JS.Error

  setup context do
    name = Module.concat(context.module, "Pool#{System.unique_integer([:positive])}")
    start_supervised!({JS, name: name, path: "test/modules", pool_size: 1})
    {:ok, name: name}
  end

  defp call(function, args, %{name: name}, options \\ []),
    do: JS.call({"streams.mjs", function}, args, [name: name] ++ options)

  defp eventually(fun), do: fun.() || (Process.sleep(20) && eventually(fun))

  # Yields numbers, and tells this process how many, and when it is closed.
  defp numbers(to) do
    parent = self()

    Stream.resource(
      fn -> 1 end,
      fn n ->
        send(parent, {:taken, n})
        if n > to, do: {:halt, n}, else: {[n], n + 1}
      end,
      fn _ -> send(parent, :closed) end
    )
  end

  defp taken(last \\ 0) do
    receive do
      {:taken, n} -> taken(n)
    after
      0 -> last
    end
  end

  test "a stream that halts with its last item loses none", context do
    assert call(:sum, [Stream.take(numbers(10), 3)], context) == {:ok, 6}
    assert call(:sum, [Stream.take_while(numbers(10), &(&1 < 4))], context) == {:ok, 6}
    assert call(:sum, [Stream.concat(Stream.take(1..9, 2), Stream.take(1..9, 3))], context) == {:ok, 9}
    assert call(:sum, [Stream.take(1..9, 0)], context) == {:ok, 0}
  end

  test "a slow stream is read on after the first results", context do
    lines = Stream.map(1..10, fn _ -> Process.sleep(30) && "a" end)
    assert JS.stream!({"streams.mjs", :upper}, [lines], name: context.name, timeout: 10_000) |> Enum.count() == 10
  end

  test "a stream that fails is closed once, and is not opened again", context do
    parent = self()
    note = fn what -> send(parent, what) && 1 end

    for bad <- [fn -> raise ArgumentError end, &self/0] do
      next = &{[if(&1 == 3, do: bad.(), else: 1)], &1 + 1}
      items = Stream.resource(fn -> note.(:opened) end, next, fn _ -> note.(:closed) end)
      assert_raise ArgumentError, fn -> call(:sum, [items], context) end
      assert_received :opened
      assert_received :closed
      refute_received _
    end
  end

  test "a function reads streams of Elixir", context do
    assert call(:sum, [numbers(10_000)], context) == {:ok, 50_005_000}
    assert_received :closed
    assert call(:sum, [Stream.map([1, 2], &(&1 * 2))], context) == {:ok, 6}

    assert call(:zip, [Stream.map(1..3, & &1), Stream.cycle([%{a: nil}])], context) ==
             {:ok, [[1, %{"a" => nil}], [2, %{"a" => nil}], [3, %{"a" => nil}]]}

    assert call(:sum, [Stream.take([1], 0)], context) == {:ok, 0}
  end

  test "a function transforms a file, with back-pressure both ways", context do
    assert JS.stream!({"streams.mjs", :upper}, [File.stream!("test/modules/package.json")], name: context.name)
           |> Enum.to_list() ==
             ["{\n", ~s(  "TYPE": "COMMONJS"\n), "}\n"]

    lines = numbers(1_000_000) |> Stream.map(&String.duplicate("#{rem(&1, 10)}", 1000))
    [line] = JS.stream!({"streams.mjs", :upper}, [lines], name: context.name) |> Enum.take(1)
    assert String.length(line) == 1000
    # What fits into two parts and the buffers between.
    assert taken() < 1000
    assert_received :closed
  end

  test "a stream is closed when the function stops reading", context do
    assert call(:first, [numbers(1_000_000)], context) == {:ok, 1}
    assert taken() <= 32
    assert_received :closed
  end

  test "an error of the stream is raised where it is enumerated, and ends the function", context do
    stream = Stream.map(1..10, fn n -> if n == 5, do: raise("no more"), else: n end)
    assert_raise RuntimeError, "no more", fn -> call(:abandoned, [stream], context) end

    assert_raise RuntimeError, "no more", fn ->
      JS.stream!({"streams.mjs", :upper}, [Stream.map(stream, &"#{&1}")], name: context.name) |> Stream.run()
    end

    eventually(fn -> "abandoned" in elem(call(:state, [], context), 1)["ended"] end)
    eventually(fn -> for({_, it} <- :sys.get_state(context.name).workers, do: it.calls) == [0] end)
  end

  test "a timeout and the end of the caller end the function", context do
    # The process has started.
    call(:state, [], context)
    assert {:error, %Error{reason: :timeout}} = call(:abandoned, [Stream.cycle([1])], context, timeout: 200)
    eventually(fn -> elem(call(:state, [], context), 1)["ended"] == ["abandoned"] end)
    caller = spawn(fn -> call(:abandoned, [Stream.cycle([1])], context) end)
    eventually(fn -> map_size(:sys.get_state(context.name).calls) == 1 end)
    # It answers after the call before it has begun.
    call(:state, [], context)
    Process.exit(caller, :kill)
    eventually(fn -> elem(call(:state, [], context), 1)["ended"] == ["abandoned", "abandoned"] end)
  end

  test "errors are those of other calls", context do
    assert {:error, %Error{name: "TypeError"}} = call(:zip, [Stream.cycle([1])], context)
    assert {:noproc, _} = catch_exit(JS.call("x", [Stream.cycle([1])], name: :missing))
    assert Process.info(self(), :messages) == {:messages, []}
  end
end
