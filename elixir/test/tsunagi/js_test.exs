defmodule Tsunagi.JSTest do
  use ExUnit.Case, async: true

  alias Tsunagi.JS
  alias Tsunagi.JS.Error

  # The libraries that an application can have. The job `phoenix` of the workflow has Jason and telemetry; Elixir has JSON from 1.18 on.
  @json_libraries Enum.filter([Jason, JSON], &Code.ensure_loaded?/1)

  defmodule Invoice do
    @derive for library <- [Jason, JSON],
                Code.ensure_loaded?(library),
                do: {Module.concat(library, Encoder), only: [:id]}
    defstruct [:id, :secret]
  end

  setup context do
    name = Module.concat(context.module, "Pool#{System.unique_integer([:positive])}")
    options = Keyword.merge([name: name, path: "test/modules", pool_size: 1], Map.get(context, :pool, []))
    start_supervised!({JS, options})
    {:ok, name: name}
  end

  defp call(function, args \\ [], %{name: name}, options \\ []),
    do: JS.call({"functions.mjs", function}, args, [name: name] ++ options)

  # Calls until a call returns what is expected: the time that takes belongs to the machine.
  defp eventually(fun) do
    fun.() || (Process.sleep(20) && eventually(fun))
  end

  defp calls(context), do: Map.values(:sys.get_state(context.name).calls)

  defp alive?(os_pid), do: match?({_, 0}, System.cmd("kill", ["-0", "#{os_pid}"], stderr_to_stdout: true))

  describe "a call" do
    test "returns the result of the function", context do
      assert call(:add, [1, 2], context) == {:ok, 3}
      assert JS.call!({"functions.mjs", "add"}, [1, 2], name: context.name) == 3
      assert {:ok, 3} = {"functions.mjs", :add} |> JS.async([1, 2], name: context.name) |> Task.await()
    end

    test "raises for an unknown option in the calling process, as does a stream", context do
      for start <- [&JS.call/3, &JS.call!/3, &JS.async/3, &JS.stream!/3] do
        assert_raise ArgumentError, ~r/unknown keys \[:timout\]/, fn ->
          start.({"functions.mjs", :add}, [1, 2], name: context.name, timout: 1)
        end
      end
    end

    test "keeps text, bytes, numbers of any size, lists and maps", context do
      for value <- ["é", <<255, 0>>, 2 ** 80, -1.5, nil, true, [], [1, "a"], %{"a" => %{"b" => [1]}}] do
        assert call(:echo, [value], context) == {:ok, value}
      end

      text = String.duplicate("text ", 1_000_000)
      assert call(:echo, [text], context) == {:ok, text}
    end

    test "gives the function what JSON makes of other terms", context do
      assert call(:echo, [%{a: :b, c: {1, ~D[2026-12-24]}}], context) ==
               {:ok, %{"a" => "b", "c" => [1, "2026-12-24"]}}

      assert call(:typeOf, [<<255>>], context) == {:ok, "Uint8Array"}
      assert_raise ArgumentError, ~r/no value for #PID/, fn -> call(:echo, [self()], context) end
    end

    test "returns the name, message and stack of an error", context do
      assert {:error, %Error{reason: :thrown, name: "TypeError", message: "oops"} = error} = call(:oops, context)
      assert Exception.message(error) =~ ~r/^TypeError: oops\n +at .*functions.mjs:\d+/
      assert_raise Error, ~r/oops/, fn -> JS.call!({"functions.mjs", :oops}, [], name: context.name) end
      assert {:error, %Error{message: "Cannot find module 'missing'" <> _}} = JS.call("missing", [], name: context.name)
    end

    test "returns the code and the cause of an error", context do
      assert {:error, %Error{code: "ENOENT", cause: nil}} = call(:read, ["missing"], context)
      assert {:error, %Error{message: "no page", code: nil, cause: cause}} = call(:caused, context)
      assert %Error{reason: :thrown, name: "RangeError", message: "too long", cause: %{"status" => 429}} = cause
    end

    test "shows the place of an error as Elixir does", context do
      {:error, error} = call(:oops, context)
      assert Exception.message(error) == "TypeError: oops\n    at test/modules/functions.mjs:8: oops"
      assert error.stack =~ "(file://#{File.cwd!()}/test/modules/functions.mjs:8:9)"
      # The file has a source map.
      {:error, error} = JS.call({"compiled.cjs", :render}, [], name: context.name)
      assert Exception.message(error) == "Error: no page\n    at test/modules/page.tsx:12: render"
    end

    test "runs TypeScript where Node.js does", context do
      runs? = match?({"'" <> _, 0}, System.cmd("node", ["-p", "util.inspect(process.features.typescript)"]))

      case JS.call({"typed.mts", :title}, [%{title: "Tea"}], name: context.name) do
        {:ok, title} -> assert runs? and title == "Tea"
        {:error, error} -> assert not runs? and error.message =~ "cannot run TypeScript"
      end
    end

    test "exits if there is no pool" do
      assert {:noproc, _} = catch_exit(JS.call("module", [], name: :missing))
    end

    @tag pool: [env: %{"COLOUR" => "blue"}]
    test "runs with the environment of the pool", context do
      assert call(:environment, ["COLOUR"], context) == {:ok, "blue"}
    end
  end

  describe "many calls" do
    test "are under way at once, and each gets its own answer", context do
      waiting = for i <- 1..50, do: Task.async(fn -> call(:pass, [i], context) end)
      for i <- 50..1//-1, do: eventually(fn -> call(:opened, [i], context) == {:ok, true} end)
      assert Task.await_many(waiting) == for(i <- 1..50, do: {:ok, i})
    end

    test "get no answer of a call that has timed out", context do
      assert {:error, %Error{reason: :timeout}} = call(:wait, [50, :late], context, timeout: 1)
      for i <- 1..100, do: assert(call(:wait, [1, i], context) == {:ok, i})
    end

    @tag pool: [concurrency: 1, max_waiting: 1]
    test "wait for a process, up to a limit", context do
      assert call(:add, [1, 1], context) == {:ok, 2}
      parent = self()
      calls = for i <- 1..3, do: spawn_link(fn -> send(parent, {i, call(:wait, [300, i], context)}) end)
      # One runs and one waits, whichever came first.
      assert_receive {_, {:error, %Error{reason: :overloaded} = error}}
      assert error.message =~ "1 calls are already waiting"
      assert_receive {i, {:ok, i}}, 5000
      assert_receive {j, {:ok, j}}, 5000
      assert i != j and length(calls) == 3
    end
  end

  describe "calls of callers that have ended" do
    @tag pool: [concurrency: 1]
    test "are dropped while they wait for a process", context do
      first = Task.async(fn -> call(:wait, [300, :first], context) end)
      drop_calls(context, &(&1.port == nil))
      assert Task.await(first) == {:ok, "first"}
      assert call(:counted, context) == {:ok, 0}
    end

    test "are dropped if the process has not begun them", context do
      first = Task.async(fn -> call(:compute, [300, :first], context) end)
      eventually(fn -> calls(context) != [] end)
      drop_calls(context, &(&1.port != nil))
      assert Task.await(first) == {:ok, "first"}
      assert call(:counted, context) == {:ok, 0}
      # Their places are free again.
      eventually(fn -> Enum.map(:sys.get_state(context.name).workers, fn {_, worker} -> worker.calls end) == [0] end)
    end

    # Ends 20 callers as soon as their calls are where they should be.
    defp drop_calls(context, there?) do
      callers = for _ <- 1..20, do: spawn(fn -> call(:countUp, context) end)
      eventually(fn -> Enum.count(calls(context), &(elem(&1.from, 0) in callers and there?.(&1))) == 20 end)
      Enum.each(callers, &Process.exit(&1, :kill))
    end
  end

  @tag :tmp_dir
  test "a changed file is loaded again, also one that the module imports", %{tmp_dir: folder} do
    name = Module.concat(__MODULE__, Changing)
    start_supervised!({JS, name: name, path: folder})
    File.write!(Path.join(folder, "page.mjs"), "import { text } from './text.mjs'\nexport const get = () => text")

    for {text, i} <- Enum.with_index(["first", "second", "third"]) do
      file = Path.join(folder, "text.mjs")
      File.write!(file, "export const text = '#{text}'")
      File.touch!(file, 1_800_000_000 + i)
      calls = for _ <- 1..20, do: JS.async({"page.mjs", :get}, [], name: name)
      assert Enum.uniq(Task.await_many(calls)) == [{:ok, text}]
    end
  end

  describe "a process" do
    @tag pool: [pool_size: 2]
    test "that ends is replaced, and only its own calls fail", context do
      pids = eventually(fn -> two_processes(context) end)
      [first, second] = for _ <- 1..2, do: Task.async(fn -> {call(:compute, [300, 1], context), 1} end)
      assert pids != []
      assert {:error, %Error{reason: :exited, message: message}} = call(:exit, [3], context)
      assert message =~ ~r/the Node.js process \d+ ended/
      results = Task.await_many([first, second])
      assert Enum.count(results, &match?({{:ok, 1}, 1}, &1)) >= 1
      assert eventually(fn -> two_processes(context) end) != pids
    end

    @tag pool: [hang_timeout: 500]
    test "that hangs is killed, and the calls behind it run in the next", context do
      assert {:ok, pid} = call(:pid, context)
      hanging = Task.async(fn -> call(:hang, [], context, timeout: 500) end)
      eventually(fn -> calls(context) != [] end)
      # Sent while the process hangs, but no one knows yet.
      assert {:ok, next} = call(:pid, context)
      assert {:error, %Error{reason: :timeout}} = Task.await(hanging)
      assert next != pid
      refute alive?(pid)
    end

    @tag pool: [pool_size: 2]
    test "that hangs gets no more calls while there are others", context do
      eventually(fn -> two_processes(context) end)
      assert {:error, %Error{reason: :timeout}} = call(:hang, [], context, timeout: 50)
      for i <- 1..100, do: assert(call(:echo, [i], context, timeout: 4_000) == {:ok, i})
    end

    @tag pool: [hang_timeout: 500]
    test "that computes for long is not taken for one that hangs", context do
      assert {:ok, pid} = call(:pid, context)
      long = Task.async(fn -> call(:compute, [3000, :done], context) end)
      eventually(fn -> calls(context) != [] end)
      assert {:error, %Error{reason: :timeout}} = call(:add, [1, 2], context, timeout: 500)
      assert Task.await(long) == {:ok, "done"}
      assert call(:pid, context) == {:ok, pid}
    end

    @tag pool: [hang_timeout: 500], tmp_dir: true
    test "that blocks for a waiting caller is replaced but not killed when another gives up", context do
      assert {:ok, pid} = call(:pid, context)
      file = Path.join(context.tmp_dir, "done")
      long = Task.async(fn -> call(:blockLater, [file], context) end)
      eventually(fn -> calls(context) != [] end)
      assert {:error, %Error{reason: :timeout}} = call(:openAndWait, ["block"], context, timeout: 1_000)

      eventually(fn -> match?({:ok, _}, call(:pid, [], context, timeout: 200)) end)
      File.touch!(file)
      assert Task.await(long) == {:ok, pid}
    end

    @tag pool: [hang_timeout: 500]
    test "that has computed for long is not taken for one that hangs after its answer", context do
      call(:pid, context)
      long = Task.async(fn -> call(:computeTwice, [1000, 300], context) end)
      eventually(fn -> calls(context) != [] end)
      send(context.name, :check)
      assert {:ok, pid} = Task.await(long)
      send(context.name, :check)
      assert call(:wait, [400, :done], context) == {:ok, "done"}
      assert call(:pid, context) == {:ok, pid}
    end

    @tag pool: [hang_timeout: 500]
    test "that was paused with the BEAM is not taken for one that hangs", context do
      assert {:ok, pid} = call(:pid, context)
      {_, 0} = System.cmd("kill", ["-STOP", "#{pid}"])
      assert {:error, %Error{reason: :timeout}} = call(:wait, [1, nil], context, timeout: 1)
      :sys.suspend(context.name)
      Process.sleep(3_000)
      :sys.resume(context.name)
      {_, 0} = System.cmd("kill", ["-CONT", "#{pid}"])
      assert call(:pid, context) == {:ok, pid}
    end

    @tag pool: [hang_timeout: 500]
    test "that hangs is killed, however much it has not read", context do
      assert {:error, %Error{reason: :timeout}} = call(:hang, [], context, timeout: 50)
      text = String.duplicate("x", 10_000_000)

      assert for(_ <- 1..3, do: Task.async(fn -> call(:echo, [text], context) end)) |> Task.await_many(30_000) ==
               List.duplicate({:ok, text}, 3)
    end

    @tag pool: [hang_timeout: 500]
    test "that hangs is killed, also after the shell that does it was", context do
      assert {:ok, pid} = call(:pid, context)
      {:os_pid, shell} = Port.info(:sys.get_state(context.name).guard, :os_pid)
      {_, 0} = System.cmd("kill", ["-KILL", "#{shell}"])
      assert {:error, %Error{reason: :timeout}} = call(:hang, [], context, timeout: 50)
      eventually(fn -> not alive?(pid) end)
    end

    test "ends with its pool, also if it hangs", context do
      assert {:ok, pid} = call(:pid, context)
      assert {:error, %Error{reason: :timeout}} = call(:hang, [], context, timeout: 50)
      stop_supervised!(context.name)
      eventually(fn -> not alive?(pid) end)
    end
  end

  defp two_processes(context) do
    pids = for _ <- 1..8, do: Task.async(fn -> call(:compute, [5, nil], context) && call(:pid, context) end)
    pids = pids |> Task.await_many() |> Enum.uniq() |> Enum.sort()
    if length(pids) == 2, do: pids
  end

  test "nothing is left behind when the BEAM is killed, not even a process that hangs" do
    program = """
    {:ok, _} = Tsunagi.JS.start_link(path: "test/modules", pool_size: 2)
    {:ok, pid} = Tsunagi.JS.call({"functions.mjs", :pid})
    spawn(fn -> Tsunagi.JS.call({"functions.mjs", :hang}) end)
    IO.puts("\#{System.pid()} \#{pid}")
    Process.sleep(:infinity)
    """

    args = ["-pa", Application.app_dir(:tsunagi, "ebin"), "-e", program]
    port = Port.open({:spawn_executable, System.find_executable("elixir")}, [:binary, line: 1000, args: args])
    assert_receive {^port, {:data, {:eol, pids}}}, 30_000
    [beam, node] = String.split(pids)
    assert alive?(node)
    {_, 0} = System.cmd("kill", ["-KILL", beam])
    eventually(fn -> not alive?(node) end)
  end

  for library <- @json_libraries do
    test "structs have only the fields that @derive shows to #{inspect(library)}", context do
      Application.put_env(:tsunagi, :json_library, unquote(library))
      on_exit(fn -> Application.delete_env(:tsunagi, :json_library) end)
      assert call(:echo, [[%Invoice{id: 7, secret: "x"}]], context) == {:ok, [%{"id" => 7}]}
    end
  end

  if Code.ensure_loaded?(:telemetry) do
    test "calls emit telemetry events", context do
      {:ok, _} = Application.ensure_all_started(:telemetry)
      events = for event <- [:start, :stop], do: [:tsunagi, :js, :call, event]
      parent = self()

      :telemetry.attach_many(
        context.name,
        events,
        fn event, data, about, _ -> send(parent, {event, data, about}) end,
        nil
      )

      on_exit(fn -> :telemetry.detach(context.name) end)
      pool = context.name
      call(:oops, context)
      assert_receive {[_, _, _, :start], %{monotonic_time: _}, %{pool: ^pool, function: {"functions.mjs", :oops}}}
      assert_receive {[_, _, _, :stop], %{duration: duration}, %{pool: ^pool, result: :thrown}} when duration > 0
    end
  end

  test "a worker of one's own needs no folder" do
    name = Module.concat(__MODULE__, Bundle)
    start_supervised!({JS, name: name, worker: "priv/worker.cjs", pool_size: 1})
    assert JS.call({"test/modules/functions.mjs", :add}, [1, 2], name: name) == {:ok, 3}
  end

  test "options that are wrong are refused" do
    Process.flag(:trap_exit, true)
    assert_raise ArgumentError, ~r/the folder of the modules is missing/, fn -> JS.start_link([]) end
    assert_raise ArgumentError, ~r/unknown keys \[:size\]/, fn -> JS.start_link(path: ".", size: 1) end
    assert_raise ArgumentError, ~r/there is no folder .*missing/, fn -> JS.start_link(path: "missing") end
    assert_raise ArgumentError, ~r/nodejs0 is not installed/, fn -> JS.start_link(path: ".", node: "nodejs0") end
  end

  test "a missing shell is named in the error" do
    assert_raise RuntimeError, ~r"needs /missing/sh", fn -> JS.Guard.ensure_shell!("/missing/sh") end
  end
end
