name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

env:
  TSUNAGI_TEST: slow

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

# The Ubuntu image is pinned, because setup-beam has no builds of older OTP releases for the newest image.
jobs:
  everything:
    name: Pull request checks on Debian 12
    runs-on: ubuntu-24.04
    # .ci/run allows 30 minutes for installation and 24 for the checks, and then prints its summary.
    timeout-minutes: 55
    container:
      image: node:20-bookworm
      # --init reaps orphaned processes, which tests would otherwise see as still running. --privileged is needed for
      # chroot and for the fault tests' network namespaces.
      options: --init --privileged
    steps:
      - uses: actions/checkout@v7
        with:
          # The last release is built from the Git history.
          fetch-depth: 0
      - uses: actions/cache@v6
        with:
          path: |
            /var/cache/tsunagi-node
            /var/cache/tsunagi-released
          key: builds-${{ hashFiles('.ci/steps', 'scripts/released-setup.sh') }}
      - run: .ci/run

  node:
    name: Node.js ${{ matrix.node }}, OTP ${{ matrix.otp }}
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    strategy:
      fail-fast: false
      matrix:
        include:
          - { node: '20.19', otp: '26', elixir: '1.16' }
          - { node: '24', otp: '28', elixir: '1.19' }
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with:
          node-version: ${{ matrix.node }}
          cache: npm
      - uses: erlef/setup-beam@v1
        with:
          otp-version: ${{ matrix.otp }}
          elixir-version: ${{ matrix.elixir }}
      - run: npm ci
      - run: npm test
      - run: npm run demo -- --once

  phoenix:
    name: Phoenix.PubSub ${{ matrix.phoenix }}, OTP ${{ matrix.otp }}
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    strategy:
      fail-fast: false
      matrix:
        include:
          - { phoenix: '2.0', otp: '25', elixir: '1.14' }
          - { phoenix: '2.1', otp: '27', elixir: '1.18' }
          - { phoenix: '2.2', otp: '28', elixir: '1.19' }
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with:
          node-version: 20
          cache: npm
      - uses: erlef/setup-beam@v1
        with:
          otp-version: ${{ matrix.otp }}
          elixir-version: ${{ matrix.elixir }}
      # OpenTelemetry is built with rebar3. Mix installs a version that supports the OTP release.
      - run: mix local.rebar --force
      - run: mix deps.get && mix compile
        working-directory: test/interop/phoenix
        env:
          PHOENIX_PUBSUB: ~> ${{ matrix.phoenix }}.0
      - run: npm ci
      - run: npx vitest run --tags-filter phoenix test/{cli,docs,elixir,interop,beam-libraries}
      # Run again with the optional Jason and telemetry dependencies.
      - run: mix test
        working-directory: elixir
        env:
          ERL_LIBS: ${{ github.workspace }}/test/interop/phoenix/_build/dev/lib

  systems:
    name: Core tests on ${{ matrix.system }}
    runs-on: ${{ matrix.system }}
    timeout-minutes: 20
    strategy:
      fail-fast: false
      matrix:
        system: [macos-latest, windows-latest]
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with:
          node-version: 24
          cache: npm
      - run: npm ci
      # Some tests bind a second loopback address, which macOS does not have by default.
      - run: sudo ifconfig lo0 alias 127.0.0.2 up
        if: runner.os == 'macOS'
      - run: npx vitest run --mode short test/{base,erlang/{link,epmd,peers,process,term},engines/embedded,store}/
        shell: bash
        env:
          TSUNAGI_OTP: none
      - run: npm run demo -- --once

  docs:
    name: Documentation
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with:
          node-version: 20
          cache: npm
          cache-dependency-path: |
            package-lock.json
            docs/package-lock.json
      # The site includes the dashboard's demo and the API reference, which are built from the source.
      - run: npm ci
      - run: npm run docs
