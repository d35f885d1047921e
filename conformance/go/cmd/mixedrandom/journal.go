package main

import (
	"bytes"
	"errors"
	"fmt"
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
)

// entry is a request with its outcome.
type entry struct {
	// number is 0 for the requests that prepare a round or change the members.
	number  int
	via     *member
	user    string
	request proto.Message
	spelled []byte

	response []byte
	err      error
	// written is the revision that the response reports for a write, or 0.
	written int64
}

func (e *entry) name() string { return string(proto.MessageName(e.request).Name()) }

func (e *entry) String() string {
	text := fmt.Sprintf("#%d %q at %v: %s{%s}", e.number, e.user, e.via, e.name(), prototext.MarshalOptions{}.Format(e.request))
	if !bytes.Equal(e.spelled, plain(e.request)) {
		text += fmt.Sprintf(" spelled %x", e.spelled)
	}
	switch {
	case e.err != nil:
		return fmt.Sprintf("%s -> %v: %s", text, status.Code(e.err), status.Convert(e.err).Message())
	case e.written != 0:
		return fmt.Sprintf("%s -> revision %d", text, e.written)
	default:
		return text + " -> ok"
	}
}

// writtenRevision reads from a response whether its request has changed a key, and at which revision.
func writtenRevision(request proto.Message, raw []byte) int64 {
	var put pb.PutResponse
	var deletion pb.DeleteRangeResponse
	var txn pb.TxnResponse
	switch request.(type) {
	case *pb.PutRequest:
		if proto.Unmarshal(raw, &put) == nil {
			return put.GetHeader().GetRevision()
		}
	case *pb.DeleteRangeRequest:
		if proto.Unmarshal(raw, &deletion) == nil && deletion.Deleted > 0 {
			return deletion.GetHeader().GetRevision()
		}
	case *pb.TxnRequest:
		if proto.Unmarshal(raw, &txn) == nil && hasWritten(&txn) {
			return txn.GetHeader().GetRevision()
		}
	}
	return 0
}

func hasWritten(txn *pb.TxnResponse) bool {
	return slices.ContainsFunc(txn.GetResponses(), func(op *pb.ResponseOp) bool {
		return op.GetResponsePut() != nil || op.GetResponseDeleteRange().GetDeleted() > 0 || hasWritten(op.GetResponseTxn())
	})
}

// journal has the requests of the current round, in the order of their answers, and counts all requests.
type journal struct {
	mu                         sync.Mutex
	round                      []*entry
	accepted, refused, unknown int
	memberChanges, promotions  int
}

func (j *journal) newRound() { j.round = nil }

func (j *journal) add(e *entry) {
	e.written = writtenRevision(e.request, e.response)
	j.mu.Lock()
	defer j.mu.Unlock()
	j.round = append(j.round, e)
	switch {
	case e.err == nil:
		j.accepted++
		if strings.HasPrefix(e.name(), "Member") {
			j.memberChanges++
		}
		if _, ok := e.request.(*pb.MemberPromoteRequest); ok {
			j.promotions++
		}
	case isRefusal(e.err):
		j.refused++
	default:
		j.unknown++
	}
}

func (j *journal) summary() string {
	return fmt.Sprintf("%d requests accepted (changes of members: %d, promotions: %d), %d refused, %d with an unknown outcome",
		j.accepted, j.memberChanges, j.promotions, j.refused, j.unknown)
}

var requestNumber = regexp.MustCompile(`#\d+`)

// explain adds to a failure the requests that have most likely caused it, and writes the whole round to a file.
func (r *run) explain(failure error) error {
	report := fmt.Sprintf("round %d: %v", r.round, failure)
	entries := r.journal.round
	// Without a better clue, these are the requests up to the first that got no answer, or the last ones.
	around := slices.IndexFunc(entries, func(e *entry) bool { return e.err != nil && !isRefusal(e.err) })
	var clues string
	if dead := stopped(r.started()); dead != nil {
		if !strings.Contains(report, dead.Error()) {
			report += "\n" + dead.Error()
		}
	} else if revision, text := r.firstDifference(); revision != 0 {
		report, clues = report+"\nthe first difference in the keys:\n"+text, text
		around = slices.IndexFunc(entries, func(e *entry) bool { return e.written >= revision })
		for _, e := range entries {
			if e.written == revision {
				clues += fmt.Sprint(" #", e.number)
			}
		}
	}
	if around < 0 {
		around = len(entries)
	}
	var all strings.Builder
	var named, near string
	numbers := requestNumber.FindAllString(clues, -1)
	for i, e := range entries {
		fmt.Fprintf(&all, "%.4000s\n", e)
		if slices.Contains(numbers, fmt.Sprint("#", e.number)) {
			named += fmt.Sprintf("\n  %v", e)
		} else if around-clients/2 <= i && i < around+clients/2 || e.number == 0 && strings.HasPrefix(e.name(), "Member") {
			near += fmt.Sprintf("\n  %.500s", e)
		}
	}
	if named != "" {
		report += "\nthe requests of this revision:" + named
	}
	path := filepath.Join(r.suite.Work, "requests.log")
	report += fmt.Sprintf("\nother requests of that time (%s has the whole round):%s", path, near)
	return errors.Join(errors.New(report), os.WriteFile(path, []byte(all.String()), 0o600))
}

// firstDifference finds the first revision that the founders do not agree on, if it is not compacted yet.
func (r *run) firstDifference() (revision int64, text string) {
	if r.agreed == nil {
		return 0, ""
	}
	after, states := r.agreed.revision, make([]*state, len(r.founders))
	for i, m := range r.founders {
		states[i] = &state{sections: map[string][]string{}}
		if errors.Join(r.readKeys(m, states[i]), r.readHash(m, states[i])) != nil {
			return 0, ""
		}
		after = max(after, states[i].compacted+1)
	}
	histories, longest := make([][]change, len(r.founders)), 0
	for i, m := range r.founders {
		histories[i], _ = r.history(m, after, states[i].revision)
		longest = max(longest, len(histories[i]))
	}
	for at := range longest {
		for i, history := range histories {
			states[i].sections = map[string][]string{"history": nil}
			if at < len(history) {
				states[i].note("history", "%v", history[at])
			}
		}
		if found := differences(r.founders, states); found != nil {
			return after + 1 + int64(at), strings.Join(found, "\n")
		}
	}
	return 0, ""
}
