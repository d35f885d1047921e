package main

import (
	"net/http"
	"slices"
)

// guard says whether a caller may get as far as `got` with a request that etcd does not answer. It decides by what etcd grants the same caller on the
// same port, so that it does not repeat our server's own logic.
type guard func(v *visit, q request, got reach) bool

// guards has the guards that the table may name. conformance/routes.txt describes them.
var guards = map[string]guard{
	"all-keys": hasAllKeys,
	"standby-flag": func(v *visit, q request, got reach) bool {
		return slices.Contains(v.layout.ourFlags, standbyFlag) && hasAllKeys(v, q, got)
	},
	"snapshot-sender": func(v *visit, _ request, _ reach) bool {
		return v.etcdGrants(plainRequest(http.MethodPost, "/raft/snapshot", "{}"), failed)
	},
	"auto-defrag-flag": peerPageOf(autoDefragFlag),
	"self-heal-flag":   peerPageOf(dryRunFlag, selfHealFlag),
	"repair-flag": func(v *visit, q request, got reach) bool {
		mayRead := len(v.tokens) == 0 || v.caller.cert != ""
		return v.caller.isMember && mayRead && peerPageOf(selfHealFlag)(v, q, got)
	},
	"as-post": func(v *visit, q request, got reach) bool {
		q.method = http.MethodPost
		return v.etcdGrants(q, got)
	},
	"as-http1": func(v *visit, q request, got reach) bool {
		other := v.visit(v.at, v.caller, false)
		defer other.close()
		return v.isHTTP2 && other.etcdGrants(q, got)
	},
	"as-member": func(v *visit, q request, got reach) bool {
		other := v.visit(v.ports[0], v.caller, true)
		defer other.close()
		return v.etcdGrants(q, failed) && other.etcdGrants(q, got)
	},
	"proxy-metrics": func(v *visit, _ request, _ reach) bool {
		other := v.visit(v.at, v.caller, false)
		defer other.close()
		return len(v.tokens) > 0 && other.etcdGrants(plainRequest(http.MethodGet, "/proxy/metrics", ""), succeeded)
	},
	"reflection-flag": func(v *visit, _ request, _ reach) bool {
		return slices.Contains(v.layout.ourFlags, reflectionFlag) && v.etcdGrants(grpcRequest("/grpc.health.v1.Health/Check", nil, ""), succeeded)
	},
}

// peerPageOf guards a page of the peer port that exists only with one of these flags.
func peerPageOf(flags ...string) guard {
	return func(v *visit, _ request, _ reach) bool {
		hasFlag := slices.ContainsFunc(flags, func(flag string) bool { return slices.Contains(v.layout.ourFlags, flag) })
		return hasFlag && v.etcdGrants(plainRequest(http.MethodGet, "/members", ""), succeeded)
	}
}

func plainRequest(method, path, body string) request {
	return request{method: method, path: path, target: path, body: []byte(body)}
}

func hasAllKeys(v *visit, _ request, _ reach) bool {
	// alice may not read the key "a". Only root may list the users.
	const key = `{"key":"YQ=="}`
	other := v.visit(v.at, v.caller, true)
	defer other.close()
	byGRPC := func(path, body string) bool {
		return other.etcdGrants(grpcRequest(path, v.methods[path], body), succeeded)
	}
	byGateway := func(path, body string) bool {
		return v.etcdGrants(plainRequest(http.MethodPost, path, body), succeeded)
	}
	return !v.caller.isBrowser && v.etcdGrants(plainRequest(http.MethodGet, "/version", ""), succeeded) &&
		(byGRPC("/etcdserverpb.KV/Range", key) && byGRPC("/etcdserverpb.Auth/UserList", "{}") ||
			byGateway("/v3/kv/range", key) && byGateway("/v3/auth/user/list", "{}"))
}
