//! A program that reads entries from a log while it keeps that log open.

use std::path::Path;

use platform::{Disk, MemDisk};
use raft::{Entry, EntryId, HardState};
use wal::{Bookmark, Error, Excerpt, Lookup, Metadata, Options, Wal};

methods! { Lookup {
    new: fn(EntryId, u64, usize) -> Self;
    read: fn(&Self, &MemDisk, &Path) -> Result<Excerpt, Error>;
} }
const _: fn(&Lookup) -> (Lookup, EntryId, u64, usize, Option<Bookmark>) =
    |it| (*it, it.first, it.last_index, it.bytes_max, it.bookmark);
const _: fn(Excerpt) -> (Vec<Entry>, Option<Bookmark>) = |it| (it.entries, it.bookmark);
const _: fn() -> Excerpt = Excerpt::default;
shared!(Bookmark, Excerpt, Lookup);

#[test]
fn a_lookup_continues_at_its_bookmark() -> Result<(), Box<dyn std::error::Error>> {
    let disk = MemDisk::new();
    let wal_dir = Path::new("/member/wal");
    disk.create_dir_all(Path::new("/member"), 0o700)?;
    let options = Options { segment_bytes: 4096, unsafe_no_fsync: false };
    let metadata = Metadata { node_id: 1, cluster_id: 2 };
    let mut log = Wal::create(disk.clone(), wal_dir, &metadata, options)?;
    let entries =
        [1, 2, 3].map(|index| Entry { term: 1, index, data: "data".into(), ..Entry::default() });
    log.save(&HardState { term: 1, vote: 1, commit: 3 }, &entries, true)?;

    let begin = Lookup::new(entries[0].id(), 2, usize::MAX).read(&disk, wal_dir)?;
    assert_eq!(begin.entries, entries[..2]);
    let mut rest = Lookup::new(entries[2].id(), 3, usize::MAX);
    rest.bookmark = begin.bookmark;
    assert_eq!(rest.read(&disk, wal_dir)?.entries, entries[2..]);
    Ok(())
}
