# Compares Tsunagi.JS with elixir-nodejs, in interleaved rounds on one BEAM, and prints a table of medians:
#
#     elixir bench/elixir/elixir.exs [ROUNDS]
unless Code.ensure_loaded?(NodeJS) and Code.ensure_loaded?(Tsunagi.JS) do
  Mix.install([{:nodejs, "~> 3.1"}, {:tsunagi, path: Path.expand("../../elixir", __DIR__)}])
end

defmodule Bench do
  @pools [Tsunagi.JS, NodeJS]
  @path __DIR__

  def run(rounds) do
    Logger.configure(level: :none)
    System.put_env("NODE_ENV", "production")
    Enum.each([Jason, :poolboy, :telemetry], &Code.ensure_loaded/1)

    cold =
      for size <- [1, 4] do
        {"first answer, pool of #{size}", "ms", turns(rounds, &first_answer(&1, size))}
      end

    Enum.each(@pools, &start(&1, 4))
    {:ok, _} = Tsunagi.JS.start_link(path: @path, pool_size: 1, name: Handlers, handlers: %{"echo" => & &1})
    handled(:callBack, [2000, 100])
    for pool <- @pools, _ <- 1..3, do: together(40, fn _ -> call!(pool, :wait, [1, 200]) end)
    {:ok, hashes} = NodeJS.call({"elixir.cjs", :hashes})

    warm = [
      {"small call, one at a time", "ms", turns(rounds, &p50(&1, 2000, :echo, [1]))},
      {"small calls, 100 callers", "calls/s", turns(rounds, &rate(&1, 10_000, :echo, []))},
      {"50 ms of waiting, 100 callers", "calls/s", turns(rounds, &rate(&1, 600, :wait, [50]))},
      {"5 ms of computing, 100 callers", "calls/s", turns(rounds, &rate(&1, 600, :compute, [hashes]))},
      {"1 MB of text", "ms", turns(rounds, &p50(&1, 20, :text, [1_000_000]))},
      # elixir-nodejs takes seconds per call here.
      {"1 MB of bytes", "ms", turns(rounds, &p50(&1, if(&1 == NodeJS, do: 1, else: 20), :bytes, [1_000_000]))},
      {"13,000 objects", "ms", turns(rounds, &p50(&1, 10, :objects, [13_000]))},
      {"first item of a stream", "ms",
       alone(rounds, fn -> p50(1000, fn -> stream(:count, [1]) |> Enum.take(1) end) end)},
      {"stream of small items", "items/s",
       alone(rounds, fn -> per_second(200_000, fn -> stream(:count, [200_000]) end) end)},
      {"stream of 16 KB chunks", "MB/s",
       alone(rounds, fn -> 0.016384 * per_second(20_000, fn -> stream(:chunks, [20_000]) end) end)},
      {"JavaScript calls Elixir, one at a time", "ms", alone(rounds, fn -> handled(:callBackTime, [2000]) end)},
      {"JavaScript calls Elixir, 100 at once", "calls/s",
       alone(rounds, fn -> 20_000 / elem(ms(fn -> handled(:callBack, [20_000, 100]) end), 0) * 1000 end)},
      {"10,000 calls, 1 % time out: wrong answers", "", turns(1, &wrong_answers/1)},
      {"one of four hangs: failures of the next 60 calls", "", turns(1, &failures_after_hang/1)}
    ]

    # elixir-nodejs leaves hung processes behind.
    for port <- Port.list(),
        {:os_pid, pid} when is_integer(pid) <- [Port.info(port, :os_pid)],
        do: System.cmd("kill", ["-KILL", "#{pid}"])

    IO.puts("| | | Tsunagi.JS | elixir-nodejs |\n|---|---|--:|--:|")
    for {title, unit, results} <- cold ++ warm, do: IO.puts("| #{title} | #{unit} | #{Enum.join(results, " | ")} |")
  end

  # The medians for each pool. The pools alternate in going first.
  defp turns(rounds, measure) do
    results =
      for round <- 1..rounds, pool <- if(rem(round, 2) == 0, do: @pools, else: Enum.reverse(@pools)) do
        {pool, measure.(pool)}
      end

    for pool <- @pools, do: for({^pool, result} <- results, do: result) |> median() |> short()
  end

  # For features that elixir-nodejs lacks.
  defp alone(rounds, measure), do: [for(_ <- 1..rounds, do: measure.()) |> median() |> short(), "–"]

  defp stream(function, args), do: Tsunagi.JS.stream!({"elixir.cjs", function}, args)

  defp per_second(items, stream) do
    {ms, ^items} = ms(fn -> Enum.count(stream.()) end)
    items / ms * 1000
  end

  # In a pool that has handlers.
  defp handled(function, args), do: Tsunagi.JS.call!({"elixir.cjs", function}, args, name: Handlers)

  defp start(pool, size) do
    {:ok, pid} = pool.start_link(path: @path, pool_size: size)
    Process.unlink(pid)
    pid
  end

  defp first_answer(pool, size) do
    {ms, pid} =
      ms(fn ->
        pid = start(pool, size)
        1 = call!(pool, :echo, [1])
        pid
      end)

    # Let all processes finish starting before they are stopped, so that they do not slow down the next round.
    Process.sleep(1500)
    if pool == NodeJS, do: Supervisor.stop(pid), else: GenServer.stop(pid)
    Process.sleep(500)
    ms
  end

  defp p50(pool, times, function, args), do: p50(times, fn -> call!(pool, function, args) end)
  defp p50(times, fun), do: median(for _ <- 1..times, do: elem(ms(fun), 0))

  defp rate(pool, calls, function, args) do
    each = div(calls, 100)

    {ms, _} = ms(fn -> together(100, fn _ -> for i <- 1..each, do: ^i = call!(pool, function, [i | args]) end) end)

    calls / ms * 1000
  end

  defp wrong_answers(pool) do
    fn caller ->
      for i <- 1..500 do
        value = caller * 1000 + i
        slow = rem(i, 100) == 50
        {function, args, timeout} = if slow, do: {:wait, [value, 70], 50}, else: {:echo, [value], 30_000}
        match?({:ok, other} when other != value, call(pool, function, args, timeout))
      end
    end
    |> then(&together(20, &1))
    |> List.flatten()
    |> Enum.count(& &1)
  end

  defp failures_after_hang(pool) do
    call(pool, :hang, [], 1500)

    Enum.count(1..60, fn i ->
      Process.sleep(100)
      call(pool, :echo, [i], 1000) != {:ok, i}
    end)
  end

  defp call(pool, function, args, timeout),
    do: pool.call({"elixir.cjs", function}, args, [timeout: timeout] ++ options(pool))

  # `Tsunagi.JS` refuses this option, and does not need it.
  defp options(NodeJS), do: [binary: true]
  defp options(Tsunagi.JS), do: []

  defp call!(pool, function, args) do
    {:ok, result} = call(pool, function, args, 60_000)
    result
  end

  defp together(callers, fun),
    do: 1..callers |> Enum.map(&Task.async(fn -> fun.(&1) end)) |> Task.await_many(:infinity)

  defp ms(fun) do
    {us, result} = :timer.tc(fun)
    {us / 1000, result}
  end

  defp median(list), do: list |> Enum.sort() |> Enum.at(div(length(list), 2))

  defp short(number) when number >= 100 or is_integer(number), do: round(number)
  defp short(number), do: Float.round(number, 2)
end

System.argv() |> List.first("5") |> String.to_integer() |> Bench.run()
System.halt(0)
