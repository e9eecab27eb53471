#!/usr/bin/env bash
# Builds the last release, 1.1.0, from this repository's history, for the tests in test/released and for the benchmarks.
# An existing build of the same commit is kept.
#
#   TSUNAGI_RELEASED_DIR   where the build lives (default /var/cache/tsunagi-released)
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

commit=8e9667b7
directory=${TSUNAGI_RELEASED_DIR:-/var/cache/tsunagi-released}
# In a container, root does not own the mounted repository.
history=(git -c "safe.directory=$PWD")

if [ "$(cat "$directory/.commit" 2>/dev/null)" != "$commit" ]; then
  if ! "${history[@]}" cat-file -e "$commit^{commit}" 2>/dev/null; then
    echo "Commit $commit is not in this clone: run git fetch --unshallow" >&2
    exit 1
  fi
  echo "Building $commit into $directory"
  mkdir -p "$(dirname "$directory")"
  # Use a temporary name until done, so that an interrupted run is never mistaken for a complete one.
  part=$(mktemp -d "$directory.XXXXXX")
  trap 'rm -rf "$part"' EXIT
  "${history[@]}" archive "$commit" | tar -x -C "$part"
  npm ci --prefix "$part" --no-audit --no-fund --loglevel=error >&2
  echo "$commit" >"$part/.commit"
  chmod 755 "$part"
  rm -rf "$directory"
  mv "$part" "$directory"
fi
echo "Released build $commit in $directory"
