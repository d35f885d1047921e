package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// step is one change of the members.
type step struct {
	take   func(*rand.Rand, *member) error
	guest  *member
	starts bool
}

// changeMembers takes the next step of a visit, in which the guests join the cluster and leave it.
func (r *run) changeMembers() error {
	if len(r.visit) == 0 {
		r.planVisit()
	}
	next := r.visit[0]
	if next.starts && r.forbidsStarts() {
		return nil
	}
	r.visit = r.visit[1:]
	return next.take(rand.New(rand.NewPCG(r.seed, r.dice.Uint64())), next.guest)
}

// planVisit lists the steps of a visit. The first visit has them all, and later ones leave some out.
func (r *run) planVisit() {
	first, second := r.guests[r.visits%2], r.guests[(r.visits+1)%2]
	plan := func(isWanted bool, next step) {
		if isWanted {
			r.visit = append(r.visit, next)
		}
	}
	mostly := func() bool { return r.visits == 0 || r.dice.IntN(3) != 0 }
	plan(true, step{take: r.add, guest: first})
	plan(r.kinds.secondLearner && mostly(), step{take: r.add, guest: second})
	plan(mostly(), step{take: r.update, guest: first})
	plan(mostly(), step{take: r.join, guest: first, starts: true})
	plan(r.visits > 0 && r.dice.IntN(3) == 0, step{take: r.join, guest: second, starts: true})
	plan(mostly(), step{take: r.promote, guest: first})
	plan(mostly(), step{take: r.update, guest: first})
	plan(true, step{take: r.remove, guest: second})
	plan(true, step{take: r.remove, guest: first})
	r.visits++
}

// offer sends a change to one founder after another, until one accepts it. It returns nil if all have refused it.
// The comparison after the round shows whether the members list what the test expects.
func (r *run) offer(dice *rand.Rand, request proto.Message) ([]byte, error) {
	receivers := r.receivers(root, request)
	for _, i := range dice.Perm(len(receivers)) {
		if err := r.catchUp(); err != nil {
			return nil, err
		}
		response, err := r.command(receivers[i], request)
		if err == nil {
			return response, nil
		}
		// A follower passes on the leader's refusal of a promotion as an unknown error.
		if _, isPromotion := request.(*pb.MemberPromoteRequest); !isRefusal(err) && !isPromotion {
			return nil, err
		}
	}
	return nil, nil
}

// catchUp waits until each founder, and so the leader, has applied the changes that were offered before. Until then raft drops
// another change, and etcd never answers it. A member of etcd may refuse a change only when it applies it, ahead of the leader.
func (r *run) catchUp() error {
	for _, m := range r.founders {
		if err := r.readAlarms(m, &state{sections: map[string][]string{}}); err != nil && !isRefusal(err) {
			return err
		}
	}
	return nil
}

func (r *run) add(dice *rand.Rand, guest *member) error {
	raw, err := r.offer(dice, &pb.MemberAddRequest{PeerURLs: []string{guest.peers[0]}, IsLearner: true})
	var response pb.MemberAddResponse
	if err := errors.Join(err, proto.Unmarshal(raw, &response)); err != nil {
		return err
	}
	guest.id, guest.isLearner = response.GetMember().GetID(), true
	return nil
}

func (r *run) update(dice *rand.Rand, guest *member) error {
	if guest.id == 0 {
		return nil
	}
	if r.kinds.malformed {
		if _, err := r.offer(dice, &pb.MemberUpdateRequest{ID: guest.id, PeerURLs: pick(dice, nil, []string{"127.0.0.1"})}); err != nil {
			return err
		}
	}
	response, err := r.offer(dice, &pb.MemberUpdateRequest{ID: guest.id, PeerURLs: []string{guest.peers[1]}})
	if response != nil {
		slices.Reverse(guest.peers[:])
	}
	return err
}

func (r *run) join(_ *rand.Rand, guest *member) error {
	if guest.id == 0 {
		return nil
	}
	if err := os.RemoveAll(r.dir(guest)); err != nil {
		return err
	}
	return r.start(guest)
}

// promote asks for the promotion also of a learner that does not run, which the leader must refuse.
func (r *run) promote(dice *rand.Rand, guest *member) error {
	if guest.id == 0 {
		return nil
	}
	response, err := r.offer(dice, &pb.MemberPromoteRequest{ID: guest.id})
	guest.isLearner = response == nil
	return err
}

func (r *run) remove(dice *rand.Rand, guest *member) error {
	if guest.id == 0 {
		return nil
	}
	if response, err := r.offer(dice, &pb.MemberRemoveRequest{ID: guest.id}); response == nil {
		return errors.Join(fmt.Errorf("no member removes %v", guest), err)
	}
	if guest.server != nil {
		guest.conn.Close()
		guest.server.Discard()
	}
	guest.id, guest.server = 0, nil
	return nil
}
