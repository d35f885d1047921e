#!/usr/bin/env bash
# Runs the program SERVER with at most FILES open files. The limit is also the hard one, because a member raises the soft one.
ulimit -n "${FILES:?}" && exec "${SERVER:?}" "$@"
