defmodule Tsunagi.JS.Guard do
  @moduledoc false

  # A shell script that kills a pool's Node.js processes and their descendants. EOF on stdin tells the script that the
  # BEAM has exited, which works even if the BEAM was killed or a Node.js process is stuck in an infinite loop. The BEAM
  # starts each port program as a process group leader, so the script can kill the whole group.

  @shell "/bin/sh"

  @script """
  pids=
  while read -r verb pid; do
    if [ "$verb" = end ]; then kill -KILL -"$pid"; fi
    rest=
    for other in $pids; do [ "$other" = "$pid" ] || rest="$rest $other"; done
    pids=$rest
    if [ "$verb" = watch ]; then pids="$pids $pid"; fi
  done
  if [ -n "$pids" ]; then
    # They end by themselves, and may have something to finish.
    sleep 1
    for pid in $pids; do kill -KILL -"$pid"; done
  fi
  """

  @doc "Raises unless the shell that runs the script exists."
  @spec ensure_shell!(Path.t()) :: Path.t()
  def ensure_shell!(shell \\ @shell) do
    System.find_executable(shell) ||
      raise "Tsunagi.JS needs #{shell} to stop its Node.js processes, but it is missing. " <>
              "Use an image that has a shell, or WSL on Windows"
  end

  @spec open([pos_integer]) :: port
  def open(pids \\ []) do
    args = ["-c", "exec 2>/dev/null\n" <> @script]
    guard = Port.open({:spawn_executable, @shell}, [:binary, :exit_status, args: args])
    Enum.each(pids, &watch(guard, &1))
    guard
  end

  @spec watch(port, pos_integer) :: :ok
  def watch(guard, pid), do: tell(guard, "watch #{pid}\n")

  @doc "Kills a process and its descendants, including any left behind if the process has already exited."
  @spec kill(port, pos_integer) :: :ok
  def kill(guard, pid), do: tell(guard, "end #{pid}\n")

  defp tell(guard, line) do
    send(guard, {self(), {:command, line}})
    :ok
  end
end
