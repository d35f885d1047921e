#!/usr/bin/env bash
# Compares our verdicts on generated certificate chains with those of Go. That is the Go that builds the reference: the
# release in go/go.mod, unless GOTOOLCHAIN chooses another or the installed one is newer.
#
#   chains.sh [-seed N] [-count N]   generates 2,000 chains or N, and compares
#   chains.sh -record                writes the sample that `cargo test -p x509` reads anew
set -euo pipefail
cd "$(dirname "$0")/.."

named=$(awk '$1 == "toolchain" { print $2 }' conformance/go/go.mod)
echo "chains: comparing with $(go -C conformance/go env GOVERSION); etcd is released with $named" >&2
generate() { go -C conformance/go run ./cmd/chains "$@"; }

if [[ ${1:-} == -record ]]; then
    generate -sample >crates/x509/tests/testdata/chains.jsonl
    exit
fi
chains=$(mktemp)
trap 'rm -f "$chains"' EXIT
generate "$@" >"$chains"
CHAINS_FILE=$chains cargo test --workspace --locked --test x509 go::generated_chains
