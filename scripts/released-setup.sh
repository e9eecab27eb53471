#!/usr/bin/env bash
# Builds the last release, 1.0.0, from this repository's history, for the tests in test/released and test/scenarios and for the
# benchmarks. It also builds 0.7.0 to 0.9.0, to compare results, and 0.4.0 and 0.6.0, to test their data and that they are
# kept out of a cluster.
# An existing build of the same commit is kept.
#
#   TSUNAGI_RELEASED_DIR   where the last release lives (default /var/cache/tsunagi-released); older ones get a suffix such as -0.4.0
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# In a container, root does not own the mounted repository.
history=(git -c "safe.directory=$PWD")

# build COMMIT DIRECTORY
build() {
  local commit=$1 directory=$2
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
}

released=${TSUNAGI_RELEASED_DIR:-/var/cache/tsunagi-released}
build 3593e7e "$released"
build f1b28b6 "$released-0.9.0"
build 90c8366 "$released-0.8.0"
build 46e2258 "$released-0.7.0"
build b2c69af "$released-0.6.0"
build 2b814ec "$released-0.4.0"
