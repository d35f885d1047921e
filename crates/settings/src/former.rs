//! The settings of etcd 3.5 and 3.6 that etcd 3.7 has renamed or removed.
//!
//! A former name is read like any other, as a flag, a variable or a key of the file. The `etcd`
//! binary then replaces it by its [`Successor`].
//!
//! DIFF(etcd): etcd 3.7 rejects these flags, and ignores these variables and keys.

use crate::{Declaration, Destination, Kind, Setting, Sources, table};

/// A setting that etcd 3.7 no longer has under this name.
#[derive(Debug)]
pub struct Former {
    /// The name and the valid values.
    pub declaration: Declaration,
    /// What its value means now.
    pub successor: Successor,
}

/// What has become of a former setting.
#[derive(Clone, Copy, Debug)]
pub enum Successor {
    /// This setting, which takes the same values.
    Setting(&'static Declaration),
    /// The feature gate of this name.
    Gate(&'static str),
    /// Nothing. A flag that turns the subject on is refused, as in etcd 3.7. A variable or a key
    /// causes a warning.
    Gone {
        /// What is gone, and what to use instead.
        cause: &'static str,
        /// Whether the setting led to a cluster. A member that would found its own instead is
        /// refused.
        finds_cluster: bool,
    },
    /// Nothing. The setting only tuned a subject that is gone, so no value asks for anything.
    Unused {
        /// What is gone, and what to use instead.
        cause: &'static str,
    },
}

const V2_API: &str = "the v2 API is gone, so its clients must use the v3 API";
const V2_PROXY: &str =
    "the v2 proxy is gone, and `etcd grpc-proxy` or `etcd gateway` take its place";
const V2_DISCOVERY: &str = "v2 discovery is gone; a member with data needs none, and a new cluster can use discovery-token and discovery-endpoints";

/// All former settings, sorted by name.
#[rustfmt::skip]
pub static ALL: [Former; 34] = [
    gone("discovery", Kind::Text, V2_DISCOVERY).finding_cluster(),
    unused("discovery-proxy", Kind::Text, V2_DISCOVERY),
    gone("enable-v2", Kind::Bool, V2_API),
    renamed("experimental-bootstrap-defrag-threshold-megabytes", &table::BOOTSTRAP_DEFRAG_THRESHOLD_MEGABYTES),
    gate("experimental-compact-hash-check-enabled", "CompactHashCheck"),
    renamed("experimental-compact-hash-check-time", &table::COMPACT_HASH_CHECK_TIME),
    renamed("experimental-compaction-batch-limit", &table::COMPACTION_BATCH_LIMIT),
    renamed("experimental-compaction-sleep-interval", &table::COMPACTION_SLEEP_INTERVAL),
    renamed("experimental-corrupt-check-time", &table::CORRUPT_CHECK_TIME),
    renamed("experimental-distributed-tracing-address", &table::DISTRIBUTED_TRACING_ADDRESS),
    renamed("experimental-distributed-tracing-instance-id", &table::DISTRIBUTED_TRACING_INSTANCE_ID),
    renamed("experimental-distributed-tracing-sampling-rate", &table::DISTRIBUTED_TRACING_SAMPLING_RATE),
    renamed("experimental-distributed-tracing-service-name", &table::DISTRIBUTED_TRACING_SERVICE_NAME),
    renamed("experimental-downgrade-check-time", &table::DOWNGRADE_CHECK_TIME),
    renamed("experimental-enable-distributed-tracing", &table::ENABLE_DISTRIBUTED_TRACING),
    gate("experimental-enable-lease-checkpoint", "LeaseCheckpoint"),
    gate("experimental-enable-lease-checkpoint-persist", "LeaseCheckpointPersist"),
    gone("experimental-enable-v2v3", Kind::Text, V2_API),
    gate("experimental-initial-corrupt-check", "InitialCorruptCheck"),
    renamed("experimental-memory-mlock", &table::MEMORY_MLOCK),
    renamed("experimental-peer-skip-client-san-verification", &table::PEER_SKIP_CLIENT_SAN_VERIFICATION),
    renamed("experimental-snapshot-catch-up-entries", &table::SNAPSHOT_CATCHUP_ENTRIES).file_only(),
    renamed("experimental-snapshot-catchup-entries", &table::SNAPSHOT_CATCHUP_ENTRIES),
    gate("experimental-stop-grpc-service-on-defrag", "StopGRPCServiceOnDefrag"),
    gate("experimental-txn-mode-write-with-shared-buffer", "TxnModeWriteWithSharedBuffer"),
    renamed("experimental-warning-apply-duration", &table::WARNING_APPLY_DURATION),
    renamed("experimental-warning-unary-request-duration", &table::WARNING_UNARY_REQUEST_DURATION),
    renamed("experimental-watch-progress-notify-interval", &table::WATCH_PROGRESS_NOTIFY_INTERVAL),
    gone("proxy", Kind::Choice(&["off", "on", "readonly"]), V2_PROXY).with_default("off").finding_cluster(),
    unused("proxy-dial-timeout", Kind::Uint, V2_PROXY),
    unused("proxy-failure-wait", Kind::Uint, V2_PROXY),
    unused("proxy-read-timeout", Kind::Uint, V2_PROXY),
    unused("proxy-refresh-interval", Kind::Uint, V2_PROXY),
    unused("proxy-write-timeout", Kind::Uint, V2_PROXY),
];

/// Finds a former setting by its name.
#[must_use]
pub fn find(name: &str) -> Option<&'static Former> {
    ALL.iter().find(|former| former.declaration.name == name)
}

/// The former settings that have a flag and a variable.
pub fn flags() -> impl Iterator<Item = &'static Declaration> {
    let declarations = ALL.iter().map(|former| &former.declaration);
    declarations.filter(|declaration| declaration.sources != Sources::FileOnly)
}

/// The default of a row is the value that leaves its subject off.
const fn row(name: &'static str, kind: Kind, successor: Successor) -> Former {
    let default = if matches!(kind, Kind::Bool) { "false" } else { "" };
    let destination = Destination::Program("start");
    Former { declaration: Declaration::new("", name, kind, default, "", destination), successor }
}

const fn renamed<T>(name: &'static str, setting: &'static Setting<T>) -> Former {
    row(name, setting.declaration.kind, Successor::Setting(&setting.declaration))
}

const fn gate(name: &'static str, gate: &'static str) -> Former {
    row(name, Kind::Bool, Successor::Gate(gate))
}

const fn gone(name: &'static str, kind: Kind, cause: &'static str) -> Former {
    row(name, kind, Successor::Gone { cause, finds_cluster: false })
}

const fn unused(name: &'static str, kind: Kind, cause: &'static str) -> Former {
    row(name, kind, Successor::Unused { cause })
}

impl Former {
    const fn file_only(self) -> Self {
        Self { declaration: self.declaration.file_only(), ..self }
    }

    const fn finding_cluster(self) -> Self {
        let Successor::Gone { cause, .. } = self.successor else { panic!("it is not gone") };
        Self { successor: Successor::Gone { cause, finds_cluster: true }, ..self }
    }

    const fn with_default(self, default: &'static str) -> Self {
        Self { declaration: Declaration { default, ..self.declaration }, ..self }
    }
}
