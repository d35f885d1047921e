package main

import (
	"context"
	"fmt"
	"log"
	"math"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	ledgerPrefix = "/ledger/"
	ledgerKeys   = 256
	forever      = time.Duration(math.MaxInt64)
)

// padding goes into the branch of a transaction that is not taken. It fills the WAL, but not the database.
var padding = clientv3.OpPut("/padding", strings.Repeat("p", 24_000))

// A ledger sends each numbered write once. Only the client's own retries can repeat it.
type ledger struct {
	client *clientv3.Client
	seed   uint64
	audits []*audit
}

// startLedger starts three watches. One lasts, the client resumes one after kills, and one moves from member to member.
func startLedger(c *cluster, seed uint64) *ledger {
	l := &ledger{client: c.connect(c.endpoints...), seed: seed}
	revision := readLedger(l.client).Header.Revision
	start := func(lifetime time.Duration, endpoints ...string) {
		a := newAudit(revision)
		l.audits = append(l.audits, a)
		go follow(c.connect(endpoints...), a, lifetime)
	}
	start(forever, c.endpoints[0])
	start(forever, c.endpoints[1:]...)
	start(3*time.Second, c.endpoints...)
	return l
}

// follow watches all keys. When a watch ends, the next one begins at the first revision that is missing.
func follow(client *clientv3.Client, a *audit, lifetime time.Duration) {
	for ; ; time.Sleep(200 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(context.Background(), lifetime)
		for response := range client.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(a.reached()+1)) {
			if response.CompactRevision != 0 {
				log.Fatalf("a watch of %v at revision %d was overtaken by the compaction of %d", client.Endpoints(), a.reached(), response.CompactRevision)
			}
			check(a.observe(response.Events))
		}
		cancel()
	}
}

// write has a deadline of a second, or in one of three cases of 1 to 256 ms, so that some end at each stage of a write.
func (l *ledger) write(ctx context.Context, number int) error {
	for _, a := range l.audits {
		check(a.begin(number))
	}
	deadline := time.Second
	if random := rand.New(rand.NewPCG(l.seed, uint64(number))); random.IntN(3) == 0 {
		deadline = time.Millisecond << random.IntN(9)
	}
	ctx, cancel := context.WithTimeout(ctx, deadline)
	defer cancel()
	revision, err := l.send(ctx, number)
	if err != nil {
		return err
	}
	for _, a := range l.audits {
		a.acknowledge(number, revision)
	}
	return nil
}

// send alternates between puts and transactions, and returns the revision.
func (l *ledger) send(ctx context.Context, number int) (int64, error) {
	key := ledgerPrefix + strconv.Itoa(number%ledgerKeys)
	value := strconv.Itoa(number)
	if number%2 == 0 {
		response, err := l.client.Put(ctx, key, value)
		if err != nil {
			return 0, err
		}
		return response.Header.Revision, nil
	}
	response, err := l.client.Txn(ctx).Then(clientv3.OpPut(key, value)).Else(padding).Commit()
	if err != nil {
		return 0, err
	}
	return response.Header.Revision, nil
}

func readLedger(client *clientv3.Client) (stored *clientv3.GetResponse) {
	check(eventually(func(ctx context.Context) (err error) {
		stored, err = client.Get(ctx, ledgerPrefix, clientv3.WithPrefix())
		return err
	}))
	return stored
}

// finish compares each watch with each member. It waits for the watches, and for writes that have outlived their deadlines.
func (l *ledger) finish(c *cluster) error {
	for _, endpoint := range c.endpoints {
		client := c.connect(endpoint)
		for _, a := range l.audits {
			if err := eventually(func(context.Context) error { return a.compare(readLedger(client).Kvs) }); err != nil {
				return fmt.Errorf("%s: %w", endpoint, err)
			}
		}
	}
	fmt.Printf("%d watches have no gap up to revision %d\n", len(l.audits), l.audits[0].reached())
	return nil
}
