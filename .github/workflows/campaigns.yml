name: Campaigns

on:
  schedule:
    - cron: "0 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  campaigns:
    runs-on: ubuntu-latest
    # The campaigns take almost five hours on two cores. This is the limit of a hosted runner.
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v5
        with:
          # `handover` builds the last release.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
      - name: Install the toolchain in rust-toolchain.toml
        run: rustup toolchain install
      # Loop devices, mounts and Debian packages require root.
      - name: Run every campaign with a new seed
        run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" cargo xtask campaign --all

  advisories:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - uses: mamba-org/setup-micromamba@v2
      - name: Install the toolchain in rust-toolchain.toml
        run: rustup toolchain install
      - name: Check the dependencies against the RustSec database
        run: cargo xtask ci --install --only deny && cargo xtask deny --advisories
