//! What operators can see of a member's self-healing.

use std::collections::BTreeMap;
use std::time::Duration;

use audit::Verdict;
use serde::{Deserialize, Serialize};

/// The state of a member's self-healing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Whether the member only reports what it would do.
    pub is_dry_run: bool,
    /// The last audit of this process.
    pub last_audit: Option<LastAudit>,
    /// The number of audits of this process, by verdict.
    pub audits: BTreeMap<Verdict, u64>,
    /// What is wrong and what the operator should do, if the member cannot recover by itself.
    pub alarm: Option<String>,
    /// The repairs that this data directory has seen.
    pub repairs: Repairs,
    /// The number of replacements that this data directory has seen.
    pub replacements: u64,
    /// The last of them.
    pub last_replacement: Option<Replacement>,
}

/// The result of an audit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastAudit {
    /// When it ended, as the time since the Unix epoch.
    pub time: Duration,
    /// The revision that was compared.
    pub revision: i64,
    /// What it has found.
    pub verdict: Verdict,
}

/// The repairs that a data directory has seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repairs {
    /// The pages that were repaired.
    pub pages: u64,
    /// The databases that were copied from another member.
    pub databases: u64,
}

/// A member and its replacement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replacement {
    /// The ID of the member that was removed.
    pub old_id: u64,
    /// The ID of the replacement.
    pub new_id: u64,
    /// The loss that has caused it.
    pub reason: String,
    /// When the replacement's data was verified, as the time since the Unix epoch; `None` until
    /// then.
    pub verified_at: Option<Duration>,
}
