package harness

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

var nextPort atomic.Int32

// FreePort finds a loopback port below the ephemeral range. Concurrent processes search separate blocks of ports.
func FreePort() int {
	block := 12000 + os.Getpid()%80*100
	for deadline := time.Now().Add(2 * time.Minute); time.Now().Before(deadline); {
		port := block + int(nextPort.Add(1))%100
		listener, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
		if err == nil {
			listener.Close()
			return port
		}
	}
	panic(fmt.Sprintf("no port from %d to %d has become free", block, block+99))
}

// Server is a member of a cluster of one. Its directory and ports stay the same over restarts.
type Server struct {
	Addr   string
	Dir    string
	Scheme string
	// Peer is the URL for other members.
	Peer string
	// health is the address for health checks without TLS: the client address or a separate one.
	health string

	binary string
	extra  []string
	args   []string
	log    string
	cmd    *exec.Cmd
	done   chan error
}

// Start starts the server under test with a new directory and waits for it as Run does.
func (s *Suite) Start(name string, extra ...string) (*Server, error) {
	return s.StartScheme("http", name, extra...)
}

// StartScheme is Start with the scheme of the client URL.
func (s *Suite) StartScheme(scheme, name string, extra ...string) (*Server, error) {
	server, err := s.Prepare(scheme, "http", name, extra...)
	if err != nil {
		return nil, err
	}
	return server, server.Run()
}

// Prepare lays out a server with the schemes of its client URL and of its peer URL, and does not start it.
func (s *Suite) Prepare(scheme, peers, name string, extra ...string) (*Server, error) {
	if err := os.MkdirAll(s.Work, 0o700); err != nil {
		return nil, err
	}
	server := &Server{
		Addr:   fmt.Sprintf("127.0.0.1:%d", FreePort()),
		Dir:    filepath.Join(s.Work, name),
		Scheme: scheme,
		Peer:   fmt.Sprintf("%s://127.0.0.1:%d", peers, FreePort()),
		binary: s.Binary,
		log:    filepath.Join(s.Work, name+".log"),
	}
	server.extra, server.health = extra, server.Addr
	if scheme == "https" {
		server.health = fmt.Sprintf("127.0.0.1:%d", FreePort())
		server.extra = append([]string{"--listen-metrics-urls", "http://" + server.health}, extra...)
	}
	server.setArgs()
	// Remove the files of an earlier run.
	if err := errors.Join(os.RemoveAll(server.Dir), os.RemoveAll(server.log)); err != nil {
		return nil, err
	}
	s.mu.Lock()
	s.servers = append(s.servers, server)
	s.mu.Unlock()
	return server, nil
}

// StartProxy starts the gRPC proxy of the server under test in front of a member, and waits until it is healthy.
func (s *Suite) StartProxy(name string, member *Server) (*Server, error) {
	proxy, err := s.Prepare("http", "http", name)
	if err != nil {
		return nil, err
	}
	proxy.args = []string{"grpc-proxy", "start", "--listen-addr", proxy.Addr, "--endpoints", member.Addr, "--data-dir", proxy.Dir}
	if err := proxy.Launch(); err != nil {
		return nil, err
	}
	if err := proxy.Ended(30*time.Second, proxy.Healthy); err != nil {
		return nil, fmt.Errorf("waiting for health: %w: %s", err, proxy.LogTail())
	}
	return proxy, nil
}

func (s *Server) setArgs() {
	client, peer := s.Scheme+"://"+s.Addr, s.Peer
	s.args = append([]string{
		"--name", "n1", "--data-dir", s.Dir,
		"--listen-client-urls", client, "--advertise-client-urls", client,
		"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", "n1=" + peer,
	}, s.extra...)
}

// Twin is another server on the same directory, on other ports, not started.
func (s *Server) Twin() *Server {
	peer := fmt.Sprintf("http://127.0.0.1:%d", FreePort())
	twin := &Server{Addr: fmt.Sprintf("127.0.0.1:%d", FreePort()), Dir: s.Dir, Scheme: s.Scheme, Peer: peer, binary: s.binary, extra: s.extra, log: s.log + ".twin"}
	twin.health = twin.Addr
	twin.setArgs()
	return twin
}

// Run starts the process (again) and waits until it is healthy and has set its storage version.
func (s *Server) Run() error {
	if err := s.Launch(); err != nil {
		return err
	}
	if err := s.Ended(30*time.Second, s.Healthy); err != nil {
		return fmt.Errorf("waiting for health: %w: %s", err, s.LogTail())
	}
	if err := s.Ended(60*time.Second, s.settled); err != nil {
		return fmt.Errorf("waiting for the storage version: %w: %s", err, s.LogTail())
	}
	return nil
}

// Launch starts the process and does not wait.
func (s *Server) Launch() error {
	log, err := os.OpenFile(s.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	s.cmd = exec.Command(s.binary, s.args...)
	s.cmd.Stdout, s.cmd.Stderr = log, log
	// A server must not outlive a killed checker.
	s.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := s.cmd.Start(); err != nil {
		return err
	}
	cmd, done := s.cmd, make(chan error, 1)
	s.done = done
	go func() { done <- cmd.Wait() }()
	return nil
}

// Ended waits until wanted returns true, then returns nil. It returns an error if the process exits or the limit passes
// first.
func (s *Server) Ended(limit time.Duration, wanted func() bool) error {
	for deadline := time.Now().Add(limit); time.Now().Before(deadline); {
		select {
		case err := <-s.done:
			s.done <- err
			if err == nil {
				err = errors.New("the server ended with 0")
			}
			return err
		case <-time.After(10 * time.Millisecond):
		}
		if wanted() {
			return nil
		}
	}
	return fmt.Errorf("not in %v", limit)
}

// Healthy asks /health once.
func (s *Server) Healthy() bool {
	return strings.Contains(string(get("http://"+s.health+"/health")), `"true"`)
}

// settled asks once whether the storage has the cluster's version. etcd is healthy before that, and meanwhile Status,
// Snapshot and /version report no storage version or 3.5.0, the last release that stored none.
func (s *Server) settled() bool {
	url := "http://" + s.Addr
	if s.Scheme == "https" {
		// The client port may demand a certificate, and the port for health checks has no /version.
		url = s.Peer
	}
	var versions struct{ Etcdcluster, Storage string }
	_ = json.Unmarshal(get(url+"/version"), &versions)
	return versions.Storage != "" && versions.Storage == versions.Etcdcluster
}

// get returns the body of a response, or nil if there is none. It uses a new connection, and accepts any certificate.
func get(url string) []byte {
	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	client := http.Client{Timeout: 2 * time.Second, Transport: transport}
	answer, err := client.Get(url)
	if err != nil {
		return nil
	}
	defer answer.Body.Close()
	body, _ := io.ReadAll(answer.Body)
	return body
}

// Pid of the running process.
func (s *Server) Pid() int { return s.cmd.Process.Pid }

// Running says whether the process is still there.
func (s *Server) Running() bool {
	select {
	case err := <-s.done:
		s.done <- err
		return false
	default:
		return true
	}
}

// Log is all that the server has logged, over all its restarts.
func (s *Server) Log() string {
	bytes, _ := os.ReadFile(s.log)
	return string(bytes)
}

// LogTail is the end of the server's log.
func (s *Server) LogTail() string {
	text := s.Log()
	return text[max(0, len(text)-600):]
}

// Stop sends SIGTERM and waits for the end.
func (s *Server) Stop() error {
	s.cmd.Process.Signal(syscall.SIGTERM)
	select {
	case err := <-s.done:
		s.done <- err
		return nil
	case <-time.After(20 * time.Second):
		s.Kill()
		return errors.New("SIGTERM did not stop the server in 20 s")
	}
}

// Kill sends SIGKILL and waits for the end.
func (s *Server) Kill() {
	if s.cmd == nil || s.cmd.Process == nil {
		return
	}
	s.cmd.Process.Kill()
	err := <-s.done
	s.done <- err
}

// Discard ends the server and removes its data. Its log stays.
func (s *Server) Discard() {
	s.Kill()
	_ = os.RemoveAll(s.Dir)
}

// Client connects etcd's client library to the server.
func (s *Server) Client() (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{
		Endpoints:   []string{s.Addr},
		DialTimeout: 10 * time.Second,
		Logger:      zap.NewNop(),
	})
}

// Raw connects plain gRPC to the server, for requests that the client library would not send.
func (s *Server) Raw() (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///"+s.Addr,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30), grpc.MaxCallSendMsgSize(1<<30)))
}

// Memory is the resident set in bytes.
func (s *Server) Memory() int64 {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", s.Pid()))
	if err != nil {
		return 0
	}
	var size, resident int64
	fmt.Sscan(string(text), &size, &resident)
	return resident * int64(os.Getpagesize())
}

// Timeout is a context for one call.
func Timeout(d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	context.AfterFunc(ctx, cancel)
	return ctx
}
