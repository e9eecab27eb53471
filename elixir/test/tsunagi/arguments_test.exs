defmodule Tsunagi.JS.ArgumentsTest do
  use ExUnit.Case, async: true

  import Tsunagi.JS.Arguments

  test "converts or rejects the keys that an object cannot have" do
    assert to_js(%{~D[2026-01-01] => 5}) == %{"2026-01-01" => 5}
    assert_raise ArgumentError, fn -> to_js(%{{1, 2} => 5}) end
  end
end
