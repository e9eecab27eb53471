#!/bin/sh
# Opens three shells that share a store. Ctrl-B o moves to the next one, and `tmux kill-session -t clustor` stops them.
set -eu
cd "$(dirname "$0")"

if ! command -v tmux >/dev/null; then
  echo "tmux is not installed. Instead, run 'node $PWD/shell.mjs app1' in one terminal, and app2 and app3 in others." >&2
  exit 1
fi

# A tmux server that is already running may have another PATH.
node=$(command -v node)
if ! tmux has-session -t =clustor 2>/dev/null; then
  tmux new-session -d -s clustor -c "$PWD" "$node" shell.mjs app1
  for name in app2 app3; do tmux split-window -t =clustor: -c "$PWD" "$node" shell.mjs "$name"; done
  tmux select-layout -t =clustor: even-vertical
fi

if [ -n "${TMUX:-}" ]; then
  tmux switch-client -t =clustor
elif [ -t 0 ]; then
  tmux attach-session -t =clustor
fi
