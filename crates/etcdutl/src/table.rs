//! The commands and flags, with etcd's names, defaults and help texts.

mod backup;
mod inspection;

use cobra::{Arguments, Command, Flag, Input, Kind, Program};

use crate::command::{self, Action, defrag, inspect, migrate, restore};
use crate::failure::Result;

pub(crate) const PROGRAM: Program<Action> = Program {
    hides_descriptions: true,
    ..Program::new(
        Command::parent("etcdutl", "An administrative command line tool for etcd3.", COMMANDS)
            .persistent(GLOBAL),
    )
};

/// DIFF(etcd): the upstream tool ignores a second directory.
const NO_ARGUMENTS: Arguments = Arguments::Exactly(0);

const fn leaf(
    usage: &'static str,
    short: &'static str,
    run: fn(&Input) -> Result,
) -> Command<Action> {
    Command::new(usage, short, Action::Unbuffered(run))
}

#[rustfmt::skip]
const COMMANDS: &[Command<Action>] = &[
    leaf("defrag", "Defragments the storage of the etcd", defrag::run).flags(DEFRAG).arguments(NO_ARGUMENTS),
    Command::parent("snapshot <subcommand>", "Manages etcd node snapshots", &[
        leaf("restore <filename> --data-dir {output dir} [options]", "Restores an etcd member snapshot to an etcd directory", restore::run).flags(RESTORE),
        leaf("status <filename>", "Gets backend snapshot status of a given file", inspect::status),
    ]).moved(&[("save", "etcdctl snapshot save")]),
    Command {
        arguments: Arguments::One,
        ..leaf("hashkv <filename>", "Prints the KV history hash of a given file", inspect::hash_kv).flags(HASH_KV)
    },
    leaf("version", "Prints the version of etcdutl", command::version),
    Command::completion(Action::Unbuffered(command::completion)),
    leaf("migrate", "Migrates schema of etcd data dir files to make them compatible with different etcd version", migrate::run).flags(MIGRATE).arguments(NO_ARGUMENTS),
    // DIFF(etcd): etcd has no point-in-time backups.
    backup::BACKUP.extra(),
    // DIFF(etcd): etcd's pages have no checksums.
    inspection::VERIFY.extra(),
    // DIFF(etcd): these are separate binaries in etcd.
    inspection::BBOLT.extra(),
    inspection::DUMP_DB.extra(),
    Command { extra: true, single_dash: true, ..inspection::DUMP_LOGS },
    Command { extra: true, single_dash: true, ..inspection::DUMP_METRICS },
];

#[rustfmt::skip]
const GLOBAL: &[Flag] = &[
    Flag::new("timeout", Kind::Duration, "10s", "time to wait to obtain a file lock on db file, 0 to block indefinitely"),
    Flag::new("write-out", Kind::Text, "simple", "set the output format (fields, json, protobuf, simple, table)")
        .short('w').choices(&["fields", "json", "protobuf", "simple", "table"]),
];

#[rustfmt::skip]
const DEFRAG: &[Flag] = &[
    Flag::directory("data-dir", "Required. Defragments a data directory not in use by etcd.").required(),
];

const HASH_KV: &[Flag] =
    &[Flag::new("rev", Kind::Int, "0", "maximum revision to hash (default: latest revision)")];

#[rustfmt::skip]
const MIGRATE: &[Flag] = &[
    Flag::directory("data-dir", "Path to the etcd data dir").required(),
    Flag::new("target-version", Kind::Text, "", "Target etcd version to migrate contents of data dir. Minimal value 3.5. Format \"X.Y\" for example 3.6.").required(),
    Flag::switch("force", "Ignore migration failure and forcefully override storage version. Not recommended."),
];

#[rustfmt::skip]
const RESTORE: &[Flag] = &[
    member::DATA_DIR,
    member::WAL_DIR,
    member::CLUSTER,
    member::TOKEN,
    member::PEER_URLS,
    member::NAME,
    Flag::switch("skip-hash-check", "Ignore snapshot integrity hash value (required if copied from data directory)"),
    // DIFF(etcd): this flag is only logged. The database maps no more than it needs if address
    // space is short.
    Flag::new("initial-memory-map-size", Kind::Uint, "10737418240", "Initial memory map size of the database in bytes. It uses the default value if not defined or defined to 0"),
    member::BUMP,
    member::MARK_COMPACTED,
    // DIFF(etcd): the upstream tool has no such flag.
    member::SET_ASIDE,
];

/// The flags that describe a restored member, in `snapshot restore` and `backup restore`.
#[rustfmt::skip]
mod member {
    use cobra::{Flag, Kind};

    pub(super) const DATA_DIR: Flag = Flag::directory("data-dir", "Path to the output data directory");
    pub(super) const WAL_DIR: Flag = Flag::directory("wal-dir", "Path to the WAL directory (use --data-dir if none given)");
    pub(super) const CLUSTER: Flag = Flag::new("initial-cluster", Kind::Text, "default=http://localhost:2380", "Initial cluster configuration for restore bootstrap");
    pub(super) const TOKEN: Flag = Flag::new("initial-cluster-token", Kind::Text, "etcd-cluster", "Initial cluster token for the etcd cluster during restore bootstrap");
    pub(super) const PEER_URLS: Flag = Flag::new("initial-advertise-peer-urls", Kind::Text, "http://localhost:2380", "List of this member's peer URLs to advertise to the rest of the cluster");
    pub(super) const NAME: Flag = Flag::new("name", Kind::Text, "default", "Human-readable name for this member");
    pub(super) const BUMP: Flag = Flag::new("bump-revision", Kind::Uint, "0", "The least amount by which to increase the latest revision, which otherwise comes from the clock (0 keeps the revision and the history)");
    pub(super) const MARK_COMPACTED: Flag = Flag::switch("mark-compacted", "Mark the latest revision after restore as the point of scheduled compaction (implied if --bump-revision > 0, disallowed otherwise)");
    pub(super) const SET_ASIDE: Flag = Flag::switch("set-aside", "Accept a non-empty data directory, and move the old data to its subdirectory set-aside-N once the restore is complete");
}
