package main

// This file starts a member of etcd and one of ours for each configuration, and compares their answers. Both get the
// same requests in the same order, so the seed fixes all revisions.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"conformance/harness"
)

const (
	// anonymous is the user while authentication is off.
	anonymous = ""
	// limited is the narrow user who has each kind of permission.
	limited = "owner"
	// knobSeed names the variable from which a debug build draws its thresholds. The servers inherit it.
	knobSeed = "QUORATE_KNOB_SEED"
)

type route string

const (
	directly     route = "directly"
	throughProxy route = "through the proxy"
	asJSON       route = "as JSON"
)

type configuration struct {
	user  string
	route route
}

func (c configuration) String() string {
	users := map[string]string{anonymous: "authentication off", root: "root", limited: "limited user"}
	return fmt.Sprintf("%s, %s", users[c.user], c.route)
}

// side is one of the two servers.
type side struct {
	name           string
	calls, streams transport
	tokens         map[string]string
}

// answer has the responses to a call, and its error.
type answer struct {
	responses []proto.Message
	err       error
}

// comparison is the run of one configuration.
type comparison struct {
	configuration
	*generator
	etcd, ours *side
	// sent and served count the calls of each method, and those that etcd has answered without an error.
	sent, served map[string]int
	// found has the first difference for each method.
	found map[string]error
	// hasDiverged ends the run, because a difference may have left the servers with different data.
	hasDiverged bool
}

// compareAnswers runs all configurations at once, because each often waits for etcd's watchers to catch up.
func compareAnswers(suite *harness.Suite, etcd string, seed uint64, steps int) {
	var all sync.WaitGroup
	number := uint64(0)
	for _, user := range []string{anonymous, root, limited} {
		for _, route := range []route{directly, throughProxy, asJSON} {
			number++
			c := newComparison(configuration{user, route}, rand.New(rand.NewPCG(seed, number)))
			if len(suite.Only) > 0 && !suite.Only[c.configuration.String()] {
				continue
			}
			name := fmt.Sprintf("seed %d, %v", seed, c.configuration)
			if knobs, isSet := os.LookupEnv(knobSeed); isSet {
				name += fmt.Sprintf(", %s=%s", knobSeed, knobs)
			}
			work := filepath.Join(suite.Work, fmt.Sprint(number))
			all.Go(func() {
				err := c.run(&harness.Suite{Binary: etcd, Work: work}, &harness.Suite{Binary: suite.Binary, Work: work}, steps)
				if err != nil {
					suite.Failed(name, err)
				} else {
					suite.Passed(name + ": " + c.summary())
				}
			})
		}
	}
	all.Wait()
}

func newComparison(configuration configuration, dice *rand.Rand) *comparison {
	g := &generator{Rand: dice, plan: plan{kinds: kinds{ranges: true, leases: true}, shape: anyShape(dice)}, revision: 1}
	return &comparison{configuration: configuration, generator: g, sent: map[string]int{}, served: map[string]int{}, found: map[string]error{}}
}

func (c *comparison) run(etcd, ours *harness.Suite, steps int) error {
	defer etcd.DiscardAll()
	defer ours.DiscardAll()
	if err := c.start(etcd, ours); err != nil {
		return err
	}
	for c.number = 1; c.number <= steps && !c.hasDiverged; c.number++ {
		c.step()
	}
	c.call(c.admin(), pb.KV_Range_FullMethodName, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
	var all []error
	for _, method := range slices.Sorted(maps.Keys(c.found)) {
		all = append(all, c.found[method])
	}
	for name, sent := range c.sent {
		if sent >= 30 && c.served[name] == 0 {
			all = append(all, fmt.Errorf("etcd has rejected all %d calls of %s, so they prove little", sent, name))
		}
	}
	return errors.Join(all...)
}

func (c *comparison) start(etcd, ours *harness.Suite) error {
	// No token expires during a run.
	flags := slices.Concat(commonFlags, []string{"--auth-token-ttl=86400"})
	if c.oneIn(2) {
		key := filepath.Join(ours.Work, "jwt.key")
		if err := errors.Join(os.MkdirAll(ours.Work, 0o700), os.WriteFile(key, []byte(strings.Repeat("k", 32)), 0o600)); err != nil {
			return err
		}
		flags = append(flags, "--auth-token=jwt,sign-method=HS256,ttl=24h,priv-key="+key)
	}
	var err error
	if c.etcd, err = c.startSide(etcd, "etcd", flags); err != nil {
		return err
	}
	// A request times out after two election timeouts. With tiny knobs, an unoptimised build on a busy machine can need
	// seconds for a large request. A single member does not wait for its election.
	flags = append(flags, "--election-timeout=50000")
	if c.ours, err = c.startSide(ours, "ours", flags); err != nil || c.user == anonymous {
		return err
	}
	for _, request := range slices.Concat(narrowUserRequests(), enablingRequests()) {
		c.send(anonymous, request)
	}
	for _, s := range []*side{c.etcd, c.ours} {
		for _, user := range []string{root, limited} {
			login := s.call(anonymous, pb.Auth_Authenticate_FullMethodName, &pb.AuthenticateRequest{Name: user, Password: password})
			if login.err != nil {
				return fmt.Errorf("the login of %s at %s: %w", user, s.name, login.err)
			}
			s.tokens[user] = login.responses[0].(*pb.AuthenticateResponse).Token
		}
	}
	return nil
}

// startSide starts a member, and connects to it. etcd is never behind a proxy, and its streams are always gRPC, because
// its proxy ignores many requests, and its gateway does not respond while the client is still sending.
func (c *comparison) startSide(suite *harness.Suite, name string, flags []string) (*side, error) {
	isOurs := name == "ours"
	server, err := suite.Start(name, flags...)
	if err == nil && isOurs && c.route == throughProxy {
		server, err = suite.StartProxy("proxy", server)
	}
	if err != nil {
		return nil, fmt.Errorf("%s does not start: %w", name, err)
	}
	conn, err := server.Raw()
	s := &side{name: name, calls: grpcTransport{conn}, streams: grpcTransport{conn}, tokens: map[string]string{}}
	if c.route == asJSON {
		s.calls = jsonTransport{server.Addr}
		if isOurs {
			s.streams = s.calls
		}
	}
	return s, err
}

// admin is the user who may do everything.
func (c *comparison) admin() string {
	if c.user == anonymous {
		return anonymous
	}
	return root
}

func (s *side) call(user, method string, request proto.Message) answer {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	response, err := s.calls.call(ctx, s.tokens[user], method, request)
	if err != nil {
		return answer{err: err}
	}
	return answer{responses: []proto.Message{response}}
}

// stream sends the requests at once, and reads until the stream ends. It closes its side after some of the responses.
func (s *side) stream(user, method string, requests []proto.Message, closesAfter int) (a answer) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	opened, err := s.streams.open(ctx, s.tokens[user], method)
	if err != nil {
		return answer{err: err}
	}
	opened.send(requests...)
	for {
		if len(a.responses) == closesAfter {
			opened.closeSend()
		}
		response, err := opened.receive()
		if err != nil {
			if err != io.EOF {
				a.err = err
			}
			return a
		}
		a.responses = append(a.responses, response)
	}
}

// send compares the answers to a request of etcd's main services, and returns etcd's response, or nil after an error.
func (c *comparison) send(user string, request proto.Message) proto.Message {
	return c.call(user, methods[request.ProtoReflect().Descriptor()], request)
}

func (c *comparison) call(user, method string, request proto.Message) proto.Message {
	if meetsListed(method, request) {
		return nil
	}
	return c.compare(user, method, []proto.Message{request}, func(s *side) answer { return s.call(user, method, request) })
}

// compare asks both servers, and notes a difference. It returns etcd's first response, if there is one.
func (c *comparison) compare(user, method string, requests []proto.Message, ask func(*side) answer) proto.Message {
	if c.hasDiverged {
		return nil
	}
	var theirs, ours answer
	var both sync.WaitGroup
	both.Go(func() { theirs = ask(c.etcd) })
	ours = ask(c.ours)
	both.Wait()
	c.count(method, theirs.err == nil)
	for _, response := range theirs.responses {
		if r, ok := response.(interface{ GetHeader() *pb.ResponseHeader }); ok {
			c.revision = max(c.revision, r.GetHeader().GetRevision())
		}
	}
	for _, response := range slices.Concat(theirs.responses, ours.responses) {
		c.normalise(requests[0], response)
	}
	if err := theirs.differsFrom(ours); err != nil {
		c.note(user, method, requests, err)
		c.hasDiverged = !slices.Contains(reads, method) && (theirs.err == nil) != (ours.err == nil)
	}
	if len(theirs.responses) == 0 {
		return nil
	}
	return theirs.responses[0]
}

// reads are the methods that change no data.
var reads = []string{
	pb.KV_Range_FullMethodName, pb.KV_RangeStream_FullMethodName, pb.Lease_LeaseKeepAlive_FullMethodName,
	pb.Lease_LeaseTimeToLive_FullMethodName, pb.Lease_LeaseLeases_FullMethodName,
}

func (c *comparison) note(user, method string, requests []proto.Message, difference error) {
	if c.found[method] != nil {
		return
	}
	var text strings.Builder
	for _, request := range requests {
		fmt.Fprintf(&text, "  request: %.1500s\n", oneLine(request))
	}
	c.found[method] = fmt.Errorf("step %d, %s as %q:\n%s%w", c.number, method, user, &text, difference)
}

func (c *comparison) count(method string, isServed bool) {
	name := string(describeMethod(method).Name())
	c.sent[name]++
	if isServed {
		c.served[name]++
	}
}

// summary says how much of the traffic was valid.
func (c *comparison) summary() string {
	text := fmt.Sprintf("%d keys of up to %d bytes under each prefix; served", c.plan.keys, c.plan.padding)
	for _, name := range slices.Sorted(maps.Keys(c.sent)) {
		if !strings.HasPrefix(name, "User") && !strings.HasPrefix(name, "Role") {
			text += fmt.Sprintf(" %s %d/%d", name, c.served[name], c.sent[name])
		}
	}
	return text
}

// differsFrom describes the first difference between etcd's answer and ours.
func (a answer) differsFrom(ours answer) error {
	if slices.EqualFunc(a.responses, ours.responses, proto.Equal) && a.outcome() == ours.outcome() {
		return nil
	}
	left, right := a.lines(), ours.lines()
	same := 0
	for left[same] == right[same] {
		same++
	}
	excerpt := func(lines []string) string { return strings.Join(lines[max(same-12, 0):min(same+12, len(lines))], " ") }
	return fmt.Errorf("  the answers differ in line %d\n  etcd: %.900s\n  ours: %.900s", same+1, excerpt(left), excerpt(right))
}

func (a answer) outcome() string {
	return fmt.Sprintf("(%v %q)", status.Code(a.err), status.Convert(a.err).Message())
}

// lines has a line for each field of the responses, and ends with the outcome.
func (a answer) lines() (lines []string) {
	for _, response := range a.responses {
		for line := range strings.Lines(prototext.MarshalOptions{Multiline: true, EmitUnknown: true}.Format(response)) {
			lines = append(lines, withoutPadding(strings.TrimSpace(line)))
		}
		lines = append(lines, "|")
	}
	return append(lines, a.outcome())
}

func oneLine(m proto.Message) string { return withoutPadding(prototext.MarshalOptions{}.Format(m)) }

// withoutPadding replaces the padding of values by its length.
func withoutPadding(text string) string {
	return padding.ReplaceAllStringFunc(text, func(dots string) string { return fmt.Sprintf("+%d", len(dots)) })
}

var padding = regexp.MustCompile(`\.{4,}`)
