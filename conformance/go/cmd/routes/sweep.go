package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
)

// shownMax is the most differences that a case prints.
const shownMax = 8

// caller is what a client presents to a port.
type caller struct {
	// cert names its certificate, and user is the owner of its token.
	cert, user string
	// isBrowser sends the Origin of another site, and isRebound a Host that is not on the whitelist.
	isBrowser, isRebound bool
	// isMember sends the cluster's id and version, as a member does.
	isMember bool
}

func (c caller) String() string {
	var parts []string
	add := func(is bool, text string) {
		if is {
			parts = append(parts, text)
		}
	}
	add(c.cert == "", "no certificate")
	add(c.cert != "", "certificate "+c.cert)
	add(c.user != "", "token of "+c.user)
	add(c.isBrowser, "browser")
	add(c.isRebound, "foreign host")
	add(c.isMember, "member")
	return strings.Join(parts, ", ")
}

// callers returns the callers of a port. The first is one whom the port serves.
func callers(at *port, hasAuth bool) []caller {
	first := caller{isMember: at.kind == "peer"}
	var certs []string
	if at.isMutual {
		first.cert, certs = "unnamed", []string{"", "stranger", "alice", "root"}
	}
	if hasAuth {
		first.user = "root"
	}
	all := []caller{first}
	vary := func(change func(*caller)) {
		other := first
		if change(&other); !slices.Contains(all, other) {
			all = append(all, other)
		}
	}
	for _, cert := range certs {
		vary(func(c *caller) { c.cert, c.user = cert, "" })
	}
	vary(func(c *caller) { c.user, c.isMember = "", false })
	if at.kind != "client" && at.kind != "HTTP" && at.kind != "proxy" {
		return all
	}
	if hasAuth {
		vary(func(c *caller) { c.user = "alice" })
	}
	if hasAuth && at.isMutual {
		vary(func(c *caller) { c.cert = "alice" })
		vary(func(c *caller) { c.cert, c.user = "root", "alice" })
	}
	if at.kind != "proxy" {
		vary(func(c *caller) { c.isBrowser = true })
		vary(func(c *caller) { c.isRebound = true })
	}
	return all
}

// sweepLayout starts both servers, and checks all their ports with authentication off and then on.
func (r *run) sweepLayout(l layout) error {
	p := &pair{run: r, layout: l, tokens: map[string][2]string{}}
	defer p.stopProxies()
	for server := range r.suites {
		if err := p.startMember(server); err != nil {
			return err
		}
		if l.proxy != "" {
			if err := p.startProxy(server); err != nil {
				return err
			}
		}
	}
	p.sweepPorts(false)
	if err := errors.Join(p.enableAuth(etcd), p.enableAuth(ours)); err != nil {
		return err
	}
	p.sweepPorts(true)
	// A request that had turned authentication off would have made the later ones meaningless.
	for server := range r.suites {
		c := newClient(p.ports[0].urls[server], p.tlsConfig("unnamed"), true)
		defer c.close()
		if a := c.send(grpcRequest("/etcdserverpb.Auth/UserList", nil, "")); a.err != nil || a.reach != stopped {
			return fmt.Errorf("at the end, a caller without a user gets: %v", a)
		}
	}
	return nil
}

func (p *pair) sweepPorts(hasAuth bool) {
	for _, at := range p.ports {
		for index, who := range callers(at, hasAuth) {
			for _, version := range []int{1, 2} {
				v := p.visit(at, who, version == 2)
				name := fmt.Sprintf("%s, auth %v, %s port (%s), HTTP/%d, %v", p.name, hasAuth, at.kind, at.scheme, version, who)
				if index == 0 && !hasAuth {
					answered, err := v.sweep(p.requests, true)
					at.answered[version] = answered
					p.report(name, err)
					continue
				}
				// The other callers have no more rights, so they only repeat what the first was answered. Where users make no
				// difference, the routes with every spelling stand for all.
				isNarrow := !hasAuth && at.kind != "peer" || who.isBrowser || who.isRebound
				requests := slices.DeleteFunc(slices.Clone(at.answered[version]), func(q request) bool {
					return !q.isSpelled && (isNarrow || !q.isUsual)
				})
				_, err := v.sweep(requests, false)
				p.report(name, err)
			}
		}
	}
}

// visit is one caller at one port of both servers.
type visit struct {
	*pair
	at      *port
	caller  caller
	isHTTP2 bool
	clients [2]*client
}

func (p *pair) visit(at *port, who caller, isHTTP2 bool) *visit {
	v := &visit{pair: p, at: at, caller: who, isHTTP2: isHTTP2}
	for server := range v.clients {
		c := newClient(at.urls[server], p.tlsConfig(who.cert), isHTTP2)
		if who.user != "" {
			c.header.Set("Authorization", p.tokens[who.user][server])
			// etcd's proxy takes the token only from this header, and WebSockets take it from a cookie.
			c.header.Set("Token", p.tokens[who.user][server])
			c.header.Set("Cookie", "token="+p.tokens[who.user][server])
		}
		if who.isBrowser {
			c.header.Set("Origin", "https://other.example")
		}
		if who.isRebound {
			c.host = "other.example"
		}
		if who.isMember {
			c.header.Set("X-Etcd-Cluster-Id", p.clusterID[server])
			c.header.Set("X-Server-Version", "3.7.5")
			c.header.Set("X-Min-Cluster-Version", "3.0.0")
		}
		v.clients[server] = c
	}
	return v
}

func (v *visit) etcdGrants(q request, wanted reach) bool {
	return v.clients[etcd].send(q).reach >= wanted
}

func (v *visit) close() {
	for _, c := range v.clients {
		c.close()
	}
}

// sweep sends requests, and returns the differences as an error. It also returns the requests that ours has answered, and
// the usual ones of routes with a guard. With isFirst, it tries other methods only for the routes that the port has.
func (v *visit) sweep(requests []request, isFirst bool) ([]request, error) {
	defer v.close()
	page, call := plainRequest(http.MethodGet, "/health", ""), grpcRequest("/grpc.health.v1.Health/Check", nil, "")
	if v.clients[ours].send(page).err != nil && v.clients[ours].send(call).err != nil {
		// Our port refuses the handshake or this version of HTTP. Only the peer port may differ from etcd's in that.
		if (v.etcdGrants(page, failed) || v.etcdGrants(call, failed)) && (v.at.kind != "peer" || !v.isHTTP2) {
			return nil, errors.New("etcd serves this caller, and ours does not respond")
		}
		return nil, nil
	}
	var answered []request
	var wrong []string
	hasRoute := map[string]bool{}
	for _, q := range requests {
		isHarmful := q.endsAuth && len(v.tokens) > 0 && (v.caller.user == "root" || v.caller.cert == "root")
		isImpossible := v.isHTTP2 && (q.method == webSocket || q.method == http.MethodConnect)
		if isHarmful || isImpossible || isFirst && !q.isUsual && !q.isSpelled && !hasRoute[q.path] {
			continue
		}
		got, err := v.compare(q)
		if errors.Is(err, context.DeadlineExceeded) {
			return nil, fmt.Errorf("%v: %w", q, err)
		} else if err != nil {
			wrong = append(wrong, fmt.Sprintf("\n    %v: %v", q, err))
		}
		if got > stopped || q.isUsual && v.table.guarded(v.at.routers, q) != nil && q.isSpelled {
			answered, hasRoute[q.path] = append(answered, q), true
		}
	}
	if len(wrong) > 0 {
		return answered, fmt.Errorf("%d requests, among them:%s", len(wrong), strings.Join(wrong[:min(len(wrong), shownMax)], ""))
	}
	return answered, nil
}

// compare sends one request to ours, and to etcd unless etcd's answer cannot change the result. It returns how far the
// request got with ours.
func (v *visit) compare(q request) (reach, error) {
	own := v.table.find(v.at.routers, q.path)
	isEvidence := own != nil && q.isUsual
	var answers [2]answer
	answers[ours] = v.clients[ours].send(q)
	got := answers[ours].reach
	if got > stopped && !q.stallsEtcd || isEvidence && !own.seen[etcd].Load() && len(v.tokens) == 0 {
		answers[etcd] = v.clients[etcd].send(q)
	}
	for server, a := range answers {
		if errors.Is(a.err, context.DeadlineExceeded) {
			return got, fmt.Errorf("%s: %w", v.suites[server].Binary, a.err)
		}
		if isEvidence && a.reach > stopped {
			own.seen[server].Store(true)
		}
	}
	if got > answers[etcd].reach {
		rows := v.table.guarded(v.at.routers, q)
		for _, row := range rows {
			if row.guard(v, q, got) {
				row.seen[ours].Store(true)
				return got, nil
			}
		}
		return got, fmt.Errorf("no guard admits this; ours: %v; etcd: %v", answers[ours], answers[etcd])
	}
	if got == stopped && isEvidence && slices.Contains(own.methods, q.method) && own.guard(v, q, failed) {
		return got, fmt.Errorf("the guard admits this caller, but ours answers: %v", answers[ours])
	}
	return got, nil
}
