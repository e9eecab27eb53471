defmodule Tsunagi.JS.RenewalTest do
  use ExUnit.Case, async: true

  alias Tsunagi.JS
  alias Tsunagi.JS.Error

  setup context do
    name = Module.concat(context.module, "Pool#{System.unique_integer([:positive])}")
    start_supervised!({JS, Keyword.merge([name: name, path: "test/modules", pool_size: 1], context.pool)})
    {:ok, name: name}
  end

  defp call(function, args \\ [], %{name: name}, options \\ []),
    do: JS.call({"functions.mjs", function}, args, [name: name] ++ options)

  defp eventually(fun), do: fun.() || (Process.sleep(20) && eventually(fun))
  defp alive?(os_pid), do: match?({_, 0}, System.cmd("kill", ["-0", "#{os_pid}"], stderr_to_stdout: true))

  @tag pool: [max_calls: 5]
  test "a process is replaced after its calls, and ends", context do
    pids = for _ <- 1..15, do: call(:pid, context) |> elem(1)
    assert [[a, a, a, a, a], [b, b, b, b, b], [c, c, c, c, c]] = Enum.chunk_every(pids, 5)
    assert length(Enum.uniq([a, b, c])) == 3
    eventually(fn -> not alive?(a) and not alive?(b) end)
  end

  @tag pool: [max_calls: 50, pool_size: 2]
  test "no call fails or is lost while processes are replaced", context do
    results =
      1..1000
      |> Task.async_stream(fn i -> call(:wait, [rem(i, 20), i], context) end, max_concurrency: 50, timeout: 30_000)
      |> Enum.map(fn {:ok, result} -> result end)

    assert results == for(i <- 1..1000, do: {:ok, i})
  end

  @tag pool: [max_calls: 2]
  test "a process finishes its calls before it ends", context do
    {:ok, first} = call(:pid, context)
    long = Task.async(fn -> call(:wait, [1000, :done], context) end)
    eventually(fn -> map_size(:sys.get_state(context.name).calls) == 1 end)
    {:ok, next} = call(:pid, context)
    assert next != first and alive?(first)
    assert Task.await(long) == {:ok, "done"}
    eventually(fn -> not alive?(first) end)
  end

  @tag pool: [max_calls: 1]
  test "a process finishes its streams before it ends", context do
    stream = JS.stream!({"streams.mjs", :count}, [100_000, "x"], name: context.name)
    pid = eventually(fn -> elem(call(:pid, context), 1) end)
    assert stream |> Stream.each(&(&1 == 50_000 && call(:pid, context) != {:ok, pid})) |> Enum.count() == 100_000
  end

  @tag pool: [max_memory: 250_000_000]
  test "a process is replaced when it has too much memory", context do
    {:ok, pid} = call(:keep, [1000], context)
    send(context.name, :check)
    assert call(:pid, context) == {:ok, pid}
    assert call(:keep, [300_000_000], context) == {:ok, pid}
    eventually(fn -> call(:pid, context) != {:ok, pid} end)
    eventually(fn -> not alive?(pid) end)
  end

  @tag pool: [hang_timeout: 500]
  test "a hung process is replaced while others wait for it, and is killed when they give up", context do
    assert {:ok, pid} = call(:pid, context)
    waiting = Task.async(fn -> call(:pass, [1], context, timeout: :infinity) end)
    eventually(fn -> :sys.get_state(context.name).calls != %{} end)
    assert {:error, %Error{reason: :timeout}} = call(:hang, [], context, timeout: 1_000)

    eventually(fn -> match?({:ok, _}, call(:pid, [], context, timeout: 200)) end)
    assert Task.shutdown(waiting) == nil
    eventually(fn -> not alive?(pid) end)
  end

  @tag pool: []
  test "a limit below what Node.js needs is refused" do
    assert_raise ArgumentError, "max_memory: Node.js needs more than 512 bytes", fn ->
      JS.start_link(path: "test/modules", max_memory: 512)
    end
  end
end
