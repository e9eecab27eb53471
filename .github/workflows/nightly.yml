name: Nightly

on:
  schedule:
    - cron: '23 1 * * *'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  parts:
    name: List the parts
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v7
      - id: list
        run: echo "parts=$(.ci/long --list | jq -Rnc '[inputs]')" >> "$GITHUB_OUTPUT"

  long:
    name: ${{ matrix.part }}
    needs: parts
    runs-on: ubuntu-24.04
    # .ci/long allows 30 minutes for installation and 20 for the part, and then prints its summary.
    timeout-minutes: 55
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.parts.outputs.parts) }}
    container:
      image: node:24-bookworm
      # --init reaps orphaned processes, which tests would otherwise see as still running. --privileged is needed for
      # chroot and for the scenarios' network namespaces.
      options: --init --privileged
    steps:
      - uses: actions/checkout@v7
        with:
          # The last release is built from the Git history.
          fetch-depth: 0
      # The Kubernetes control plane is installed from conda-forge.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: .ci/long ${{ matrix.part }}
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: logs-${{ matrix.part }}
          path: |
            test/scenarios/.cache/*.log
            /tmp/tsunagi-history-*
          if-no-files-found: ignore
          include-hidden-files: true
