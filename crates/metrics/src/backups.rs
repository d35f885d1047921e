//! What a backup process tells the members about its store, and what they pass on to the doctor.
//!
//! All times are ages, so the three need not agree on the time of day.

use serde::{Deserialize, Serialize};

/// The state of a backup store. It is the body of a POST to `/debug/backup`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupReport {
    /// The ID of the cluster that the report is meant for, in hexadecimal.
    pub cluster_id: String,
    /// The path or the URL of the store.
    pub store: String,
    /// Whether the sender is a spare, which does not notice a lost object.
    pub is_spare: bool,
    /// Whether the sender leaves this cluster unrecorded, as it follows another or is in doubt.
    #[serde(default)]
    pub is_waiting: bool,
    /// Whether the store has a base snapshot of this cluster that restores its last revision.
    pub is_restorable: bool,
    /// The time since the store was last known to have every revision.
    pub age_seconds: u64,
    /// The highest age of a healthy backup.
    pub age_max_seconds: u64,
    /// Why the sender's `/health` fails.
    pub problem: Option<String>,
    /// The outcome of the last verifications of the present timeline.
    pub verification: VerificationState,
    /// Whether none of them could decrypt the data.
    #[serde(default)]
    pub lacked_key: bool,
    /// The time since the last verification. Without one, it counts from the store's first use.
    pub unverified_seconds: u64,
}

/// The outcome of the last `etcdutl backup verify` with and without `--restore`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum VerificationState {
    /// Neither has run.
    #[default]
    Never,
    /// Each that has run has passed.
    Passed,
    /// One has failed.
    Failed,
}

/// The response to a GET of `/debug/backup`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownBackups {
    /// Whether a backup process reported to the member before its last start.
    pub had_backup: bool,
    /// The last report about each store since then.
    pub reports: Vec<ReceivedReport>,
}

/// A report that a member has kept.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceivedReport {
    /// The time since the member received it. The report's own ages do not include this.
    pub received_seconds_ago: u64,
    /// The report.
    pub report: BackupReport,
}
