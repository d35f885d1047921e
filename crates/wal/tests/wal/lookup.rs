//! Lookups of entries in a WAL that is being written.

use raft::{Entry, EntryId};
use wal::{Error, Lookup};

use crate::support::{create, dir, disk, entry, fill, read_file, segments, state, write_file};

const SEGMENT_BYTES: u64 = 1000;

fn lookup(term: u64, index: u64, last_index: u64, bytes_max: usize) -> Lookup {
    Lookup::new(EntryId { term, index }, last_index, bytes_max)
}

/// Each term replaces the last three entries of the one before, which may lie in an earlier
/// segment.
#[test]
fn every_entry_is_found_and_none_that_was_replaced() {
    let disk = disk();
    let mut wal = create(&disk, SEGMENT_BYTES);
    let mut log: Vec<Entry> = Vec::new();
    for term in 1..20 {
        log.truncate(log.len().saturating_sub(3));
        for _ in 0..4 + term % 5 {
            let entry = entry(term, log.len() as u64 + 1, vec![term as u8; 150]);
            wal.save(&state(term, 1, 0), std::slice::from_ref(&entry), true).expect("saved");
            log.push(entry);
        }
    }
    assert!(segments(&disk).len() > 20);
    for (bytes_max, uses_bookmarks) in [(0, true), (0, false), (500, true), (usize::MAX, true)] {
        let mut found = Vec::new();
        let mut bookmark = None;
        while let Some(next) = log.get(found.len()) {
            let last =
                log.iter().rfind(|entry| entry.term == next.term).expect("at least this one");
            let mut lookup = lookup(next.term, next.index, last.index, bytes_max);
            lookup.bookmark = bookmark.filter(|_| uses_bookmarks);
            let excerpt = lookup.read(&disk, dir()).expect("no fault");
            assert!((1..=bytes_max / 150 + 1).contains(&excerpt.entries.len()), "{lookup:?}");
            bookmark = excerpt.bookmark;
            found.extend(excerpt.entries);
        }
        assert_eq!(found, log);
    }
}

/// `--force-new-cluster` replaces the uncommitted entries by others of the same term.
#[test]
fn an_entry_that_was_replaced_within_its_term_is_not_found() {
    let disk = disk();
    let mut wal = create(&disk, SEGMENT_BYTES);
    let entries = |indexes: std::ops::RangeInclusive<u64>, byte| {
        Vec::from_iter(indexes.map(|index| entry(2, index, vec![byte; 150])))
    };
    for dropped in entries(1..=20, 0) {
        wal.save(&state(2, 1, dropped.index.min(4)), &[dropped], true).expect("saved");
    }
    wal.save(&state(2, 1, 6), &entries(5..=6, 1), true).expect("saved");
    let log = [entries(1..=4, 0), entries(5..=6, 1)].concat();
    for (first, bytes_max) in
        (1..=6).flat_map(|start| [(start, 0), (start, 500), (start, usize::MAX)])
    {
        let found = lookup(2, first, 6, bytes_max).read(&disk, dir()).expect("no fault").entries;
        assert!(!found.is_empty() && log[first as usize - 1..].starts_with(&found), "{first}");
    }
}

#[test]
fn a_lookup_resumes_at_its_bookmark() {
    let disk = disk();
    let mut wal = create(&disk, 100_000);
    fill(&mut wal, 1, 1..=10, 100);
    let bookmark = lookup(1, 1, 5, usize::MAX).read(&disk, dir()).expect("no fault").bookmark;
    let path = segments(&disk).remove(0);
    let mut bytes = read_file(&disk, &path);
    bytes[200] ^= 1;
    write_file(&disk, &path, &bytes);
    let mut rest = lookup(1, 6, 10, usize::MAX);
    assert!(matches!(rest.read(&disk, dir()), Err(Error::Corrupt { .. })));
    rest.bookmark = bookmark;
    assert_eq!(rest.read(&disk, dir()).expect("no damage here").entries.len(), 5);
    rest.first.index = 5;
    assert!(rest.read(&disk, dir()).is_err(), "the bookmark is past this entry");
}

#[test]
fn entries_that_the_wal_lacks_are_not_found() {
    let disk = disk();
    let mut wal = create(&disk, SEGMENT_BYTES);
    fill(&mut wal, 1, 1..=40, 100);
    for (term, index) in [(2, 5), (1, 41)] {
        assert_eq!(lookup(term, index, 50, 0).read(&disk, dir()).expect("no fault").entries, []);
    }
    wal.release(30);
    wal::purge(&disk, dir(), 1).expect("no fault");
    assert!(matches!(lookup(1, 5, 6, 0).read(&disk, dir()), Err(Error::NoSegment { index: 5 })));
    assert_eq!(
        lookup(1, 30, 40, usize::MAX).read(&disk, dir()).expect("no fault").entries.len(),
        11
    );
}
