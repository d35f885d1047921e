package main

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// settling is the time for which the members must keep their different states before that counts as a difference.
// Leases expire during a comparison, and a learner may lag.
const settling = 2 * time.Second

// state is what one member holds.
type state struct {
	// sections has lines of text for each topic. A learner answers only requests for keys.
	sections map[string][]string

	revision, compacted int64
	authRevision        uint64
	alarms              []*pb.AlarmMember
	leases              []int64
	members             []*pb.Member
}

func (s *state) note(section, format string, args ...any) {
	s.sections[section] = append(s.sections[section], fmt.Sprintf(format, args...))
}

// agreement reads all members until they agree, and returns their state.
func (r *run) agreement(read func(*member, *state) error) (*state, error) {
	members := r.started()
	var last []string
	changed, deadline := time.Now(), time.Now().Add(patience)
	for {
		states, failures := make([]*state, len(members)), make([]error, len(members))
		var all sync.WaitGroup
		for i, m := range members {
			states[i] = &state{sections: map[string][]string{}}
			all.Go(func() { failures[i] = read(m, states[i]) })
		}
		all.Wait()
		if err := stopped(members); err != nil {
			return nil, err
		}
		var found []string
		verdict := "the members differ"
		if err := errors.Join(failures...); err != nil {
			verdict, found = "the members cannot be compared", []string{err.Error()}
		} else if found = differences(members, states); found == nil {
			return states[0], nil
		}
		if !slices.Equal(found, last) {
			last, changed = found, time.Now()
		}
		if time.Since(changed) > settling && r.haveCaughtUp(members) || time.Now().After(deadline) {
			return nil, fmt.Errorf("%s\n%s", verdict, strings.Join(found, "\n"))
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// haveCaughtUp says whether all members have applied the same entries.
func (r *run) haveCaughtUp(members []*member) bool {
	applied := map[uint64]bool{}
	for _, m := range members {
		var status pb.StatusResponse
		if r.ask(m, &pb.StatusRequest{}, &status) != nil {
			return false
		}
		applied[status.RaftAppliedIndex] = true
	}
	return len(applied) == 1
}

// differences lists the first few lines of each section that only some of the members have.
func differences(members []*member, states []*state) (found []string) {
	for _, section := range slices.Sorted(maps.Keys(states[0].sections)) {
		holders, asked := map[string][]*member{}, 0
		for i, s := range states {
			lines, isAnswered := s.sections[section]
			if isAnswered {
				asked++
			}
			for _, line := range lines {
				holders[line] = append(holders[line], members[i])
			}
		}
		maps.DeleteFunc(holders, func(_ string, have []*member) bool { return len(have) == asked })
		for _, line := range slices.Sorted(maps.Keys(holders))[:min(len(holders), 4)] {
			found = append(found, fmt.Sprintf("  %s: %s: only on %v", section, line, holders[line]))
		}
	}
	return found
}

func (r *run) readAlarms(m *member, s *state) error {
	if m.isLearner {
		return nil
	}
	// The request passes through the log, so the member has then applied all that was acknowledged before.
	var response pb.AlarmResponse
	if err := r.ask(m, &pb.AlarmRequest{}, &response); err != nil {
		return err
	}
	s.alarms, s.sections["alarms"] = response.Alarms, nil
	for _, alarm := range s.alarms {
		s.note("alarms", "%v of %x", alarm.Alarm, alarm.MemberID)
	}
	return nil
}

func (r *run) readState(m *member, s *state) error {
	readers := []func(*member, *state) error{r.readAlarms, r.readAuth, r.readLeases, r.readMembers, r.readKeys, r.readHash, r.readVoters}
	if m.isLearner {
		readers = []func(*member, *state) error{r.readKeys, r.readVoters}
	}
	for _, read := range readers {
		if err := read(m, s); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) readKeys(m *member, s *state) error {
	var response pb.RangeResponse
	if err := r.ask(m, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Serializable: true}, &response); err != nil {
		return err
	}
	s.revision = response.Header.Revision
	s.note("revision", "%d", s.revision)
	s.sections["keys"] = nil
	for _, kv := range response.Kvs {
		s.note("keys", "%q = %q, created %d, modified %d, version %d, lease %d", kv.Key, kv.Value, kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease)
	}
	return nil
}

// readHash names the revision that readKeys has found. For the revision of a recent compaction, a member returns the hash
// that it has stored then, and after a compaction at revision 0 etcd also does so for a request without a revision.
func (r *run) readHash(m *member, s *state) error {
	var response pb.HashKVResponse
	err := r.ask(m, &pb.HashKVRequest{Revision: s.revision}, &response)
	s.compacted = response.CompactRevision
	s.note("hash", "%d, compacted at %d", response.Hash, s.compacted)
	return err
}

func (r *run) readLeases(m *member, s *state) error {
	var response pb.LeaseLeasesResponse
	err := r.ask(m, &pb.LeaseLeasesRequest{}, &response)
	s.sections["leases"] = nil
	for _, lease := range response.Leases {
		s.leases = append(s.leases, lease.ID)
		s.note("leases", "%d", lease.ID)
	}
	return err
}

func (r *run) readMembers(m *member, s *state) error {
	var response pb.MemberListResponse
	err := r.ask(m, &pb.MemberListRequest{}, &response)
	s.members = response.Members
	for _, listed := range s.members {
		s.note("members", "%x %q, learner %t, at %v and %v", listed.ID, listed.Name, listed.IsLearner, listed.PeerURLs, listed.ClientURLs)
	}
	return err
}

// readVoters takes raft's voters and learners from the member's log, since no request returns them.
func (r *run) readVoters(m *member, s *state) error {
	text, err := m.log.configuration()
	if err != nil {
		return fmt.Errorf("%v: %w", m, err)
	}
	for _, listed := range r.listed() {
		// Older releases log the ids in decimal.
		text = strings.ReplaceAll(text, fmt.Sprint(listed.id), fmt.Sprintf("%x", listed.id))
	}
	s.note("raft", "%s", text)
	return nil
}

func (r *run) readAuth(m *member, s *state) error {
	var status pb.AuthStatusResponse
	if err := r.ask(m, &pb.AuthStatusRequest{}, &status); err != nil {
		return err
	}
	s.authRevision = status.AuthRevision
	s.note("auth", "enabled %t, revision %d", status.Enabled, status.AuthRevision)
	return errors.Join(
		r.readNamed(m, s, "users", &pb.AuthUserListRequest{}, func(name string) proto.Message { return &pb.AuthUserGetRequest{Name: name} }),
		r.readNamed(m, s, "roles", &pb.AuthRoleListRequest{}, func(name string) proto.Message { return &pb.AuthRoleGetRequest{Role: name} }),
	)
}

// readNamed lists the users with their roles, or the roles with their permissions.
func (r *run) readNamed(m *member, s *state, section string, list proto.Message, get func(string) proto.Message) error {
	names, err := r.askItems(m, list)
	s.sections[section] = nil
	for _, name := range names {
		var items []string
		// Only 3.5 and 3.6 accept a name with invalid UTF-8 in a request.
		// For the role root, 3.5 returns the stored permissions, and later releases return all keys.
		if err == nil && !strings.Contains(name, replacement) && (section != "roles" || name != root) {
			items, err = r.askItems(m, get(name))
		}
		s.note(section, "%q has %q", name, items)
	}
	return err
}

// replacement stands for invalid UTF-8 in the names that our members list.
const replacement = "\uFFFD"

// askItems returns the list that follows the header of a response. Go's decoder would refuse invalid UTF-8 in it.
func (r *run) askItems(m *member, request proto.Message) (items []string, err error) {
	raw, err := r.askRaw(m, request)
	if err != nil {
		return nil, fmt.Errorf("%s at %v: %w", proto.MessageName(request).Name(), m, err)
	}
	for len(raw) > 0 {
		number, _, tagLength := protowire.ConsumeTag(raw)
		item, length := protowire.ConsumeBytes(raw[max(tagLength, 0):])
		if tagLength < 0 || length < 0 {
			return nil, fmt.Errorf("%v answers with %x", m, raw)
		}
		raw = raw[tagLength+length:]
		if _, isPermission := request.(*pb.AuthRoleGetRequest); !isPermission {
			item = bytes.ToValidUTF8(item, []byte(replacement))
		}
		if number == 2 {
			items = append(items, string(item))
		}
	}
	return items, nil
}
