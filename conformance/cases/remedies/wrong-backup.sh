#!/usr/bin/env bash
# A backup has data from a damaged member.
# Not with etcd: it prints no such advice.
. "$(dirname "$0")/../remedies.sh"
found 3
# A follower compares the last revision that it has stored, so that one stays sound.
etcdctl put c first
serves 1 2 3
back_up_to_store
etcdctl put b saved
etcdctl put c second
serves 3
alter 3
# Only a member of etcd goes on serving with wrong data.
server=$official/etcd run 3
up 3

# Revision 4 comes from the damaged member, and the base at revision 6 from a sound one.
ETCDCTL_ENDPOINTS=$(client_url 3) launch 9 etcdutl backup follow 'the store' --hash-interval 0
eventually says second etcdutl backup get 'the store' c
stop 9
ETCDCTL_ENDPOINTS=$(client_url 1) etcdctl put c third
launch 9 etcdutl backup follow 'the store' --base-interval 1s
eventually says 'from a damaged member' etcdutl backup verify 'the store'
advice=$said
stop 9

equal "$(follow hashkv | sort -k2 | uniq --unique --skip-fields 1 | cut -d, -f1)" "$(client_url 3)"
expect 'the data has the hash' follow --restore POINT=6
fails follow --restore POINT=4
expect '6 to 6' follow 'backup list'
etcdutl backup restore 'the store' --at 6 --data-dir restored
stop 1 2 3
run 1 --data-dir restored
serves 1
equal "$(value 1 b)" saved
