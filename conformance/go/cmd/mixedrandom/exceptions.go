package main

// This file has all that the comparison of answers leaves out.

import (
	"bytes"
	"cmp"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// difference is an entry of conformance/differences.md, with its effect on the comparison.
type difference struct {
	entry string
	// avoids says whether a request is not sent. It gets each transaction and each range, also nested ones.
	avoids func(method string, request proto.Message) bool
	// hides removes the difference from the responses of both servers to a range, also to a nested one.
	hides func(c *comparison, request *pb.RangeRequest, response *pb.RangeResponse)
	// dropsProgress says whether a creation may leave the progress requests of its batch without a response.
	dropsProgress func(c *comparison, create *pb.WatchCreateRequest) bool
}

// listed has the differences that valid requests meet.
var listed = []difference{
	{
		entry: "Range with a sort target but no order",
		avoids: func(method string, request proto.Message) bool {
			read, ok := request.(*pb.RangeRequest)
			isCut := ok && (read.Limit > 0 || method == pb.KV_RangeStream_FullMethodName)
			return isCut && read.SortOrder == pb.RangeRequest_NONE && read.SortTarget != pb.RangeRequest_KEY
		},
	},
	{
		entry: "Nested transaction that deletes a key that an earlier one puts",
		avoids: func(_ string, request proto.Message) bool {
			txn, ok := request.(*pb.TxnRequest)
			return ok && (deletesEarlierPut(txn.Success) || deletesEarlierPut(txn.Failure) || putsIntoOpenDeletion(txn))
		},
	},
	{
		entry: "`keys_only`",
		hides: func(_ *comparison, request *pb.RangeRequest, response *pb.RangeResponse) {
			for _, kv := range response.Kvs {
				if request.KeysOnly {
					kv.Lease = 0
				}
			}
		},
	},
	{
		entry: "Equal values of the sort target in a range of over 12 keys",
		hides: func(_ *comparison, request *pb.RangeRequest, response *pb.RangeResponse) {
			if request.SortTarget != pb.RangeRequest_KEY && response.Count > 12 {
				orderTies(request.SortTarget, response)
			}
		},
	},
	{
		entry: "Range cached by the gRPC proxy",
		hides: func(c *comparison, request *pb.RangeRequest, response *pb.RangeResponse) {
			if c.route == throughProxy && request.Serializable && response.Header != nil {
				response.Header.Revision = 0
			}
		},
	},
	{
		entry: "Progress request to the gRPC proxy, directly followed by a watcher that starts beyond the next revision",
		dropsProgress: func(c *comparison, create *pb.WatchCreateRequest) bool {
			return c.route == throughProxy && create.StartRevision > c.revision+1
		},
	},
}

func (c *comparison) dropsProgress(create *pb.WatchCreateRequest) bool {
	return slices.ContainsFunc(listed, func(d difference) bool { return d.dropsProgress != nil && d.dropsProgress(c, create) })
}

// orderTies sorts the keys that are equal in the target. If the limit may have cut such a group, it keeps only its size.
func orderTies(target pb.RangeRequest_SortTarget, response *pb.RangeResponse) {
	rank := func(kv *mvccpb.KeyValue) *mvccpb.KeyValue {
		switch target {
		case pb.RangeRequest_VERSION:
			return &mvccpb.KeyValue{Version: kv.Version}
		case pb.RangeRequest_CREATE:
			return &mvccpb.KeyValue{CreateRevision: kv.CreateRevision}
		case pb.RangeRequest_MOD:
			return &mvccpb.KeyValue{ModRevision: kv.ModRevision}
		default:
			return &mvccpb.KeyValue{Value: kv.Value}
		}
	}
	for rest := response.Kvs; len(rest) > 0; {
		first := rank(rest[0])
		size := slices.IndexFunc(rest, func(kv *mvccpb.KeyValue) bool { return !proto.Equal(rank(kv), first) })
		if size < 0 {
			size = len(rest)
			if response.More {
				copy(rest, slices.Repeat([]*mvccpb.KeyValue{first}, size))
			}
		}
		slices.SortFunc(rest[:size], func(a, b *mvccpb.KeyValue) int { return bytes.Compare(a.Key, b.Key) })
		rest = rest[size:]
	}
}

func deletesEarlierPut(branch []*pb.RequestOp) bool {
	var earlier []*pb.RequestOp
	for _, op := range branch {
		nested := operations(op.GetRequestTxn())
		if slices.ContainsFunc(nested, func(op *pb.RequestOp) bool { return putsInto(op.GetRequestDeleteRange(), earlier) }) {
			return true
		}
		earlier = append(earlier, nested...)
	}
	return false
}

// meetsListed says whether a request is not sent, because of a listed difference.
func meetsListed(method string, request proto.Message) (isAvoided bool) {
	visit(request.ProtoReflect(), func(part proto.Message) {
		for _, d := range listed {
			isAvoided = isAvoided || d.avoids != nil && d.avoids(method, part)
		}
	})
	return isAvoided
}

// visit calls f with a message, and with all messages in it except for the many key-value pairs.
func visit(m protoreflect.Message, f func(proto.Message)) {
	f(m.Interface())
	for field, value := range m.Range {
		switch {
		case field.Message() == nil || field.Message().Name() == "KeyValue":
		case field.IsList():
			for i := range value.List().Len() {
				visit(value.List().Get(i).Message(), f)
			}
		default:
			visit(value.Message(), f)
		}
	}
}

// normalise removes the listed differences from a response, and what differs between two runs of etcd.
func (c *comparison) normalise(request, response proto.Message) {
	c.hideListed(request, response)
	visit(response.ProtoReflect(), func(part proto.Message) {
		switch part := part.(type) {
		case *pb.ResponseHeader:
			part.ClusterId, part.MemberId, part.RaftTerm = min(part.ClusterId, 1), min(part.MemberId, 1), min(part.RaftTerm, 1)
		case *pb.LeaseTimeToLiveResponse:
			slices.SortFunc(part.Keys, bytes.Compare)
			if 0 < part.TTL && part.TTL < part.GrantedTTL {
				part.TTL = part.GrantedTTL
			}
		case *pb.LeaseLeasesResponse:
			slices.SortFunc(part.Leases, func(a, b *pb.LeaseStatus) int { return cmp.Compare(a.ID, b.ID) })
		}
	})
}

func (c *comparison) hideListed(request, response proto.Message) {
	switch response := response.(type) {
	case *pb.RangeResponse:
		for _, d := range listed {
			if d.hides != nil {
				d.hides(c, request.(*pb.RangeRequest), response)
			}
		}
	case *pb.TxnResponse:
		branch := request.(*pb.TxnRequest).Failure
		if response.Succeeded {
			branch = request.(*pb.TxnRequest).Success
		}
		for i, op := range response.Responses[:min(len(branch), len(response.Responses))] {
			if read := branch[i].GetRequestRange(); read != nil && op.GetResponseRange() != nil {
				c.hideListed(read, op.GetResponseRange())
			}
			if txn := branch[i].GetRequestTxn(); txn != nil && op.GetResponseTxn() != nil {
				c.hideListed(txn, op.GetResponseTxn())
			}
		}
	}
}
