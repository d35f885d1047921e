//! What a restore gets from the WAL beside a database, if no member would start on the two.

use std::ops::Range;
use std::path::Path;

use datadir::survey::{Refusal, Rescue};
use platform::{Disk, File, MemDisk, Open};
use raft::HardState;
use testkit::data_dir::history::{History, as_of_etcd};
use testkit::data_dir::startup::{contents, database, files, options};

const SEGMENT: &str = "/wal/0000000000000000-0000000000000000.wal";

/// The entry `n` from 2 on puts the value `value-n`.
fn history() -> History {
    let values = ["value-2", "value-3", "value-4", "value-5", "value-6", "value-7"];
    values.into_iter().fold(History::bootstrapped(&[1]), |history, value| history.puts("k", value))
}

fn segment(disk: &MemDisk) -> Vec<u8> {
    contents(disk).into_iter().find(|(path, _)| path == Path::new(SEGMENT)).expect("a segment").1
}

fn overwrite(disk: &MemDisk, offset: usize, bytes: &[u8]) {
    let file = disk.open(Path::new(SEGMENT), Open::ReadWrite).expect("a segment");
    file.write_all_at(bytes, offset as u64).expect("written");
}

fn corrupt(disk: &MemDisk, value: &str) {
    let offset = segment(disk).windows(value.len()).position(|part| part == value.as_bytes());
    overwrite(disk, offset.expect("the value"), b"X");
}

fn rescue(disk: &MemDisk) -> Rescue {
    Rescue::find(&files(disk), &database(disk).1.view())
}

/// The indexes of the entries to apply, those left out, and whether the end is unknown.
fn outcome(disk: &MemDisk) -> (Vec<u64>, Vec<u64>, bool) {
    let Rescue { entries, left_out, is_end_unknown, .. } = rescue(disk);
    (entries.iter().map(|entry| entry.index).collect(), left_out.collect(), is_end_unknown)
}

fn expected(
    applied: Range<u64>,
    left_out: Range<u64>,
    is_open: bool,
) -> (Vec<u64>, Vec<u64>, bool) {
    (applied.collect(), left_out.collect(), is_open)
}

#[test]
fn only_corruption_after_the_database_leaves_entries_out() {
    for (value, applied, left_out, is_end_unknown) in [
        ("value-2", 5..8, 0..0, false),
        ("value-4", 5..8, 0..0, false),
        ("value-5", 0..0, 5..8, false),
        ("value-6", 5..6, 6..8, false),
        ("value-7", 5..7, 7..8, true),
    ] {
        for is_of_etcd in [false, true] {
            let disk = history().beside(history().database(4), 0);
            let disk = if is_of_etcd { as_of_etcd(disk) } else { disk };
            corrupt(&disk, value);
            let expected = expected(applied.clone(), left_out.clone(), is_end_unknown);
            assert_eq!(outcome(&disk), expected, "{value}");
        }
    }
}

#[test]
fn no_corruption_gives_a_wrong_entry_or_a_silent_loss() {
    let history = history();
    let disk = history.beside(history.database(4), 0);
    let intact = segment(&disk);
    let used = intact.iter().rposition(|byte| *byte != 0).expect("records");
    let file = disk.open(Path::new(SEGMENT), Open::ReadWrite).expect("a segment");
    file.set_len(used.next_multiple_of(8) as u64 + 64).expect("truncated");
    let view = database(&disk).1.view();
    for (offset, byte) in intact[..used].iter().enumerate() {
        for bytes in [&[byte ^ 1][..], &[byte ^ 0x80], &[0xff; 24]] {
            overwrite(&disk, offset, bytes);
            let Rescue { entries, left_out, is_end_unknown, .. } =
                Rescue::find(&files(&disk), &view);
            assert!(history.entries[4..].starts_with(&entries), "{offset}");
            let is_told = is_end_unknown || left_out == (5 + entries.len() as u64..8);
            assert!(entries.len() == 3 || is_told, "{offset} {bytes:?}");
            overwrite(&disk, offset, &intact[offset..][..bytes.len()]);
        }
    }
}

#[test]
fn the_entries_of_two_leaders_are_not_joined_across_corruption() {
    let common = History::bootstrapped(&[1]).puts("a", "1");
    let deposed = common.clone().puts("b", "timed out");
    let elected = common.clone().in_term(3).puts("b", "value-3").puts("c", "value-4");
    let disk = common.beside(common.database(2), 0);
    let opened = wal::Wal::open(disk.clone(), "/wal".as_ref(), &Default::default(), options().log);
    let mut log = opened.expect("a WAL").0;
    log.save(&HardState::default(), &deposed.entries[2..], true).expect("saved");
    log.save(&HardState { term: 3, vote: 1, commit: 4 }, &elected.entries[2..], true)
        .expect("saved");
    drop(log);
    corrupt(&disk, "value-3");
    assert_eq!(outcome(&disk), expected(3..4, 4..5, false));
}

#[test]
fn a_gap_before_a_snapshot_is_named() {
    let history = history();
    let disk = history.beside_with(history.database(3), &history.entries[..4], 6);
    assert_eq!(outcome(&disk), expected(4..5, 5..8, false));
}

#[test]
fn the_database_of_a_recorded_snapshot_takes_the_place_of_an_older_one() {
    let history = history();
    let disk = history.beside_with(history.database(2), &history.entries[..2], 6);
    let source = history.database(6);
    let path = files(&disk).database_path();
    let (_, bytes) = contents(&source).into_iter().find(|it| it.0 == path).expect("a database");
    let received = path.with_file_name(wal::snap::db_name(6));
    let file = disk.open(&received, Open::Create(0o600)).expect("a file");
    file.write_all_at(&bytes, 0).expect("written");
    assert_eq!(rescue(&disk).received, Some(received));
    assert_eq!(outcome(&disk), expected(7..8, 0..0, false));
}

#[test]
fn the_wal_of_another_cluster_or_an_earlier_time_adds_nothing() {
    for other in [
        History::twin(&[1]).puts("abc", "1"),
        History::bootstrapped(&[2]).puts("abc", "1"),
        History::bootstrapped(&[1]).in_term(3).puts("abc", "1"),
    ] {
        let disk = history().beside(other.database(4), 0);
        for _ in 0..2 {
            assert!(matches!(rescue(&disk).refusal, Some(Refusal::Foreign(_))));
            assert_eq!(outcome(&disk), expected(0..0, 0..0, true));
            corrupt(&disk, "value-");
        }
    }
    let later = history().puts("ab", "1");
    assert_eq!(outcome(&history().beside(later.database(9), 0)), expected(0..0, 0..0, true));
}
