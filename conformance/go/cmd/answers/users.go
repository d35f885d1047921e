package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"

	"conformance/harness"
)

const (
	read  = authpb.Permission_READ
	write = authpb.Permission_WRITE
	both  = authpb.Permission_READWRITE
	// openEnd is the end of a range that goes on to the last key.
	openEnd = "\x00"
)

func (s *story) simple(name string, flags ...string) (*harness.Server, *client) {
	server := must(s.Start(name, append([]string{"--bcrypt-cost", "4"}, flags...)...))
	return server, s.connect(server, "nobody", nil)
}

func permission(kind authpb.Permission_Type, key, end string) *authpb.Permission {
	return &authpb.Permission{PermType: kind, Key: []byte(key), RangeEnd: []byte(end)}
}

func (c *client) addUser(name, password string) {
	request := &pb.AuthUserAddRequest{Name: name, Password: password, Options: &authpb.UserAddOptions{NoPassword: password == ""}}
	quietly(c, c.auth.UserAdd, request)
}

func (c *client) addRole(name string, all ...*authpb.Permission) {
	quietly(c, c.auth.RoleAdd, &pb.AuthRoleAddRequest{Name: name})
	for _, one := range all {
		quietly(c, c.auth.RoleGrantPermission, &pb.AuthRoleGrantPermissionRequest{Name: name, Perm: one})
	}
}

func (c *client) grant(user, role string) {
	quietly(c, c.auth.UserGrantRole, &pb.AuthUserGrantRoleRequest{User: user, Role: role})
}

// enable makes the user root with the password `root`, switches authentication on, and logs root in.
func (c *client) enable() *client {
	c.addUser("root", "root")
	c.grant("root", "root")
	quietly(c, c.auth.AuthEnable, &pb.AuthEnableRequest{})
	return c.as("root", c.enter("root", "root"))
}

// enter logs in without printing anything.
func (c *client) enter(name, password string) string {
	return quietly(c, c.auth.Authenticate, &pb.AuthenticateRequest{Name: name, Password: password}).Token
}

// users sends every user and role request, with authentication off and on.
func users(s *story) {
	_, c := s.simple("users")
	manage(c)
	ask(c, "enable without root", c.auth.AuthEnable, &pb.AuthEnableRequest{})
	c.addUser("root", "root")
	ask(c, "enable without the role", c.auth.AuthEnable, &pb.AuthEnableRequest{})
	ask(c, "the role root, which is not there", c.auth.RoleGet, &pb.AuthRoleGetRequest{Role: "root"})
	c.grant("root", "root")
	ask(c, "grant root again", c.auth.UserGrantRole, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"})
	ask(c, "login too early", c.auth.Authenticate, &pb.AuthenticateRequest{Name: "root", Password: "root"})
	ask(c.as("token too early", "x"), "get", c.kv.Range, &pb.RangeRequest{Key: []byte("a")})
	ask(c, "disable what is off", c.auth.AuthDisable, &pb.AuthDisableRequest{})
	ask(c, "enable", c.auth.AuthEnable, &pb.AuthEnableRequest{})
	ask(c, "status", c.auth.AuthStatus, &pb.AuthStatusRequest{})
	ask(c, "enable again", c.auth.AuthEnable, &pb.AuthEnableRequest{})
	for _, name := range []string{"", "nobody", "unlocked", "u", "long"} {
		c.login(name, "wrong")
		c.login(name, "")
	}
	root := c.as("root", c.login("root", "root"))
	ask(root, "enable again", c.auth.AuthEnable, &pb.AuthEnableRequest{})
	ask(root, "delete root", c.auth.UserDelete, &pb.AuthUserDeleteRequest{Name: "root"})
	ask(root, "delete the role root", c.auth.RoleDelete, &pb.AuthRoleDeleteRequest{Role: "root"})
	ask(root, "revoke root", c.auth.UserRevokeRole, &pb.AuthUserRevokeRoleRequest{Name: "root", Role: "root"})
	manage(root)
	manage(c.as("u", c.login("u", "changed")))
	manage(c)
	ask(root, "disable", c.auth.AuthDisable, &pb.AuthDisableRequest{})
	ask(root, "get with a token of before", c.kv.Range, &pb.RangeRequest{Key: []byte("a")})
	ask(root, "enable", c.auth.AuthEnable, &pb.AuthEnableRequest{})
	ask(root, "get with a token of before", c.kv.Range, &pb.RangeRequest{Key: []byte("a")})
}

// hash is a pre-hashed password.
const hash = "JDJhJDA0JDVBQm5vVTRHTjVUdXFZdGhmTnBTTy5zVGlZL2tGNmVWd3BaOUpHNUYxVDJTSi9uTTl0enB1"

func manage(c *client) {
	name := func(length int) string { return strings.Repeat("n", length) }
	for _, user := range []*pb.AuthUserAddRequest{
		{},
		{Name: "u", Password: "p"},
		{Name: "u", Password: "p"},
		{Name: "no password"},
		{Name: "unlocked", Options: &authpb.UserAddOptions{NoPassword: true}},
		{Name: "both", Password: "p", Options: &authpb.UserAddOptions{NoPassword: true}},
		{Name: "hashed", HashedPassword: hash},
		{Name: "not hashed", HashedPassword: "!"},
		{Name: "long", Password: name(72)},
		{Name: "too long", Password: name(73)},
		{Name: name(300), Password: "p"},
		{Name: "a b/ü", Password: "ü\x00"},
	} {
		ask(c, fmt.Sprintf("add user %.20q", user.Name), c.auth.UserAdd, user)
	}
	for _, role := range []string{"", "r", "r", "s", "root", "a b/ü"} {
		ask(c, fmt.Sprintf("add role %q", role), c.auth.RoleAdd, &pb.AuthRoleAddRequest{Name: role})
	}
	for _, one := range []*authpb.Permission{
		nil, {}, permission(read, "", openEnd), permission(read, openEnd, openEnd), permission(read, "a", ""),
		permission(write, "a", ""), permission(both, "b", "d"), permission(read, "b", "d"), permission(read, "d", "b"),
		permission(read, "d", "d"), permission(read, "z", openEnd), permission(read, "", "a"),
	} {
		what := "nothing"
		if one != nil {
			what = fmt.Sprintf("%d of %q to %q", one.PermType, one.Key, one.RangeEnd)
		}
		ask(c, "grant "+what, c.auth.RoleGrantPermission, &pb.AuthRoleGrantPermissionRequest{Name: "r", Perm: one})
	}
	ask(c, "grant to no role", c.auth.RoleGrantPermission, &pb.AuthRoleGrantPermissionRequest{Name: "none", Perm: permission(read, "a", "")})
	for _, role := range []string{"", "r", "s", "none", "root"} {
		ask(c, "role "+role, c.auth.RoleGet, &pb.AuthRoleGetRequest{Role: role})
	}
	for _, role := range []string{"", "r", "r", "s", "none", "root"} {
		ask(c, "give u "+role, c.auth.UserGrantRole, &pb.AuthUserGrantRoleRequest{User: "u", Role: role})
	}
	ask(c, "give nobody r", c.auth.UserGrantRole, &pb.AuthUserGrantRoleRequest{User: "none", Role: "r"})
	for _, user := range []string{"", "u", "none", "unlocked"} {
		ask(c, "user "+user, c.auth.UserGet, &pb.AuthUserGetRequest{Name: user})
	}
	ask(c, "users", c.auth.UserList, &pb.AuthUserListRequest{})
	ask(c, "roles", c.auth.RoleList, &pb.AuthRoleListRequest{})
	for _, change := range []*pb.AuthUserChangePasswordRequest{
		{Name: "none", Password: "p"}, {Name: "unlocked", Password: "p"}, {Name: "u"}, {Name: "u", Password: name(73)},
		{Name: "u", HashedPassword: "!"}, {Name: "hashed", HashedPassword: hash}, {Name: "u", Password: "changed"},
	} {
		ask(c, fmt.Sprintf("change password of %s", change.Name), c.auth.UserChangePassword, change)
	}
	for _, key := range []string{"a", "a", "none", ""} {
		ask(c, "revoke "+key, c.auth.RoleRevokePermission, &pb.AuthRoleRevokePermissionRequest{Role: "r", Key: []byte(key)})
	}
	ask(c, "revoke half", c.auth.RoleRevokePermission, &pb.AuthRoleRevokePermissionRequest{Role: "r", Key: []byte("b")})
	ask(c, "revoke a range", c.auth.RoleRevokePermission, &pb.AuthRoleRevokePermissionRequest{Role: "r", Key: []byte("b"), RangeEnd: []byte("d")})
	ask(c, "revoke from no role", c.auth.RoleRevokePermission, &pb.AuthRoleRevokePermissionRequest{Role: "none", Key: []byte("b")})
	for _, role := range []string{"s", "s", "none"} {
		ask(c, "take from u "+role, c.auth.UserRevokeRole, &pb.AuthUserRevokeRoleRequest{Name: "u", Role: role})
	}
	ask(c, "take from nobody", c.auth.UserRevokeRole, &pb.AuthUserRevokeRoleRequest{Name: "none", Role: "s"})
	ask(c, "delete role r, which u has", c.auth.RoleDelete, &pb.AuthRoleDeleteRequest{Role: "r"})
	ask(c, "delete role none", c.auth.RoleDelete, &pb.AuthRoleDeleteRequest{Role: "none"})
	ask(c, "user u", c.auth.UserGet, &pb.AuthUserGetRequest{Name: "u"})
	ask(c, "delete user", c.auth.UserDelete, &pb.AuthUserDeleteRequest{Name: "both"})
	ask(c, "delete user none", c.auth.UserDelete, &pb.AuthUserDeleteRequest{Name: "none"})
	ask(c, "users", c.auth.UserList, &pb.AuthUserListRequest{})
	ask(c, "status", c.auth.AuthStatus, &pb.AuthStatusRequest{})
}

// permissions sends all other requests as users with different permissions.
func permissions(s *story) {
	_, c := s.simple("permissions")
	for _, key := range []string{"a", "b", "c", "d", "p/1", "p/2", "z"} {
		quietly(c, c.kv.Put, &pb.PutRequest{Key: []byte(key), Value: []byte("v")})
	}
	lease := func(id int64, key string) {
		quietly(c, c.lease.LeaseGrant, &pb.LeaseGrantRequest{ID: id, TTL: 600})
		if key != "" {
			quietly(c, c.kv.Put, &pb.PutRequest{Key: []byte(key), Value: []byte("v"), Lease: id})
		}
	}
	lease(101, "")
	lease(102, "b")
	lease(103, "secret")
	c.addRole("reader", permission(read, "a", ""), permission(read, "b", "d"), permission(read, "p/", "p0"))
	c.addRole("writer", permission(write, "b", ""), permission(write, "c", ""), permission(both, "p/", "p0"))
	c.addRole("rest", permission(both, "q", openEnd))
	c.addRole("pieces", permission(both, "a", "b"), permission(both, "b", "c"), permission(both, "c", "e"), permission(write, "b0", "b9"))
	roles := map[string][]string{
		"none": nil, "reader": {"reader"}, "writer": {"writer"}, "rest": {"rest"}, "pieces": {"pieces"}, "several": {"reader", "writer", "rest"},
	}
	for _, name := range []string{"none", "reader", "writer", "rest", "pieces", "several"} {
		c.addUser(name, "p")
		for _, role := range roles[name] {
			c.grant(name, role)
		}
	}
	root := c.enable()
	for _, name := range []string{"none", "reader", "writer", "rest", "pieces", "several"} {
		everything(c.as(name, c.enter(name, "p")))
	}
	everything(c)
	everything(c.as("forged", "abcdefghijklmnop.5"))
	everything(root)
	serves(root)
}

func keyRange(key, end string) *pb.RangeRequest {
	return &pb.RangeRequest{Key: []byte(key), RangeEnd: []byte(end)}
}

// everything sends each kind of request except user management.
func everything(c *client) {
	for _, ends := range [][2]string{
		{"a"}, {"b"}, {"c"}, {"secret"}, {"", openEnd}, {"a", "b"}, {"a", "d"}, {"b", "d"}, {"b", "c"}, {"b", "e"}, {"a", openEnd},
		{"p/", "p0"}, {"p/1"}, {"p/1", "p/2"}, {"p", "p0"}, {"q", openEnd}, {"q", "zz"}, {"r", openEnd}, {"d", "a"}, {"b", "b"},
	} {
		ask(c, fmt.Sprintf("get %q", ends), c.kv.Range, keyRange(ends[0], ends[1]))
	}
	serializable := keyRange("b", "")
	serializable.Serializable = true
	ask(c, "get from the member", c.kv.Range, serializable)
	put := func(key string) *pb.PutRequest { return &pb.PutRequest{Key: []byte(key), Value: []byte("v")} }
	for _, key := range []string{"a", "b", "c", "d", "p/1", "q", "secret"} {
		ask(c, "put "+key, c.kv.Put, put(key))
		before := put(key)
		before.PrevKv = true
		_, err := c.kv.Put(c.context(), before)
		c.story.say(c.who+": put with what was before "+key, show(&pb.PutResponse{}, err))
	}
	for _, lease := range []int64{101, 102, 103, 999} {
		with := put("c")
		with.Lease = lease
		ask(c, fmt.Sprintf("put with lease %d", lease), c.kv.Put, with)
	}
	remove := func(key, end string) *pb.DeleteRangeRequest {
		return &pb.DeleteRangeRequest{Key: []byte(key), RangeEnd: []byte(end)}
	}
	for _, ends := range [][2]string{{"nothing"}, {"b0", "b1"}, {"c0", "c1"}, {"p/5", "p/6"}, {"p/5", "p1"}, {"q0", "q1"}} {
		ask(c, fmt.Sprintf("delete %q", ends), c.kv.DeleteRange, remove(ends[0], ends[1]))
		before := remove(ends[0], ends[1])
		before.PrevKv = true
		ask(c, fmt.Sprintf("delete %q with what was before", ends), c.kv.DeleteRange, before)
	}
	transactions(c, put, remove)
	ask(c, "compact", c.kv.Compact, &pb.CompactionRequest{Revision: 1})
	leases(c)
	ask(c, "members", c.cluster.MemberList, &pb.MemberListRequest{Linearizable: true})
	ask(c, "members, as this one knows them", c.cluster.MemberList, &pb.MemberListRequest{})
	ask(c, "add a member without URLs", c.cluster.MemberAdd, &pb.MemberAddRequest{})
	ask(c, "remove a member", c.cluster.MemberRemove, &pb.MemberRemoveRequest{ID: 7})
	ask(c, "update a member", c.cluster.MemberUpdate, &pb.MemberUpdateRequest{ID: 7, PeerURLs: []string{"http://127.0.0.1:1"}})
	ask(c, "promote a member", c.cluster.MemberPromote, &pb.MemberPromoteRequest{ID: 7})
	ask(c, "alarms", c.maint.Alarm, &pb.AlarmRequest{})
	ask(c, "clear an alarm", c.maint.Alarm, &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, Alarm: pb.AlarmType_NOSPACE})
	ask(c, "status", c.maint.Status, &pb.StatusRequest{})
	ask(c, "defragment", c.maint.Defragment, &pb.DefragmentRequest{})
	_, err := c.maint.Hash(c.context(), &pb.HashRequest{})
	c.story.say(c.who+": hash", show(&pb.HashResponse{}, err))
	_, err = c.maint.HashKV(c.context(), &pb.HashKVRequest{})
	c.story.say(c.who+": hash of keys", show(&pb.HashKVResponse{}, err))
	ask(c, "move the leader", c.maint.MoveLeader, &pb.MoveLeaderRequest{TargetID: 7})
	ask(c, "downgrade", c.maint.Downgrade, &pb.DowngradeRequest{Action: pb.DowngradeRequest_VALIDATE, Version: "3.1"})
	snapshot, err := c.maint.Snapshot(c.context(), &pb.SnapshotRequest{})
	if err == nil {
		_, err = snapshot.Recv()
	}
	c.story.say(c.who+": snapshot", show(&pb.SnapshotResponse{}, err))
	watches(c)
}

func transactions(c *client, put func(string) *pb.PutRequest, remove func(string, string) *pb.DeleteRangeRequest) {
	reads := func(key, end string) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: keyRange(key, end)}}
	}
	writes := func(key string) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put(key)}}
	}
	removes := func(key string) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: remove(key, "")}}
	}
	inside := func(txn *pb.TxnRequest) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: txn}}
	}
	compares := func(key, end string) []*pb.Compare {
		return []*pb.Compare{{Key: []byte(key), RangeEnd: []byte(end), Target: pb.Compare_VERSION, Result: pb.Compare_GREATER, TargetUnion: &pb.Compare_Version{Version: 0}}}
	}
	for _, one := range []struct {
		name string
		txn  *pb.TxnRequest
	}{
		{"nothing", &pb.TxnRequest{}},
		{"compare b", &pb.TxnRequest{Compare: compares("b", "")}},
		{"compare b to e", &pb.TxnRequest{Compare: compares("b", "e")}},
		{"read b", &pb.TxnRequest{Success: []*pb.RequestOp{reads("b", "")}}},
		{"read what is not asked for", &pb.TxnRequest{Failure: []*pb.RequestOp{reads("secret", "")}}},
		{"write c", &pb.TxnRequest{Success: []*pb.RequestOp{writes("c")}}},
		{"write what is not asked for", &pb.TxnRequest{Success: []*pb.RequestOp{reads("b", "")}, Failure: []*pb.RequestOp{writes("secret")}}},
		{"delete nothing", &pb.TxnRequest{Success: []*pb.RequestOp{removes("p/9")}}},
		{"read inside", &pb.TxnRequest{Success: []*pb.RequestOp{inside(&pb.TxnRequest{Success: []*pb.RequestOp{reads("b", "d")}})}}},
		{"compare inside", &pb.TxnRequest{Success: []*pb.RequestOp{inside(&pb.TxnRequest{Compare: compares("secret", "")})}}},
		{"write inside", &pb.TxnRequest{Failure: []*pb.RequestOp{inside(&pb.TxnRequest{Failure: []*pb.RequestOp{inside(&pb.TxnRequest{Success: []*pb.RequestOp{writes("secret")}})}})}}},
	} {
		ask(c, "txn: "+one.name, c.kv.Txn, one.txn)
	}
}

func leases(c *client) {
	for _, lease := range []int64{101, 102, 103, 999} {
		name := fmt.Sprintf("lease %d", lease)
		for _, keys := range []bool{false, true} {
			live, err := c.lease.LeaseTimeToLive(c.context(), &pb.LeaseTimeToLiveRequest{ID: lease, Keys: keys})
			if err == nil && live.TTL > 0 {
				live.TTL = live.GrantedTTL
			}
			answer(c, fmt.Sprintf("%s: time to live, keys %v", name, keys), live, err)
		}
		stream, err := c.lease.LeaseKeepAlive(c.context())
		var renewed *pb.LeaseKeepAliveResponse
		if err == nil {
			_ = stream.Send(&pb.LeaseKeepAliveRequest{ID: lease})
			renewed, err = stream.Recv()
		}
		answer(c, name+": renewed", renewed, err)
	}
	ask(c, "grant a lease", c.lease.LeaseGrant, &pb.LeaseGrantRequest{ID: 105, TTL: 600})
	ask(c, "revoke a lease without keys", c.lease.LeaseRevoke, &pb.LeaseRevokeRequest{ID: 105})
	ask(c, "revoke a lease that is not there", c.lease.LeaseRevoke, &pb.LeaseRevokeRequest{ID: 998})
	if c.who != "root" && c.who != "several" {
		ask(c, "revoke a lease of a secret", c.lease.LeaseRevoke, &pb.LeaseRevokeRequest{ID: 103})
	}
	ask(c, "leases", c.lease.LeaseLeases, &pb.LeaseLeasesRequest{})
}

func watches(c *client) {
	for _, ends := range [][2]string{{"b"}, {"secret"}, {"b", "d"}, {"a", openEnd}, {"", openEnd}, {"p/", "p0"}, {"q", openEnd}, {"d", "a"}} {
		name := fmt.Sprintf("watch %q", ends)
		stream, err := c.watch.Watch(c.context())
		var created *pb.WatchResponse
		if err == nil {
			create := &pb.WatchCreateRequest{Key: []byte(ends[0]), RangeEnd: []byte(ends[1])}
			_ = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
			created, err = stream.Recv()
		}
		answer(c, name, created, err)
		if err == nil {
			_ = stream.CloseSend()
		}
	}
}

// serves checks that leases still expire, and their keys are deleted, while authentication is on.
func serves(root *client) {
	quietly(root, root.lease.LeaseGrant, &pb.LeaseGrantRequest{ID: 200, TTL: 1})
	quietly(root, root.kv.Put, &pb.PutRequest{Key: []byte("short"), Lease: 200})
	gone := false
	for deadline := time.Now().Add(15 * time.Second); !gone && time.Now().Before(deadline); time.Sleep(50 * time.Millisecond) {
		gone = quietly(root, root.kv.Range, keyRange("short", "")).Count == 0
	}
	root.story.say("root: a lease runs out", fmt.Sprint(gone))
}

// tokens tests lost and renewed tokens, and the different ways to pass one.
func tokens(s *story) {
	server, c := s.simple("tokens", "--auth-token-ttl", "2")
	c.addRole("r", permission(both, "a", "z"))
	for _, name := range []string{"u", "v", "w"} {
		c.addUser(name, "p")
		c.grant(name, "r")
	}
	root := c.enable()
	get := func(c *client, name string) { ask(c, name, c.kv.Range, keyRange("a", "")) }

	u := c.as("u", c.enter("u", "p"))
	again := c.as("u again", c.enter("u", "p"))
	get(u, "get")
	quietly(root, c.auth.UserChangePassword, &pb.AuthUserChangePasswordRequest{Name: "u", Password: "q"})
	get(u, "get after a new password")
	get(again, "get after a new password")
	c.login("u", "p")
	u.token = c.login("u", "q")
	get(u, "get with a new token")
	quietly(root, c.auth.UserRevokeRole, &pb.AuthUserRevokeRoleRequest{Name: "u", Role: "r"})
	get(u, "get without the role")
	get(c.as("u", c.enter("u", "q")), "get without the role, with a new token")

	v := c.as("v", c.enter("v", "p"))
	ctx, cancel := context.WithCancel(v.context())
	defer cancel()
	stream := must(v.watch.Watch(ctx))
	create := &pb.WatchCreateRequest{Key: []byte("a")}
	must(0, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}))
	created, err := stream.Recv()
	answer(v, "watch", created, err)
	quietly(root, c.auth.UserDelete, &pb.AuthUserDeleteRequest{Name: "u"})
	quietly(root, c.kv.Put, &pb.PutRequest{Key: []byte("a")})
	event, err := stream.Recv()
	answer(v, "an event after another user was deleted", event, err)
	quietly(root, c.auth.UserDelete, &pb.AuthUserDeleteRequest{Name: "v"})
	get(v, "get after the user was deleted")
	quietly(root, c.kv.Put, &pb.PutRequest{Key: []byte("a")})
	event, err = stream.Recv()
	answer(v, "an event after the user was deleted", event, err)

	w := c.enter("w", "p")
	for _, one := range []struct {
		name  string
		pairs []string
	}{
		{"token", []string{"token", w}},
		{"authorization", []string{"authorization", w}},
		{"Bearer", []string{"authorization", "Bearer " + w}},
		{"bearer", []string{"authorization", "bearer " + w}},
		{"Bearer in token", []string{"token", "Bearer " + w}},
		{"both, one wrong", []string{"token", "wrong", "authorization", w}},
		{"both, the other wrong", []string{"token", w, "authorization", "wrong"}},
		{"twice, first wrong", []string{"token", "wrong", "token", w}},
		{"twice, first right", []string{"token", w, "token", "wrong"}},
		{"empty", []string{"token", ""}},
		{"empty, and authorization", []string{"token", "", "authorization", w}},
		{"blank", []string{"authorization", " "}},
		{"with another index", []string{"token", strings.Split(w, ".")[0] + ".1"}},
		{"with an index of the future", []string{"token", strings.Split(w, ".")[0] + ".999999"}},
		{"without an index", []string{"token", strings.Split(w, ".")[0]}},
		{"with more dots", []string{"token", w + ".1"}},
		{"of a foreign server", []string{"token", "ABCDEFGHIJKLMNOP.3"}},
		{"of many dots", []string{"token", strings.Repeat(".", 6000)}},
	} {
		limit := 10 * time.Second
		if strings.Contains(one.name, "future") {
			// The server waits until it has applied the token's index.
			limit = time.Second
		}
		ctx := metadata.AppendToOutgoingContext(harness.Timeout(limit), one.pairs...)
		message, err := c.kv.Range(ctx, keyRange("a", ""))
		if limit == time.Second {
			// Either the client or the server may time out first.
			s.say("w: get with the token as "+one.name, fmt.Sprint("refused: ", err != nil))
			continue
		}
		answer(c.as("w", ""), "get with the token as "+one.name, message, err)
	}
	// Longer than the TTL plus two sweeps for expired tokens.
	time.Sleep(4500 * time.Millisecond)
	get(c.as("w", w), "get with an old token")
	root = c.as("root", c.enter("root", "root"))
	must(0, server.Stop())
	must(0, server.Run())
	get(root, "get with a token of before the restart")
	get(c.as("root", c.login("root", "root")), "get with a token of after the restart")
	leaks(s, server, w, root.token)
}

// leaks prints whether the log contains any of the secrets.
func leaks(s *story, server *harness.Server, secrets ...string) {
	log := server.Log()
	found := false
	for _, secret := range secrets {
		found = found || strings.Contains(log, secret)
	}
	s.say("log: secrets", fmt.Sprint(found))
}
