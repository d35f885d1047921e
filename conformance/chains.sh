#!/usr/bin/env bash
# Compares our verdicts on generated certificate chains with those of Go. That is the installed Go, which also builds the
# reference.
#
#   chains.sh [-seed N] [-count N]   generates 2,000 chains or N, and compares
#   chains.sh -record                writes the sample that `cargo test -p x509` reads anew
set -euo pipefail
cd "$(dirname "$0")/.."

echo "chains: comparing with $(go -C conformance/go env GOVERSION)" >&2
generate() { go -C conformance/go run ./cmd/chains "$@"; }

if [[ ${1:-} == -record ]]; then
    generate -sample >crates/x509/tests/testdata/chains.jsonl
    exit
fi
chains=$(mktemp)
trap 'rm -f "$chains"' EXIT
generate "$@" >"$chains"
CHAINS_FILE=$chains cargo test --workspace --locked --test x509 go::generated_chains
