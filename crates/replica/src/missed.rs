//! Keeps a member that a restore has missed out of the restored cluster.
//!
//! Such a member can have the right cluster ID and no other [origin](datadir::origin), unless the
//! restored members have [agreed on an ID](datadir::restore): after etcd's restore with the old
//! token, or beside a member of etcd. Its log is longer, so it would win an election and undo the
//! restore, or else serve its old data as a follower.
//!
//! A restore removes the client URLs of all members, and each publishes them again through the new
//! log. So a peer is a *missed member* if the log has no such entry for it, although its own member
//! list shows that it has run together with this member. Every release serves that list.
//!
//! A leader has all committed entries, so its verdict is certain. A follower may only lag. It
//! therefore follows such a peer once others have elected it, but never votes for it.
//!
//! The former cluster may also have members that the restored one lacks. Raft listens to such a
//! *stranger*, because it may have been added by an entry that this member lacks. A restored member
//! does so only once its own cluster has failed to elect a leader, and the only voter never does.
//!
//! The [identity check](crate::identity) covers the time before a member's own first run, and
//! hands over the peers that it has cleared. Neither needs a file.
//!
//! DIFF(etcd): etcd takes a missed member for one of the restored cluster.

use std::collections::{BTreeMap, BTreeSet};

use cluster::{Cluster, Member, has_seen_run};
use datadir::boot::Loaded;
use datadir::origin::Origin;
use datadir::restore::Record;
use datadir::{Boot, StateFile, founding};
use known_bugs::known_bug;
use platform::Disk;
use raft::{Entry, Message, MessageType, Snapshot};

use crate::identity::{ANSWERS_NEEDED, warning};
use crate::{Effect, MemberType};

/// For how many election timeouts a restored member has no leader before it listens to strangers.
const STRANGER_WAIT: u32 = 4;

/// What Raft knows when a message arrives or a tick passes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RaftState {
    /// The leader, or [`raft::NONE`].
    pub(crate) leader: u64,
    pub(crate) is_only_voter: bool,
    pub(crate) election_ticks: u32,
}

/// The check of strangers, and of the initial members that have not joined a restored cluster yet.
#[derive(Debug)]
pub struct MissedMembers {
    ids: wal::Metadata,
    peers: BTreeMap<u64, Peer>,
    ticks_without_leader: u32,
}

#[derive(Debug, Default)]
struct Peer {
    answer: Option<Answer>,
    /// Whether it has sent a message since the last query.
    has_called: bool,
    is_queried: bool,
}

/// The result of the last query for a peer's member list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    Failed,
    /// It has answered this many times in a row that it has not run with this member.
    Restored(u32),
    Missed,
}

impl MissedMembers {
    /// The check for a member that starts; `None` if no member can have been missed.
    #[must_use]
    pub fn for_start<D: Disk>(loaded: &Loaded<D>) -> Option<Self> {
        let Boot::Restart { hard_state, before_first, entries, .. } = &loaded.boot else {
            return None;
        };
        let files = &loaded.storage.dir;
        let is_first_start = hard_state.term <= founding::TERM && before_first.index > 0;
        // Any snapshot from etcd leaves an empty file, which is no sign of a restore.
        let is_restored = is_first_start || !matches!(Origin::load(files), Ok(None));
        // A failover takes over the client URLs.
        if !is_restored || files.has(StateFile::Failover) {
            return None;
        }
        let has_unique_id = Record::is_unique_id(files, loaded.cluster.id());
        if has_unique_id && !known_bug!("restored-peer-taken-for-missed") {
            return None;
        }
        // Only initial members and replacements have a name before they have run.
        let is_absent = |member: &&Member| {
            member.id != loaded.member_id
                && member.is_started()
                && !member.is_published()
                && MemberType::from_id(member.id).is_none()
        };
        let absent = loaded.cluster.members().filter(is_absent);
        let mut check = Self {
            ids: wal::Metadata { node_id: loaded.member_id, cluster_id: loaded.cluster.id() },
            peers: absent.map(|member| (member.id, Peer::default())).collect(),
            ticks_without_leader: 0,
        };
        check.record_appended(None, entries);
        Some(check)
    }

    /// Whether Raft may receive this message. `is_member` tells whether Raft knows its sender.
    pub(crate) fn admits(&mut self, message: &Message, is_member: bool, state: RaftState) -> bool {
        use MessageType::{App, Heartbeat, Prop, Snap};
        if state.leader != raft::NONE {
            self.ticks_without_leader = 0;
        }
        // A proposal may come from a process that wants to join.
        if !is_member && message.msg_type != Prop {
            let has_waited = self.ticks_without_leader >= STRANGER_WAIT * state.election_ticks;
            return message.from == state.leader || (has_waited && !state.is_only_voter);
        }
        let Some(peer) = self.peers.get_mut(&message.from) else { return true };
        peer.has_called = true;
        state.leader != self.ids.node_id && matches!(message.msg_type, App | Heartbeat | Snap)
    }

    /// Queries the peers that have sent a message. A missed member may have been restored since.
    pub(crate) fn tick(&mut self, state: RaftState, out: &mut Vec<Effect>) {
        self.ticks_without_leader = match state.leader {
            raft::NONE => self.ticks_without_leader.saturating_add(1),
            _ => 0,
        };
        for (id, peer) in &mut self.peers {
            let is_unconfirmed = matches!(peer.answer, Some(Answer::Restored(_)));
            if (peer.has_called || is_unconfirmed) && !peer.is_queried {
                peer.has_called = false;
                peer.is_queried = true;
                out.push(Effect::QueryMembers { peer: *id, urls: Vec::new() });
            }
        }
    }

    /// Takes the result of an [`Effect::QueryMembers`].
    pub(crate) fn record_answer(
        &mut self,
        from: u64,
        member_list: Option<&Cluster>,
        out: &mut Vec<Effect>,
    ) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        peer.is_queried = false;
        let local_id = self.ids.node_id;
        let member_list = member_list.filter(|list| list.id() == self.ids.cluster_id);
        let answer = match (member_list, peer.answer) {
            (None, _) => Answer::Failed,
            (Some(list), _) if has_seen_run(list, from) && has_seen_run(list, local_id) => {
                Answer::Missed
            }
            (Some(_), Some(Answer::Restored(answers))) => Answer::Restored(answers + 1),
            (Some(_), _) => Answer::Restored(1),
        };
        if answer == Answer::Restored(ANSWERS_NEEDED) {
            return self.clear(from);
        }
        if peer.answer.replace(answer) == Some(answer) {
            return;
        }
        out.extend(match answer {
            Answer::Failed => Some(warning(format!(
                "{local_id:x} ignores {from:x} until it gets that member's list of members, which shows whether the restore has missed it; check that it can connect to that member's peer URLs"
            ))),
            Answer::Missed => Some(warning(format!(
                "{local_id:x} was restored, and ignores {from:x}, which has run before, but not in the restored log. While the cluster has no leader, keep all data, because {from:x} may have the latest writes: start the other members, or else use --force-new-cluster on the member with the right data. If this remains under a leader, the restore has missed {from:x}: stop it, move its data directory away, and restore it like the others"
            ))),
            Answer::Restored(_) => None,
        });
    }

    /// Admits a peer that has not run with this member.
    pub(crate) fn clear(&mut self, id: u64) {
        self.peers.remove(&id);
    }

    /// Takes what is appended to the log. An entry counts before it is committed, because only a
    /// peer that the leader has admitted can have proposed it.
    pub(crate) fn record_appended(&mut self, snapshot: Option<&Snapshot>, entries: &[Entry]) {
        if let Some(snapshot) = snapshot {
            let members = cluster::v2_members(&snapshot.data).into_iter();
            let absent: BTreeSet<u64> =
                members.filter(|member| !member.is_published()).map(|member| member.id).collect();
            self.peers.retain(|id, _| absent.contains(id));
        }
        if self.peers.is_empty() {
            return;
        }
        for (id, _) in entries.iter().filter_map(|entry| apply::legacy::published(&entry.data)) {
            self.peers.remove(&id);
        }
    }
}
