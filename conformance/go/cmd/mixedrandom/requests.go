package main

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

const (
	root = "root"
	// password is that of every user who has one.
	password = "p"
	// leaseIDs is the number of leases that requests name. About half of them exist at any time.
	leaseIDs = 6
	// longestName is the limit for a key in the database, such as the name of a user.
	longestName = 32768
)

// prefixes are the four groups of keys.
var prefixes = []string{"a/", "b/", "c/", "d/"}

// narrowUsers have a role of their own name, which no request changes.
var narrowUsers = []struct {
	name   string
	rights map[string]authpb.Permission_Type
}{
	{"owner", map[string]authpb.Permission_Type{"a/": authpb.Permission_READWRITE, "b/": authpb.Permission_WRITE, "c/": authpb.Permission_READ}},
	{"writer", map[string]authpb.Permission_Type{"a/": authpb.Permission_WRITE, "b/": authpb.Permission_WRITE}},
	{"reader", map[string]authpb.Permission_Type{"a/": authpb.Permission_READ, "b/": authpb.Permission_READ}},
}

// narrowUserRequests returns the requests that add the narrow users.
func narrowUserRequests() (requests []proto.Message) {
	for _, user := range narrowUsers {
		requests = append(requests,
			&pb.AuthUserAddRequest{Name: user.name, Password: password},
			&pb.AuthRoleAddRequest{Name: user.name},
			&pb.AuthUserGrantRoleRequest{User: user.name, Role: user.name})
		for prefix, right := range user.rights {
			permission := &authpb.Permission{PermType: right, Key: []byte(prefix), RangeEnd: prefixEnd(prefix)}
			requests = append(requests, &pb.AuthRoleGrantPermissionRequest{Name: user.name, Perm: permission})
		}
	}
	return requests
}

// enablingRequests returns the requests that add root, and enable authentication.
func enablingRequests() []proto.Message {
	return []proto.Message{
		&pb.AuthUserAddRequest{Name: root, Password: password},
		&pb.AuthUserGrantRoleRequest{User: root, Role: root},
		&pb.AuthEnableRequest{},
	}
}

// shape says how much data there is, and how much of it a request touches.
type shape struct {
	// keys is the number of keys under each prefix, and padding the most bytes that a value has beside its number.
	keys, padding int
	// One in strayOdds keys is drawn from all prefixes, and five in spanOdds operations have a range of keys.
	strayOdds, spanOdds int
}

// crowded makes concurrent requests meet at the same keys.
var crowded = shape{keys: 10, strayOdds: 6, spanOdds: 40}

func pick[T any](dice *rand.Rand, choices ...T) T { return choices[dice.IntN(len(choices))] }

func prefixEnd(prefix string) []byte { return []byte(strings.TrimSuffix(prefix, "/") + "0") }

// generator draws the requests of one client in one round.
type generator struct {
	*rand.Rand
	plan plan
	// revision is the highest that a client has seen, and compacted the highest that a client has compacted.
	revision, compacted int64
	// number identifies the request that is being drawn. It is the value of its puts.
	number int
	// home is the prefix of most keys of this request, so that a narrow user often has all rights but one.
	home string
	// used has the keys of this request so far.
	used []string
}

func (g *generator) oneIn(n int) bool { return g.IntN(n) == 0 }

// rarely is true for values that no enum or limit of the protocol foresees.
func (g *generator) rarely() bool { return g.plan.malformed && g.oneIn(25) }

// next returns a request, and the user who sends it.
func (g *generator) next() (proto.Message, string) {
	g.home = pick(g.Rand, "a/", "a/", "a/", "b/", "b/", "c/", "d/")
	g.used = nil
	user, admin := root, root
	if g.plan.users {
		user = pick(g.Rand, root, root, "owner", "owner", "owner", "writer", "reader", g.changingUser())
		if g.oneIn(10) {
			admin = user
		}
	}
	for {
		switch n := g.IntN(100); {
		case n < 18:
			return g.put(), user
		case n < 24:
			return g.deletion(), user
		case n < 74:
			return g.txn(0), user
		case n < 76 && g.plan.compactions:
			return g.compaction(), admin
		case 76 <= n && n < 84 && g.plan.leases:
			return g.leaseChange(), user
		case 84 <= n && n < 94 && g.plan.changesAuth:
			return g.authChange(), admin
		case 94 <= n && len(g.plan.alarmTypes) > 0:
			return g.alarm(), admin
		}
	}
}

func (g *generator) key() []byte {
	prefix := g.home
	if g.oneIn(g.plan.strayOdds) {
		prefix = pick(g.Rand, prefixes...)
	}
	if g.oneIn(300) {
		return pick(g.Rand, nil, []byte{0}, []byte(prefix+"\xff"))
	}
	key := fmt.Sprint(prefix, g.IntN(g.plan.keys))
	// A transaction that writes a key twice is refused before it reaches the log.
	if slices.Contains(g.used, key) && !g.oneIn(8) {
		return g.key()
	}
	g.used = append(g.used, key)
	return []byte(key)
}

// span returns a key, and mostly no end of a range.
func (g *generator) span() (key, end []byte) {
	key = g.key()
	switch g.IntN(g.plan.spanOdds) {
	case 0:
		return key, []byte{0}
	case 1, 2:
		return key, g.key()
	case 3, 4:
		return []byte(g.home), prefixEnd(g.home)
	default:
		return key, nil
	}
}

func (g *generator) lease() int64 { return 1 + g.Int64N(leaseIDs) }

func (g *generator) value() []byte {
	return fmt.Appendf(nil, "#%d%s", g.number, strings.Repeat(".", g.IntN(g.plan.padding+1)))
}

func (g *generator) put() *pb.PutRequest {
	put := &pb.PutRequest{Key: g.key(), PrevKv: g.oneIn(4), IgnoreValue: g.oneIn(12), IgnoreLease: g.oneIn(16)}
	if !put.IgnoreValue || g.oneIn(20) {
		put.Value = g.value()
	}
	if g.plan.leases && g.oneIn(4) && (!put.IgnoreLease || g.oneIn(5)) {
		put.Lease = g.lease()
	}
	return put
}

func (g *generator) deletion() *pb.DeleteRangeRequest {
	key, end := g.span()
	return &pb.DeleteRangeRequest{Key: key, RangeEnd: end, PrevKv: g.oneIn(4)}
}

func (g *generator) read() *pb.RangeRequest {
	key, end := g.span()
	read := &pb.RangeRequest{Key: key, RangeEnd: end, Limit: g.Int64N(3), KeysOnly: g.oneIn(8), CountOnly: g.oneIn(8), Serializable: g.oneIn(8)}
	if g.oneIn(3) {
		// Most revisions are close to a limit that concurrent requests move.
		read.Revision = pick(g.Rand, g.compacted, g.compacted, g.revision, g.revision, 1, g.revision+1000) + g.Int64N(9) - 3
	}
	if g.oneIn(6) {
		read.SortOrder, read.SortTarget = pb.RangeRequest_SortOrder(g.enum(3)), pb.RangeRequest_SortTarget(g.enum(5))
		read.MinModRevision = pick(g.Rand, 0, g.revision-20)
	}
	if g.oneIn(6) {
		read.Limit = g.Int64N(int64(g.plan.keys))
	}
	if g.oneIn(8) {
		filter := pick(g.Rand, &read.MinModRevision, &read.MaxModRevision, &read.MinCreateRevision, &read.MaxCreateRevision)
		*filter = g.revision - g.Int64N(30)
	}
	return read
}

// enum returns one of the n values of an enum, or rarely one that it lacks.
func (g *generator) enum(n int32) int32 {
	if g.rarely() {
		return pick(g.Rand, -1, n)
	}
	return g.Int32N(n)
}

func (g *generator) compare() *pb.Compare {
	key, end := g.span()
	compare := &pb.Compare{Key: key, RangeEnd: end, Result: pb.Compare_CompareResult(g.enum(4)), Target: pb.Compare_CompareTarget(g.enum(5))}
	operand := compare.Target
	if g.oneIn(10) {
		operand = pb.Compare_CompareTarget(g.IntN(6))
	}
	switch operand {
	case pb.Compare_VERSION:
		compare.TargetUnion = &pb.Compare_Version{Version: g.Int64N(3)}
	case pb.Compare_CREATE:
		compare.TargetUnion = &pb.Compare_CreateRevision{CreateRevision: pick(g.Rand, 0, g.revision-30)}
	case pb.Compare_MOD:
		compare.TargetUnion = &pb.Compare_ModRevision{ModRevision: g.revision - g.Int64N(30)}
	case pb.Compare_VALUE:
		compare.TargetUnion = &pb.Compare_Value{Value: pick(g.Rand, nil, fmt.Appendf(nil, "#%d", g.number-50))}
	case pb.Compare_LEASE:
		compare.TargetUnion = &pb.Compare_Lease{Lease: g.Int64N(leaseIDs)}
	}
	return compare
}

func (g *generator) txn(depth int) *pb.TxnRequest {
	txn := &pb.TxnRequest{}
	for range pick(g.Rand, 0, 0, 1, 1, 2) {
		txn.Compare = append(txn.Compare, g.compare())
	}
	for range pick(g.Rand, 0, 1, 1, 1, 2, 2, 2, 3, 5-2*depth) {
		txn.Success = append(txn.Success, g.operation(depth))
	}
	for range pick(g.Rand, 0, 0, 1, 2) {
		txn.Failure = append(txn.Failure, g.operation(depth))
	}
	return txn
}

func (g *generator) operation(depth int) *pb.RequestOp {
	switch n := g.IntN(20); {
	case n < 3 && depth < 2:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: g.txn(depth + 1)}}
	case n < 8 && g.plan.ranges:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: g.read()}}
	case n >= 17:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: g.deletion()}}
	case g.rarely() && g.oneIn(4):
		return &pb.RequestOp{}
	default:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: g.put()}}
	}
}

func (g *generator) compaction() *pb.CompactionRequest {
	revision := min(g.compacted+g.Int64N(40)-2, g.plan.keptFrom)
	if g.plan.keptFrom == math.MaxInt64 {
		revision = g.revision + g.Int64N(12) - 8
	}
	return &pb.CompactionRequest{Revision: revision, Physical: g.oneIn(20)}
}

func (g *generator) leaseChange() proto.Message {
	switch n := g.IntN(40); {
	case n < 12:
		return &pb.LeaseRevokeRequest{ID: g.lease()}
	case n == 12:
		// The server chooses the id, and the lease expires during the run.
		return &pb.LeaseGrantRequest{TTL: pick[int64](g.Rand, -1, 0, 1)}
	default:
		return &pb.LeaseGrantRequest{ID: g.lease(), TTL: pick[int64](g.Rand, 1, 600, 600, 600, 9_000_000_000, math.MaxInt64)}
	}
}

func (g *generator) alarm() *pb.AlarmRequest {
	alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, Alarm: pick(g.Rand, g.plan.alarmTypes...)}
	if len(g.plan.alarmTypes) == 1 {
		// Several members raise the same alarm. With two types, this would leave little time without one of them.
		alarm.MemberID = pick[uint64](g.Rand, 0, 7)
	}
	if g.oneIn(4 / len(g.plan.alarmTypes)) {
		alarm.Action = pb.AlarmRequest_ACTIVATE
	}
	if g.plan.malformed && g.oneIn(8) {
		alarm.Action, alarm.Alarm = pick(g.Rand, alarm.Action, pb.AlarmRequest_ACTIVATE, 3), pick(g.Rand, alarm.Alarm, pb.AlarmType_NONE, 3)
	}
	return alarm
}

// oddName replaces a name, now and then, by one that the server protects or must refuse.
func (g *generator) oddName(name string) string {
	switch {
	case g.rarely():
		return name + "\xff"
	case g.rarely():
		return strings.Repeat(name, longestName)
	case g.oneIn(25):
		return pick(g.Rand, root, "")
	default:
		return name
	}
}

func (g *generator) changingUser() string { return g.oddName(pick(g.Rand, "u0", "u1")) }
func (g *generator) changingRole() string { return g.oddName(pick(g.Rand, "r0", "r1")) }

func (g *generator) permission() *authpb.Permission {
	key, end := []byte(g.home), prefixEnd(g.home)
	if g.oneIn(3) {
		key, end = g.span()
	}
	return &authpb.Permission{PermType: authpb.Permission_Type(g.enum(3)), Key: key, RangeEnd: end}
}

func (g *generator) authChange() proto.Message {
	user, role := g.changingUser(), g.changingRole()
	// Root keeps its password, so that the test can always log in.
	hasPassword := user == root || !g.oneIn(4)
	switch n := g.IntN(40); {
	case n < 5:
		add := &pb.AuthUserAddRequest{Name: user}
		if hasPassword {
			add.Password = password
		}
		if g.oneIn(2) {
			add.Options = &authpb.UserAddOptions{NoPassword: !hasPassword}
		}
		return add
	case n < 7:
		return &pb.AuthUserDeleteRequest{Name: user}
	case n < 9 && hasPassword:
		return &pb.AuthUserChangePasswordRequest{Name: user, Password: password}
	case n < 9:
		// Without a password, the server stores the client's hash, if that is in base64 with padding.
		return &pb.AuthUserChangePasswordRequest{Name: user, HashedPassword: pick(g.Rand, "", "YQ==", "YQ", "YQ==\n", "-_-_")}
	case n < 15:
		return &pb.AuthUserGrantRoleRequest{User: user, Role: pick(g.Rand, role, role, "owner")}
	case n < 17:
		return &pb.AuthUserRevokeRoleRequest{Name: user, Role: role}
	case n < 21:
		return &pb.AuthRoleAddRequest{Name: role}
	case n < 23:
		return &pb.AuthRoleDeleteRequest{Role: role}
	case n < 27:
		permission := g.permission()
		return &pb.AuthRoleRevokePermissionRequest{Role: role, Key: permission.Key, RangeEnd: permission.RangeEnd}
	case n < 29 && g.plan.togglesAuth:
		return &pb.AuthEnableRequest{}
	case n < 30 && g.plan.togglesAuth:
		return &pb.AuthDisableRequest{}
	case g.rarely():
		return &pb.AuthRoleGrantPermissionRequest{Name: role}
	default:
		return &pb.AuthRoleGrantPermissionRequest{Name: role, Perm: g.permission()}
	}
}
