defmodule Tsunagi.RPC.Deadline do
  @moduledoc false

  @type t :: integer | :infinity

  @spec new(timeout) :: t
  def new(:infinity), do: :infinity
  def new(ms) when is_integer(ms) and ms >= 0, do: System.monotonic_time(:millisecond) + ms

  @spec remaining_ms(t) :: timeout
  def remaining_ms(:infinity), do: :infinity
  def remaining_ms(deadline), do: max(deadline - System.monotonic_time(:millisecond), 0)
end
