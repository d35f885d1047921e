#!/bin/bash
# Stands in for `scp FILE... ADDRESS:` and `scp FILE ADDRESS:NAME`.
set -euo pipefail
target=${*: -1}
[[ $target == *:* ]]
exec cp -- "${@:1:$#-1}" "$HOME/../${target%%:*}/${target#*:}"
