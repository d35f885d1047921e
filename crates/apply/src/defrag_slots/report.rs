//! A member's report to its peers about defragmentation and disk space, and its wire format.

use std::collections::BTreeMap;
use std::fmt;

/// A member's stage in the slot protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Idle,
    /// The member may want a slot when its compaction has ended.
    Compacting,
    Waiting,
    /// The member found no blocking peer, and is confirming that.
    Claiming,
    Running,
}

impl Stage {
    const ALL: [Self; 5] =
        [Self::Idle, Self::Compacting, Self::Waiting, Self::Claiming, Self::Running];

    /// Whether the member wants a slot or has it.
    pub(super) fn wants_slot(self) -> bool {
        matches!(self, Self::Waiting | Self::Claiming | Self::Running)
    }

    fn name(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Compacting => "compacting",
            Self::Waiting => "waiting",
            Self::Claiming => "claiming",
            Self::Running => "running",
        }
    }
}

/// The state of one member. The encoding has a line `name=value` for each field; readers skip names
/// that they do not know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotReport {
    pub(super) id: u64,
    pub(super) stage: Stage,
    pub(super) is_leader: bool,
    pub(super) compact_revision: i64,
    /// The sequence number of the member's latest slot request.
    pub(super) request_seq: u64,
    /// The members that were waiting when this one began its last slot, with the sequence numbers
    /// of their requests.
    pub(super) overtaken: BTreeMap<u64, u64>,
    /// See [`crate::DefragState::disk_limit`].
    pub(super) disk_limit: Option<u64>,
}

impl SlotReport {
    pub(super) fn idle(id: u64, request_seq: u64) -> Self {
        let overtaken = BTreeMap::new();
        Self {
            id,
            stage: Stage::Idle,
            is_leader: false,
            compact_revision: 0,
            request_seq,
            overtaken,
            disk_limit: None,
        }
    }

    /// Whether the member has found its disks full.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        self.disk_limit == Some(0)
    }

    pub(crate) fn disk_limit(&self) -> Option<u64> {
        self.disk_limit
    }

    /// Whether the member waits, and all members that it overtook have had their slots.
    pub(super) fn is_eligible(&self) -> bool {
        self.stage == Stage::Waiting && self.overtaken.is_empty()
    }

    /// Parses the report of the member `id`; `None` if `text` is something else, like the report of
    /// another member.
    #[must_use]
    pub fn parse(text: &str, id: u64) -> Option<Self> {
        let fields: BTreeMap<&str, &str> =
            text.lines().filter_map(|line| line.split_once('=')).collect();
        let field = |name: &str| fields.get(name).copied();
        let overtaken = field("passed")?.split_whitespace().map(|pair| {
            let (id, request_seq) = pair.split_once(':')?;
            Some((u64::from_str_radix(id, 16).ok()?, request_seq.parse().ok()?))
        });
        let report = Self {
            id: u64::from_str_radix(field("member")?, 16).ok()?,
            stage: Stage::ALL.into_iter().find(|stage| Some(stage.name()) == field("stage"))?,
            is_leader: field("leader")?.parse().ok()?,
            compact_revision: field("compact-revision")?.parse().ok()?,
            request_seq: field("wish")?.parse().ok()?,
            overtaken: overtaken.collect::<Option<_>>()?,
            disk_limit: field("disk-limit").map(str::parse).transpose().ok()?,
        };
        (report.id == id).then_some(report)
    }
}

impl fmt::Display for SlotReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let overtaken: Vec<String> = self
            .overtaken
            .iter()
            .map(|(id, request_seq)| format!("{id:x}:{request_seq}"))
            .collect();
        writeln!(f, "member={:x}", self.id)?;
        writeln!(f, "stage={}", self.stage.name())?;
        writeln!(f, "leader={}", self.is_leader)?;
        writeln!(f, "compact-revision={}", self.compact_revision)?;
        writeln!(f, "wish={}", self.request_seq)?;
        if let Some(limit) = self.disk_limit {
            writeln!(f, "disk-limit={limit}")?;
        }
        writeln!(f, "passed={}", overtaken.join(" "))
    }
}
