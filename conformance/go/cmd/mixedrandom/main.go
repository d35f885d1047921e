// Command mixedrandom sends random requests to a cluster of two members of ours and two of etcd, and checks that all
// members keep the same state. At the end etcd takes over the directories of our members.
//
// The seed selects the requests. Their order depends on timing, because the clients run concurrently.
//
// With -answers, it instead sends the same requests to a member of etcd and to one of ours, and compares the answers.
package main

import (
	"flag"
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"conformance/harness"
)

const gcPercent = 800

// kinds says which kinds of request are sent in addition to puts, deletions and transactions of these.
type kinds struct {
	ranges, compactions, leases, users, alarms, lastingAlarms, members, secondLearner, spellings, malformed bool
}

func (k *kinds) byName() map[string]*bool {
	return map[string]*bool{
		"ranges": &k.ranges, "compactions": &k.compactions, "leases": &k.leases, "users": &k.users,
		"alarms": &k.alarms, "lasting-alarms": &k.lastingAlarms, "members": &k.members, "second-learner": &k.secondLearner,
		"spellings": &k.spellings, "malformed": &k.malformed,
	}
}

// parseKinds reads a list of names, or "all".
func parseKinds(list string) (kinds, error) {
	var chosen kinds
	known, names := chosen.byName(), strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
	for _, name := range names {
		if known[name] == nil && name != "all" {
			return chosen, fmt.Errorf("unknown kind of request %q", name)
		}
	}
	for name, isOn := range known {
		*isOn = list == "all" || slices.Contains(names, name)
	}
	return chosen, nil
}

func main() {
	etcd := flag.String("etcd", "", "etcd's server")
	seed := flag.Uint64("seed", 1, "selects the requests")
	requests := flag.Int("requests", 5000, "number of requests")
	list := flag.String("kinds", "all", "kinds of request beside puts, deletions and transactions, separated by commas: "+
		"ranges, compactions, leases, users, alarms, lasting-alarms, members, second-learner, spellings, malformed")
	answers := flag.Bool("answers", false, "compare the answers of separate servers, with -requests in each configuration")
	suite := harness.FromFlags()
	// This program and etcd's members have little data, so they would otherwise collect garbage much of the time.
	debug.SetGCPercent(gcPercent)
	os.Setenv("GOGC", fmt.Sprint(gcPercent))
	if *answers {
		compareAnswers(suite, *etcd, *seed, *requests)
		suite.Finish()
		return
	}
	chosen, err := parseKinds(*list)
	var c *cluster
	if err == nil {
		c, err = newCluster(suite, *etcd, *seed)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "mixedrandom:", err)
		os.Exit(2)
	}
	r := newRun(c, chosen, *seed, *requests)
	begun := time.Now()
	for _, stage := range []struct {
		name string
		run  func() error
	}{
		{"the members start", r.begin},
		{"the members agree", func() error { return r.rounds(*requests) }},
		{"etcd takes our directories back", r.goBack},
	} {
		name := fmt.Sprintf("etcd %v, seed %d: %s", c.release, *seed, stage.name)
		if err := stage.run(); err != nil {
			suite.Failed(name, r.explain(err))
			break
		}
		suite.Case(name, func(*harness.T) {})
	}
	fmt.Printf("%s in %.0f s\n", r.journal.summary(), time.Since(begun).Seconds())
	suite.Finish()
}
