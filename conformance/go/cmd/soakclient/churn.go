package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
)

const (
	cycleTimeout = 10 * time.Second
	// cyclesAtOnce limits the burst that a member gets after a pause.
	cyclesAtOnce = 16
)

// A cycle should leave nothing behind in a member. Its context ends when it returns, which abandons its open calls.
type cycle struct {
	name              string
	perSecond         int
	run               func(ctx context.Context, number int) error
	succeeded, failed atomic.Int64
}

// repeat runs the cycle at its rate, with consecutive numbers.
func (c *cycle) repeat(running context.Context) {
	var group sync.WaitGroup
	slots := make(chan struct{}, cyclesAtOnce)
	ticks := time.Tick(time.Second / time.Duration(c.perSecond))
	for number := 0; running.Err() == nil; number++ {
		<-ticks
		slots <- struct{}{}
		group.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), cycleTimeout)
			defer cancel()
			if c.run(ctx, number) == nil {
				c.succeeded.Add(1)
			} else {
				c.failed.Add(1)
			}
			<-slots
		})
	}
	group.Wait()
}

type churn struct {
	*cluster
	first, all *clientv3.Client
}

func newChurn(c *cluster) *churn {
	first := c.connect(c.endpoints[0])
	// This watcher keeps the stream open on which the others come and go.
	first.Watch(context.Background(), "/unused")
	return &churn{cluster: c, first: first, all: c.connect(c.endpoints...)}
}

// cycles mostly go to the first member, because only there can a leak add up.
func (c *churn) cycles(connections int) []*cycle {
	return []*cycle{
		{name: "connections", perSecond: connections, run: c.connection},
		{name: "unfinished handshakes", perSecond: 1, run: c.unfinishedHandshake},
		{name: "watchers", perSecond: 10, run: c.watcher},
		{name: "watch streams", perSecond: 5, run: c.watchStream},
		{name: "leases", perSecond: 2, run: c.lease},
	}
}

// newKey is under a prefix that was never used before.
func newKey(number int) string { return fmt.Sprintf("/churn/%d/key", number) }

// connection reads and closes in good order, or is reset with an open watch.
func (c *churn) connection(ctx context.Context, number int) error {
	socket, err := new(net.Dialer).DialContext(ctx, "tcp", c.endpoints[0])
	if err != nil {
		return err
	}
	dial := grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return socket, nil })
	connection, err := grpc.NewClient("passthrough:///"+c.endpoints[0], dial, grpc.WithTransportCredentials(credentials.NewTLS(c.tls)))
	check(err)
	if number%2 == 0 {
		_, err = pb.NewKVClient(connection).Range(ctx, &pb.RangeRequest{Key: []byte(newKey(number)), Serializable: true})
		connection.Close()
		socket.Close()
		return err
	}
	defer connection.Close()
	return errors.Join(openWatch(ctx, connection, number), socket.(*net.TCPConn).SetLinger(0), socket.Close())
}

// unfinishedHandshake closes at once, as the check of a load balancer does, or within its first TLS record.
func (c *churn) unfinishedHandshake(ctx context.Context, number int) error {
	socket, err := new(net.Dialer).DialContext(ctx, "tcp", c.endpoints[number%len(c.endpoints)])
	if err != nil {
		return err
	}
	if number%2 == 0 {
		_, err = socket.Write([]byte("\x16\x03\x01\x02\x00"))
	}
	return errors.Join(err, socket.Close())
}

// watcher watches a key, a prefix, or a compacted revision.
func (c *churn) watcher(ctx context.Context, number int) error {
	kinds := []clientv3.OpOption{clientv3.WithProgressNotify(), clientv3.WithPrefix(), clientv3.WithRev(1)}
	response := <-c.first.Watch(ctx, newKey(number), kinds[number%len(kinds)], clientv3.WithCreatedNotify())
	return errors.Join(response.Err(), ctx.Err())
}

func (c *churn) watchStream(ctx context.Context, number int) error {
	return openWatch(ctx, c.all.ActiveConnection(), number)
}

func openWatch(ctx context.Context, connection *grpc.ClientConn, number int) error {
	stream, err := pb.NewWatchClient(connection).Watch(ctx)
	if err != nil {
		return err
	}
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte(newKey(number))}}
	return errors.Join(stream.Send(&pb.WatchRequest{RequestUnion: create}), errOf(stream.Recv()))
}

// lease revokes every second lease, and lets the others expire. Each new leader renews all leases, so the TTL is short.
func (c *churn) lease(ctx context.Context, number int) error {
	lease, err := c.all.Grant(ctx, 3)
	if err != nil {
		return err
	}
	err = errors.Join(errOf(c.all.Put(ctx, newKey(number), "", clientv3.WithLease(lease.ID))), errOf(c.all.KeepAliveOnce(ctx, lease.ID)))
	if number%2 == 0 {
		err = errors.Join(err, errOf(c.all.Revoke(ctx, lease.ID)))
	}
	return err
}
