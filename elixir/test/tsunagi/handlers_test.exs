defmodule Tsunagi.JS.HandlersTest do
  use ExUnit.Case, async: true

  alias Tsunagi.JS
  alias Tsunagi.JS.Error

  defmodule Shop do
    def price("tea"), do: 3
    def price("cake"), do: 4
  end

  setup context do
    name = Module.concat(context.module, "Pool#{System.unique_integer([:positive])}")

    handlers = %{
      "price" => &Shop.price/1,
      add: &Kernel.+/2,
      echo: & &1,
      callers: fn -> Enum.map(Process.get(:"$callers"), &inspect/1) end,
      call: fn function, args -> JS.call!({"functions.mjs", function}, args, name: name) end,
      throws: fn -> throw(:ball) end,
      killed: fn -> Process.exit(self(), :kill) end,
      pid: fn -> self() end
    }

    handlers = if context[:handlers] == false, do: %{}, else: handlers
    options = [name: name, path: "test/modules", pool_size: 1, handlers: handlers]
    start_supervised!({JS, options ++ Map.get(context, :pool, [])})
    {:ok, name: name}
  end

  defp shop(function, args, %{name: name}), do: JS.call({"shop.mjs", function}, args, name: name)

  test "JavaScript calls functions of Elixir, many at once", context do
    assert shop(:total, [["tea", "cake", "tea"]], context) == {:ok, 10}
    names = List.duplicate("tea", 1000)
    assert shop(:total, [names], context) == {:ok, 3000}
    assert shop(:call, ["add", 1, 2], context) == {:ok, 3}
    value = %{"a" => [1, nil, "é", <<255>>, 2 ** 80, %{"b" => true}]}
    assert shop(:call, ["echo", value], context) == {:ok, value}
    assert JS.stream!({"shop.mjs", :prices}, [["tea", "cake"]], name: context.name) |> Enum.to_list() == [3, 4]
  end

  @tag pool: [max_waiting: 1]
  test "a short queue does not keep handlers from running", context do
    assert shop(:total, [List.duplicate("tea", 100)], context) == {:ok, 300}
  end

  test "a handler can call JavaScript again", context do
    assert shop(:call, ["call", "add", [1, 2]], context) == {:ok, 3}
  end

  test "only the handlers of the pool can be called", context do
    assert {:error, %Error{name: "TypeError", message: message}} = shop(:call, ["exit", 1], context)
    assert message =~ "is not a function"

    # A package could write to the pipe itself.
    Tsunagi.JS.Handlers.start(%{"price" => &Shop.price/1}, :erlang.term_to_binary({"halt", [0]}), nil)
    assert_receive {:handled, _, {false, "ReferenceError", "halt is not one of the handlers of the pool", ""}}
  end

  @tag handlers: false
  test "there is no global without handlers", context do
    assert shop(:names, [], context) == {:ok, nil}
  end

  test "an exception is an error in JavaScript, and keeps both stacks", context do
    assert shop(:caught, ["price", "gold"], context) ==
             {:ok, ["FunctionClauseError", "no function clause matching in Tsunagi.JS.HandlersTest.Shop.price/1"]}

    assert {:error, %Error{name: "FunctionClauseError", stack: stack}} = shop(:total, [["gold"]], context)
    assert stack =~ "handlers_test.exs:"
    assert stack =~ ~r/at async .*shop.mjs:2/
    assert {:ok, ["BadArityError", _]} = shop(:caught, ["price"], context)
    assert {:ok, ["Error", "** (throw) :ball"]} = shop(:caught, ["throws"], context)
    assert {:ok, ["Error", "killed"]} = shop(:caught, ["killed"], context)
    assert {:ok, ["ArgumentError", "JavaScript has no value for #PID" <> _]} = shop(:caught, ["pid"], context)
  end

  test "an error that JavaScript does not wait for does not end its process", context do
    {:ok, pid} = shop(:forgotten, ["throws"], context)
    assert {:ok, ["Error", _]} = shop(:caught, ["throws"], context)
    assert shop(:forgotten, ["add"], context) == {:ok, pid}
  end

  test "a handler knows the processes that it works for, as a task does", context do
    parent = self()
    assert shop(:call, ["callers"], context) == {:ok, [inspect(parent)]}
    task = Task.async(fn -> shop(:call, ["callers"], context) end)
    assert Task.await(task) == {:ok, [inspect(task.pid), inspect(parent)]}
  end

  test "a handler must be a function" do
    assert_raise ArgumentError, ~r/handlers: :x should be a function, but is 1/, fn ->
      JS.start_link(path: "test/modules", handlers: [x: 1])
    end
  end
end
