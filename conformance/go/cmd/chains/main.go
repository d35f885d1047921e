// Command chains generates X.509 chains from a seed and prints Go's verdict for each, as one JSON object per line. The
// verifier in crates/x509 must reach the same verdicts. A case depends only on the seed and its index, so
// `chains -seed N -from I -count 1` replays it.
package main

import (
	"bufio"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"strings"
)

// record is one line of output: what a peer presents, and what Go makes of it.
type record struct {
	Index uint64   `json:"index"`
	About string   `json:"about"`
	Roots [][]byte `json:"roots"`
	Chain [][]byte `json:"chain"`
	Role  string   `json:"role"`
	Host  string   `json:"host"`
	Now   int64    `json:"now"`
	verdict
	revocation
}

// kind names a case by its essential property, or by its variation and verdict. Only a case with one change has a kind.
func (r record) kind() (string, bool) {
	notes := strings.Split(r.About, "; ")
	name, _, _ := strings.Cut(notes[0], ":")
	if name == "essential" {
		name = notes[0]
	}
	// The last note is the length of the path.
	return fmt.Sprint(name, r.Error == ""), len(notes) == 2
}

func main() {
	seed := flag.Uint64("seed", 1, "seed of the cases")
	from := flag.Uint64("from", 0, "index of the first case")
	count := flag.Uint64("count", 2000, "number of cases")
	sample := flag.Bool("sample", false, "print only the first case of each kind, for crates/x509/tests/testdata")
	flag.Parse()

	out := bufio.NewWriter(os.Stdout)
	encoder := json.NewEncoder(out)
	keys := keyPool{}
	var accepted, omitted uint64
	seen := map[string]bool{}
	for i := range *count {
		r := generate(keys, *seed, *from+i)
		r.verdict = judge(r)
		if !isComparable(r) {
			omitted++
			continue
		}
		if r.Error == "" {
			accepted++
			r.revocation = revoke(r, *seed)
		}
		if *sample {
			kind, isSimple := r.kind()
			if !isSimple || seen[kind] {
				continue
			}
			seen[kind] = true
		}
		if err := encoder.Encode(r); err != nil {
			log.Fatal(err)
		}
	}
	if err := out.Flush(); err != nil {
		log.Fatal(err)
	}
	fmt.Fprintf(os.Stderr, "%d accepted, %d refused, %d omitted\n", accepted, *count-accepted-omitted, omitted)
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
