defmodule Tsunagi.TelemetryTest do
  # These tests start and stop the `:telemetry` application.
  use ExUnit.Case, async: false

  alias Tsunagi.{JS, RPC}

  setup do
    start_supervised!(RPC)
    :ok
  end

  test "calls work and log nothing while the application is not running" do
    Application.stop(:telemetry)
    Code.ensure_loaded(:telemetry)
    start_supervised!({JS, path: "test/modules", pool_size: 1})

    log =
      ExUnit.CaptureLog.capture_log([level: :warning], fn ->
        assert JS.call({"functions.mjs", :add}, [1, 2]) == {:ok, 3}
        assert {:error, %{reason: :unavailable}} = RPC.call(:pricing, :quote, [], timeout: 0)
      end)

    assert log == ""
  end

  if Code.ensure_loaded?(:telemetry) do
    describe "Tsunagi.RPC" do
      setup context do
        {:ok, _} = Application.ensure_all_started(:telemetry)

        events =
          for call <- [:call, :call_actor], event <- [:start, :stop, :exception], do: [:tsunagi, :rpc, call, event]

        :telemetry.attach_many(context.test, events, &__MODULE__.forward/4, self())
        on_exit(fn -> :telemetry.detach(context.test) end)
      end

      test "emits a span for a call" do
        RPC.call(:pricing, :quote, ["tea"], timeout: 0)
        assert_received {[:call, :start], %{system_time: _}, %{module: :pricing, function: :quote} = start}
        assert_received {[:call, :stop], %{duration: _}, %{module: :pricing, result: :unavailable, node: nil} = stop}
        assert start.telemetry_span_context == stop.telemetry_span_context
      end

      test "emits a span for a call to an actor" do
        RPC.call_actor("Room", "lobby", :join, [], timeout: 0)
        assert_received {[:call_actor, :start], _, %{class: "Room", id: "lobby", method: :join}}
        assert_received {[:call_actor, :stop], _, %{class: "Room", result: :unavailable}}
      end

      test "ends the span with an exception if an option is invalid" do
        assert_raise ArgumentError, ~r/node: expected/, fn -> RPC.call(:pricing, :quote, [], node: "a@host") end
        assert_received {[:call, :exception], %{duration: _}, %{kind: :error, reason: %ArgumentError{}}}
      end
    end

    describe "Tsunagi.JS" do
      setup context do
        {:ok, _} = Application.ensure_all_started(:telemetry)
        events = for event <- [:start, :stop], do: [:tsunagi, :js, :call, event]
        :telemetry.attach_many(context.test, events, &__MODULE__.forward/4, self())
        on_exit(fn -> :telemetry.detach(context.test) end)
      end

      test "ends the span of a call whose pool is not running" do
        assert {:noproc, _} = catch_exit(JS.call("math", [], name: :missing))
        assert_received {[:call, :start], _, %{pool: :missing}}
        assert_received {[:call, :stop], %{duration: _}, %{pool: :missing, result: :exited}}

        assert {:noproc, _} = catch_exit(Enum.to_list(JS.stream!("math", [], name: :missing)))
        assert_received {[:call, :stop], _, %{pool: :missing, result: :exited}}
      end

      test "does not report success if a stream argument raises" do
        start_supervised!({JS, name: __MODULE__.Pool, path: "test/modules", pool_size: 1})
        items = Stream.map(1..3, fn _ -> raise "no more" end)
        assert_raise RuntimeError, fn -> JS.call({"streams.mjs", :sum}, [items], name: __MODULE__.Pool) end
        assert_received {[:call, :stop], _, %{result: :raised}}
      end

      test "ends the span of a call or a stream whose pool crashes" do
        for run <- [&JS.call("math", [], name: &1), &Enum.to_list(JS.stream!("math", [], name: &1))] do
          pool = spawn(fn -> receive(do: (_ -> exit(:crashed))) end)
          assert {:crashed, _} = catch_exit(run.(pool))
          assert_received {[:call, :stop], _, %{pool: ^pool, result: :exited}}
        end
      end
    end

    def forward([_, _ | event], measurements, metadata, pid), do: send(pid, {event, measurements, metadata})
  end
end
