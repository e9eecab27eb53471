name: Nightly

on:
  schedule:
    - cron: '23 1 * * *'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    name: Long checks on Debian 12
    runs-on: ubuntu-24.04
    timeout-minutes: 355
    container:
      image: node:20-bookworm
      # --init reaps orphaned processes, which tests would otherwise see as still running. --privileged is needed for
      # chroot and for the scenarios' network namespaces.
      options: --init --privileged
    steps:
      - uses: actions/checkout@v4
        with:
          # The last release is built from the Git history.
          fetch-depth: 0
      # The Kubernetes control plane is installed from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .ci/long
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: scenario-logs
          path: test/scenarios/.cache/*.log
          include-hidden-files: true
