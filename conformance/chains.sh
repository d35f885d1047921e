#!/usr/bin/env bash
# Compares our verdicts on generated certificate chains with those of the Go that go/go.mod pins. Other releases of Go judge some
# chains differently.
#
#   chains.sh [-seed N] [-count N]   generates 2,000 chains or N, and compares
#   chains.sh -record                writes the sample that `cargo test -p x509` reads anew
set -euo pipefail
cd "$(dirname "$0")/.."

GOTOOLCHAIN=$(awk '$1 == "toolchain" { print $2 }' conformance/go/go.mod)
export GOTOOLCHAIN
generate() { go -C conformance/go run ./cmd/chains "$@"; }

if [[ ${1:-} == -record ]]; then
    generate -sample >crates/x509/tests/testdata/chains.jsonl
    exit
fi
chains=$(mktemp)
trap 'rm -f "$chains"' EXIT
generate "$@" >"$chains"
CHAINS_FILE=$chains cargo test --workspace --locked --test x509 go::generated_chains
