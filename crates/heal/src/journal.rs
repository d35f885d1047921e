//! The persistent state of self-healing, as four lines of text: the stage, the cluster, its
//! members, and metadata ([`JournalMeta`]).

use audit::History;
use cluster::{Cluster, Member};
use serde::{Deserialize, Serialize};

use crate::{Repairs, Replacement};

/// The stage of self-healing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Stage {
    /// There is no journal: the member has never run with `--self-heal`, or its disk was wiped.
    #[default]
    New,
    /// The member may run.
    Healthy,
    /// Its data is corrupted. If it cannot be replaced, it runs on that data as it would without
    /// self-healing.
    Corrupted,
    /// It is starting on corrupted data. If the next start finds this stage, the attempt has
    /// failed.
    Resuming,
    /// Its WAL lacks entries that it has acknowledged. It votes under its ID again only if it
    /// cannot be replaced.
    Lost,
    /// A peer has seen its ID run before its present data began. It never votes under that ID.
    Emptied,
    /// The cluster has removed its ID: for a replacement, or as [`JournalMeta::removed_in`] says.
    Removed,
    /// It is isolated from members with a different history, and starts again when they are gone.
    Isolated,
    /// It has decided on the replacement. If `old` is missing among the members, it has removed
    /// itself. For a member that joins, `old` is 0.
    Replacing { old: u64, new: u64 },
    /// It may have run as `id` on data that it got from the others and has not verified yet.
    Verifying { id: u64 },
}

/// The contents of the journal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Journal {
    pub(crate) stage: Stage,
    /// The number of replacements since the member last ran for long.
    pub(crate) attempts: u32,
    /// The ID of the cluster; 0 if it is unknown.
    pub(crate) cluster_id: u64,
    /// The members as last seen. They are kept here because the flags may be outdated and the
    /// database unreadable.
    pub(crate) members: Vec<Member>,
    pub(crate) meta: JournalMeta,
}

/// The fourth line. Journals without it have the defaults, which presume nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct JournalMeta {
    /// The terms that the member has applied.
    pub(crate) history: History,
    /// Whether the data was built from an empty store in this cluster, or a majority has confirmed
    /// it.
    pub(crate) has_known_origin: bool,
    /// The term in which a majority last confirmed the data.
    pub(crate) confirmed_term: u64,
    /// Whether the data is a copy from the leader that was never verified. The quarantined files
    /// are then the member's own.
    pub(crate) is_provisional: bool,
    /// How many times it has restarted on corrupted data since its last replacement.
    pub(crate) resumptions: u32,
    /// Why it has stopped.
    pub(crate) reason: String,
    /// The [incarnation](crate::Join::incarnation) in which a member with `--join` has learned that
    /// an operator removed it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) removed_in: Option<String>,
    /// Where its WAL was when it last ran; relative to the data directory if it was in there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) wal_dir: Option<String>,
    pub(crate) repairs: Repairs,
    /// How many copies of a database it has taken since an audit last found no corruption.
    pub(crate) copies: u32,
    pub(crate) replacements: u64,
    pub(crate) last_replacement: Option<Replacement>,
}

impl Journal {
    /// Moves to another stage, and takes the members of `cluster`.
    pub(crate) fn advance(&mut self, stage: Stage, cluster: &Cluster) {
        self.stage = stage;
        self.cluster_id = cluster.id();
        self.members = cluster.members().cloned().collect();
    }

    pub(crate) fn encode(&self) -> String {
        let stage = match self.stage {
            Stage::New | Stage::Healthy => "sound".to_owned(),
            Stage::Corrupted => "damaged".to_owned(),
            Stage::Resuming => "resuming".to_owned(),
            Stage::Lost => "lost".to_owned(),
            Stage::Emptied => "emptied".to_owned(),
            Stage::Removed => "removed".to_owned(),
            Stage::Isolated => "foreign".to_owned(),
            Stage::Replacing { old, new } => format!("replacing {old:x} {new:x}"),
            Stage::Verifying { id } => format!("verifying {id:x}"),
        };
        let Self { cluster_id, attempts, .. } = self;
        let members = cluster::members_to_json(&self.members);
        let meta = serde_json::to_string(&self.meta).expect("numbers and text can be written");
        format!("{stage}\ncluster {cluster_id:x} attempts {attempts}\n{members}\n{meta}\n")
    }

    /// The offset in an encoded journal of the field name for [`JournalMeta::has_known_origin`], if
    /// the flag is set. Readers skip unknown fields, so a change of this byte makes the flag false.
    pub(crate) fn find_known_origin(bytes: &[u8]) -> Option<usize> {
        const FLAG: &[u8] = br#"has_known_origin":true"#;
        bytes.windows(FLAG.len()).position(|window| window == FLAG)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut lines = str::from_utf8(bytes).ok()?.lines();
        let mut next_tokens =
            || lines.next().unwrap_or_default().split_whitespace().collect::<Vec<_>>();
        let hex = |text| u64::from_str_radix(text, 16).ok();
        let stage = match next_tokens()[..] {
            ["sound"] => Stage::Healthy,
            ["damaged"] => Stage::Corrupted,
            ["resuming"] => Stage::Resuming,
            ["lost"] => Stage::Lost,
            ["emptied"] | ["yielding", _] => Stage::Emptied,
            ["removed"] => Stage::Removed,
            ["foreign"] => Stage::Isolated,
            ["replacing", old, new] => Stage::Replacing { old: hex(old)?, new: hex(new)? },
            ["verifying", id] => Stage::Verifying { id: hex(id)? },
            _ => return None,
        };
        let ["cluster", cluster_id, "attempts", attempts] = next_tokens()[..] else { return None };
        let members = cluster::members_from_json(lines.next()?.as_bytes()).ok()?;
        let mut meta: JournalMeta = serde_json::from_str(lines.next().unwrap_or("{}")).ok()?;
        meta.is_provisional |= matches!(stage, Stage::Verifying { .. });
        Some(Self {
            stage,
            attempts: attempts.parse().ok()?,
            cluster_id: hex(cluster_id)?,
            members,
            meta,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_journal_without_metadata_is_read_and_presumes_nothing() {
        let journal = Journal::decode(b"sound\ncluster 1f attempts 2\n[]\n").expect("a journal");
        let expected =
            Journal { stage: Stage::Healthy, attempts: 2, cluster_id: 31, ..Journal::default() };
        assert_eq!(journal, expected);
        assert_eq!(Journal::decode(journal.encode().as_bytes()), Some(expected));
    }
}
