name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  linux:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - name: Install the toolchain in rust-toolchain.toml
        run: rustup toolchain install
      - uses: mamba-org/setup-micromamba@v2
      - name: Install strace
        run: sudo apt-get update && sudo apt-get install -y strace
      - name: Run the gate
        run: .ci/run

  # The test suite requires Linux, so this job builds everything and runs one example.
  macos:
    runs-on: macos-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - name: Install the toolchain in rust-toolchain.toml
        run: rustup toolchain install
      - name: Build
        run: cargo build --locked --workspace --all-features
      - name: Write, reopen and read a log
        run: cargo run --locked -p alluvium-store --example quickstart
