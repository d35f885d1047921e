// Soakclient is the part of `cargo xtask soak` that uses Go's client. It writes with short deadlines, checks the writes
// against watches, and churns connections, watches and leases.
//
//	soakclient [flags] ENDPOINT...
//
// The first endpoint is the member that is never killed. After a line on standard input, the program makes its last checks
// and prints its totals. It exits with 1 as soon as a check fails, or its input closes.
package main

import (
	"context"
	"crypto/tls"
	"flag"
	"fmt"
	"log"
	"os"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
)

// patience limits the waits for things that must happen.
const patience = 3 * time.Minute

type cluster struct {
	endpoints []string
	tls       *tls.Config
}

func main() {
	var files transport.TLSInfo
	flag.StringVar(&files.TrustedCAFile, "cacert", "", "the certificate authority")
	flag.StringVar(&files.CertFile, "cert", "", "the client's certificate")
	flag.StringVar(&files.KeyFile, "key", "", "the client's key")
	seed := flag.Uint64("seed", 1, "decides the deadlines")
	connections := flag.Int("connections", 40, "new connections a second to the first endpoint")
	flag.Parse()
	log.SetFlags(0)
	config, err := files.ClientConfig()
	check(err)
	// By default, the key would be read again for each handshake.
	pair, err := tls.LoadX509KeyPair(files.CertFile, files.KeyFile)
	check(err)
	config.GetClientCertificate = nil
	config.Certificates = []tls.Certificate{pair}
	config.CurvePreferences = []tls.CurveID{tls.X25519}
	c := &cluster{endpoints: flag.Args(), tls: config}

	writes := startLedger(c, *seed)
	cycles := append(newChurn(c).cycles(*connections), &cycle{name: "writes", perSecond: 20, run: writes.write})
	running, stop := context.WithCancel(context.Background())
	var group sync.WaitGroup
	for _, it := range cycles {
		group.Go(func() { it.repeat(running) })
	}
	check(errOf(os.Stdin.Read(make([]byte, 1))))
	stop()
	group.Wait()
	check(writes.finish(c))
	for _, it := range cycles {
		fmt.Printf("%s: %d succeeded, %d failed\n", it.name, it.succeeded.Load(), it.failed.Load())
		if it.succeeded.Load() <= it.failed.Load() {
			log.Fatalf("most %s have failed, so the run proves too little", it.name)
		}
	}
}

// connect returns a client that soon notices when a member is back.
func (c *cluster) connect(endpoints ...string) *clientv3.Client {
	retries := grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: 20 * time.Second}
	retries.Backoff.MaxDelay = time.Second
	client, err := clientv3.New(clientv3.Config{
		Endpoints: endpoints, TLS: c.tls, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{grpc.WithConnectParams(retries)},
	})
	check(err)
	return client
}

// eventually calls attempt until it succeeds, and returns its last error if it never does.
func eventually(attempt func(context.Context) error) error {
	for end := time.Now().Add(patience); ; time.Sleep(200 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(context.Background(), cycleTimeout)
		err := attempt(ctx)
		cancel()
		if err == nil || time.Now().After(end) {
			return err
		}
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// errOf drops the response of a call.
func errOf[T any](_ T, err error) error { return err }
