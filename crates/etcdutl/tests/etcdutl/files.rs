//! Tests of the `etcdutl` binary on corrupted, foreign and locked files. `conformance/utl.txt` has
//! the ordinary cases.

mod hosts;
mod inspection;
mod logs;
mod metrics;
mod newer_release;
mod page_size;
mod repair;
mod set_aside;
mod verify;
mod verify_contents;
mod version;

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::process::Command;

use api::etcdserverpb::{AlarmType, DowngradeVersionTestRequest, InternalRaftRequest};
use backend::{Backend, Bucket, Committer};
use cluster::Version;
use platform::OsDisk;
use prost::Message as _;
use sha2::{Digest, Sha256};
use testkit::process::output_of;
use testkit::{Process, Scratch, must};

const DB: &str = "data/member/snap/db";
/// The flag that restores one of two members.
const PAIR: &str = "--initial-cluster=default=http://localhost:2380,other=http://127.0.0.1:1";
const PAGE_BYTES: usize = 4096;
/// Each command that opens [`DB`].
const COMMANDS: [&str; 5] = [
    "snapshot status data/member/snap/db",
    "hashkv data/member/snap/db",
    "snapshot restore data/member/snap/db --skip-hash-check --data-dir new",
    "defrag --data-dir data",
    "migrate --data-dir data --target-version 3.6",
];

/// A directory with `backup.db`, which has 100 keys at revisions 2 to 101, and with `data`, which
/// is restored from it.
struct TestDir(Scratch);

impl TestDir {
    fn new(name: &str) -> Self {
        let test_dir = Self(Scratch::new(name));
        test_dir.change("backup.db", |backend| {
            let (mut store, _) = mvcc::Store::restore(backend).expect("a store");
            for number in 0..100 {
                let mut txn = store.begin(backend, false);
                txn.put(format!("key {number:02}").as_bytes(), &[b'v'; 200], 0, false)
                    .expect("put");
                assert!(txn.finish().is_some());
            }
            cluster::save_storage_version(Some(Version::STORAGE_MAX), backend);
        });
        let database = test_dir.read("backup.db");
        test_dir.write("backup.db", &[&database[..], &Sha256::digest(&database)].concat());
        test_dir.succeeds("snapshot restore backup.db --data-dir data --bump-revision=0");
        test_dir
    }

    fn open(&self, file: &str) -> (Backend, Committer<OsDisk>) {
        let options = backend::Options { alloc_bytes: 0, ..backend::Options::default() };
        Backend::open(OsDisk, &self.0.join(file), options).expect("a database")
    }

    fn change(&self, file: &str, change: impl FnOnce(&mut Backend)) {
        let (mut backend, mut committer) = self.open(file);
        change(&mut backend);
        committer.commit(backend.freeze().expect("changes")).expect("commit");
    }

    /// Appends an entry that the database lacks, and that the WAL does not show as committed.
    fn append_to_wal(&self, request: &InternalRaftRequest) {
        let wal_dir = self.0.join("data/member/wal");
        let snapshot =
            wal::valid_snapshots(&OsDisk, &wal_dir).expect("a log").pop().expect("a snapshot");
        let (mut log, replay) =
            wal::Wal::open(OsDisk, &wal_dir, &snapshot, wal::Options::default()).expect("a log");
        let data = request.encode_to_vec().into();
        let index = snapshot.index + 1;
        let entry = raft::Entry { term: 1, index, data, ..raft::Entry::default() };
        log.save(&replay.hard_state, &[entry], true).expect("save");
        log.close().expect("close");
    }

    fn read(&self, file: &str) -> Vec<u8> {
        fs::read(self.0.join(file)).expect("read")
    }

    fn write(&self, file: &str, bytes: &[u8]) {
        fs::write(self.0.join(file), bytes).expect("write");
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_etcdutl"));
        command.current_dir(self.0.path()).args(line.split(' '));
        command
    }

    /// The exit code, and all output.
    fn run(&self, line: &str) -> (i32, String) {
        let output = output_of(&mut self.command(line));
        (
            output.code,
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
        )
    }

    fn succeeds(&self, line: &str) -> String {
        let (code, text) = self.run(line);
        assert_eq!(code, 0, "{line}: {text}");
        text
    }

    /// Checks that a command fails for this reason, changes no database, and leaves no new member.
    fn fails_with(&self, line: &str, reason: &str) -> String {
        let before = self.read(DB);
        let (code, text) = self.run(line);
        assert!(matches!(code, 1 | 128) && text.contains(reason), "{line}: {code} {text}");
        assert!(self.read(DB) == before && !self.0.join("new/member").exists(), "{line}");
        text
    }
}

fn position(bytes: &[u8], part: &[u8]) -> usize {
    bytes.windows(part.len()).position(|window| window == part).expect("the part")
}

#[test]
fn a_database_in_use_is_rejected() {
    let test_dir = TestDir::new("in-use");
    let _member = test_dir.open(DB);
    for command in COMMANDS {
        test_dir.fails_with(&format!("{command} --timeout 1ms"), "the database is in use");
    }
    test_dir.fails_with("snapshot restore backup.db --data-dir data", "not empty");
}

/// While etcd replaces its database, it holds only the WAL.
#[test]
fn no_command_changes_a_member_whose_wal_is_in_use() {
    let test_dir = TestDir::new("wal-in-use");
    let copy = "data/member/snap/db.tmp.1";
    test_dir.write(copy, b"its new database");
    let _member = wal::lock(&OsDisk, &test_dir.0.join("data/member/wal")).expect("a lock");
    let set_aside = "snapshot restore backup.db --set-aside --data-dir data";
    for command in [COMMANDS[3], COMMANDS[4], set_aside, "backup repair store --data-dir data"] {
        test_dir.fails_with(&format!("{command} --timeout 1ms"), "the database is in use");
        assert!(test_dir.0.join(copy).exists(), "{command}");
    }
    test_dir.succeeds(COMMANDS[0]);
    test_dir.succeeds("dump-logs data");
    test_dir.write(DB, b"damaged");
    test_dir.fails_with(&format!("{set_aside} --timeout 1ms"), "the database is in use");
}

#[test]
fn a_long_wait_is_reported_and_ends_with_the_lock() {
    let test_dir = TestDir::new("wait");
    let member = test_dir.open(DB);
    let mut defrag = test_dir.command("defrag --data-dir data --timeout 0");
    let mut defrag = must(Process::spawn(&mut defrag));
    let report = "waiting for the lock of the database\t{\"elapsed\"";
    assert!(must(defrag.read_until(report, |line| line.contains(report))).is_some());
    drop(member);
    let end = must(defrag.finish());
    assert!(
        end.status.success() && end.log().contains("finished defragmenting directory"),
        "{end:?}"
    );
}

#[test]
#[cfg(debug_assertions)]
fn the_code_for_windows_restores_and_defragments_the_same_data() {
    let test_dir = TestDir::new("portable");
    let run = |line: &str| {
        let output = output_of(test_dir.command(line).env("QUORATE_PORTABLE", "1"));
        (output.code == 0, String::from_utf8_lossy(&output.stdout).into_owned())
    };
    assert!(run("snapshot restore backup.db --data-dir new --bump-revision=0").0);
    let file = "new/member/snap/db";
    let snap = test_dir.0.join("new/member/snap");
    let inode = || fs::metadata(test_dir.0.join(file)).expect("the database").ino();
    let old = inode();
    let member = test_dir.open(file);
    assert!(!run("defrag --data-dir new --timeout 1ms").0);
    drop(member);
    test_dir.write("new/member/snap/db.tmp.0", b"left by a crash");
    assert!(run("defrag --data-dir new").0);
    assert_ne!(inode(), old);
    assert!(!snap.join("db.tmp.0").exists());
    assert_eq!(run(&format!("hashkv {file}")), (true, test_dir.succeeds(&format!("hashkv {DB}"))));
}

#[test]
fn readers_share_a_backup_and_leave_it_unchanged() {
    let test_dir = TestDir::new("readers");
    let before = test_dir.read("backup.db");
    let _reader = bolt::open_read_only(&OsDisk, &test_dir.0.join("backup.db")).expect("open");
    assert!(test_dir.succeeds("snapshot status backup.db").contains(", 101, 100, "));
    assert!(test_dir.succeeds("hashkv backup.db").contains(", 101, -1"));
    test_dir.succeeds("snapshot restore backup.db --data-dir new");
    assert!(test_dir.read("backup.db") == before);
}

#[test]
fn truncated_and_foreign_files_are_rejected() {
    let test_dir = TestDir::new("foreign");
    let backup = test_dir.read("backup.db");
    drop(test_dir.open("other.db"));
    let unreadable =
        [&[][..], b"\x1f\x8b not a database", &[0; 4 * PAGE_BYTES], &backup[..3 * PAGE_BYTES]];
    let other = test_dir.read("other.db");
    let files = unreadable.map(|bytes| (bytes, "The file does not open"));
    for (bytes, reason) in files.into_iter().chain([(&other[..], "not a database of etcd")]) {
        test_dir.write(DB, bytes);
        for command in COMMANDS {
            test_dir.fails_with(command, reason);
        }
    }
    test_dir.fails_with("snapshot status data", "is not a regular file");
}

#[test]
fn a_backup_of_a_newer_release_is_not_restored() {
    let test_dir = TestDir::new("newer");
    test_dir.succeeds("migrate --data-dir data --target-version 3.8 --force");
    test_dir.fails_with(COMMANDS[2], "version \"3.8.0\" is not supported");
}

#[test]
fn a_changed_value_is_restored_only_on_request() {
    let test_dir = TestDir::new("hash");
    let mut backup = test_dir.read("backup.db");
    let at = position(&backup, b"vvvv");
    backup[at] = b'w';
    test_dir.write("backup.db", &backup);
    let text = test_dir.fails_with("snapshot restore backup.db --data-dir new", "expected sha256");
    assert!(text.contains("All rows can be read"), "{text}");
    test_dir.succeeds("snapshot restore backup.db --data-dir new --skip-hash-check");
}

#[test]
fn commands_that_read_a_snapshot_report_a_wrong_hash() {
    let test_dir = TestDir::new("wrong-hash");
    let intact = test_dir.read("backup.db");
    let flipped = |at: usize| {
        let mut bytes = intact.clone();
        bytes[at] ^= 1;
        bytes
    };
    let last = intact.len() - 1;
    for bytes in [
        flipped(position(&intact, b"vvvv")),
        flipped(last),
        intact[..last].to_vec(),
        [&intact[..], b"\n"].concat(),
    ] {
        test_dir.write("bad.db", &bytes);
        for command in ["verify", "snapshot status", "hashkv", "bbolt check"] {
            let line = format!("{command} bad.db");
            test_dir.fails_with(&line, "the hash at the end of bad.db is wrong");
        }
        assert!(test_dir.succeeds("dump-db list-bucket bad.db").contains("snapshot is wrong"));
    }
    assert!(test_dir.succeeds("bbolt compact bad.db -o copy.db").contains("snapshot is wrong"));
    test_dir.write("bare.db", &intact[..intact.len() - 32]);
    for line in ["verify bare.db", "snapshot status bare.db"] {
        assert!(test_dir.succeeds(line).contains("needs --skip-hash-check"), "{line}");
    }
    test_dir.write(DB, &[test_dir.read(DB), vec![0; 32]].concat());
    test_dir.succeeds("verify data");
}

#[test]
fn a_restore_warns_of_the_alarm_nospace_in_its_backup() {
    let test_dir = TestDir::new("restored-alarm");
    test_dir.change(DB, |backend| {
        cluster::Alarms::default().activate(7, AlarmType::Nospace.into(), backend);
    });
    assert!(test_dir.succeeds(COMMANDS[2]).contains("contains the alarm NOSPACE"));
}

#[test]
fn the_records_on_both_sides_of_a_corrupted_page_are_counted() {
    let test_dir = TestDir::new("damage");
    let mut bytes = test_dir.read("backup.db");
    let page_of =
        |number: usize| position(&bytes, format!("key {number:02}").as_bytes()) / PAGE_BYTES;
    let page = page_of(50);
    let lost: Vec<usize> = (0..100).filter(|number| page_of(*number) == page).collect();
    bytes[page * PAGE_BYTES..][..PAGE_BYTES].fill(0);
    test_dir.write(DB, &bytes);
    let before = lost[0];
    let after = 100 - lost[0] - lost.len();
    let until = 1 + before;
    let since = 102 - after;
    let keys = format!(
        "key: the first {before} rows (up to revision {until}) and the last {after} rows (from revision {since})"
    );
    for command in COMMANDS {
        assert!(test_dir.fails_with(command, &keys).contains("meta: all 1 rows"));
    }
}

#[test]
fn no_corruption_makes_a_command_crash() {
    let test_dir = TestDir::new("noise");
    let intact = test_dir.read("backup.db");
    let mut random = fastrand::Rng::with_seed(1);
    for round in 0..60 {
        let mut bytes = intact.clone();
        for _ in 0..3 {
            // The start of a page has its header, and the positions and lengths of its elements.
            let span = if random.bool() { 32 } else { 400 };
            bytes[random.usize(..intact.len() / PAGE_BYTES) * PAGE_BYTES + random.usize(..span)] =
                random.u8(..);
        }
        test_dir.write(DB, &bytes);
        for command in COMMANDS {
            let (code, text) = test_dir.run(command);
            assert!(matches!(code, 0 | 1), "round {round}: {command}: {code} {text}");
        }
        let _ = fs::remove_dir_all(test_dir.0.join("new"));
    }
}

#[test]
fn a_failed_restore_can_be_repeated() {
    let test_dir = TestDir::new("again");
    let restore = "snapshot restore backup.db --data-dir new --wal-dir log";
    test_dir.fails_with(
        &format!("{restore} --mark-compacted --bump-revision {}", u64::MAX),
        "too large",
    );
    test_dir.fails_with(&format!("{restore} --wal-dir backup.db/log"), "mkdir");
    test_dir.succeeds(restore);
}

#[test]
fn a_restore_bumps_and_compacts_unless_it_is_told_to_keep_the_history() {
    let test_dir = TestDir::new("default-bump");
    let bumped = format!(", {0}, {0}", 101 + mvcc::DEFAULT_BUMP);
    for (number, (flags, revisions)) in [
        ("", bumped.as_str()),
        (" --mark-compacted", &bumped),
        (" --bump-revision 9", ", 110, 110"),
        (" --bump-revision=0", ", 101, -1"),
    ]
    .into_iter()
    .enumerate()
    {
        test_dir.succeeds(&format!("snapshot restore backup.db {PAIR} --data-dir {number}{flags}"));
        let hash = test_dir.succeeds(&format!("hashkv {number}/member/snap/db"));
        assert!(hash.contains(revisions), "{flags}: {hash}");
    }
    for flags in ["--mark-compacted=false", "--bump-revision=0 --mark-compacted"] {
        let line = format!("snapshot restore backup.db --data-dir new {flags}");
        test_dir.fails_with(&line, "Omit --mark-compacted");
    }
}

#[test]
fn each_restore_of_a_single_member_gets_later_revisions() {
    let test_dir = TestDir::new("clock-bump");
    let revision_after = |source: &str, dir: &str| {
        test_dir.succeeds(&format!("snapshot restore {source} --data-dir {dir}"));
        let (backend, _) = test_dir.open(&format!("{dir}/member/snap/db"));
        mvcc::stored_revision(&backend.reader()).expect("a revision")
    };
    let restored = "first/member/snap/db --skip-hash-check";
    let revisions = [
        revision_after("backup.db", "first"),
        revision_after("backup.db", "second"),
        revision_after(restored, "third"),
        revision_after(restored, "fourth"),
        revision_after("backup.db", "fifth"),
        1 << 53,
    ];
    assert!(revisions.is_sorted_by(|earlier, later| earlier < later), "{revisions:?}");
}

#[test]
fn only_members_with_the_same_data_get_the_same_cluster_id() {
    let test_dir = TestDir::new("cluster-id");
    let ids = |dir: &str, source: &str| {
        test_dir.succeeds(&format!("snapshot restore {PAIR} {source} --data-dir {dir}"));
        let wal_dir = test_dir.0.join(dir).join("member/wal");
        wal::read_until_damage(&OsDisk, &wal_dir, 0).expect("a log").0.metadata
    };
    let first = ids("first", "backup.db");
    assert_eq!(ids("copy", &format!("{DB} --skip-hash-check")), first);
    let unbumped = ids("unbumped", "backup.db --bump-revision=0");
    assert_ne!(unbumped.cluster_id, first.cluster_id);
    let single = ids(
        "single",
        "backup.db --bump-revision=0 --initial-cluster=default=http://localhost:2380",
    );
    assert_ne!(single.cluster_id, cluster::cluster_id([single.node_id]));
}

#[test]
fn a_bump_starts_at_the_compact_revision_if_no_record_has_it() {
    let test_dir = TestDir::new("bump");
    let compact_key = mvcc::Rev::first_of(500).to_key().to_vec();
    test_dir.change(DB, |backend| {
        backend.put(Bucket::Meta, mvcc::SCHEDULED_COMPACT_KEY, compact_key.into())
    });
    test_dir
        .succeeds(&format!("{} --bump-revision 1000000000000000 --mark-compacted", COMMANDS[2]));
    assert!(
        test_dir
            .succeeds("hashkv new/member/snap/db")
            .contains(", 1000000000000500, 1000000000000500")
    );
}

#[test]
fn newer_entries_in_the_wal_prevent_a_migration() {
    let test_dir = TestDir::new("entries");
    let downgrade_version_test = Some(DowngradeVersionTestRequest { ver: "3.7.0".to_owned() });
    test_dir.append_to_wal(&InternalRaftRequest { downgrade_version_test, ..Default::default() });
    test_dir.fails_with(COMMANDS[4], "WAL contains newer entries");
    test_dir.succeeds(&format!("{} --force", COMMANDS[4]));
    assert!(test_dir.succeeds(COMMANDS[0]).contains(", 3.6.0"));
}

#[test]
fn a_defragmentation_keeps_the_owner_of_the_database() {
    let test_dir = TestDir::new("owner");
    if chown(test_dir.0.join(DB), Some(1234), Some(5678)).is_err() {
        return testkit::skip("only root can give a file to another user");
    }
    test_dir.succeeds(COMMANDS[3]);
    let file = fs::metadata(test_dir.0.join(DB)).expect("the database");
    assert_eq!((file.uid(), file.gid(), file.mode() & 0o777), (1234, 5678, 0o600));
}

#[test]
fn a_restore_applies_the_wal_beside_a_database_or_says_what_it_lacks() {
    let test_dir = TestDir::new("unapplied");
    let restore = |file: &str, target: &str| {
        let flags = "--skip-hash-check --bump-revision=0";
        test_dir.succeeds(&format!("snapshot restore {file} {flags} --data-dir {target}"));
        test_dir.succeeds(&format!("snapshot status {target}/member/snap/db"))
    };
    let put = api::etcdserverpb::PutRequest { key: "late".into(), ..Default::default() };
    test_dir.append_to_wal(&InternalRaftRequest { put: Some(put), ..Default::default() });
    let before = test_dir.read(DB);
    assert!(restore(DB, "complete").contains(", 102, 101, "));
    assert!(test_dir.read(DB) == before);
    let [member, renamed] = ["data/member", "renamed"].map(|dir| test_dir.0.join(dir));
    fs::rename(&member, &renamed).expect("renamed");
    assert!(restore("renamed/snap/db", "moved").contains(", 102, 101, "));
    fs::create_dir(test_dir.0.join("alone")).expect("a folder");
    test_dir.write("alone/db", &before);
    let lone = "snapshot restore alone/db --skip-hash-check --data-dir lone";
    assert!(test_dir.succeeds(lone).contains("no WAL is beside this database"));
    for (number, copy) in ["renamed/db", "renamed/wal/db"].into_iter().enumerate() {
        test_dir.write(copy, &before);
        assert!(restore(copy, &format!("flat{number}")).contains(", 102, 101, "), "{copy}");
        fs::remove_file(test_dir.0.join(copy)).expect("removed");
    }
    fs::rename(&renamed, &member).expect("renamed");
    test_dir.write("data/member/snap/db.bak", &before);
    assert!(restore("data/member/snap/db.bak", "other-name").contains(", 102, 101, "));
    // A snapshot is complete, wherever it is.
    test_dir.write("data/member/snap/backup.db", &test_dir.read("backup.db"));
    assert!(restore("data/member/snap/backup.db", "snapshot").contains(", 101, 100, "));

    let segment = "data/member/wal/0000000000000000-0000000000000000.wal";
    test_dir.write(segment, &[0x7f; 1 << 12]);
    let text = test_dir.succeeds(COMMANDS[2]);
    assert!(
        text.contains("all writes up to revision 101, and it cannot be known whether"),
        "{text}"
    );
}

#[test]
fn a_database_whose_recorded_wal_is_elsewhere_is_restored_only_with_it() {
    let test_dir = TestDir::new("separate-wal");
    let put = api::etcdserverpb::PutRequest { key: "late".into(), ..Default::default() };
    test_dir.append_to_wal(&InternalRaftRequest { put: Some(put), ..Default::default() });
    let [default, separate] = ["data/member/wal", "log"].map(|dir| test_dir.0.join(dir));
    fs::rename(&default, &separate).expect("moved");
    let record = |wal_dir: &str| {
        let journal = format!("sound\ncluster 1 attempts 0\n[]\n{{\"wal_dir\":\"{wal_dir}\"}}\n");
        test_dir.write("data/member/self-heal", journal.as_bytes());
    };
    let succeeds_without_wal = || {
        assert!(test_dir.succeeds(COMMANDS[2]).contains("no WAL is beside this database"));
        fs::remove_dir_all(test_dir.0.join("new")).expect("removed");
    };
    succeeds_without_wal();
    record("member/wal");
    succeeds_without_wal();
    record("/mnt/log");
    test_dir.fails_with(COMMANDS[2], "--wal-dir /mnt/log");
    test_dir.fails_with(COMMANDS[2], "`ln -sT WAL-DIR data/member/wal`");
    // This is a volume that is not mounted.
    fs::create_dir(&default).expect("a folder");
    test_dir.fails_with(COMMANDS[2], "restore the copy");
    fs::remove_dir(&default).expect("removed");
    std::os::unix::fs::symlink(&separate, &default).expect("a link");
    test_dir.succeeds(&format!("{} --bump-revision=0", COMMANDS[2]));
    assert!(test_dir.succeeds("snapshot status new/member/snap/db").contains(", 102, 101, "));
}

#[test]
fn a_command_that_leaves_a_part_of_its_job_undone_fails() {
    let test_dir = TestDir::new("undone");
    for (line, reason) in [
        ("--write-out defrag", "needs a subcommand"),
        ("defrag --data-dir data other", "accepts 0 arg(s)"),
        ("migrate --data-dir data --target-version 3.8 --force no", "accepts 0 arg(s)"),
        ("bbolt page backup.db 1 100000", "not all of these pages"),
        ("dump-logs data --entry-type IRRPut,Delete", "unknown entry-type \"Delete\""),
    ] {
        test_dir.fails_with(line, reason);
    }
    assert!(test_dir.succeeds("snapshot").contains("Usage:"));
    let migrate = "migrate --data-dir data --target-version 3.8 --force";
    test_dir.fails_with(&format!("{migrate} false"), "3.8");
    test_dir.succeeds(&format!("{migrate} true"));
}

#[test]
fn a_restore_over_old_data_names_the_directory() {
    let test_dir = TestDir::new("old-data");
    let warning = r#""data" may hold data, such as "data/member";"#;
    let text = test_dir.fails_with("snapshot restore backup.db --data-dir data", "not empty");
    assert!(text.replace('\\', "").contains(warning), "{text}");
    assert!(test_dir.succeeds("snapshot restore --help").contains("--set-aside"));
}
