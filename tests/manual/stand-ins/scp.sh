#!/bin/bash
# Stands in for `scp FILE... ADDRESS:`, `scp FILE ADDRESS:NAME` and `scp ADDRESS:/etc/default/FILE NAME`.
set -euo pipefail
target=${*: -1}
if [[ $1 == *:/etc/default/* ]]; then
    exec cp -- "$HOME/../${1%%:*}/.etc-default/${1##*/}" "$target"
fi
[[ $target == *:* ]]
exec cp -- "${@:1:$#-1}" "$HOME/../${target%%:*}/${target#*:}"
