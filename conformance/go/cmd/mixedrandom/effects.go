package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

// checkEffects checks that the changes between two states come from requests that were not refused.
func (r *run) checkEffects(before, after *state) error {
	written, granted := map[int64]*entry{}, map[int64]bool{}
	var unknown int
	var authChanges uint64
	for _, e := range r.journal.round {
		if isRefusal(e.err) {
			continue
		}
		if e.err != nil {
			unknown++
		}
		if strings.HasPrefix(e.name(), "Auth") {
			authChanges++
		}
		var grant pb.LeaseGrantResponse
		if _, ok := e.request.(*pb.LeaseGrantRequest); ok && proto.Unmarshal(e.response, &grant) == nil {
			granted[grant.ID] = true
		}
		if e.written != 0 && (written[e.written] != nil || e.written > after.revision) {
			return fmt.Errorf("an acknowledged write has no revision of its own: %v", e)
		}
		written[e.written] = e
	}
	if after.authRevision > before.authRevision+authChanges {
		return fmt.Errorf("%d requests have raised the auth revision from %d to %d", authChanges, before.authRevision, after.authRevision)
	}
	// A request without an answer may explain one change.
	var unexplained []string
	for _, id := range after.leases {
		if !granted[id] && !slices.Contains(before.leases, id) {
			unexplained = append(unexplained, fmt.Sprintf("lease %d", id))
		}
	}
	history, err := r.history(r.founders[r.round%len(r.founders)], max(before.revision, after.compacted+1), after.revision)
	if err != nil {
		return err
	}
	for _, change := range history {
		if written[change.revision] == nil && !change.mayEndLease() {
			unexplained = append(unexplained, change.String())
		}
	}
	if len(unexplained) > unknown {
		return fmt.Errorf("a refused request has had an effect: %s", strings.Join(unexplained[:min(len(unexplained), 5)], "; "))
	}
	return r.checkMembers(after.members)
}

// checkMembers compares the list of members with the changes that were acknowledged.
func (r *run) checkMembers(listed []*pb.Member) error {
	var got, want []string
	for _, m := range listed {
		got = append(got, fmt.Sprintf("%x at %v, learner %t", m.ID, m.PeerURLs, m.IsLearner))
	}
	for _, m := range r.listed() {
		want = append(want, fmt.Sprintf("%x at %v, learner %t", m.id, m.peers[:1], m.isLearner))
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		return fmt.Errorf("the members are %q, and by the answers to the changes they are %q", got, want)
	}
	return nil
}

// change has the events of one revision.
type change struct {
	revision int64
	events   []*mvccpb.Event
}

// mayEndLease says whether the change only deletes keys with a lease.
func (c change) mayEndLease() bool {
	return !slices.ContainsFunc(c.events, func(event *mvccpb.Event) bool {
		return event.Type == mvccpb.Event_PUT || event.PrevKv.GetLease() == 0
	})
}

func (c change) String() string {
	text := fmt.Sprintf("revision %d:", c.revision)
	for _, event := range c.events {
		text += fmt.Sprintf(" %v %q %s", event.Type, event.Kv.Key, event.Kv.Value)
	}
	return text
}

// history reads a member's changes after one revision, up to another.
func (r *run) history(m *member, after, last int64) (changes []change, err error) {
	if after >= last {
		return nil, nil
	}
	ctx, cancel := r.as(context.Background(), root)
	defer cancel()
	stream, err := pb.NewWatchClient(m.conn).Watch(ctx)
	if err == nil {
		create := &pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}, StartRevision: after + 1, PrevKv: true}
		err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
	}
	for err == nil && after < last {
		var response *pb.WatchResponse
		if response, err = stream.Recv(); response.GetCanceled() {
			err = fmt.Errorf("the watch has ended: %v", response)
		}
		for _, event := range response.GetEvents() {
			if event.Kv.ModRevision > last {
				break
			}
			if event.Kv.ModRevision > after {
				after = event.Kv.ModRevision
				changes = append(changes, change{revision: after})
			}
			latest := &changes[len(changes)-1]
			latest.events = append(latest.events, event)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("the history of %v: %w", m, err)
	}
	return changes, nil
}
