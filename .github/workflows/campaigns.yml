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
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with:
          # Some checks build a released commit.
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
