package main

import (
	"errors"
	"strconv"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func put(number int, revision, version int64) *mvccpb.KeyValue {
	return &mvccpb.KeyValue{Key: []byte(ledgerPrefix), Value: []byte(strconv.Itoa(number)), ModRevision: revision, Version: version}
}

// Write 0 is acknowledged at revision 2, and write 1 has timed out.
func TestAudit(t *testing.T) {
	type events = []*mvccpb.KeyValue
	first := put(0, 2, 1)
	other := &mvccpb.KeyValue{ModRevision: 3}
	for _, c := range []struct {
		name    string
		events  events
		stored  *mvccpb.KeyValue
		isValid bool
	}{
		{"a timeout without effect", events{first, other}, first, true},
		{"a timeout with effect", events{first, put(1, 3, 2)}, put(1, 3, 2), true},
		{"a lost write", events{put(1, 2, 1)}, put(1, 2, 1), false},
		{"a write at another revision", events{put(1, 2, 1), put(0, 3, 2)}, put(0, 3, 2), false},
		{"a write applied twice", events{first, put(1, 3, 2), put(1, 4, 3)}, put(1, 4, 3), false},
		{"a gap", events{first, put(1, 4, 2)}, put(1, 4, 2), false},
		{"a repeated event", events{first, other, other}, first, false},
		{"an event without a write", events{first, put(7, 3, 2)}, put(7, 3, 2), false},
		{"a member with other data", events{first}, put(0, 2, 2), false},
	} {
		a := newAudit(1)
		err := errors.Join(a.begin(0), a.begin(1))
		a.acknowledge(0, 2)
		for _, kv := range c.events {
			err = errors.Join(err, a.observe([]*clientv3.Event{{Kv: kv}}))
		}
		if err = errors.Join(err, a.compare(events{c.stored})); (err == nil) != c.isValid {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}

func TestAWriteIsCheckedBeforeItIsForgotten(t *testing.T) {
	a := newAudit(1)
	check(a.begin(0))
	a.acknowledge(0, 2)
	if a.begin(remembered) == nil || len(a.writes) != 1 {
		t.Error("the lost write was not reported and forgotten")
	}
}
