#!/usr/bin/env bash
# usage: .ci/dependencies.sh keep|restore TARGET CACHE
#
# Keeps the compiled dependencies from cargo's folder TARGET in the folder CACHE, or restores them for a new clone. Our own crates are
# never kept, because cargo cannot tell the sources of two clones apart. It checks for itself whether a restored crate still fits.
set -euo pipefail
target=$2
cache=$3

# Prints the packages of Cargo.lock that come from a registry, unless one of ours has the same name.
foreign_packages() {
    awk -F '"' '/^name = / { name = $2; own[name]++ } /^source = / { own[name]-- } END { for (name in own) if (!own[name]) print name }' Cargo.lock
}

keep() {
    local profile=$1 key package
    key=$(cat Cargo.lock Cargo.toml rust-toolchain.toml | sha256sum)
    if [[ ! -d $target/$profile/build || -f $cache/$profile.key && $(<"$cache/$profile.key") == "$key" ]]; then return; fi
    echo "Keeping the dependencies of the $profile build in $cache."
    rm -rf "${cache:?}/$profile" "$cache/$profile.key"
    mkdir -p "$cache/$profile/build"
    for package in $(foreign_packages); do
        if [[ -d $target/$profile/build/$package ]]; then cp --archive "$target/$profile/build/$package" "$cache/$profile/build"; fi
    done
    echo "$key" >"$cache/$profile.key"
}

restore() {
    local profile=$1
    if [[ -e $target/$profile || ! -f $cache/$profile.key ]]; then return; fi
    echo "Restoring the dependencies of the $profile build from $cache."
    cp --archive --no-target-directory "$cache/$profile" "$target/$profile.partial"
    mv "$target/$profile.partial" "$target/$profile"
}

mkdir -p "$cache" "$target"
# Another clone may use the cache at the same time.
exec 3>"$cache/lock"
flock 3
for profile in debug release; do
    case $1 in
        keep) keep "$profile" ;;
        restore) restore "$profile" ;;
        *) exit 2 ;;
    esac
done
