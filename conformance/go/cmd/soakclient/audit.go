package main

import (
	"fmt"
	"strconv"
	"strings"
	"sync"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// remembered is the number of later writes after which a write is forgotten. That bounds the memory of an audit.
const remembered = 20_000

// A write has the revisions of its response and of its event. Each is 0 until it has arrived.
type write struct{ acknowledged, seen int64 }

// An audit compares the events of one watch of all keys with the ledger's writes. It never reads old revisions, so
// compaction hides nothing from it.
type audit struct {
	mutex    sync.Mutex
	revision int64 // of the last event
	writes   map[int]*write
	keys     map[string]*mvccpb.KeyValue // the ledger's keys, according to the events
}

func newAudit(revision int64) *audit {
	return &audit{revision: revision, writes: map[int]*write{}, keys: map[string]*mvccpb.KeyValue{}}
}

func (a *audit) reached() int64 {
	a.mutex.Lock()
	defer a.mutex.Unlock()
	return a.revision
}

// begin notes a write before it is sent. Writes have consecutive numbers.
func (a *audit) begin(number int) error {
	a.mutex.Lock()
	defer a.mutex.Unlock()
	a.writes[number] = &write{}
	oldest := number - remembered
	defer delete(a.writes, oldest)
	return a.checkWrite(oldest)
}

func (a *audit) acknowledge(number int, revision int64) {
	a.mutex.Lock()
	defer a.mutex.Unlock()
	a.writes[number].acknowledged = revision
}

func (a *audit) checkWrite(number int) error {
	w := a.writes[number]
	switch {
	case w == nil || w.acknowledged == 0 || w.acknowledged == w.seen:
		return nil
	case w.seen == 0:
		return fmt.Errorf("write %d was acknowledged at revision %d, but a watch at revision %d lacks it", number, w.acknowledged, a.revision)
	}
	return fmt.Errorf("write %d was acknowledged at revision %d, but its event has revision %d", number, w.acknowledged, w.seen)
}

// observe takes the events of one response. Each revision has events, and they all come in the same response.
func (a *audit) observe(events []*clientv3.Event) error {
	a.mutex.Lock()
	defer a.mutex.Unlock()
	for i, event := range events {
		revision := event.Kv.ModRevision
		continues := i > 0 && revision == a.revision
		if !continues && revision != a.revision+1 {
			return fmt.Errorf("a watch got revision %d after %d", revision, a.revision)
		}
		a.revision = revision
		if strings.HasPrefix(string(event.Kv.Key), ledgerPrefix) {
			if err := a.observeWrite(event.Kv); err != nil {
				return err
			}
		}
	}
	return nil
}

func (a *audit) observeWrite(kv *mvccpb.KeyValue) error {
	number, err := strconv.Atoi(string(kv.Value))
	w := a.writes[number]
	if err != nil || w == nil {
		return fmt.Errorf("no recent write explains the event %v", kv)
	}
	if w.seen != 0 {
		return fmt.Errorf("write %d was applied twice, at revisions %d and %d", number, w.seen, kv.ModRevision)
	}
	if previous := a.keys[string(kv.Key)].GetVersion(); kv.Version != previous+1 {
		return fmt.Errorf("the event %v follows version %d", kv, previous)
	}
	w.seen = kv.ModRevision
	a.keys[string(kv.Key)] = kv
	return nil
}

// compare checks all remembered writes, and that a member stores what the events say. A key's version counts all its writes.
func (a *audit) compare(stored []*mvccpb.KeyValue) error {
	a.mutex.Lock()
	defer a.mutex.Unlock()
	for number := range a.writes {
		if err := a.checkWrite(number); err != nil {
			return err
		}
	}
	if len(stored) != len(a.keys) {
		return fmt.Errorf("a member has %d of the ledger's %d keys", len(stored), len(a.keys))
	}
	for _, kv := range stored {
		if last := a.keys[string(kv.Key)]; last.String() != kv.String() {
			return fmt.Errorf("a member has %v, but the last event was %v", kv, last)
		}
	}
	return nil
}
