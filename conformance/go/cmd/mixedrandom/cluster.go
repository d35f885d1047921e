package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"conformance/harness"
)

// patience is the time limit of everything that must happen. A request that takes longer has an unknown outcome.
const patience = 2 * time.Minute

// commonFlags make the members fast. The strict check would refuse changes of members for five seconds after each start.
var commonFlags = []string{
	"--unsafe-no-fsync", "--bcrypt-cost=4", "--heartbeat-interval=50", "--election-timeout=1500",
	"--strict-reconfig-check=false",
}

// release is a release of etcd 3.
type release struct{ minor, patch int }

func (r release) String() string { return fmt.Sprintf("3.%d.%d", r.minor, r.patch) }

// oldestSupported has the first patch release of each minor version that is safe beside our members, whatever clients do.
var oldestSupported = map[int]int{5: 36, 6: 14, 7: 1}

func (r release) isSupported() bool { return r.patch >= oldestSupported[r.minor] }

// line is the version of a cluster with members of this release.
func (r release) line() string { return fmt.Sprintf("3.%d", r.minor) }

// member is a place in the cluster. Its ports stay the same when its program changes.
type member struct {
	name   string
	isOurs bool
	flags  []string
	addr   string
	// peers are the URLs at which the member listens for others. The first is the one that the cluster knows.
	peers [2]string
	// id is 0 while the member is not in the cluster.
	id        uint64
	isLearner bool
	// server is nil until the member is started.
	server *harness.Server
	conn   *grpc.ClientConn
	log    raftLog
}

// raftLog follows a member's log file. It reads each line once, because the file grows with every refused request.
type raftLog struct {
	path   string
	offset int64
	last   string
}

var configurationLine = regexp.MustCompile(`switched to configuration ([^"]*)"`)

// configuration returns the last configuration that raft has logged.
func (l *raftLog) configuration() (string, error) {
	file, err := os.Open(l.path)
	if err != nil {
		return "", err
	}
	defer file.Close()
	text, err := io.ReadAll(io.NewSectionReader(file, l.offset, math.MaxInt64-l.offset))
	l.offset += int64(bytes.LastIndexByte(text, '\n') + 1)
	for _, found := range configurationLine.FindAllSubmatch(text, -1) {
		l.last = string(found[1])
	}
	if err == nil && l.last == "" {
		err = errors.New("the log has no configuration of raft")
	}
	return l.last, err
}

func (m *member) String() string {
	if m.isOurs {
		return m.name + " (ours)"
	}
	return m.name + " (etcd)"
}

// cluster has four founders, which serve the clients, and two guests, which join and leave.
type cluster struct {
	suite      *harness.Suite
	ours, etcd string
	release    release
	founders   []*member
	guests     []*member
	starts     int
	// etcdTakesTwoLearners gives etcd's members the same limit as ours. Otherwise theirs is one, as always in 3.5.
	etcdTakesTwoLearners bool
	// tokens has the last token of each user. All members accept it.
	tokens sync.Map
}

func newCluster(suite *harness.Suite, etcd string, seed uint64) (*cluster, error) {
	c := &cluster{suite: suite, ours: suite.Binary, etcd: etcd}
	text, err := exec.Command(etcd, "--version").Output()
	if err == nil {
		_, err = fmt.Sscanf(string(text), "etcd Version: 3.%d.%d", &c.release.minor, &c.release.patch)
	}
	if err != nil {
		return nil, fmt.Errorf("the version of -etcd=%s: %w", etcd, err)
	}
	c.etcdTakesTwoLearners = c.release.minor > 5 && seed%2 == 0
	place := func(name string, isOurs bool, flags ...string) *member {
		address := func() string { return fmt.Sprintf("127.0.0.1:%d", harness.FreePort()) }
		peers := [2]string{"http://" + address(), "http://" + address()}
		return &member{name: name, isOurs: isOurs, flags: flags, addr: address(), peers: peers}
	}
	// A member with a high snapshot count leaves its whole log for etcd to read on the way back.
	c.founders = []*member{
		place("m0", true, "--snapshot-count=1000000"),
		place("m1", false),
		place("m2", true, "--snapshot-count=700", "--max-txn-ops=7"),
		place("m3", false, "--snapshot-count=700", "--max-txn-ops=5"),
	}
	c.guests = []*member{place("g0", true), place("g1", false)}
	return c, nil
}

// listed returns the members that the cluster knows.
func (c *cluster) listed() []*member {
	return append(slices.Clone(c.founders), slices.DeleteFunc(slices.Clone(c.guests), func(m *member) bool { return m.id == 0 })...)
}

// started returns the members that must be running.
func (c *cluster) started() []*member {
	return slices.DeleteFunc(c.listed(), func(m *member) bool { return m.server == nil })
}

func (c *cluster) dir(m *member) string { return filepath.Join(c.suite.Work, m.name) }

// launch starts a member's process. Each start has a log of its own.
func (c *cluster) launch(m *member, state string) error {
	var peers []string
	for _, other := range c.listed() {
		peers = append(peers, other.name+"="+other.peers[0])
	}
	flags := slices.Concat(commonFlags, m.flags, []string{
		"--name", m.name, "--data-dir", c.dir(m),
		"--listen-client-urls", "http://" + m.addr, "--advertise-client-urls", "http://" + m.addr,
		"--listen-peer-urls", strings.Join(m.peers[:], ","), "--initial-advertise-peer-urls", m.peers[0],
		"--initial-cluster", strings.Join(peers, ","), "--initial-cluster-state", state,
	})
	if m.isOurs || c.etcdTakesTwoLearners {
		flags = append(flags, "--max-learners=2")
	}
	c.suite.Binary = c.etcd
	if m.isOurs {
		c.suite.Binary = c.ours
		if c.release.minor < 7 {
			flags = append(flags, "--max-cluster-version="+c.release.line())
		}
	}
	c.starts++
	name := fmt.Sprintf("start-%d-%s", c.starts, m.name)
	m.log = raftLog{path: filepath.Join(c.suite.Work, name+".log")}
	server, err := c.suite.Prepare("http", "http", name, flags...)
	if err != nil {
		return err
	}
	server.Addr, server.Dir, m.server = m.addr, c.dir(m), server
	return server.Launch()
}

// await connects to a member that was launched, and waits until it serves and knows the cluster's version.
func (c *cluster) await(m *member) error {
	listens := func() bool {
		conn, err := net.Dial("tcp", m.addr)
		return err == nil && conn.Close() == nil
	}
	serves := func() bool { return strings.Contains(m.versions(), `"etcdcluster":"`+c.release.line()) }
	err := m.server.Ended(patience, listens)
	if err == nil {
		m.conn, err = m.server.Raw()
	}
	if err == nil {
		err = m.server.Ended(patience, serves)
	}
	if err != nil {
		return fmt.Errorf("%v does not start: %w", m, err)
	}
	return nil
}

func (c *cluster) start(m *member) error {
	if err := c.launch(m, "existing"); err != nil {
		return err
	}
	return c.await(m)
}

// found starts the founders as a new cluster.
func (c *cluster) found() error {
	for _, m := range c.founders {
		if err := errors.Join(os.RemoveAll(c.dir(m)), c.launch(m, "new")); err != nil {
			return err
		}
	}
	for _, m := range c.founders {
		if err := c.await(m); err != nil {
			return err
		}
		var status pb.StatusResponse
		if err := c.ask(m, &pb.StatusRequest{}, &status); err != nil {
			return err
		}
		m.id = status.Header.MemberId
	}
	return nil
}

var fatalLine = regexp.MustCompile(`(?m)^.*(panic|"level":"fatal").*$`)

// stopped names each of the members whose process has ended, with the reason from its log.
func stopped(members []*member) error {
	var all []error
	for _, m := range members {
		if m.server.Running() {
			continue
		}
		why := fatalLine.FindString(m.server.Log())
		if why == "" {
			why = m.server.LogTail()
		}
		all = append(all, fmt.Errorf("%v has stopped: %.700s", m, why))
	}
	return errors.Join(all...)
}

func (m *member) versions() string {
	client := http.Client{Timeout: patience, Transport: &http.Transport{DisableKeepAlives: true}}
	answer, err := client.Get("http://" + m.addr + "/version")
	if err != nil {
		return ""
	}
	defer answer.Body.Close()
	body, _ := io.ReadAll(answer.Body)
	return string(body)
}
