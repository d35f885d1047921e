#!/usr/bin/env bash
# copy.sh FOLDER PACKAGE: makes a Go module with a copy of one package of etcd's tests, and of their framework, in FOLDER/etcd-tests.
# Go applies no overlay inside its module cache, so a change needs a copy that replaces the module.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
mkdir -p "$1"
cd "$1"
module=go.etcd.io/etcd/tests/v3
cp "$here"/go.{mod,sum} .
go mod download "$module"
source=$(go list -m -f '{{.Dir}}' "$module")

rm -rf etcd-tests
mkdir etcd-tests
cp -r --no-preserve=mode "$source"/{go.mod,fixtures,framework,"$2"} etcd-tests/
go mod edit -replace "$module=./etcd-tests"
