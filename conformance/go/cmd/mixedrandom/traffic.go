package main

// This file draws the steps of a comparison of answers.

import (
	"fmt"
	"math/rand/v2"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/protobuf/proto"
)

const (
	// lastingTTL is longer than any run, so no lease expires.
	lastingTTL = 86400
	// mostOperations is the default limit of a transaction.
	mostOperations = 128
)

// anyShape draws from 8 to 4,096 keys for a prefix, and values with which it has at most 4 MiB.
func anyShape(dice *rand.Rand) shape {
	keyBits := 3 + dice.IntN(10)
	return shape{keys: 1 << keyBits, padding: 1 << dice.IntN(min(22-keyBits, 16)+1), strayOdds: 30, spanOdds: pick(dice, 7, 10, 20)}
}

// beginRequest chooses the prefix of the next request. Most are within the permissions of the limited user.
func (c *comparison) beginRequest() {
	c.home, c.used = "a/", nil
	if c.oneIn(4) {
		c.home = pick(c.Rand, prefixes...)
	}
}

func (c *comparison) step() {
	c.beginRequest()
	switch n := c.IntN(100); {
	case n < 3 || c.number == 1:
		c.load()
	case n < 50:
		c.change()
	case n < 68:
		c.send(c.user, c.read())
	case n < 74:
		c.streamRange()
	case n < 76:
		c.compact()
	case n < 82:
		c.send(c.user, pick[proto.Message](c.Rand, &pb.LeaseTimeToLiveRequest{ID: c.lease(), Keys: !c.oneIn(3)}, &pb.LeaseLeasesRequest{}))
	case n < 86:
		c.keepAlive()
	case n < 88:
		c.borrowLease()
	case n < 90:
		c.lock()
	case n < 92:
		c.campaign()
	default:
		c.watch()
	}
}

// change sends a request that may write. The administrator sends some, so that there are keys under each prefix.
func (c *comparison) change() {
	c.beginRequest()
	user := c.user
	if c.oneIn(8) {
		user = c.admin()
	}
	switch n := c.IntN(20); {
	case n < 3:
		c.send(user, c.put())
	case n < 6:
		deletion := c.deletion()
		deletion.PrevKv = c.oneIn(2)
		c.send(user, deletion)
	case n < 9:
		c.send(user, &pb.LeaseGrantRequest{ID: c.lease(), TTL: pick[int64](c.Rand, lastingTTL, 9_000_000_000)})
	case n < 10:
		c.send(user, &pb.LeaseRevokeRequest{ID: c.lease()})
	default:
		c.send(user, c.txn(0))
	}
}

// load writes all keys of a prefix, in transactions of one size.
func (c *comparison) load() {
	size := 1 + c.IntN(min(mostOperations, (1<<20)/c.plan.padding))
	// A load has at most about a hundred transactions.
	size = max(size, c.plan.keys/100)
	for first := 0; first < c.plan.keys; first += size {
		txn := &pb.TxnRequest{}
		for key := first; key < min(first+size, c.plan.keys); key++ {
			put := &pb.PutRequest{Key: fmt.Append(nil, c.home, key), Value: c.value()}
			txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
		}
		c.send(c.admin(), txn)
	}
}

func (c *comparison) compact() {
	request := &pb.CompactionRequest{Revision: c.revision + 1 - c.Int64N(min(c.revision, 20)), Physical: c.oneIn(2)}
	if c.send(pick(c.Rand, c.user, c.admin()), request) != nil {
		c.compacted = request.Revision
	}
}

// streamRange compares the merged chunks of a range. As in etcd, neither the proxy nor the gateway has this method.
func (c *comparison) streamRange() {
	const method = pb.KV_RangeStream_FullMethodName
	requests := []proto.Message{c.read()}
	if c.route != directly || meetsListed(method, requests[0]) {
		return
	}
	c.compare(c.user, method, requests, func(s *side) answer {
		chunks, merged := s.stream(c.user, method, requests, 0), &pb.RangeResponse{}
		for _, chunk := range chunks.responses {
			proto.Merge(merged, chunk.(*pb.RangeStreamResponse).RangeResponse)
		}
		return answer{[]proto.Message{merged}, chunks.err}
	})
}

func (c *comparison) keepAlive() {
	const method = pb.Lease_LeaseKeepAlive_FullMethodName
	requests := make([]proto.Message, 1+c.IntN(pick(c.Rand, 3, 10, 100)))
	for i := range requests {
		requests[i] = &pb.LeaseKeepAliveRequest{ID: c.lease()}
	}
	closesAfter := pick(c.Rand, 0, len(requests))
	c.compare(c.user, method, requests, func(s *side) answer { return s.stream(c.user, method, requests, closesAfter) })
}

// borrowLease lets each server choose the ID of a lease, and revokes that lease again.
func (c *comparison) borrowLease() {
	const method = pb.Lease_LeaseGrant_FullMethodName
	request := &pb.LeaseGrantRequest{TTL: lastingTTL}
	c.compare(c.user, method, []proto.Message{request}, func(s *side) answer {
		granted := s.call(c.user, method, request)
		if granted.err != nil {
			return granted
		}
		grant := granted.responses[0].(*pb.LeaseGrantResponse)
		revoked := s.call(c.user, pb.Lease_LeaseRevoke_FullMethodName, &pb.LeaseRevokeRequest{ID: grant.ID})
		grant.ID = 0
		return answer{append(granted.responses, revoked.responses...), revoked.err}
	})
}

// lock releases each lock at once, so that no call waits.
func (c *comparison) lock() {
	request := &v3lockpb.LockRequest{Name: []byte(c.home + "lock"), Lease: c.lease()}
	if held, ok := c.call(c.user, v3lockpb.Lock_Lock_FullMethodName, request).(*v3lockpb.LockResponse); ok {
		c.call(c.user, v3lockpb.Lock_Unlock_FullMethodName, &v3lockpb.UnlockRequest{Key: held.Key})
	}
}

func (c *comparison) campaign() {
	name := []byte(c.home + "election")
	request := &v3electionpb.CampaignRequest{Name: name, Lease: c.lease(), Value: c.value()}
	won, ok := c.call(c.user, v3electionpb.Election_Campaign_FullMethodName, request).(*v3electionpb.CampaignResponse)
	if ok && c.oneIn(2) {
		c.call(c.user, v3electionpb.Election_Proclaim_FullMethodName, &v3electionpb.ProclaimRequest{Leader: won.Leader, Value: c.value()})
	}
	c.call(c.user, v3electionpb.Election_Leader_FullMethodName, &v3electionpb.LeaderRequest{Name: name})
	if ok {
		c.call(c.user, v3electionpb.Election_Resign_FullMethodName, &v3electionpb.ResignRequest{Leader: won.Leader})
	}
}

// watchRequest draws a request for a watch stream. Its IDs overlap with those that the server chooses.
func (c *comparison) watchRequest() *pb.WatchRequest {
	const ids = 6
	switch n := c.IntN(10); {
	case n < 2:
		return progressRequest
	case n < 5:
		return cancelRequest(c.Int64N(ids))
	}
	c.beginRequest()
	create := &pb.WatchCreateRequest{PrevKv: c.oneIn(2), Fragment: c.oneIn(4), ProgressNotify: c.oneIn(4), WatchId: pick(c.Rand, 0, c.Int64N(ids))}
	create.Key, create.RangeEnd = c.span()
	if c.oneIn(3) {
		create.Key, create.RangeEnd = []byte(c.home), prefixEnd(c.home)
	}
	if c.oneIn(2) {
		past := c.revision - c.Int64N(30)
		create.StartRevision = max(pick(c.Rand, past, past, past, c.revision+c.Int64N(4), max(c.compacted, past-30)+c.Int64N(3)-1), 1)
	}
	if c.oneIn(5) {
		create.Filters = append(create.Filters, pb.WatchCreateRequest_FilterType(c.IntN(2)))
	}
	return createRequest(create)
}

var progressRequest = &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}

func createRequest(create *pb.WatchCreateRequest) *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}
}

func cancelRequest(id int64) *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: id}}}
}
