// Command turns lets the bbolt of one release of etcd work on files, by the commands on its input.
//
// A command is a line of words with one space between them. A path is the names of nested buckets, with slashes between them.
//
//	open etcd|default PAGE_BYTES FILE   opens a file with etcd's options, or with a written list of free pages
//	bucket PATH FILL                    chooses a bucket, makes it if it is missing, and sets its fill percent
//	put KEY VALUE, delete KEY           change a row of the chosen bucket
//	sequence NUMBER                     sets the sequence number of the chosen bucket
//	drop PATH                           deletes a bucket
//	commit                              commits the changes since the last commit
//	list                                runs bbolt's check, and prints all rows
//	close                               closes the file
//
// The answers to open, commit, list and close end with an empty line, and the other commands have none. A list has a line
// "KEY VALUE" for each value. The rows of a bucket stand between "NAME { SEQUENCE" and "}". Any error ends the program.
package main

import (
	"bufio"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/bbolt"
)

const bufferBytes = 1 << 20

type player struct {
	db     *bbolt.DB
	tx     *bbolt.Tx
	bucket *bbolt.Bucket
	out    *bufio.Writer
}

func main() {
	log.SetFlags(0)
	p := player{out: bufio.NewWriterSize(os.Stdout, bufferBytes)}
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(make([]byte, bufferBytes), bufferBytes)
	for lines.Scan() {
		verb, rest, _ := strings.Cut(lines.Text(), " ")
		if err := p.obey(verb, rest); err != nil {
			log.Fatalf("%s: %v", verb, err)
		}
	}
	if err := lines.Err(); err != nil {
		log.Fatal(err)
	}
}

func (p *player) obey(verb, rest string) error {
	first, second, _ := strings.Cut(rest, " ")
	switch verb {
	case "open":
		return p.answer(p.open(first == "etcd", second))
	case "bucket":
		fill, err := strconv.ParseFloat(second, 64)
		if err != nil {
			return err
		}
		if err := p.choose(strings.Split(first, "/")); err != nil {
			return err
		}
		p.bucket.FillPercent = fill
		return nil
	case "put":
		return p.bucket.Put([]byte(first), []byte(second))
	case "delete":
		return p.bucket.Delete([]byte(first))
	case "sequence":
		number, err := strconv.ParseUint(first, 10, 64)
		if err != nil {
			return err
		}
		return p.bucket.SetSequence(number)
	case "drop":
		names := strings.Split(first, "/")
		last := len(names) - 1
		if err := p.choose(names[:last]); err != nil {
			return err
		}
		return p.bucket.DeleteBucket([]byte(names[last]))
	case "commit":
		tx := p.tx
		p.tx = nil
		return p.answer(tx.Commit())
	case "list":
		return p.answer(p.db.View(p.checkAndList))
	case "close":
		return p.answer(p.db.Close())
	}
	return errors.New("there is no such command")
}

// answer ends the answer to a command that has succeeded.
func (p *player) answer(err error) error {
	if err != nil {
		return err
	}
	fmt.Fprintln(p.out)
	return p.out.Flush()
}

func (p *player) open(asEtcd bool, rest string) error {
	digits, path, _ := strings.Cut(rest, " ")
	pageBytes, err := strconv.Atoi(digits)
	if err != nil {
		return err
	}
	// With a large map the file seldom grows, which bbolt syncs in spite of NoSync.
	options := bbolt.Options{NoSync: true, PageSize: pageBytes, InitialMmapSize: 1 << 28, Timeout: time.Minute}
	options.FreelistType = bbolt.FreelistArrayType
	if asEtcd {
		options.NoFreelistSync = true
		options.FreelistType = bbolt.FreelistMapType
	}
	p.db, err = bbolt.Open(path, 0o600, &options)
	return err
}

// choose goes to a bucket, and begins a transaction if there is none. Without names, it goes to the bucket of all buckets.
func (p *player) choose(names []string) (err error) {
	if p.tx == nil {
		if p.tx, err = p.db.Begin(true); err != nil {
			return err
		}
	}
	p.bucket = p.tx.Cursor().Bucket()
	for _, name := range names {
		if p.bucket, err = p.bucket.CreateBucketIfNotExists([]byte(name)); err != nil {
			return err
		}
	}
	return nil
}

func (p *player) checkAndList(tx *bbolt.Tx) error {
	var problems []error
	for problem := range tx.Check() {
		problems = append(problems, problem)
	}
	if len(problems) > 0 {
		return errors.Join(problems...)
	}
	return p.list(tx.Cursor().Bucket())
}

// list leaves the errors of the output to the flush at the end of the answer.
func (p *player) list(bucket *bbolt.Bucket) error {
	return bucket.ForEach(func(key, value []byte) error {
		if value != nil {
			fmt.Fprintf(p.out, "%s %s\n", key, value)
			return nil
		}
		inner := bucket.Bucket(key)
		fmt.Fprintf(p.out, "%s { %d\n", key, inner.Sequence())
		err := p.list(inner)
		fmt.Fprintln(p.out, "}")
		return err
	})
}
