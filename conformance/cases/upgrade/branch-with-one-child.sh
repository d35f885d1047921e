#!/usr/bin/env bash
# A stored database can have a branch page with one child, at which etcd panics in a later compaction.
# Each way from such a file to etcd must mend it, and keep its keys and their hash.
# Not with etcd: it is about quorate's own files.
fixture=$(realpath "$(dirname "$0")/../../../crates/etcd/tests/fixtures/single-child.tar.gz")
. "$(dirname "$0")/../lib.sh"
our_utl=$(dirname "$etcd")/etcdutl
cluster_of 1
# The fixture has this many documents of this size.
count=820
bytes=1500

# run PROGRAM [FLAG...]: starts the member with an empty log, and waits until it is healthy.
run() {
    rm -f log1
    member 1 "$@"
    up 1
}

# take DIRECTORY: gives the member a copy of this data directory.
take() {
    rm -rf data1
    cp -a "$1" data1
}

compact() { ctl 1 compaction --physical "$(field Revision ctl 1 get setting1)"; }
keys() { ctl 1 get '' --prefix --write-out fields | sed -n '/^"Key"/,$p' | cksum; }
contents() { echo "keys $(keys), hash $(field Hash ctl 1 endpoint hashkv)"; }

# put_documents COUNT: puts them, fifty in a transaction.
put_documents() {
    local value from
    value=$(filler "$bytes")
    for ((from = 0; from < $1; from += 50)); do
        { echo && seq -f "put doc%g $value" "$from" $((from + 50 < $1 ? from + 49 : $1 - 1)) && echo && echo; } | ctl 1 txn >/dev/null
    done
}

# Starts etcd, and changes one setting. Sets `has_panicked` to whether the next compaction ends etcd.
try_etcd() {
    run "$successor"
    ctl 1 put setting2 off
    if compact; then
        has_panicked=false
        stop 1
    else
        has_panicked=true
        eventually has_ended 1
        expect 'assertion failed' cat log1
    fi
}

# unpack_bad_file CLUSTER_VERSION: makes the directory `bad` and the snapshot `bad.db`, and sets `written` to their contents. Leaves
# the directory on which etcd has panicked.
unpack_bad_file() {
    rm -rf bad
    tar --extract --no-same-owner --file "$fixture" "$1"
    mv "$1/data" bad
    mv "$1/snapshot.db" bad.db
    take bad
    run "$successor"
    written=$(contents)
    stop 1
    take bad
    try_etcd
    equal "$has_panicked" true
}

# etcd_goes_on [CONTENTS]: etcd must find these contents, and then write, delete, compact and restart.
etcd_goes_on() {
    local before
    run "$successor"
    if (($#)); then equal "$(contents)" "$1"; fi
    ctl 1 put setting2 again
    compact
    equal "$(ctl 1 del doc --prefix)" "$count"
    put_documents 50
    compact
    before=$(keys)
    stop 1
    run "$successor"
    equal "$(keys)" "$before"
    ctl 1 put setting3 off
    compact
    stop 1
}

# restore_with ETCDUTL SNAPSHOT
restore_with() {
    rm -rf data1
    "$1" snapshot restore "$2" --bump-revision=0 --name n1 --data-dir data1 --initial-cluster "$cluster" --initial-advertise-peer-urls "$(peer_url 1)"
}

# check_each_way CLUSTER_VERSION
check_each_way() {
    unpack_bad_file "$1"
    echo "etcd has panicked after $count documents of $bytes bytes: $written."
    if "$our_utl" verify bad; then fail "etcdutl verify calls the file sound"; fi
    expect 'single child' "$our_utl" verify bad

    echo "etcd's own defragmentation rescues the directory on which it has panicked."
    "$official/etcdutl" defrag --data-dir data1
    etcd_goes_on

    echo "One start of ours mends the file."
    take bad
    run "$etcd" "${hold[@]}"
    equal "$(contents)" "$written"
    stop 1
    "$our_utl" verify data1
    etcd_goes_on "$written"

    echo "Our defragmentation mends it."
    take bad
    "$our_utl" defrag --data-dir data1
    etcd_goes_on "$written"

    echo "A snapshot of the file has the fault, too, and our restore mends it."
    restore_with "$official/etcdutl" bad.db
    try_etcd
    equal "$has_panicked" true
    restore_with "$our_utl" bad.db
    etcd_goes_on "$written"

    echo "A snapshot that our member gives right after its start is safe under etcd's restore."
    take bad
    run "$etcd" "${hold[@]}"
    ctl 1 snapshot save mended.db
    crash 1
    restore_with "$official/etcdutl" mended.db
    etcd_goes_on "$written"
}

echo "To etcd 3.7."
successor=$official/etcd
hold=()
check_each_way 3.7
echo "To etcd 3.5."
successor=$official/etcd-3.5.37
hold=(--max-cluster-version=3.5)
check_each_way 3.5
