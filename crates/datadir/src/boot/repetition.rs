//! Decides when a [spent](super::ForceFlag::Spent) `--force-new-cluster` acts again.
//!
//! Automation sets the flag for each disaster, and need not start the member in between. Its second
//! request then looks like a forgotten flag, except in the cases of [`Reason`]. Other settings
//! prove nothing, because an operator changes them and restarts, with the flag still in place.

use std::collections::BTreeSet;
use std::io;

use backend::Backend;
use cluster::lineage::succeeds;
use cluster::{Member, is_majority};
use platform::Disk;
use raft::EntryType;

use super::force::members_after;
use super::{ForceFlag, Start, State, judge};
use crate::findings::Findings;
use crate::pairing::is_written_by_etcd;
use crate::survey::{CatchUp, Continuation, Locked};
use crate::{DataDir, StateFile};

/// Why a spent flag acts again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The member has another name than it has last published, as after a reset by k3s.
    Renamed,
    /// etcd has run since, and keeps no record of its flags. Its tools leave the same trace in the
    /// database, so the flag stays spent if the other voters answer and have a quorum.
    EtcdHasRun,
    /// There are two voters and no pending membership change, and the other voter does not answer.
    /// It can commit nothing without this member, which so has every acknowledged write.
    PeerIsGone,
}

/// The case for acting again, which the answers of other members can refute.
#[derive(Debug)]
pub struct Repetition {
    /// Why the flag would act.
    pub reason: Reason,
    /// The IDs of the member and its cluster.
    pub ids: wal::Metadata,
    /// The members to ask first, if any.
    pub peers: Vec<Member>,
    /// The answers of this many voters refute it.
    voters_needed: usize,
}

/// What a member that was asked has shown of itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The ID of the member at whose URL something runs, or that has connected.
    pub from: u64,
    /// The ID of its cluster, if it has named one.
    pub cluster_id: Option<u64>,
}

impl Repetition {
    /// Reads the files of a member with this `--name`. Returns `None` if the flag stays spent,
    /// which it does in any doubt about the data. No file changes.
    pub fn find<D: Disk>(locked: &Locked<D>, name: &str) -> Option<Self> {
        let dir = &locked.dir;
        let Continuation { wal, database, catch_up, .. } =
            judge(locked, &Start::Forced).ok()?.continuation?;
        let standing = Findings::load(dir, wal.replay().metadata.node_id).ok()?.standing;
        if matches!(catch_up, CatchUp::Replay(_))
            || standing.is_contradicted()
            || dir.has(StateFile::Successor)
        {
            return None;
        }
        let mut backend = Backend::of_file(database?, backend::Options::default()).ok()?;
        let state = State::restore(&mut backend, dir, &wal.snapshot, wal.replay().clone());
        // A database that is yet to be installed may come from a leader that runs etcd.
        let has_etcd_run = is_written_by_etcd(&locked.database().ok()??);
        Self::decide(&state.ok()??, name, has_etcd_run)
    }

    fn decide(state: &State, name: &str, has_etcd_run: bool) -> Option<Self> {
        let local_id = state.cluster.local_id();
        let unapplied = || state.entries.iter().filter(|entry| entry.index > state.applied);
        let mut members = members_after(&state.cluster, unapplied()).ok()?;
        let mut local = members.remove(&local_id)?;
        let writes = unapplied().filter(|entry| entry.entry_type == EntryType::Normal);
        for (id, attributes) in writes.filter_map(|entry| apply::legacy::published(&entry.data)) {
            if id == local_id {
                local.name = attributes.name;
                local.client_urls = attributes.client_urls;
            }
        }
        // A member that has never served may have lost its data.
        if !local.is_published() {
            return None;
        }
        let other_voters = members.values().filter(|member| !member.is_learner).count();
        // The others may have committed such a change, and have a quorum without this member.
        let has_pending_change = unapplied()
            .any(|it| it.index > state.hard_state.commit && it.entry_type != EntryType::Normal);
        let quorum = (1..=other_voters).find(|count| is_majority(*count, other_voters + 1));
        let (reason, voters_needed) = if local.name != name {
            (Reason::Renamed, None)
        } else if has_etcd_run {
            (Reason::EtcdHasRun, quorum)
        } else if other_voters == 1 && !has_pending_change {
            (Reason::PeerIsGone, Some(1))
        } else {
            return None;
        };
        Some(Self {
            reason,
            ids: wal::Metadata { node_id: local_id, cluster_id: state.cluster.id() },
            peers: members.into_values().filter(|_| voters_needed.is_some()).collect(),
            voters_needed: voters_needed.unwrap_or(usize::MAX),
        })
    }

    /// Whether these answers keep the flag spent. That of a learner does so only if it is a standby
    /// that has taken over.
    #[must_use]
    pub fn is_refuted_by(&self, answers: &[Answer]) -> bool {
        let answered = BTreeSet::from_iter(answers.iter().map(|answer| answer.from));
        let voters = self.peers.iter().filter(|it| !it.is_learner && answered.contains(&it.id));
        let mut cluster_ids = answers.iter().filter_map(|answer| answer.cluster_id);
        voters.count() >= self.voters_needed
            || cluster_ids.any(|id| succeeds(id, self.ids.cluster_id))
    }

    /// Makes the flag new unless the answers refute that, and returns what it means now.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn conclude<D: Disk>(&self, dir: &DataDir<D>, answers: &[Answer]) -> io::Result<ForceFlag> {
        if self.is_refuted_by(answers) {
            return Ok(ForceFlag::Spent);
        }
        ForceFlag::forget(dir).map(|()| ForceFlag::New)
    }
}
