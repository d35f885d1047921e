//! The commands for point-in-time backups. The flags for the connection have etcdctl's names.

use cobra::Arguments::{Between, One};
use cobra::{Command, Flag, Kind};

use super::inspection::{leaf, number, text};
use super::member::{
    BUMP, CLUSTER, DATA_DIR, MARK_COMPACTED, NAME, PEER_URLS, SET_ASIDE, TOKEN, WAL_DIR,
};
use crate::command::Action;
use crate::command::backup::{follow, prefix, repair, restore, search, upkeep, verify};

#[rustfmt::skip]
pub(super) const BACKUP: Command<Action> = Command::parent("backup <subcommand>", "Makes and restores point-in-time backups", &[
    leaf("follow <store>", One, "Copies a base and then every revision of a cluster to a store", follow::run).flags(FOLLOW).persistent(CONNECTION),
    leaf("list <store>", One, "Lists the revisions and times that can be restored", upkeep::list).flags(&[TIMELINE, MAX_AGE]),
    leaf("verify <store>", One, "Reads the whole backup, and reports what is missing or damaged", verify::run).flags(&[
        Flag::switch("restore", "Restore a point in the work directory, and compare its hash with the cluster's"),
        AT, TOLERANCE, TIMELINE, WORK_DIR,
    ]),
    leaf("prune <store> --keep {age}", One, "Removes old revisions and bases, and merges small segments", upkeep::prune).flags(&[
        text("keep", "Keep every point of at most this age, such as 36h or 7d").required(),
        Flag::new("keep-daily", Kind::Text, "0s", "Also keep one base per day up to this age"),
        Flag::new("merge-after", Kind::Text, "1h", "Merge small segments that are older than this"),
        Flag::new("drop-timeline", Kind::List, "[]", "Let this timeline expire although the next one does not continue its history"),
        Flag::switch("dry-run", "Only count what would be removed"),
    ]),
    leaf("restore <store> --at {point} --data-dir {output dir}", One, "Restores a member's data directory to a revision or time", restore)
        .flags(&[AT, BASE, TIMELINE, TOLERANCE, DATA_DIR, WAL_DIR, CLUSTER, TOKEN, PEER_URLS, NAME, BUMP, MARK_COMPACTED, SET_ASIDE]),
    leaf("repair <store> --data-dir {data dir}", One, "Repairs the damaged database of a stopped member, which keeps its log and its id", repair::run)
        .flags(&[Flag::directory("data-dir", "Path to the member's data directory").required(), WAL_DIR, TIMELINE]),
    leaf("restore-prefix <store> <prefix> --at {point}", Between(2, 2), "Previews or restores the keys with a prefix in a running cluster", prefix::run)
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
    Flag::new("identity", Kind::List, "[]", "Files with private keys of age, to read an encrypted store"),
    Flag::new("store-timeout", Kind::Duration, "2m0s", "How long one request to the store may take"),
]);

const AT: Flag = Flag::new(
    "at",
    Kind::Text,
    "latest",
    "A revision, or a time such as \"10m ago\", \"yesterday 14:30\" or the output of date",
);
const BASE: Flag =
    text("base", "Use only the base with this time, so that all members get the same data");
const TO: Flag = Flag::new("to", Kind::Text, "latest", "The last revision or time");
const TIMELINE: Flag = number("timeline", "Use only the timeline with this number");
const TOLERANCE: Flag = Flag::new(
    "tolerance",
    Kind::Text,
    "1s",
    "Refuse a time if changes from longer than this before it may be left out",
);
const MAX_AGE: Flag = text("max-age", "Fail if the newest point that can be restored is older");
const PREFIX: Flag = Flag::switch("prefix", "Select all keys that begin with the key");
const KEYS_ONLY: Flag = Flag::switch("keys-only", "Print no values");
const WORK_DIR: Flag = Flag::directory(
    "work-dir",
    "Directory for temporary copies of a base (default: TMPDIR, or /tmp)",
);

#[rustfmt::skip]
const RESTORE_PREFIX: &[Flag] = &[
    text("at", "A revision, or a time such as \"10m ago\", \"yesterday 14:30\" or the output of date").required(),
    Flag::switch("apply", "Write the keys. Without this flag, the command only shows what it would do"),
    number("previewed-revision", "Apply exactly what the preview at this revision of the cluster has shown"),
    Flag::switch("keep-new-keys", "Don't delete keys that did not exist at the point"),
    Flag::switch("drop-ended-leases", "Restore keys whose lease has ended as permanent keys, instead of skipping them"),
    Flag::switch("allow-other-cluster", "Accept a cluster with another id than the backup's"),
    Flag::switch("allow-empty-prefix", "Accept the empty prefix, which selects all keys"),
    KEYS_ONLY, TIMELINE, TOLERANCE, WORK_DIR,
];

#[rustfmt::skip]
const FOLLOW: &[Flag] = &[
    Flag::new("flush-interval", Kind::Duration, "5s", "How long revisions wait in memory before they are written"),
    Flag::new("probe-interval", Kind::Duration, "100ms", "How often the cluster is asked for its revision: the precision of times"),
    Flag::new("base-interval", Kind::Text, "24h", "How often a new base is taken, if the cluster has changed"),
    Flag::new("idle-interval", Kind::Text, "30m", "The longest time between two writes while the cluster is idle"),
    Flag::new("hash-interval", Kind::Text, "1h", "The longest time between two comparisons of the members' hashes (0: only for bases)"),
    text("accept-cluster-id", "The id of a cluster that was restored or replaced, and continues in this store"),
    text("keep", "Prune the follower's timeline, keeping every point of at most this age (default: keep all points)"),
    Flag::new("keep-daily", Kind::Text, "0s", "With --keep, also keep one base per day up to this age"),
    text("merge-after", "Merge small segments that are older than this (default: 1h with --keep, otherwise never)"),
    Flag::new("listen-metrics-urls", Kind::List, "[]", "URLs such as http://127.0.0.1:2383 at which /metrics and /health are served"),
    WORK_DIR,
    Flag::new("recipient", Kind::List, "[]", "Public keys of age (age1...) to which the backup is encrypted"),
    Flag::new("recipients-file", Kind::List, "[]", "Files with such keys, one on each line"),
];

#[rustfmt::skip]
const CONNECTION: &[Flag] = &[
    Flag::new("endpoints", Kind::List, "[127.0.0.1:2379]", "gRPC endpoints"),
    Flag::new("command-timeout", Kind::Duration, "5s", "How long a short call to the cluster may take"),
    Flag::new("keepalive-time", Kind::Duration, "10s", "How long a connection may be silent before it is pinged"),
    Flag::new("keepalive-timeout", Kind::Duration, "6s", "How long the answer to a ping may take"),
    text("cacert", "Verify the members' certificates with this CA bundle"),
    text("cert", "The client's TLS certificate file"),
    text("key", "The client's TLS key file"),
    Flag::switch("insecure-skip-tls-verify", "Don't verify the members' certificates (for tests only)"),
    text("user", "username[:password] (prompt if password is not supplied). A follower needs the role root"),
    text("password", "The user's password"),
];
