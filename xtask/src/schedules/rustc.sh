#!/bin/sh
# Runs rustc, with the model checkers enabled in test executables but not in their dependencies.
case " $* " in
  *" --test "*) exec "$@" --cfg loom --cfg shuttle ;;
  *) exec "$@" ;;
esac
