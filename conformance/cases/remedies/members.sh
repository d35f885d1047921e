#!/usr/bin/env bash
# The doctor's findings about members.
# Not with etcd: it prints no such advice.
. "$(dirname "$0")/../remedies.sh"
found 3

eventually etcdctl member add n4 --learner --peer-urls "$(peer_url 4)"
cures 'never started'

stop 3
ETCDCTL_COMMAND_TIMEOUT=5s eventually finds 'n3 does not answer'
run 3
serves 3
in_shell "$advice"

eventually etcdctl member remove "$(member_id 1 3)"
eventually has_ended 3
ETCDCTL_ENDPOINTS=${ETCDCTL_ENDPOINTS%,*}
eventually finds 'voters is even'
eventually in_shell "$(sed -n "/member add/ { s/^# //; s/NAME/n3/; s|URL|$(peer_url 3)|; p }" <<<"$advice")"
run_empty 3
eventually finds 'n3 is a learner'
eventually in_shell "$advice"
eventually is_cured 'voters is even'

eventually etcdctl downgrade enable 3.6
cures 'a downgrade is enabled'
