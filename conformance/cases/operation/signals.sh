#!/usr/bin/env bash
# Log rotation sends HUP or USR1, a wrapper forwards every signal that it gets, a terminal is resized. None of this ends etcd. TERM does, also
# while the member waits for others.
. "$(dirname "$0")/../lib.sh"
start "$etcd"
for signal in USR1 USR2 ALRM PIPE CHLD WINCH URG CONT IO VTALRM PROF; do
    kill -s "$signal" "${pids[1]}"
    ctl 1 put a "$signal"
done
stop 1

cluster_of 1 2 3
member 1 "$etcd"
eventually says 'is starting a new election' cat log1
stop 1
