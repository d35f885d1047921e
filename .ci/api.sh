#!/usr/bin/env bash
# Guards the public API. The Rust programs that each release has documented must compile and run unchanged on today's crates,
# in a package outside the checkout: those in its manual and READMEs, its examples, and raftexample.
set -euo pipefail
cd "$(dirname "$0")/.."
target=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

# extract PAGE NAME: writes each block of Rust in a page to NAME-NUMBER.rs. As in rustdoc, a fragment becomes the body of `main`.
extract() {
    awk -v name="$2" '
        /^```rust/ { is_open = 1; code = ""; next }
        is_open && /^```/ {
            if (code !~ /fn main\(|::test\]/) code = "fn main() -> Result<(), Box<dyn std::error::Error>> {\n" code "Ok(())\n}\n"
            printf "%s", code >(name "-" ++count ".rs")
            is_open = 0
        }
        is_open && !/^# / { code = code $0 "\n" }' "$1"
}

# write_package SOURCES PACKAGE: makes a package of the programs in the sources of a release. Their names begin with `api-`, so that
# they replace nothing in the target directory.
write_package() {
    local file bin=$2/src/bin
    mkdir -p "$bin"
    for file in "$1"/docs/reference/*.md; do extract "$file" "$bin/api-$(basename "$file" .md)"; done
    for file in "$1"/crates/*/README.md; do extract "$file" "$bin/api-readme-$(basename "${file%/*}")"; done
    for file in "$1"/crates/*/examples/*.rs; do cp "$file" "$bin/api-example-${file##*/}"; done
    cp -r "$1/crates/raftexample/src" "$bin/api-raftexample"
    mkdir "$2/tests"
    grep -l '::test\]' "$bin"/*.rs | xargs mv --target-directory "$2/tests"
    {
        printf '[package]\nname = "api-guard"\nedition = "2024"\n[profile.dev]\ndebug = false\nincremental = false\n'
        sed -n '/^\[workspace.dependencies\]/,/^\[workspace.lints/p' "$1/Cargo.toml" | sed "\$d; s|path = \"|&$PWD/|"
        sed -n '/^\[dependencies\]/,/^$/p' "$1/crates/raftexample/Cargo.toml"
        printf '%s.workspace = true\n' client raft-node server
    } >"$2/Cargo.toml"
    # With our versions of the dependencies, the target directory has most of them already.
    cp Cargo.lock "$2"
}

# run PROGRAM SOURCE: runs a program in an empty directory.
run() {
    cd "$(mktemp -d -p .)"
    ip link set lo up
    if [[ $1 == *raftexample ]]; then
        "$1" --id 1 --cluster http://127.0.0.1:12379 --port 12380 &
        until [[ $(curl --silent http://127.0.0.1:12380/key) == value ]]; do
            curl --silent --request PUT --data value http://127.0.0.1:12380/key || sleep 0.1
        done
        return
    fi
    if grep -q 'Client::connect' "$2"; then grep -m 1 serving <(sleep infinity | "${1%/*}/api-example-embed"); fi
    # A program that runs until it is interrupted must print a first line.
    if grep -qE 'ctrl_c|watcher\.next' "$2"; then grep -m 1 . <("$1" name); else "$1"; fi
}
export -f run

passed=0
while read -r release; do
    sources=$scratch/$release package=$scratch/$release-programs
    mkdir "$sources"
    git archive "$release" Cargo.toml crates docs | tar --extract --directory "$sources"
    write_package "$sources" "$package"
    options=(--manifest-path "$package/Cargo.toml" --target-dir "$target")
    cargo test "${options[@]}" --test '*'
    for source in "$package"/src/bin/*; do
        name=$(basename "$source" .rs)
        echo "== $name of $release"
        # In namespaces of its own, a program finds only our member on etcd's default ports, and nothing outlives it.
        env --chdir="$scratch" unshare --map-root-user --net --pid --kill-child \
            timeout 300 bash -ec 'run "$@"' bash "$target/debug/$name" "$source" </dev/null
        passed=$((passed + 1))
    done
    cargo clean "${options[@]}" --package api-guard
done <.ci/releases.txt
echo "api: $passed passed, 0 failed"
