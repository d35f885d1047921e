#!/bin/bash
# Stands in for `scp FILE... ADDRESS:`.
set -euo pipefail
target=${*: -1}
[[ $target == *: ]]
exec cp --target-directory "$HOME/../${target%:}" -- "${@:1:$#-1}"
