// Command bboltsize tells how large bbolt's files become under loads like etcd's: revisions are written, and compactions
// remove what later ones have replaced. crates/bolt/tests/bolt/size.rs runs the same loads and holds the table that this
// program prints.
package main

import (
	"encoding/binary"
	"fmt"
	"log"
	"os"
	"path/filepath"

	bolt "go.etcd.io/bbolt"
)

// load describes a workload.
type load struct {
	keys     uint64 // how many keys are written, in any order
	valueMax uint64 // the longest value; lengths are random
	batch    int    // puts in a transaction
	rounds   int    // compactions
	writes   int    // puts between two compactions
	together bool   // whether the transactions of a compaction have puts, too
	lookedAt int    // rows that a transaction of a compaction looks at
}

var loads = []load{
	{keys: 1000, valueMax: 200, batch: 100, rounds: 6, writes: 5000, lookedAt: 1000},
	{keys: 1000, valueMax: 200, batch: 100, rounds: 6, writes: 5000, lookedAt: 1000, together: true},
	{keys: 10000, valueMax: 1000, batch: 500, rounds: 6, writes: 10000, lookedAt: 1000},
	{keys: 10000, valueMax: 1000, batch: 500, rounds: 6, writes: 10000, lookedAt: 1000, together: true},
	{keys: 3000, valueMax: 3000, batch: 50, rounds: 6, writes: 3000, lookedAt: 1000},
	{keys: 20000, valueMax: 60, batch: 2000, rounds: 4, writes: 20000, lookedAt: 10000},
}

const runs = 5

// random is the same generator as in the Rust test.
type random uint64

func (r *random) below(n uint64) uint64 {
	*r = *r*6364136223846793005 + 1442695040888963407
	return uint64(*r>>33) % n
}

func main() {
	dir, err := os.MkdirTemp("", "bboltsize")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	for _, l := range loads {
		var pages, free int
		for i := 0; i < runs; i++ {
			p, f := run(filepath.Join(dir, "db"), l)
			pages, free = pages+p, free+f
		}
		fmt.Printf("%+v: %d pages, %d of them free\n", l, pages/runs, free/runs)
	}
}

func run(path string, l load) (pages, free int) {
	must(os.RemoveAll(path))
	db, err := bolt.Open(path, 0o600, &bolt.Options{
		NoFreelistSync: true, NoSync: true, NoGrowSync: true, PageSize: 4096,
		FreelistType: bolt.FreelistMapType, InitialMmapSize: 1 << 30,
	})
	must(err)
	defer db.Close()
	// As in etcd's backend, a reader is always open on the last commit, and the next write transaction begins before it.
	tx, reader := begin(db, true), begin(db, false)
	commit := func() {
		must(reader.Rollback())
		must(tx.Commit())
		tx, reader = begin(db, true), begin(db, false)
	}
	_, err = tx.CreateBucket([]byte("key"))
	must(err)
	commit()

	draw, revision := random(1), uint64(1)
	latest := map[uint64]uint64{}
	live := map[uint64]bool{}
	put := func(bucket *bolt.Bucket) {
		revision++
		key := draw.below(l.keys)
		delete(live, latest[key])
		latest[key], live[revision] = revision, true
		must(bucket.Put(row(revision), make([]byte, draw.below(l.valueMax))))
	}
	for round := 0; round < l.rounds; round++ {
		for left := l.writes; left > 0; left -= l.batch {
			bucket := tx.Bucket([]byte("key"))
			bucket.FillPercent = 0.9
			for i := 0; i < l.batch; i++ {
				put(bucket)
			}
			commit()
		}
		keep := map[uint64]bool{}
		for revision := range live {
			keep[revision] = true
		}
		end, next := revision, uint64(0)
		for done := false; !done; {
			bucket := tx.Bucket([]byte("key"))
			if l.together {
				bucket.FillPercent = 0.9
				put(bucket)
			}
			var gone [][]byte
			cursor, looked := bucket.Cursor(), 0
			for k, _ := cursor.Seek(row(next)); ; k, _ = cursor.Next() {
				if k == nil || binary.BigEndian.Uint64(k) > end {
					done = true
					break
				}
				if looked == l.lookedAt {
					break
				}
				looked++
				revision := binary.BigEndian.Uint64(k)
				next = revision + 1
				if !keep[revision] {
					gone = append(gone, row(revision))
				}
			}
			for _, k := range gone {
				must(bucket.Delete(k))
			}
			commit()
		}
	}
	pages, free = int(reader.Size())/4096, db.Stats().FreePageN
	must(reader.Rollback())
	must(tx.Rollback())
	return pages, free
}

// row is the key of a revision.
func row(revision uint64) []byte {
	key := make([]byte, 17)
	binary.BigEndian.PutUint64(key, revision)
	key[8] = '_'
	return key
}

func begin(db *bolt.DB, writable bool) *bolt.Tx {
	tx, err := db.Begin(writable)
	must(err)
	return tx
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
