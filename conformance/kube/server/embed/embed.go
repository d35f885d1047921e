// Package embed takes the place of etcd's package of this name in the storage tests of Kubernetes. It runs the program of the
// flag -member as a process, so the tests need no change, and no code of etcd's server is in them. It has only what they use.
package embed

import (
	"bufio"
	"crypto/tls"
	"flag"
	"fmt"
	"io"
	"net/url"
	"os/exec"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

var program = flag.String("member", "", "the server under test")

// Config has the settings of a member. Those that are zero keep the program's default.
type Config struct {
	Name                        string
	Dir                         string
	InitialCluster              string
	ListenPeerUrls              []url.URL
	AdvertisePeerUrls           []url.URL
	ListenClientUrls            []url.URL
	AdvertiseClientUrls         []url.URL
	UnsafeNoFsync               bool
	QuotaBackendBytes           int64
	WatchProgressNotifyInterval time.Duration
	ClientTLSInfo               withoutTLS
	// ZapLoggerBuilder has no effect. The member's log is part of the error if it ends by itself.
	ZapLoggerBuilder any
}

type withoutTLS struct{}

func (withoutTLS) ClientConfig() (*tls.Config, error) { return nil, nil }

func NewConfig() *Config { return &Config{Name: "default"} }

func NewZapLoggerBuilder(logger any) any { return logger }

func (c *Config) InitialClusterFromName(name string) string {
	return name + "=" + join(c.AdvertisePeerUrls)
}

func (c *Config) flags() []string {
	flags := []string{
		"--name=" + c.Name,
		"--data-dir=" + c.Dir,
		"--initial-cluster=" + c.InitialCluster,
		"--listen-peer-urls=" + join(c.ListenPeerUrls),
		"--initial-advertise-peer-urls=" + join(c.AdvertisePeerUrls),
		"--listen-client-urls=" + join(c.ListenClientUrls),
		"--advertise-client-urls=" + join(c.AdvertiseClientUrls),
		fmt.Sprintf("--unsafe-no-fsync=%t", c.UnsafeNoFsync),
	}
	if c.QuotaBackendBytes != 0 {
		flags = append(flags, fmt.Sprintf("--quota-backend-bytes=%d", c.QuotaBackendBytes))
	}
	if c.WatchProgressNotifyInterval != 0 {
		flags = append(flags, fmt.Sprintf("--watch-progress-notify-interval=%v", c.WatchProgressNotifyInterval))
	}
	return flags
}

func join(urls []url.URL) string {
	var texts []string
	for _, one := range urls {
		texts = append(texts, one.String())
	}
	return strings.Join(texts, ",")
}

// Etcd is a member that has started.
type Etcd struct {
	Server *member
}

// StartEtcd starts a member, and waits until it is ready.
func StartEtcd(config *Config) (*Etcd, error) {
	command := exec.Command(*program, config.flags()...)
	// A member must not outlive tests that panic or are killed.
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	log, err := command.StderrPipe()
	if err != nil {
		return nil, err
	}
	if err := command.Start(); err != nil {
		return nil, fmt.Errorf("cannot run the program of the flag -member: %w", err)
	}
	m := &member{
		command: command,
		urls:    strings.Split(join(config.AdvertiseClientUrls), ","),
		ready:   make(chan struct{}),
		ended:   make(chan struct{}),
		failure: make(chan error, 1),
	}
	go m.follow(log)
	select {
	case <-m.ready:
		return &Etcd{Server: m}, nil
	case err := <-m.failure:
		return nil, err
	}
}

// Err yields an error if the member ends by itself, and is closed when it has ended.
func (e *Etcd) Err() <-chan error { return e.Server.failure }

func (e *Etcd) Close() { e.Server.Stop() }

type member struct {
	command   *exec.Cmd
	urls      []string
	ready     chan struct{}
	ended     chan struct{}
	failure   chan error
	isStopped atomic.Bool
}

func (m *member) ReadyNotify() <-chan struct{} { return m.ready }

// Cluster returns the member itself, because it is the only one.
func (m *member) Cluster() *member { return m }

func (m *member) ClientURLs() []string { return m.urls }

// Stop kills the member, and waits for its end.
func (m *member) Stop() {
	m.isStopped.Store(true)
	// This fails only if the process has ended already.
	_ = m.command.Process.Kill()
	<-m.ended
}

// follow reads the log until the process ends.
func (m *member) follow(log io.Reader) {
	defer close(m.ended)
	defer close(m.failure)
	var text strings.Builder
	lines := bufio.NewReader(log)
	isReady := false
	for {
		line, err := lines.ReadString('\n')
		text.WriteString(line)
		if err != nil {
			break
		}
		if !isReady && strings.Contains(line, "ready to serve client requests") {
			isReady = true
			close(m.ready)
		}
	}
	status := m.command.Wait()
	if m.isStopped.Load() {
		return
	}
	if strings.Contains(text.String(), syscall.EADDRINUSE.Error()) {
		// After this error, the tests try other ports.
		status = syscall.EADDRINUSE
	}
	m.failure <- fmt.Errorf("the member has ended: %w\n%s", status, text.String())
}
