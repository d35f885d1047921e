package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"
)

const (
	clients      = 24
	largestRound = 1000
)

// plan says what the clients send in one round.
type plan struct {
	kinds
	shape
	// Most rounds leave users and roles alone, because each change makes the requests in flight fail.
	changesAuth, togglesAuth bool
	// alarmTypes are the alarms that are raised and cleared.
	alarmTypes []pb.AlarmType
	// keptFrom is the highest revision to compact. Most rounds keep their own history, which the checks read.
	keptFrom int64
}

// run sends rounds of requests, and compares the members after each.
type run struct {
	*cluster
	kinds     kinds
	seed      uint64
	dice      *rand.Rand
	roundSize int
	round     int
	plan      plan
	journal   journal
	// agreed is the state after the last round.
	agreed *state
	// visit has the changes of members that are still to be made, one in each round.
	visit               []step
	visits              int
	revision, compacted atomic.Int64
}

func newRun(c *cluster, chosen kinds, seed uint64, requests int) *run {
	// A short run has small rounds, so that it still has every kind of round.
	return &run{cluster: c, kinds: chosen, seed: seed, dice: rand.New(rand.NewPCG(seed, 0)), roundSize: min(max(requests/20, 1), largestRound)}
}

// begin starts the cluster, and adds the narrow users.
func (r *run) begin() (err error) {
	if err := r.found(); err != nil {
		return err
	}
	for _, request := range narrowUserRequests() {
		if _, err := r.command(r.founders[0], request); err != nil {
			return err
		}
	}
	r.agreed, err = r.agreement(r.readState)
	return err
}

func (r *run) rounds(requests int) error {
	for ; requests > 0; requests -= r.roundSize {
		if err := r.oneRound(min(requests, r.roundSize)); err != nil {
			return err
		}
	}
	return nil
}

// goBack replaces each member of ours by etcd on the same directory. Then etcd must serve a round on its own.
func (r *run) goBack() error {
	for _, m := range r.started() {
		if !m.isOurs {
			continue
		}
		if err := errors.Join(m.conn.Close(), m.server.Stop()); err != nil {
			return fmt.Errorf("%v: %w", m, err)
		}
		m.isOurs = false
		if err := r.start(m); err != nil {
			return err
		}
		if err := r.check(); err != nil {
			return err
		}
	}
	r.kinds.members, r.kinds.alarms, r.kinds.lastingAlarms = false, false, false
	return r.oneRound(r.roundSize)
}

func (r *run) oneRound(requests int) error {
	r.round++
	r.journal.newRound()
	err := r.prepareRound()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var all sync.WaitGroup
	for client := range clients {
		first := r.round*r.roundSize + client
		all.Go(func() {
			g := &generator{Rand: rand.New(rand.NewPCG(r.seed, uint64(r.round*clients+client))), plan: r.plan}
			for g.number = first; g.number < r.round*r.roundSize+requests && ctx.Err() == nil; g.number += clients {
				if err := r.sendRandom(ctx, g); err != nil && !isRefusal(err) && stopped(r.founders) != nil {
					cancel()
				}
			}
		})
	}
	if r.kinds.members {
		err = r.changeMembers()
	}
	all.Wait()
	if err != nil {
		return err
	}
	return r.check()
}

// prepareRound draws a plan, chooses the leader and whether authentication is on, and raises a lasting alarm.
func (r *run) prepareRound() error {
	p := plan{kinds: r.kinds, shape: crowded, changesAuth: r.kinds.users && r.round%4 == 1, togglesAuth: r.dice.IntN(2) == 0, keptFrom: r.agreed.revision}
	if p.alarms && r.round%3 == 0 {
		both := []pb.AlarmType{pb.AlarmType_NOSPACE, pb.AlarmType_CORRUPT}
		p.alarmTypes = [][]pb.AlarmType{both[1:], both, both[:1], both}[r.round/3%4]
	}
	if r.dice.IntN(4) == 0 {
		p.keptFrom = math.MaxInt64
	}
	r.plan = p
	err := r.moveLeader(pick(r.dice, r.founders...))
	if err == nil && p.users {
		err = r.switchAuth(r.dice.IntN(4) != 0)
	}
	if err == nil && p.lastingAlarms && r.round%9 == 2 {
		alarm := pick(r.dice, pb.AlarmType_NOSPACE, pb.AlarmType_CORRUPT)
		_, err = r.command(r.founders[0], &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: alarm})
		if err == nil {
			// Each member has applied the alarm before it gets a request.
			_, err = r.agreement(r.readAlarms)
		}
	}
	return err
}

func (r *run) switchAuth(wantsAuth bool) error {
	requests := []proto.Message{&pb.AuthDisableRequest{}}
	if wantsAuth {
		// While authentication was off, a request may have removed root or its role.
		requests = enablingRequests()
	}
	via := pick(r.dice, r.receivers(root, requests[len(requests)-1])...)
	for _, request := range requests {
		if _, err := r.command(via, request); err != nil && rpctypes.Error(errors.Unwrap(err)) != rpctypes.ErrUserAlreadyExist {
			return err
		}
	}
	return nil
}

func (r *run) moveLeader(to *member) error {
	var status pb.StatusResponse
	if err := r.ask(to, &pb.StatusRequest{}, &status); err != nil {
		return err
	}
	for _, m := range r.started() {
		if m.id == status.Leader && m != to {
			_, err := r.command(m, &pb.MoveLeaderRequest{TargetID: to.id})
			return err
		}
	}
	return nil
}

func (r *run) sendRandom(ctx context.Context, g *generator) error {
	g.revision, g.compacted = r.revision.Load(), r.compacted.Load()
	request, user := g.next()
	var spell speller
	if (g.plan.spellings || g.plan.malformed) && g.oneIn(4) {
		spell = speller{dice: g.Rand, isMalformed: g.plan.malformed && g.oneIn(3)}
	}
	spelled := spell.message(request.ProtoReflect())
	choice, receivers := g.Int(), r.receivers(user, request)
	if len(receivers) == 0 {
		return nil
	}
	_, err := r.send(ctx, &entry{number: g.number, via: receivers[choice%len(receivers)], user: user, request: request, spelled: spelled})
	return err
}

// receivers returns the founders to which a request may be sent. Our precautions cover only what our members propose,
// so members of an unsupported release get no requests until they are on their own. Only authentication is enabled
// through them, because ours refuse that beside such a release.
func (r *run) receivers(user string, request proto.Message) []*member {
	ours := slices.DeleteFunc(slices.Clone(r.founders), func(m *member) bool { return !m.isOurs })
	if _, enables := request.(*pb.AuthEnableRequest); enables && !r.release.isSupported() {
		return slices.DeleteFunc(slices.Clone(r.founders), func(m *member) bool { return m.isOurs })
	}
	if r.harmsEtcd(user, request) || !r.release.isSupported() && len(ours) > 0 {
		return ours
	}
	return r.founders
}

// send sends a request, and records it in the journal.
func (r *run) send(ctx context.Context, e *entry) ([]byte, error) {
	e.response, e.err = r.call(ctx, e.via, e.user, e.request, e.spelled)
	r.journal.add(e)
	if e.written != 0 {
		r.revision.Store(max(r.revision.Load(), e.written))
	}
	if compaction, ok := e.request.(*pb.CompactionRequest); ok && e.err == nil {
		r.compacted.Store(max(r.compacted.Load(), compaction.Revision))
	}
	return e.response, e.err
}

// command sends root's request in the usual spelling.
func (r *run) command(via *member, request proto.Message) ([]byte, error) {
	response, err := withLogins(func() ([]byte, error) {
		return r.send(context.Background(), &entry{via: via, user: root, request: request, spelled: plain(request)})
	})
	if err != nil {
		return nil, fmt.Errorf("%s at %v: %w", proto.MessageName(request).Name(), via, err)
	}
	return response, nil
}

// check compares the members, and then their common state with the answers that the clients got.
func (r *run) check() error {
	// A member serves no keys under the alarm CORRUPT, so the alarms are compared and cleared first.
	raised, err := r.agreement(r.readAlarms)
	if err != nil {
		return err
	}
	for _, alarm := range raised.alarms {
		disarm := &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: alarm.MemberID, Alarm: alarm.Alarm}
		if _, err := r.command(r.founders[0], disarm); err != nil {
			return err
		}
	}
	// This write moves the revision past every compaction, so that the members compute their hashes anew.
	if _, err := r.command(r.founders[0], &pb.PutRequest{Key: []byte("round")}); err != nil {
		return err
	}
	now, err := r.agreement(r.readState)
	if err == nil {
		err = r.checkEffects(r.agreed, now)
	}
	if err == nil {
		r.agreed = now
	}
	return err
}
