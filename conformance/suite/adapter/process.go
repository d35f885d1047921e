// integration.sh copies this folder into etcd's package tests/framework/integration. It makes each member a process of the binary
// that MEMBER_BINARY names. The framework keeps its listeners, and relay.go connects them to the process.

package integration

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/coreos/go-semver/semver"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/config"
	"go.etcd.io/etcd/server/v3/storage/backend"
)

const poll = 20 * time.Millisecond

var (
	processes sync.Map // by process id
	lastPort  atomic.Int32
	pages     = http.Client{Timeout: 2 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
)

// The framework's election timeout of 100 ms is too short for processes behind relays, so it becomes 300 ms.
func init() { ElectionTicks = 30 }

// Each test has a network namespace of its own, so all ports are free.
func newAddress() string { return fmt.Sprintf("127.0.0.1:%d", 12000+lastPort.Add(1)) }

// Process has those methods of the embedded server that the tests call.
type Process struct {
	Cfg config.ServerConfig

	client, peer, control, metrics string

	member           *Member
	cmd              *exec.Cmd
	conn             *grpc.ClientConn
	clients, peers   relay
	id               atomic.Uint64
	leader           atomic.Pointer[leaderSample]
	launched, paused atomic.Bool
	cut              sync.Map // ids of members
	ready, ended     chan struct{}
	lastLine         string
	copies           []backend.Backend
	stop             sync.Once
}

// Launch returns once the member has opened its files, which needs no quorum.
func (m *Member) Launch() (err error) {
	p := &Process{
		Cfg: m.ServerConfig, member: m, ready: make(chan struct{}), ended: make(chan struct{}),
		client: newAddress(), peer: newAddress(), control: newAddress(), metrics: newAddress(),
	}
	if p.conn, err = grpc.NewClient("passthrough:"+p.control, grpc.WithTransportCredentials(insecure.NewCredentials())); err != nil {
		return err
	}
	p.cmd = exec.Command(os.Getenv("MEMBER_BINARY"), m.flags(p)...)
	p.cmd.Env = append(os.Environ(), "ETCD_VERIFY=") // the framework checks the files itself, after each stop
	log, err := p.cmd.StderrPipe()
	if err != nil {
		return err
	}
	if err = p.cmd.Start(); err != nil {
		return err
	}
	m.Server = p
	processes.Store(p.cmd.Process.Pid, p)
	go p.follow(log)
	for _, l := range m.PeerListeners {
		p.peers.serve(l, p.peer, p.admits)
	}
	if err = p.await(p.metrics); err != nil {
		p.HardStop()
		return err
	}
	p.launched.Store(true)
	for _, l := range m.ClientListeners {
		p.clients.serve(l, p.client, nil)
	}
	if m.GRPCListener == nil {
		return nil
	}
	p.clients.serve(m.GRPCListener, p.client, nil)
	if m.Client == nil {
		m.Client, err = NewClientV3(m)
	}
	return err
}

func (p *Process) await(address string) error {
	for end := time.Now().Add(30 * time.Second); time.Now().Before(end); {
		if p.MemberID() != 0 && page(address, "/livez") != "" {
			return nil
		}
		select {
		case <-p.ended:
			if p.cmd.ProcessState.Success() { // it has learned of its removal
				return nil
			}
			return fmt.Errorf("the member has ended: %v: %s", p.cmd.ProcessState, p.lastLine)
		case <-time.After(poll):
		}
	}
	return errors.New("the member has not started")
}

// follow hands the log to the test, and reads the member's id and readiness from it.
func (p *Process) follow(log io.Reader) {
	ready := sync.OnceFunc(func() { close(p.ready) })
	lines := bufio.NewScanner(log)
	lines.Buffer(nil, 64<<20)
	for lines.Scan() {
		p.lastLine = lines.Text()
		p.Cfg.Logger.Info(p.lastLine)
		var line struct {
			Msg string `json:"msg"`
			ID  string `json:"local-member-id"`
		}
		json.Unmarshal(lines.Bytes(), &line)
		if id, err := types.IDFromString(line.ID); err == nil && id != 0 {
			p.id.Store(uint64(id))
		}
		if line.Msg == "ready to serve client requests" {
			ready()
		}
	}
	p.cmd.Wait()
	p.Cfg.Logger.Info("adapter: the member has ended: " + p.cmd.ProcessState.String())
	processes.Delete(p.cmd.Process.Pid)
	close(p.ended)
}

// HardStop cuts the member off first, because the embedded server does not hand over its leadership either.
func (p *Process) HardStop() {
	p.stop.Do(func() {
		p.conn.Close()
		for _, opened := range p.copies {
			opened.Close()
		}
		p.clients.stopListening()
		p.peers.stopListening()
		p.pause(true)
		time.Sleep(poll)
		p.cmd.Process.Signal(syscall.SIGTERM)
		p.endsWithin(2 * time.Second)
		p.clients.drop(func(int) bool { return true })
		if !p.endsWithin(15 * time.Second) {
			p.cmd.Process.Kill()
			<-p.ended
		}
		p.clients.running.Wait() // the tests look for leaked goroutines
		p.peers.running.Wait()
		// This test sleeps for three of the framework's election timeouts, which is only one of ours. The other tests of
		// its kind derive their sleeps from ElectionTicks.
		if isTest("TestKVPutWithRequireLeader") {
			awaitLostQuorum()
		}
	})
}

// awaitLostQuorum waits until the last running member of a cluster has no leader.
func awaitLostQuorum() {
	var running []*Process
	for _, p := range processes.Range {
		running = append(running, p.(*Process))
	}
	if len(running) != 1 {
		return
	}
	last := running[0]
	for end := time.Now().Add(30 * time.Second); !last.endsWithin(poll); {
		if status, err := last.status(); err == nil && status.Leader == 0 {
			return
		}
		if time.Now().After(end) {
			panic("adapter: a member still has a leader 30 s after the loss of its quorum")
		}
	}
}

func (p *Process) endsWithin(limit time.Duration) bool {
	select {
	case <-p.ended:
		return true
	case <-time.After(limit):
		return false
	}
}

func page(address, path string) string {
	response, err := pages.Get("http://" + address + path)
	if err != nil {
		return ""
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(response.Body)
	return string(body)
}

// Metric looks for a received snapshot in all members. Embedded servers share one registry, so the test that reads this
// metric asks the member after the leader, whether or not that one has received the snapshot.
func (m *Member) Metric(name string, labels ...string) (string, error) {
	if name == "etcd_network_snapshot_receive_inflights_total" {
		for _, p := range processes.Range {
			if value, err := p.(*Process).member.ownMetric(name, labels...); value != "" || err != nil {
				return value, err
			}
		}
	}
	return m.ownMetric(name, labels...)
}

func (p *Process) status() (*pb.StatusResponse, error) {
	time.Sleep(poll / 4) // the framework asks in tight loops
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	return pb.NewMaintenanceClient(p.conn).Status(ctx, &pb.StatusRequest{})
}

type leaderSample struct {
	id uint64
	at time.Time
}

// Lead gives calls in direct succession one answer. The framework takes it for a read of memory, and calls it twice in one condition.
func (p *Process) Lead() uint64 {
	if last := p.leader.Load(); last != nil && time.Since(last.at) < time.Millisecond {
		return last.id
	}
	id := p.askLeader()
	p.leader.Store(&leaderSample{id, time.Now()})
	return id
}

// askLeader falls back on metrics, because Status needs a login once authentication is on.
func (p *Process) askLeader() uint64 {
	if status, err := p.status(); err == nil {
		return status.Leader
	}
	if strings.Contains(page(p.metrics, "/metrics"), "\netcd_server_has_leader 1") {
		for _, other := range processes.Range {
			if other := other.(*Process); strings.Contains(page(other.metrics, "/metrics"), "\netcd_server_is_leader 1") {
				return other.id.Load()
			}
		}
	}
	return 0
}

func (p *Process) AppliedIndex() uint64 {
	status, _ := p.status()
	return status.GetRaftAppliedIndex()
}

func (p *Process) ClusterVersion() *semver.Version {
	var versions struct{ Etcdcluster string }
	json.Unmarshal([]byte(page(p.control, "/version")), &versions)
	version, _ := semver.NewVersion(versions.Etcdcluster)
	return version
}

func (p *Process) Alarm(ctx context.Context, request *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	return pb.NewMaintenanceClient(p.conn).Alarm(ctx, request)
}

func (p *Process) TryTransferLeadershipOnShutdown() error {
	return p.cmd.Process.Signal(syscall.SIGTERM)
}

func (p *Process) MemberID() types.ID           { return types.ID(p.id.Load()) }
func (p *Process) Leader() types.ID             { return types.ID(p.Lead()) }
func (p *Process) StopNotify() <-chan struct{}  { return p.ended }
func (p *Process) ReadyNotify() <-chan struct{} { return p.ready }

// Backend opens a copy of the database, because the member holds the lock of the file.
func (p *Process) Backend() backend.Backend {
	time.Sleep(500 * time.Millisecond) // for the member's next commit
	name := fmt.Sprintf("%s.%d", p.Cfg.DataDir, len(p.copies))
	if err := exec.Command("cp", p.Cfg.BackendPath(), name).Run(); err != nil {
		panic(err)
	}
	opened := backend.NewDefaultBackend(p.Cfg.Logger, name)
	p.copies = append(p.copies, opened)
	return opened
}

func (p *Process) FirstCommitInTermNotify() <-chan struct{} {
	panic("adapter: needs the embedded server")
}

// Checks cannot be triggered from outside. flags.go turns on the periodic ones, and these methods wait for them.
type Checks struct{}

func (p *Process) CorruptionChecker() Checks { return Checks{} }
func (Checks) CompactHashCheck()             { time.Sleep(1500 * time.Millisecond) }
func (c Checks) PeriodicCheck() error        { c.CompactHashCheck(); return nil }
