#!/bin/bash
# Stands in for `journalctl -u etcd`, and prints the whole log.
[[ $1 == -u && $2 == etcd ]] && exec cat /var/log/etcd.log
