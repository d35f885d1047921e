#!/usr/bin/env bash
# The page with the users is lost, and there is no other copy.
# Not with etcd: it prints no such advice.
. "$(dirname "$0")/../remedies.sh"
found 1
# With this many users, they have a page of their own.
for number in {1..12}; do etcdctl user add "a-user-$number:pw"; done
stop 1
etcdutl defrag --data-dir "$(data 1)"
offset=$(grep -aboF -m1 a-user-12 "$(db 1)" | head -n 1 | cut -d: -f1)
page_bytes=$(getconf PAGESIZE)
dd if=/dev/zero of="$(db 1)" bs="$page_bytes" seek=$((offset / page_bytes)) count=1 conv=notrunc

fails etcdutl verify "$(data 1)"
in_shell "$(grep -E '^  (etcdutl|ln) ' <<<"$advice")"
run 1
serves 1
etcdctl user add root:pw
etcdctl user grant-role root root
follow 'auth enable'
expect 'permission denied' etcdctl get a

# A fast member has committed only once so far, and a salvage would fall back to the commit before. A restart adds a commit.
stop 1
run 1
up 1

# The switch for authentication is damaged. Its bucket is so small that it is in the root page.
stop 1
overwrite "$(db 1)" authEnabled authXXXXXXX
fails etcdutl verify "$(data 1)"
in_shell "$(grep -E '^  (etcdutl|ln) ' <<<"$advice")"
run 1 --data-dir "$(data 1)/db.restored"
serves 1
expect 'Status: false' follow 'auth status'
