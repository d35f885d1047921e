//! The commands for point-in-time backups. The flags for the connection have etcdctl's names.

use cobra::Arguments::{Between, Exactly, One};
use cobra::{Command, Flag, Kind};

use super::inspection::{leaf, number, text};
use super::member::{
    BUMP, CLUSTER, DATA_DIR, MARK_COMPACTED, NAME, PEER_URLS, SET_ASIDE, TOKEN, WAL_DIR,
};
use crate::command::Action;
use crate::command::backup::{
    export, follow, maintenance, prefix, repair, restore, search, verify,
};

#[rustfmt::skip]
pub(super) const BACKUP: Command<Action> = Command::parent("backup <subcommand>", "Makes and restores point-in-time backups", &[
    leaf("follow <store>", One, "Continuously backs up a cluster: a base snapshot, then every revision", follow::run).flags(FOLLOW).persistent(CONNECTION),
    leaf("list <store>", One, "Lists the revisions and times that can be restored", maintenance::list).flags(&[TIMELINE, MAX_AGE]),
    leaf("verify <store>", One, "Reads the whole backup, and reports what is missing or corrupted", verify::run).flags(&[
        Flag::switch("restore", "Restore a point in the work directory, and compare its hash with the cluster's"),
        AT, TOLERANCE, TIMELINE, WORK_DIR,
    ]),
    leaf("prune <store> --keep {age}", One, "Removes old revisions and base snapshots, and merges small segments", maintenance::prune).flags(&[
        text("keep", "Retention period for point-in-time recovery, such as 36h or 7d").required(),
        Flag::new("keep-daily", Kind::Text, "0s", "Also keep one base snapshot per day up to this age"),
        Flag::new("merge-after", Kind::Text, "1h", "Merge small segments that are older than this"),
        Flag::new("drop-timeline", Kind::List, "[]", "Let this timeline expire even if the next one does not continue its history"),
        Flag::switch("dry-run", "Only count what would be removed"),
    ]),
    leaf("restore <store> --at {point} --data-dir {output dir}", One, "Restores a member's data directory to a revision or time", restore)
        .flags(&[AT, BASE, SKIP_HASH_CHECK, TIMELINE, TOLERANCE, DATA_DIR, WAL_DIR, CLUSTER, TOKEN, PEER_URLS, NAME, BUMP, MARK_COMPACTED, SET_ASIDE]),
    leaf("export <store> <file> --at {point}", Exactly(2), "Writes a revision or time as a snapshot file, which etcd's own tools restore", export)
        .flags(&[AT, BASE, SKIP_HASH_CHECK, TIMELINE, TOLERANCE, WORK_DIR]),
    leaf("repair <store> --data-dir {data dir}", One, "Repairs the corrupted database of a stopped member, keeping its WAL and member ID", repair::run)
        .flags(&[Flag::directory("data-dir", "Path to the member's data directory").required(), WAL_DIR, TIMELINE]),
    leaf("restore-prefix <store> <prefix> (--at {point} | --undo {revision})", Between(2, 2), "Restores missing keys, or undoes a revision, in a running cluster", prefix::run)
        .flags(RESTORE_PREFIX).persistent(CONNECTION),
    leaf("history <store> [key]", Between(1, 2), "Prints the changes of keys, with their revisions and times", search::history).flags(&[
        text("from", "The first revision or time (default: the oldest)"), TO, PREFIX, KEYS_ONLY, TIMELINE,
    ]),
    leaf("get <store> [key]", Between(1, 2), "Prints keys as they were at a revision or time", search::get)
        .flags(&[AT, PREFIX, KEYS_ONLY, TIMELINE, TOLERANCE, WORK_DIR]),
    leaf("diff <store> [key] --from {point}", Between(1, 2), "Compares the keys at two revisions or times", search::diff).flags(&[
        text("from", "The first revision or time").required(), TO, PREFIX, KEYS_ONLY, TIMELINE, TOLERANCE, WORK_DIR,
    ]),
]).long("Makes and restores point-in-time backups. A store is a directory, or s3://BUCKET/PREFIX.").persistent(&[
    text("s3-endpoint", "URL of an S3-compatible server (default: AWS_ENDPOINT_URL, or Amazon S3)"),
    Flag::switch("s3-role-credentials", "Without AWS_ACCESS_KEY_ID, ask the cloud's metadata or token service for credentials"),
    Flag::new("identity", Kind::List, "[]", "age identity files (private keys) for reading an encrypted store"),
    Flag::new("store-timeout", Kind::Duration, "2m0s", "Timeout for each request to the backup store"),
]);

const AT: Flag = Flag::new(
    "at",
    Kind::Text,
    "latest",
    "A revision, or a time such as \"10m ago\", \"yesterday 14:30\" or the output of date",
);
const BASE: Flag = text(
    "base",
    "Use only the base snapshot with this timestamp, so that all members get the same data",
);
const SKIP_HASH_CHECK: Flag =
    Flag::switch("skip-hash-check", "Accept data that contradicts the cluster's recorded hashes");
const TO: Flag = Flag::new("to", Kind::Text, "latest", "The last revision or time");
const TIMELINE: Flag = number("timeline", "Use only the timeline with this number");
const TOLERANCE: Flag = Flag::new(
    "tolerance",
    Kind::Text,
    "1s",
    "Reject a target time if the result may omit changes made more than this long before it",
);
const MAX_AGE: Flag = text("max-age", "Fail if the latest recovery point is older than this");
const PREFIX: Flag = Flag::switch("prefix", "Select all keys that begin with the key");
const KEYS_ONLY: Flag = Flag::switch("keys-only", "Print no values");
const WORK_DIR: Flag = Flag::directory(
    "work-dir",
    "Directory for temporary copies of a base snapshot (default: TMPDIR, or /tmp)",
);

#[rustfmt::skip]
const RESTORE_PREFIX: &[Flag] = &[
    text("at", "A revision, or a time such as \"10m ago\", \"yesterday 14:30\" or the output of date"),
    number("undo", "Undo this revision, instead of restoring the keys that are missing since --at"),
    Flag::switch("apply", "Write the keys. Without this flag, the command only shows what it would do"),
    number("previewed-revision", "Apply exactly what the preview at this revision of the cluster has shown"),
    Flag::switch("overwrite", "Also set keys back that were written later"),
    Flag::switch("delete-new-keys", "Also delete keys that did not exist at the recovery point"),
    Flag::switch("keep-new-keys", "Don't delete keys that did not exist at the recovery point (the default)").hidden(),
    Flag::switch("drop-ended-leases", "Restore keys whose lease has expired or was revoked as permanent keys, instead of skipping them"),
    Flag::switch("allow-other-cluster", "Accept a cluster whose ID differs from the backup's"),
    Flag::switch("allow-empty-prefix", "Accept the empty prefix, which selects all keys"),
    KEYS_ONLY, TIMELINE, TOLERANCE, WORK_DIR,
];

#[rustfmt::skip]
const FOLLOW: &[Flag] = &[
    Flag::new("flush-interval", Kind::Duration, "5s", "How long revisions are buffered in memory before they are written to the store"),
    Flag::new("probe-interval", Kind::Duration, "100ms", "How often to poll the cluster's revision; sets the precision of timestamps"),
    Flag::new("base-interval", Kind::Text, "24h", "How often a new base snapshot is taken, if the cluster has changed"),
    Flag::new("idle-interval", Kind::Text, "30m", "Maximum interval between writes to the store while the cluster is idle"),
    Flag::new("hash-interval", Kind::Text, "1h", "Maximum interval between KV hash checks of the members (0: only for base snapshots)"),
    Flag::new("accept-cluster-id", Kind::List, "[]", "IDs of clusters that may continue this backup although their data is not known to come from it"),
    text("keep", "Retention period; older recovery points of the current timeline are pruned (default: keep all)"),
    Flag::new("keep-daily", Kind::Text, "0s", "With --keep, also keep one base snapshot per day up to this age"),
    text("merge-after", "Merge small segments that are older than this (default: 1h with --keep, otherwise never)"),
    Flag::new("listen-metrics-urls", Kind::List, "[]", "URLs such as http://127.0.0.1:2383 at which /metrics and /health are served"),
    WORK_DIR,
    Flag::new("recipient", Kind::List, "[]", "age public keys (age1...) to which the backup is encrypted"),
    Flag::new("recipients-file", Kind::List, "[]", "Files with age public keys, one per line"),
];

#[rustfmt::skip]
const CONNECTION: &[Flag] = &[
    Flag::new("endpoints", Kind::List, "[127.0.0.1:2379]", "gRPC endpoints"),
    Flag::new("command-timeout", Kind::Duration, "5s", "Timeout for short requests to the cluster"),
    Flag::new("keepalive-time", Kind::Duration, "10s", "Keepalive time for client connections"),
    Flag::new("keepalive-timeout", Kind::Duration, "6s", "Keepalive timeout for client connections"),
    text("cacert", "Verify the members' certificates with this CA bundle"),
    text("cert", "The client's TLS certificate file"),
    text("key", "The client's TLS key file"),
    Flag::switch("insecure-skip-tls-verify", "Don't verify the members' certificates (for tests only)"),
    text("user", "username[:password] (prompt if password is not supplied). Continuous backup requires the root role"),
    text("password", "The user's password"),
];
