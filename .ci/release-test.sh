#!/usr/bin/env bash
# Tests the scripts and workflows of releases in a temporary folder, with stand-ins for the programs that build or use the network.
set -euo pipefail
source=$(realpath "$(dirname "$0")/..")
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
mkdir -p .ci bin charts/quorate crates/cluster/src
cp "$source"/.ci/{release,etcd-releases.sh} .ci
unset CARGO_TARGET_DIR
PATH=$folder/bin:$PATH
failed=0

# stand_in PROGRAM: makes a program of the script on standard input.
stand_in() {
    { echo '#!/usr/bin/env bash'; cat; } >"bin/$1"
    chmod +x "bin/$1"
}

# expect NAME CODE PATTERN COMMAND...: the command exits with the code, and its whole output matches the pattern.
expect() {
    local output code=0
    output=$("${@:4}" 2>&1) || code=$?
    # shellcheck disable=SC2053 # The right side is a pattern.
    if [[ "$code $output" != "$2 "$3 ]]; then
        failed=$((failed + 1))
        printf 'FAIL %s: exit code %d\n%s\n' "$1" "$code" "$output"
    fi
}

# The files of a release.

set_version() {
    echo "version = \"$1\"" >Cargo.toml
    printf '%s\n' "version: $1" "appVersion: $1" >charts/quorate/Chart.yaml
    release=(bash .ci/release "v$1")
}

touch charts/quorate/values.yaml LICENSE NOTICE
for program in buildah git helm; do stand_in "$program" </dev/null; done
stand_in cargo <<'SCRIPT'
mkdir -p target/dist/{image,linux-amd64}
cd target/dist
touch a.tar.gz a.cdx.json "${PACKAGE:-a.deb}"
printf '%s\n' "$(cut -d '"' -f 2 ../../Cargo.toml)" v3.7.5 >image/tags
if [[ $* == *--pgo* ]]; then touch a.profdata; fi
SCRIPT

set_version 1.0.0-rc.1
PACKAGE=a_1.0.0-rc.1_all.deb expect 'a name that GitHub keeps' 0 '*  a_1.0.0-rc.1_all.deb*' "${release[@]}"
PACKAGE=a_1.0.0~rc.1_all.deb expect 'a name that GitHub changes' 1 'GitHub may rename a_1.0.0~rc.1_all.deb*' "${release[@]}"
expect "the image's tags are among the files" 0 '*  quorate-1.0.0-rc.1-image.tags*' "${release[@]}"
expect 'a candidate has only its own tag' 0 '1.0.0-rc.1' cat target/release-files/quorate-1.0.0-rc.1-image.tags
set_version 1.0.0
expect 'a final release is built' 0 '*' "${release[@]}"
expect 'it has all tags' 0 '1.0.0?v3.7.5' cat target/release-files/quorate-1.0.0-image.tags
expect 'the profile is among the files' 0 '*  a.profdata*' "${release[@]}"
expect 'a profile that would be deleted is refused' 1 '*Move it*' "${release[@]}" --pgo-profile target/release-files/a.profdata
expect 'and it is still there' 0 '' test -f target/release-files/a.profdata
expect 'given programs have no profile' 0 '*  a.deb?+([0-9a-f])  a.tar.gz*' "${release[@]}" --binaries folder

# The image.

workflows=$source/.github/workflows
expect 'one workflow can log in to the registry' 0 "$workflows/image.yml" grep --recursive --files-with-matches IMAGE_CREDENTIALS "$workflows"
expect 'a tag or a draft does not start it' 0 'on:?  release:?    types: \[published\]' sed -n '/^on:/,/^$/p' "$workflows/image.yml"

stand_in gh <<'SCRIPT'
if [[ $1 == release ]]; then printf '%s\n' 1.0.0 v3.7.5 >"${*: -1}"; else [[ $3 != "${REPLACED:-}" ]]; fi
SCRIPT
stand_in skopeo <<'SCRIPT'
if [[ $1 == copy ]]; then echo "${*: -1}"; fi
SCRIPT
sed '1,/^ *run: |$/d' "$workflows/image.yml" >push.sh
push=(env GITHUB_REF_NAME=v1.0.0 GITHUB_REPOSITORY=a/b IMAGE_REPOSITORY=registry/etcd CREDENTIALS=a:b bash -e push.sh)

expect 'each tag is pushed' 0 'docker://registry/etcd:1.0.0?docker://registry/etcd:v3.7.5' "${push[@]}"
REPLACED=quorate-1.0.0-image.tar expect 'an image without provenance is not pushed' 1 '' "${push[@]}"
REPLACED=quorate-1.0.0-image.tags expect 'tags without provenance are not pushed' 1 '' "${push[@]}"

# The releases of etcd.

stand_in go <<'SCRIPT'
echo "go.etcd.io/etcd/server/v3 $LISTED"
exit "${CODE:-0}"
SCRIPT
cat >crates/cluster/src/releases.rs <<'RUST'
const BEFORE: Version = Version::new(3, 8, 0);
pub const NEWEST_KNOWN: [Version; 3] =
    [Version::new(3, 5, 37), Version::new(3, 6, 18), Version::new(3, 7, 5)];
const AFTER: Version = Version::new(3, 7, 10);
RUST
known='v3.4.45 v3.5.0-alpha.0 v3.5.9 v3.5.37 v3.6.18 v3.7.0 v3.7.5'
compare=(bash .ci/etcd-releases.sh)

LISTED=$known expect 'known releases' 0 '*knows the newest*' "${compare[@]}"
LISTED="$known v3.7.6-rc.0 v3.8.0-alpha.0" expect 'pre-releases' 0 '*knows the newest*' "${compare[@]}"
for new in v3.5.38 v3.6.100 v3.7.10 v3.8.0 v3.10.0 'v3.6.19 v3.7.6'; do
    LISTED="$known $new" expect "the new $new" 1 "*does not know $new. *" "${compare[@]}"
done
LISTED='' expect 'an empty listing' 1 'The listing lacks*' "${compare[@]}"
LISTED="${known% *} v3.7.5-rc.0" expect 'an outdated listing' 1 'The listing lacks v3.7.5,*' "${compare[@]}"
LISTED=$known CODE=1 expect 'a failed listing' 1 '*cannot be listed*' "${compare[@]}"
sed -i s/NEWEST_KNOWN/RENAMED/ crates/cluster/src/releases.rs
LISTED=$known expect 'a renamed constant' 1 '*has no NEWEST_KNOWN*' "${compare[@]}"

echo "release-test: $failed failed"
((failed == 0))
