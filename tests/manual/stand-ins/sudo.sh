#!/bin/bash
# Stands in for sudo. Like sudo, it does not pass the environment on.
exec setpriv-as-root --reuid 0 --regid 0 --clear-groups env --ignore-environment PATH="$PATH" "$@"
