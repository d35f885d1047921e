#!/usr/bin/env bash
# With a port of its own for HTTP, the client port serves only gRPC.
. "$(dirname "$0")/../lib.sh"
launch 1 "$etcd" --listen-client-http-urls http://127.0.0.1:2382
eventually says 200 status http://127.0.0.1:2382/health
ctl 1 put a 1
equal "$(status "$(client_url 1)/version")" 000
