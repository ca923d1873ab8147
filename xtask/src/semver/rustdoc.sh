#!/bin/sh
# Runs rustdoc with its unstable JSON output. Setting the variable for cargo would rerun build scripts.
RUSTC_BOOTSTRAP=1 exec rustdoc "$@"
