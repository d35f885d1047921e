#!/usr/bin/env bash
# A template leaves the name empty. The server must say so instead of waiting forever.
. "$(dirname "$0")/../lib.sh"
refuses name "$etcd" --name= --data-dir data
