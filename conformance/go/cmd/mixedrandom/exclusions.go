package main

// This file has all that the test avoids because etcd's members would disagree among themselves, or stop, even without
// a member of ours.

import (
	"bytes"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// forbidsStarts says whether no member may start in this round. With NOSPACE and CORRUPT both raised, a member of 3.5
// heeds only the last change of alarms, but it heeds all alarms after a start or a snapshot.
//
// A member that runs needs no snapshot, whatever its --snapshot-count: all have caught up before a round, and a leader
// keeps 5,000 entries before its last snapshot, which is more than a round of largestRound requests adds.
func (r *run) forbidsStarts() bool { return r.release.minor == 5 && len(r.plan.alarmTypes) > 1 }

// harmsEtcd says whether a request must not be sent to a member of etcd. It is sent to one of ours instead.
func (r *run) harmsEtcd(user string, request proto.Message) bool {
	switch request := request.(type) {
	case *pb.TxnRequest:
		return r.txnHarmsEtcd(user, request)
	case *pb.AlarmRequest:
		// The member that receives an unknown action panics. All members of 3.5 panic at an unknown type.
		return !isKnown(request.Action) || r.release.minor == 5 && request.Action == pb.AlarmRequest_ACTIVATE && !isKnown(request.Alarm)
	case *pb.AuthUserAddRequest:
		// All members stop at a name that the database cannot store.
		return len(request.Name) > longestName
	case *pb.AuthRoleAddRequest:
		return len(request.Name) > longestName
	case *pb.MemberAddRequest:
		// From 3.6 on, each member accepts or refuses a learner by its own --max-learners.
		isSecond := slices.ContainsFunc(r.guests, func(m *member) bool { return m.id != 0 && m.isLearner })
		return isSecond && r.release.minor > 5 && !r.etcdTakesTwoLearners
	case *pb.MemberUpdateRequest:
		// The other members panic at a list of URLs that is empty or invalid.
		if len(request.PeerURLs) == 0 || !strings.HasPrefix(request.PeerURLs[0], "http://") {
			return true
		}
		// Before 3.5.31, an update makes a learner a voter in the list of members, but not in raft. A member of 3.6 does
		// the same, or forgets the learner's later promotion when it restarts.
		isLearner := slices.ContainsFunc(r.guests, func(m *member) bool { return m.id == request.ID && m.isLearner })
		return isLearner && (r.release.minor == 5 && r.release.patch < 31 || r.release.minor == 6)
	}
	return false
}

func (r *run) txnHarmsEtcd(user string, txn *pb.TxnRequest) bool {
	all := operations(txn)
	writes := slices.ContainsFunc(all, func(op *pb.RequestOp) bool { return op.GetRequestPut() != nil || op.GetRequestDeleteRange() != nil })
	// Before 3.7, only the member that has received a transaction checks the ranges at its top level. If one fails
	// there, the other members still write.
	for _, op := range slices.Concat(txn.Success, txn.Failure) {
		if read := op.GetRequestRange(); read != nil && writes && r.release.minor < 7 && (read.Revision != 0 || !mayAlwaysRead(user, read)) {
			return true
		}
	}
	for _, op := range all {
		// 3.5 accepts an unknown sort target, and panics when it sorts.
		if r.release.minor == 5 && !isKnown(op.GetRequestRange().GetSortTarget()) {
			return true
		}
	}
	return putsIntoOpenDeletion(txn)
}

// putsIntoOpenDeletion says whether a transaction puts a key into a deleted range without an end. etcd's check misses
// that. Its members then panic, or lose the key in a compaction.
func putsIntoOpenDeletion(txn *pb.TxnRequest) bool {
	all := operations(txn)
	return slices.ContainsFunc(all, func(op *pb.RequestOp) bool {
		deletion := op.GetRequestDeleteRange()
		return bytes.Equal(deletion.GetRangeEnd(), []byte{0}) && putsInto(deletion, all)
	})
}

// putsInto says whether one of the operations puts a key of the deletion.
func putsInto(deletion *pb.DeleteRangeRequest, ops []*pb.RequestOp) bool {
	return deletion != nil && slices.ContainsFunc(ops, func(op *pb.RequestOp) bool {
		key, first, end := string(op.GetRequestPut().GetKey()), string(deletion.Key), string(deletion.RangeEnd)
		return op.GetRequestPut() != nil && (key == first && end == "" || key >= first && (key < end || end == "\x00"))
	})
}

func isKnown(value protoreflect.Enum) bool {
	return value.Descriptor().Values().ByNumber(value.Number()) != nil
}

// operations lists the operations of all branches, at every depth.
func operations(txn *pb.TxnRequest) (all []*pb.RequestOp) {
	for _, op := range slices.Concat(txn.GetSuccess(), txn.GetFailure()) {
		all = append(append(all, op), operations(op.GetRequestTxn())...)
	}
	return all
}

func mayAlwaysRead(user string, read *pb.RangeRequest) bool {
	for _, narrow := range narrowUsers {
		for prefix, right := range narrow.rights {
			isInside := bytes.HasPrefix(read.Key, []byte(prefix)) && (read.RangeEnd == nil || bytes.Equal(read.RangeEnd, prefixEnd(prefix)))
			if narrow.name == user && right != authpb.Permission_WRITE && isInside {
				return true
			}
		}
	}
	return user == root
}
