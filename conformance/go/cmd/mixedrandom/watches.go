package main

// This file compares watch streams, as far as etcd's order is determined. etcd answers creations and cancellations in
// the order of the requests, and sends each watcher's events in order, but interleaves the two at random.
//
// A stream gets several batches of requests that do not wait for each other. Each ends with a marker, whose response
// shows that the server has handled the batch. Writes follow, and a progress response shows that all events have come.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"
)

const (
	watchMethod = pb.Watch_Watch_FullMethodName
	// noWatcher is the ID in a response that is not for one watcher.
	noWatcher = -1
	// progressInterval is the time after which etcd is asked for progress again. It drops a request while a watcher is behind.
	progressInterval = 25 * time.Millisecond
)

// marker is a creation that every server rejects, for a reason that no other request has.
var marker = createRequest(&pb.WatchCreateRequest{Key: []byte("marker"), StartRevision: -1})

// watcher has what a stream has delivered for one creation.
type watcher struct {
	id      int64
	request *pb.WatchCreateRequest
	// createdAt is the revision at its creation.
	createdAt int64
	// progressRequests is the number of such requests before its creation. Any further response must cover this watcher.
	progressRequests int
	// progress is the revision up to which the server has claimed that all its events were sent.
	progress        int64
	events          []*mvccpb.Event
	compactRevision int64
}

// replays says whether the watcher has started in the past.
func (w *watcher) replays() bool {
	return w.request.StartRevision != 0 && w.request.StartRevision <= w.createdAt
}

// watchStream is the stream to one server.
type watchStream struct {
	*side
	stream
	// isChecked is false for etcd, whose progress can overtake events, and whose events can reach the next watcher of an ID.
	isChecked bool
	received  chan answer
	// requested has the watchers whose creation has no response yet, and live those that have not been cancelled.
	requested []*watcher
	live      map[int64]*watcher
	// controls are the responses to creations and cancellations.
	controls                            []proto.Message
	markers                             int
	progressRequests, progressResponses int
	progress                            int64
}

func (s *side) openWatch(ctx context.Context, user string, isChecked bool) (*watchStream, error) {
	opened, err := s.streams.open(ctx, s.tokens[user], watchMethod)
	if err != nil {
		return nil, fmt.Errorf("  %s opens no stream: %w", s.name, err)
	}
	w := &watchStream{side: s, stream: opened, isChecked: isChecked, received: make(chan answer), live: map[int64]*watcher{}}
	go func() {
		for err := error(nil); err == nil; {
			var response proto.Message
			response, err = opened.receive()
			select {
			case w.received <- answer{[]proto.Message{response}, err}:
			case <-ctx.Done():
				return
			}
		}
	}()
	return w, nil
}

func (s *watchStream) request(requests ...*pb.WatchRequest) {
	var messages []proto.Message
	for _, request := range requests {
		if create := request.GetCreateRequest(); create != nil {
			s.requested = append(s.requested, &watcher{request: create, progressRequests: s.progressRequests})
		} else if request == progressRequest {
			s.progressRequests++
		}
		messages = append(messages, request)
	}
	s.send(messages...)
}

// await reads responses until a condition holds. It requests progress whenever the channel asks for that.
func (s *watchStream) await(what string, holds func() bool, asks <-chan time.Time) error {
	for limit := time.After(patience); !holds(); {
		select {
		case next := <-s.received:
			if next.err != nil {
				return fmt.Errorf("  the stream of %s ends before %s: %w", s.name, what, next.err)
			}
			if err := s.record(next.responses[0].(*pb.WatchResponse)); err != nil && s.isChecked {
				return fmt.Errorf("  %s sends %w", s.name, err)
			}
		case <-asks:
			s.request(progressRequest)
		case <-limit:
			return fmt.Errorf("  %s does not send %s", s.name, what)
		}
	}
	return nil
}

// record notes a response, and returns an error if it breaks a guarantee of watches.
func (s *watchStream) record(response *pb.WatchResponse) error {
	w, revision := s.live[response.WatchId], response.GetHeader().GetRevision()
	switch {
	case response.Created && len(s.requested) > 0:
		s.controls = append(s.controls, response)
		w, s.requested = s.requested[0], s.requested[1:]
		if !response.Canceled {
			w.id, w.createdAt, s.live[response.WatchId] = response.WatchId, revision, w
		} else if response.CancelReason == rpctypes.ErrCompacted.Error() {
			s.markers++
		}
	case response.WatchId == noWatcher && !response.Canceled:
		s.progressResponses++
		s.progress = revision
		for _, w := range s.live {
			w.progress = max(w.progress, revision)
		}
		for _, w := range s.requested {
			if s.progressResponses > w.progressRequests {
				w.progress = max(w.progress, revision)
			}
		}
	case w == nil || response.Created:
		return fmt.Errorf("a response for no watcher: %.300s", oneLine(response))
	case response.CompactRevision != 0:
		w.compactRevision = response.CompactRevision
	case response.Canceled:
		s.controls = append(s.controls, response)
		delete(s.live, w.id)
	case len(response.Events) > 0:
		w.events = append(w.events, response.Events...)
		if first := response.Events[0].GetKv().GetModRevision(); first <= w.progress {
			return fmt.Errorf("progress for revision %d before an event of watcher %d at revision %d", w.progress, w.id, first)
		}
	}
	return nil
}

// watchSession is the pair of streams in a comparison.
type watchSession struct {
	*comparison
	theirStream, ourStream *watchStream
	requests               []proto.Message
	// unsettled has the IDs of watchers that were cancelled while they replayed. etcd may send their remaining events, also
	// to a later watcher with that ID.
	unsettled map[int64]bool
}

func (c *comparison) watch() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	s := &watchSession{comparison: c, unsettled: map[int64]bool{}}
	var theirs, ours error
	s.theirStream, theirs = c.etcd.openWatch(ctx, c.user, false)
	s.ourStream, ours = c.ours.openWatch(ctx, c.user, true)
	err := errors.Join(theirs, ours)
	for rounds := 1 + c.IntN(3); rounds > 0 && err == nil && !c.hasDiverged; rounds-- {
		err = s.round()
	}
	if err == nil {
		// No watcher is left, so the proxy keeps no events that a later compaction removes.
		err = s.cancelAll(func(*watcher) bool { return true })
	}
	c.count(watchMethod, true)
	if err != nil && !c.hasDiverged {
		c.note(c.user, watchMethod, s.requests, err)
	}
}

func (s *watchSession) round() error {
	batch := make([]*pb.WatchRequest, 1+s.IntN(pick(s.Rand, 3, 8, 20)))
	for i := range batch {
		batch[i] = s.watchRequest()
	}
	if err := s.sendBatch(batch); err != nil {
		return err
	}
	if err := s.cancelCompacted(); err != nil {
		return err
	}
	for range s.IntN(6) {
		s.change()
	}
	return s.compareEvents()
}

func (s *watchSession) both(f func(*watchStream) error) error {
	if err := f(s.theirStream); err != nil {
		return err
	}
	return f(s.ourStream)
}

// sendBatch compares the responses to the creations and cancellations of a batch, and awaits those to progress requests.
func (s *watchSession) sendBatch(batch []*pb.WatchRequest) error {
	batch = append(batch, marker)
	for _, request := range batch {
		s.requests = append(s.requests, request)
	}
	before, answered := maps.Clone(s.theirStream.live), s.ourStream.progressResponses
	err := s.both(func(stream *watchStream) error {
		stream.controls, stream.markers = nil, 0
		stream.request(batch...)
		return stream.await("the response to the marker", func() bool { return stream.markers > 0 }, nil)
	})
	if err != nil {
		return err
	}
	isOwed := s.follow(batch, before)
	for _, control := range slices.Concat(s.theirStream.controls, s.ourStream.controls) {
		if control := control.(*pb.WatchResponse); control.Canceled && s.route == throughProxy {
			// Like etcd's proxy, ours does not ask a member for this header.
			control.Header = nil
		}
		s.normalise(nil, control)
	}
	if err := (answer{responses: s.theirStream.controls}).differsFrom(answer{responses: s.ourStream.controls}); err != nil {
		return err
	}
	// Requests may share a response: see "Progress request while a watcher of the stream is behind".
	isAnswered := func() bool {
		return !isOwed || s.ourStream.progressResponses > answered && s.ourStream.progress == s.revision
	}
	return s.ourStream.await("progress for the current revision", isAnswered, nil)
}

// follow goes through a batch and etcd's responses, with the watchers from before it. It notes the unsettled IDs, and
// says whether etcd is sure to answer one of the progress requests.
func (s *watchSession) follow(batch []*pb.WatchRequest, before map[int64]*watcher) (isOwed bool) {
	// starts has the start revision of each watcher, or 0 if it is up to date.
	starts := map[int64]int64{}
	for id, w := range before {
		if starts[id] = 0; w.request.StartRevision > s.revision || w.compactRevision != 0 {
			starts[id] = w.request.StartRevision
		}
	}
	controls, mayDrop := s.theirStream.controls, false
	for _, request := range batch {
		cancelled := request.GetCancelRequest().GetWatchId()
		start, exists := starts[cancelled]
		switch {
		case request == progressRequest:
			isOwed = isOwed || len(starts) > 0 && slices.Max(slices.Collect(maps.Values(starts))) == 0
		case request.GetCreateRequest() != nil:
			if created := controls[0].(*pb.WatchResponse); !created.Canceled {
				starts[created.WatchId] = request.GetCreateRequest().StartRevision
				mayDrop = mayDrop || s.dropsProgress(request.GetCreateRequest())
			}
			controls = controls[1:]
		case exists:
			s.unsettled[cancelled] = s.unsettled[cancelled] || start != 0 && start <= s.revision && before[cancelled] == nil
			delete(starts, cancelled)
			delete(before, cancelled)
			controls = controls[1:]
		}
	}
	return isOwed && !mayDrop
}

// cancelCompacted cancels the watchers that a compaction has ended, because etcd sends no progress until then.
func (s *watchSession) cancelCompacted() error {
	isCompacted := func(w *watcher) bool {
		return w.replays() && w.request.StartRevision < s.compacted && w.createdAt == s.revision
	}
	err := s.both(func(stream *watchStream) error {
		isWaiting := func(w *watcher) bool { return isCompacted(w) && w.compactRevision != s.compacted }
		hasAll := func() bool { return !slices.ContainsFunc(slices.Collect(maps.Values(stream.live)), isWaiting) }
		return stream.await(fmt.Sprint("the compact revision ", s.compacted), hasAll, nil)
	})
	if err != nil {
		return err
	}
	return s.cancelAll(isCompacted)
}

func (s *watchSession) cancelAll(selects func(*watcher) bool) error {
	var batch []*pb.WatchRequest
	for _, id := range slices.Sorted(maps.Keys(s.theirStream.live)) {
		if selects(s.theirStream.live[id]) {
			batch = append(batch, cancelRequest(id))
		}
	}
	if batch == nil {
		return nil
	}
	return s.sendBatch(batch)
}

// compareEvents waits until all watchers have their events, and compares them.
func (s *watchSession) compareEvents() error {
	// A new revision tells the next progress response from those of the batch. None comes until all watchers have started.
	target := s.revision + 1
	for _, w := range s.theirStream.live {
		target = max(target, w.request.StartRevision)
	}
	for range target - s.revision {
		s.send(s.admin(), &pb.PutRequest{Key: []byte("round")})
	}
	if len(s.theirStream.live) == 0 || s.hasDiverged {
		return nil
	}
	err := s.both(func(stream *watchStream) error {
		var asks <-chan time.Time
		if !stream.isChecked {
			asks = time.Tick(progressInterval)
		}
		stream.request(progressRequest)
		return stream.await(fmt.Sprint("progress for revision ", target), func() bool { return stream.progress == target }, asks)
	})
	if err != nil {
		return err
	}
	for _, id := range slices.Sorted(maps.Keys(s.theirStream.live)) {
		if s.unsettled[id] {
			continue
		}
		if err := s.theirStream.live[id].differsFrom(s.ourStream.live[id]); err != nil {
			return fmt.Errorf("  the events of watcher %d:\n%w", id, err)
		}
	}
	return nil
}

func (w *watcher) differsFrom(ours *watcher) error {
	// etcd can begin a replay before it has noted that the watcher wants previous values.
	for i, event := range w.events[:min(len(w.events), len(ours.events))] {
		if w.request.PrevKv && event.PrevKv == nil && event.Kv.ModRevision <= w.createdAt && event.Kv.Version != 1 {
			ours.events[i].PrevKv = nil
		}
	}
	return w.answer().differsFrom(ours.answer())
}

func (w *watcher) answer() answer {
	return answer{responses: []proto.Message{&pb.WatchResponse{Events: w.events, CompactRevision: w.compactRevision}}}
}
