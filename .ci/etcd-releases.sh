#!/usr/bin/env bash
# Fails if etcd 3 has a final release that is newer than those in crates/cluster/src/releases.rs. It needs Go and a network.
set -euo pipefail
cd "$(dirname "$0")/.."
readonly RULES=crates/cluster/src/releases.rs

fail() {
    echo "$1" >&2
    exit 1
}

listing=$(go list -m -versions go.etcd.io/etcd/server/v3) || fail "etcd's releases cannot be listed."
read -r -a listed <<<"$listing"

# The newest known patch number for each minor version.
known=()
while read -r minor patch; do
    known[minor]=$patch
    # An empty or outdated listing would hide new releases.
    if [[ " $listing " != *" v3.$minor.$patch "* ]]; then fail "The listing lacks v3.$minor.$patch, which $RULES knows: $listing"; fi
done < <(tr -d ' \n' <"$RULES" | grep -o 'constNEWEST_KNOWN:[^=]*=[^;]*' | grep -oE '\(3,[0-9]+,[0-9]+' | cut -d, -f2,3 | tr , ' ')
if ((${#known[@]} == 0)); then fail "$RULES has no NEWEST_KNOWN with versions such as Version::new(3, 7, 5)."; fi
minors=("${!known[@]}")

unknown=()
for release in "${listed[@]}"; do
    if [[ ! $release =~ ^v3\.([0-9]+)\.([0-9]+)$ ]]; then continue; fi
    minor=${BASH_REMATCH[1]}
    patch=${BASH_REMATCH[2]}
    if ((minor >= minors[0] && patch > ${known[minor]:--1})); then unknown+=("$release"); fi
done
if ((${#unknown[@]})); then
    fail "$RULES does not know ${unknown[*]}. See \"Follow a release of etcd\" in CONTRIBUTING.md."
fi
echo "$RULES knows the newest releases of etcd."
