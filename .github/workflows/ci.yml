name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

# A new push to a pull request ends its earlier run. Every push to main is tested.
concurrency:
  group: ci-${{ github.event.pull_request.number || github.sha }}
  cancel-in-progress: true

env:
  CARGO_INCREMENTAL: "0"

jobs:
  # The stages of .ci/run, in parallel.
  test:
    name: ${{ matrix.name }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - {name: check, targets: check}
          - {name: fast, targets: test-fast}
          - {name: loopback, targets: test-loopback}
          - {name: hosts, targets: test-packets test-tour}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: make prepare-github
      - uses: Swatinem/rust-cache@779680da715d629ac1d338a641029a2f4372abb5 # v2.8.2
        with:
          key: ${{ matrix.name }}
          # `make check` has its own directory.
          workspaces: . -> ${{ matrix.name == 'check' && 'target/clippy' || 'target' }}
      - run: make ${{ matrix.targets }}
