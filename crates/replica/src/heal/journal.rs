//! What a member remembers about its healing, as three lines of text.

use cluster::{Cluster, Member};

/// How far the healing has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Stage {
    /// There is no journal: the member has never run with `--self-heal`, or its disk was emptied.
    #[default]
    New,
    /// The member has run, and no damage is known.
    Sound,
    /// Its data is damaged or gone. It must not run under its id again.
    Lost,
    /// It has decided on the replacement. If `old` is missing among the members, that is its own doing.
    Replacing { old: u64, new: u64 },
    /// It may have run as the successor `id`, whose data is not verified yet.
    Verifying { id: u64 },
}

/// The contents of the journal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Journal {
    pub(super) stage: Stage,
    /// The number of replacements since the member last ran for long.
    pub(super) attempts: u32,
    /// The id of the cluster; 0 if it is unknown.
    pub(super) cluster_id: u64,
    /// The members as last seen. They are kept here because the flags may be outdated and the database unreadable.
    pub(super) members: Vec<Member>,
}

impl Journal {
    /// This journal at another stage, with the members of `cluster`.
    pub(super) fn at(&self, stage: Stage, cluster: &Cluster) -> Self {
        let members = cluster.members().cloned().collect();
        Self { stage, attempts: self.attempts, cluster_id: cluster.id(), members }
    }

    pub(super) fn encode(&self) -> String {
        let stage = match self.stage {
            Stage::New | Stage::Sound => "sound".to_owned(),
            Stage::Lost => "lost".to_owned(),
            Stage::Replacing { old, new } => format!("replacing {old:x} {new:x}"),
            Stage::Verifying { id } => format!("verifying {id:x}"),
        };
        let members = cluster::members_to_json(&self.members);
        format!("{stage}\ncluster {:x} attempts {}\n{members}\n", self.cluster_id, self.attempts)
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut lines = str::from_utf8(bytes).ok()?.lines();
        let mut words = || lines.next().unwrap_or_default().split_whitespace().collect::<Vec<_>>();
        let hex = |text| u64::from_str_radix(text, 16).ok();
        let stage = match words()[..] {
            ["sound"] => Stage::Sound,
            ["lost"] => Stage::Lost,
            ["replacing", old, new] => Stage::Replacing { old: hex(old)?, new: hex(new)? },
            ["verifying", id] => Stage::Verifying { id: hex(id)? },
            _ => return None,
        };
        let ["cluster", cluster_id, "attempts", attempts] = words()[..] else { return None };
        let members = cluster::members_from_json(lines.next()?.as_bytes()).ok()?;
        Some(Self {
            stage,
            attempts: attempts.parse().ok()?,
            cluster_id: hex(cluster_id)?,
            members,
        })
    }
}
