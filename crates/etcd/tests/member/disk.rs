//! Tests with corrupted directories and failing disks: a member serves every acknowledged write, or
//! names the corrupted file and exits with code 1.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use bytes::Bytes;
use platform::{Disk as _, OsDisk};
use testkit::etcd::{Client, Launch, Outcome};
use testkit::{End, Scratch, copy_dir};

use crate::support::works;

const SEGMENT: &str = "member/wal/0000000000000000-0000000000000000.wal";
const DB: &str = "member/snap/db";
const PAGE: u64 = 4096;

/// Keys with their values and revisions.
type Contents = BTreeMap<Bytes, (Bytes, i64)>;

/// Writes in the order of their revisions. The first one makes revision 2.
struct WriteHistory(Vec<(Bytes, Option<Bytes>)>);

impl WriteHistory {
    /// Makes this many writes: puts, some of them to the same keys, and a few deletions.
    fn write(client: &Client, writes: usize) -> Self {
        let mut history = Self(Vec::new());
        history.extend(client, writes, (writes * 2 / 3).max(1));
        history
    }

    /// Goes on until there are this many writes, to this many keys.
    fn extend(&mut self, client: &Client, writes: usize, keys: usize) {
        let history = &mut self.0;
        for number in history.len()..writes {
            let key = Bytes::from(format!("key/{:03}", number % keys));
            if number % 10 == 9 {
                let (earlier, _): &(Bytes, _) = &history[number - 5];
                let earlier = earlier.clone();
                client.delete(&earlier).expect("delete");
                history.push((earlier, None));
            } else {
                let value = Bytes::from(format!("{number}:").repeat(1 + number % 30));
                client.put(&key, &value).expect("put");
                history.push((key, Some(value)));
            }
        }
    }

    fn revision(&self) -> i64 {
        1 + self.0.len() as i64
    }

    /// The content of the store at a revision.
    fn contents_at(&self, revision: i64) -> Contents {
        let mut contents = BTreeMap::new();
        for ((key, value), revision) in self.0.iter().zip(2..=revision) {
            match value {
                Some(value) => contents.insert(key.clone(), (value.clone(), revision)),
                None => contents.remove(key),
            };
        }
        contents
    }
}

/// Makes a data directory with some writes, and stops or kills the server.
fn fixture(scratch: &Scratch, flags: &[&str], writes: usize, is_killed: bool) -> WriteHistory {
    let server = Launch::new(&scratch.data()).flags(flags).start();
    let history = WriteHistory::write(&server.client(), writes);
    if is_killed {
        server.kill()
    } else {
        server.terminate()
    };
    history
}

/// Keeps everything in the WAL, so that the database is almost empty.
const WAL_ONLY: &[&str] = &["--backend-batch-interval=1h", "--backend-batch-limit=1000000"];

/// What a server does with a corrupted directory.
#[derive(Debug)]
enum StartResult {
    /// It serves the store as it was at this revision, and stores further writes.
    Serves(i64),
    /// It exits, during startup or while serving.
    Fails(End),
}

impl StartResult {
    #[track_caller]
    fn served_revision(self, what: &str) -> i64 {
        match self {
            Self::Serves(revision) => revision,
            Self::Fails(end) => panic!("{what}: {}", end.log()),
        }
    }

    #[track_caller]
    fn assert_fails_at(self, file: &str, what: &str) {
        let Self::Fails(end) = self else { panic!("{what}: {self:?}") };
        assert_names(&end, file, what);
    }
}

/// Corrupts a copy of the directory, and starts a server on it.
fn start_after(
    scratch: &Scratch,
    history: &WriteHistory,
    corrupt: impl FnOnce(&Path),
) -> StartResult {
    let dir = scratch.join("damaged");
    let _ = fs::remove_dir_all(&dir);
    copy_dir(&scratch.data(), &dir);
    corrupt(&dir);
    let launch = Launch::new(&dir);
    let server = match launch.run() {
        Outcome::Ended(end) => return StartResult::Fails(end),
        Outcome::Serving(server) => server,
    };
    let client = server.client();
    let Ok((revision, kvs)) = client.all() else { return StartResult::Fails(server.wait()) };
    let contents: Contents =
        kvs.into_iter().map(|kv| (kv.key, (kv.value, kv.mod_revision))).collect();
    assert_eq!(
        contents,
        history.contents_at(revision),
        "the store at revision {revision} is another"
    );
    let Ok(next) = client.put(b"after", b"damage") else {
        return StartResult::Fails(server.wait());
    };
    assert_eq!(next, revision + 1);
    server.kill();
    let server = launch.start();
    assert_eq!(server.client().get(b"after").expect("get"), Some(Bytes::from_static(b"damage")));
    assert_eq!(server.terminate().signal(), Some(15));
    StartResult::Serves(revision)
}

/// Checks that the exit code is 1 and that every error names the file.
fn assert_names(end: &End, file: &str, what: &str) {
    assert_eq!(end.code(), 1, "{what}");
    let errors = end.errors();
    assert!(!errors.is_empty(), "{what}: no error in\n{}", end.log());
    for error in errors {
        assert!(error.contains(file), "{what}: {error}");
    }
}

fn segment_name() -> &'static str {
    SEGMENT.rsplit('/').next().expect("a name")
}

fn open(path: PathBuf) -> File {
    OpenOptions::new().read(true).write(true).open(path).expect("open")
}

fn flip(path: PathBuf, offset: u64, bits: u8) {
    let file = open(path);
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).expect("read");
    file.write_all_at(&[byte[0] ^ bits], offset).expect("write");
}

/// The position of a record in a segment.
#[derive(Clone, Copy, Debug)]
struct Frame {
    start: u64,
    end: u64,
    padding: u64,
    is_entry: bool,
}

fn frames(segment: &Path) -> Vec<Frame> {
    let file = File::open(segment).expect("open");
    let mut frames = Vec::new();
    let mut start = 0;
    loop {
        let mut head = [0; 16];
        file.read_exact_at(&mut head, start).expect("read");
        let word = u64::from_le_bytes(head[..8].try_into().expect("eight"));
        if word == 0 {
            return frames;
        }
        let padding = if word >> 63 == 1 { word >> 56 & 7 } else { 0 };
        let end = start + 8 + (word & ((1 << 56) - 1)) + padding;
        frames.push(Frame { start, end, padding, is_entry: head[8..10] == [8, 2] });
        start = end;
    }
}

#[test]
fn a_truncated_wal_gives_the_writes_before_the_truncation() {
    let scratch = Scratch::new("log-cut");
    let history = fixture(&scratch, WAL_ONLY, 60, true);
    let frames = frames(&scratch.data().join(SEGMENT));
    let entries = frames.iter().filter(|frame| frame.is_entry).count();
    let bootstrap = entries - history.0.len();
    let complete_entries =
        |len: u64| frames.iter().filter(|frame| frame.is_entry && frame.end <= len).count();
    let mut lengths = vec![0, 1];
    for (number, frame) in frames.iter().enumerate() {
        let is_last = number + 4 > frames.len();
        if is_last || number < 12 || number % 16 == 0 {
            let middle = frame.start.midpoint(frame.end);
            lengths.extend([frame.start, frame.start + 3, middle, frame.end - 1, frame.end]);
        }
    }
    for len in lengths {
        let what = format!("cut at {len}");
        match start_after(&scratch, &history, |dir| {
            open(dir.join(SEGMENT)).set_len(len).expect("cut")
        }) {
            StartResult::Serves(revision) => {
                let expected = 1 + complete_entries(len).saturating_sub(bootstrap) as i64;
                assert_eq!(revision, expected, "{what}");
            }
            StartResult::Fails(end) => {
                assert_names(&end, "wal", &what);
                assert!(complete_entries(len) <= bootstrap, "{what}: {}", end.log());
            }
        }
    }
}

#[test]
fn a_truncated_wal_is_rejected_if_the_database_has_more() {
    let scratch = Scratch::new("log-behind");
    let history = fixture(&scratch, &[], 30, false);
    let frames = frames(&scratch.data().join(SEGMENT));
    let cut = frames[frames.len() - 10].start;
    match start_after(&scratch, &history, |dir| open(dir.join(SEGMENT)).set_len(cut).expect("cut"))
    {
        StartResult::Serves(revision) => assert_eq!(revision, history.revision()),
        StartResult::Fails(end) => {
            assert_eq!(end.code(), 1);
            assert!(!end.errors().is_empty());
        }
    }
}

#[test]
fn a_flipped_bit_in_the_wal_is_found() {
    let scratch = Scratch::new("log-flip");
    let history = fixture(&scratch, WAL_ONLY, 40, true);
    let frames = frames(&scratch.data().join(SEGMENT));
    let mut rejected = 0;
    for (number, frame) in frames.iter().enumerate() {
        let is_last = number + 3 > frames.len();
        if !is_last && number > 8 && number % 13 != 0 {
            continue;
        }
        let data_end = frame.end - frame.padding;
        let bit_flips = [
            (frame.start, 1),
            (frame.start, 0x40),
            (frame.start + 1, 1),
            (frame.start + 6, 1),
            (frame.start + 7, 1),
            (frame.start + 7, 0x80),
            (frame.start + 8, 1),
            (frame.start + 9, 2),
            (frame.start + 11, 0x10),
            (data_end.midpoint(frame.start + 8), 4),
            (data_end - 1, 1),
        ];
        for (offset, bits) in bit_flips {
            let what = format!("bits {bits:x} at {offset} in record {number} {frame:?}");
            match start_after(&scratch, &history, |dir| flip(dir.join(SEGMENT), offset, bits)) {
                StartResult::Serves(revision) => assert_eq!(revision, history.revision(), "{what}"),
                StartResult::Fails(end) => {
                    assert_names(&end, segment_name(), &what);
                    assert!(end.errors()[0].contains(" at position: "), "{what}: {}", end.log());
                    rejected += 1;
                }
            }
        }
    }
    assert!(rejected > 100, "{rejected} of {} records' damages were found", frames.len());
}

#[test]
fn a_sector_that_was_never_written_ends_the_wal() {
    let scratch = Scratch::new("log-torn");
    let history = fixture(&scratch, WAL_ONLY, 40, true);
    let frames = frames(&scratch.data().join(SEGMENT));
    let last_entry = frames.iter().rev().find(|frame| frame.is_entry).expect("an entry");
    // Zeros begin at the last sector boundary inside the last entry, or at the entry's start if it
    // crosses none.
    let from = last_entry.end.saturating_sub(1) / 512 * 512;
    let from = from.max(last_entry.start);
    let lost = frames.iter().filter(|frame| frame.is_entry && frame.end > from).count() as i64;
    let torn = start_after(&scratch, &history, |dir| {
        let zeros = vec![0; (64_000_000 - from).min(1 << 20) as usize];
        open(dir.join(SEGMENT)).write_all_at(&zeros, from).expect("write");
    });
    assert_eq!(torn.served_revision("a torn entry"), history.revision() - lost);
}

#[test]
fn one_meta_page_is_enough_and_two_bad_ones_are_rejected() {
    let scratch = Scratch::new("db-meta");
    let history = fixture(&scratch, &["--backend-batch-limit=5"], 30, false);
    let corrupt = |pages: &'static [u64], offset: u64| {
        let scratch = &scratch;
        let history = &history;
        start_after(scratch, history, move |dir| {
            pages.iter().for_each(|page| flip(dir.join(DB), page * PAGE + offset, 0x10));
        })
    };
    // The flags in the page's header, then the meta page's magic number, root page, transaction ID
    // and checksum.
    for offset in [8, 16, 32, 16 + 48, 16 + 56] {
        for page in [&[0][..], &[1]] {
            let what = format!("page {page:?} offset {offset}");
            assert_eq!(corrupt(page, offset).served_revision(&what), history.revision());
        }
    }
    for offset in [16, 32, 16 + 48, 16 + 56] {
        corrupt(&[0, 1], offset).assert_fails_at(DB, "both meta pages");
    }
}

#[test]
fn a_truncated_database_is_rebuilt_or_rejected() {
    let scratch = Scratch::new("db-cut");
    let history = fixture(&scratch, &["--backend-batch-limit=5"], 60, false);
    for len in [0, 1, 100, PAGE, 2 * PAGE, 3 * PAGE, 4 * PAGE + 100, 8 * PAGE] {
        let what = format!("cut at {len}");
        match start_after(&scratch, &history, |dir| open(dir.join(DB)).set_len(len).expect("cut")) {
            // The WAL goes back to the cluster's bootstrap, so it contains everything.
            StartResult::Serves(revision) => assert_eq!(revision, history.revision(), "{what}"),
            StartResult::Fails(end) => assert_names(&end, DB, &what),
        }
    }
}

/// bbolt's pages have no checksums, so corruption inside a value is not noticed. Any corruption
/// that is noticed must make the member exit cleanly.
#[test]
fn a_corrupted_page_of_the_database_never_crashes_the_member() {
    let scratch = Scratch::new("db-page");
    fixture(&scratch, &["--backend-batch-limit=5"], 60, false);
    let pages = {
        let db = File::open(scratch.data().join(DB)).expect("open");
        let mut page = vec![0; PAGE as usize];
        let is_used = |number: &u64| {
            db.read_exact_at(&mut page, number * PAGE).expect("read");
            page.iter().any(|&byte| byte != 0)
        };
        (2..100).filter(is_used).collect::<Vec<u64>>()
    };
    let dir = scratch.join("damaged");
    let mut rejected = 0;
    let mut step = 0_u64;
    for &page in &pages {
        for region in 0..6 {
            // The page header, the element table, and an element's data.
            step = step.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(page + 1);
            let offset = match region {
                0 => 8,
                1 => 10,
                2 => 12,
                3 => 16 + step % 64,
                4 => 16 + (step >> 32) % 300,
                _ => (step >> 20) % PAGE,
            };
            let _ = fs::remove_dir_all(&dir);
            copy_dir(&scratch.data(), &dir);
            flip(dir.join(DB), page * PAGE + offset, 1 << (step >> 60 & 7));
            let what = format!("page {page} offset {offset}");
            match Launch::new(&dir).run() {
                Outcome::Ended(end) => {
                    assert_names(&end, DB, &what);
                    rejected += 1;
                }
                Outcome::Serving(server) => {
                    let client = server.client();
                    let serves = client.all().is_ok() && client.put(b"after", b"damage").is_ok();
                    // A graceful stop waits for a second or two for a client that does not read.
                    drop(client);
                    if serves {
                        let end = server.terminate();
                        if end.signal() != Some(15) {
                            assert_names(&end, DB, &what);
                        }
                    } else {
                        assert_names(&server.wait(), DB, &what);
                    }
                }
            }
        }
    }
    assert!(rejected > 0, "no damage was seen in {} pages", pages.len());
}

/// Makes a data directory with several snapshot files.
fn with_snapshots(scratch: &Scratch) -> (WriteHistory, Vec<String>) {
    let flags = ["--snapshot-count=10", "--snapshot-catchup-entries=2", "--backend-batch-limit=5"];
    let server = Launch::new(&scratch.data()).flags(&flags).start();
    let client = server.client();
    let mut history = WriteHistory(Vec::new());
    // The speed of the disk decides how many writes there are between two snapshots.
    while snapshots(scratch).len() < 3 {
        let writes = history.0.len() + 15;
        assert!(writes < 3_000, "{:?}", snapshots(scratch));
        history.extend(&client, writes, 30);
    }
    drop(client);
    server.terminate();
    let snaps = snapshots(scratch);
    (history, snaps)
}

/// The names of the snapshot files, the newest last.
fn snapshots(scratch: &Scratch) -> Vec<String> {
    let mut snaps = OsDisk.list(&scratch.data().join("member/snap")).expect("list");
    snaps.retain(|name| name.ends_with(".snap"));
    snaps
}

/// Snapshot files are written for releases that read them. This one starts from the snapshot's
/// record in the WAL.
#[test]
fn corrupted_or_missing_snapshot_files_do_not_matter() {
    let scratch = Scratch::new("snap");
    let (history, snaps) = with_snapshots(&scratch);
    let newest = snaps.last().expect("a snapshot");
    let path = |dir: &Path, name: &str| dir.join("member/snap").join(name);
    let serves = |corrupt: &dyn Fn(&Path)| {
        let result = start_after(&scratch, &history, corrupt);
        assert_eq!(result.served_revision("snapshot files"), history.revision());
    };
    for offset in [0, 2, 5, 9, 20] {
        serves(&|dir| flip(path(dir, newest), offset, 4));
    }
    for len in [0, 1, 10] {
        serves(&|dir| open(path(dir, newest)).set_len(len).expect("cut"));
    }
    serves(&|dir| fs::remove_file(path(dir, newest)).expect("remove"));
    serves(&|dir| {
        snaps.iter().for_each(|name| fs::remove_file(path(dir, name)).expect("remove"));
    });
}

#[test]
fn missing_files_are_rebuilt_or_rejected() {
    let scratch = Scratch::new("missing");
    let (history, _) = with_snapshots(&scratch);
    let wal_dir = |dir: &Path| dir.join("member/wal");
    // The data of a snapshot is only in the database.
    match start_after(&scratch, &history, |dir| fs::remove_file(dir.join(DB)).expect("remove")) {
        StartResult::Serves(revision) => assert_eq!(revision, history.revision()),
        StartResult::Fails(end) => assert_names(&end, "db", "no database"),
    }
    start_after(&scratch, &history, |dir| fs::remove_dir_all(wal_dir(dir)).expect("remove"))
        .assert_fails_at("wal", "no log");
    start_after(&scratch, &history, |dir| fs::remove_file(dir.join(SEGMENT)).expect("remove"))
        .assert_fails_at("wal", "no segment");
    for name in [SEGMENT, DB] {
        let replaced = start_after(&scratch, &history, |dir| {
            fs::remove_file(dir.join(name)).expect("remove");
            fs::create_dir(dir.join(name)).expect("create");
        });
        replaced.assert_fails_at(name.rsplit('/').next().expect("a name"), "a directory");
    }
    let with_others = start_after(&scratch, &history, |dir| {
        for name in ["member/wal/notes.txt", "member/wal/0.tmp", "member/snap/tmp123", "README"] {
            fs::write(dir.join(name), "x").expect("write");
        }
    });
    assert_eq!(with_others.served_revision("other files"), history.revision());
}

/// Whether strace is available to make system calls fail. Otherwise the test is skipped.
pub(crate) fn has_strace() -> bool {
    let is_available = works(Command::new("strace").args(["-e", "trace=none", "true"]));
    if !is_available {
        testkit::skip("no strace, so that no system call can be made to fail");
    }
    is_available
}

#[test]
fn a_failing_disk_ends_the_member_and_loses_nothing() {
    if !has_strace() {
        return;
    }
    for (call, error) in [
        ("fdatasync", "EIO"),
        ("fdatasync", "ENOSPC"),
        ("pwrite64", "EIO"),
        ("pwrite64", "ENOSPC"),
        ("fsync", "EIO"),
        ("fallocate", "EIO"),
    ] {
        for when in [1, 4, 15, 30] {
            fail(call, error, when);
        }
    }
}

/// Makes the n-th invocation of a system call fail while a client writes.
fn fail(call: &str, error: &str, when: usize) {
    let scratch = Scratch::new("strace");
    let trace = scratch.join("trace");
    let inject = format!("--inject={call}:error={error}:when={when}");
    let launch = Launch::new(&scratch.data()).flags(&["--snapshot-count=10"]).under(&[
        "strace",
        "-D",
        "-f",
        "-qq",
        "-e",
        &format!("trace={call}"),
        &inject,
        "-o",
        trace.to_str().expect("UTF-8"),
    ]);
    let what = format!("{call} {when} {error}");
    let read_trace = || fs::read_to_string(&trace).expect("read");
    let mut acknowledged = 0;
    let mut is_killed = false;
    let end = match launch.run() {
        Outcome::Ended(end) => end,
        Outcome::Serving(server) => {
            let client = server.client();
            while acknowledged < 60
                && client.put(b"count", (acknowledged + 1).to_string().as_bytes()).is_ok()
            {
                acknowledged += 1;
            }
            // A background thread may meet the fault at any time. The member must end by itself if
            // that was before now, and may lack the time for it otherwise.
            is_killed = acknowledged == 60 && !read_trace().contains("(INJECTED)");
            if is_killed { server.kill() } else { server.wait() }
        }
    };
    let trace = read_trace();
    let failed = trace.lines().position(|line| line.contains("(INJECTED)"));
    if let Some(failed) = failed
        && !is_killed
    {
        // A failed fsync must not be tried again, and nothing may be acknowledged after it.
        assert_eq!(end.code(), 1, "{what}");
        assert!(end.log().contains("\"level\":\"fatal\""), "{what}: {}", end.log());
        let is_named = end.errors().iter().all(|error| error.contains("data/member"));
        assert!(is_named, "{what}: {}", end.log());
        let descriptor = |line: &str| {
            let after = line.split_once(&format!("{call}("))?.1;
            after.split([')', ',', ' ']).next().map(str::to_owned)
        };
        let line = trace.lines().nth(failed).expect("found above");
        if call == "fdatasync"
            && let Some(file) = descriptor(line)
        {
            let again = trace
                .lines()
                .skip(failed + 1)
                .any(|line| descriptor(line).is_some_and(|other| other == file));
            assert!(!again, "{what}: synced again\n{trace}");
        }
    }
    let server = Launch::new(&scratch.data()).start();
    let value = server.client().get(b"count").expect("get");
    let stored_count: usize =
        value.map_or(0, |value| String::from_utf8_lossy(&value).parse().expect("a number"));
    assert!(
        stored_count == acknowledged || stored_count == acknowledged + 1,
        "{what}: {stored_count} {acknowledged}"
    );
    server.terminate();
}
