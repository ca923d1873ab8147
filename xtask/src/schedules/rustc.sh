#!/bin/sh
# Runs rustc, with the model checkers enabled in test executables but not in their dependencies.
# Cargo selects the `[target.'cfg(...)']` dependencies by the output of `--print=cfg`.
case " $* " in
  *" --test "* | *" --print=cfg "*) exec "$@" --cfg loom --cfg shuttle ;;
  *) exec "$@" ;;
esac
