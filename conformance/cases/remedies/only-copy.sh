#!/usr/bin/env bash
# The files of the only member are damaged. Its WAL has a directory of its own.
# Not with etcd: it prints no such advice.
. "$(dirname "$0")/../remedies.sh"
wal=(--wal-dir 'the wal')
found 1 "${wal[@]}"
back_up_to_store
etcdctl snapshot save snapshot.db
stop 1

starts() {
    run 1 "$@"
    serves 1
    stop 1
}
repairs() {
    follow 'backup repair' STORE="'the store'"
    starts "${wal[@]}"
}

# One bit is flipped. The member leads to `verify`, and that to a repair.
overwrite "$(db 1)" saved savee
is_refused 1 "${wal[@]}"
fails follow 'etcdutl verify '
in_shell "$(grep -E '^  (etcdutl|ln) ' <<<"$advice")"
starts "${wal[@]}"

overwrite "$(db 1)" saved wrong
is_refused 1 "${wal[@]}" --self-heal
repairs

overwrite "$(db 1)" saved wrong
fails etcdutl verify "$(data 1)" "${wal[@]}"
repairs

run 1 "${wal[@]}" --scrub-interval 1s
serves 1
# A commit that meets the damage stops the member. A snapshot commits the entries of the startup first.
etcdctl snapshot save committed.db
overwrite "$(db 1)" saved wrong
logs 1 'found a damaged page'
# The cache has the damage, too.
expect "$(client_url 1)" follow defrag
logged=$advice
eventually finds 'is damaged'
expect "$(client_url 1)" in_shell "$advice"
advice=$logged
stop 1
repairs

overwrite 'the wal'/*.wal saved wrong
fails etcdutl verify "$(data 1)" "${wal[@]}"
expect 'cannot be known' follow --skip-hash-check NEW-DIR=from-database
starts --data-dir from-database

fails etcdutl backup repair 'the store' --data-dir "$(data 1)" "${wal[@]}"
follow 'backup restore' NEW-DIR=from-store
starts --data-dir from-store

is_refused 1 "${wal[@]}"
expect root follow dump-logs
follow 'snapshot restore' FILE=snapshot.db
starts --data-dir "$(data 1).restored"
