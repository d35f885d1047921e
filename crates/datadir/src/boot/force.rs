//! `--force-new-cluster`: turns a member into a single-member cluster, with the data that it has.
//!
//! The member commits all entries of its WAL, and appends entries that remove the other members.
//! The commit index on disk lags behind, so any entry after it may have been acknowledged. Only an
//! uncommitted removal of the member itself is cancelled.
//!
//! DIFF(etcd): etcd drops the entries after the commit index.
//!
//! If its peer URLs are set explicitly, it takes them by an ordinary update entry. No member could
//! join it at a former address.
//!
//! DIFF(etcd): etcd keeps the former URLs.
//!
//! Unless the member was the only voter, it may lack acknowledged writes, so its revision is
//! [bumped](super::bump).
//!
//! The start is rejected if the member would then be a learner, or removed, because the new cluster
//! would have no voter. A member that its own data does not list yet adds itself.
//!
//! DIFF(etcd): etcd accepts it, changes the WAL, and then panics at each start.
//!
//! The new cluster uses the indexes again that the former one had used beyond this member's log. So
//! a leader's snapshot that the member had not finished installing must go first.
//!
//! DIFF(etcd): etcd keeps it, and a later start can install it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use super::bump;
use super::state::State;
use bytes::Bytes;
use cluster::{Cluster, Member};
use known_bugs::known_bug;
use platform::Disk;
use raft::ConfChangeType::{AddLearnerNode, AddNode, RemoveNode, UpdateNode};
use raft::{ConfChange, Entry, EntryType, HardState};
use wal::Wal;
use wal::snap::Snapshotter;

/// The peer URL of a member that its own WAL does not know, as in etcd.
const DEFAULT_PEER_URL: &str = "http://localhost:2380";

/// Why no new cluster can be formed from a WAL.
#[derive(Debug, thiserror::Error)]
pub enum ForceError {
    /// Entries that were committed or applied are missing.
    #[error("adjusted commit index {commit} exceeds the last WAL entry index {last}")]
    CommitBeyondLog {
        /// The index of the last entry that was committed or applied.
        commit: u64,
        /// The index of the WAL's last entry.
        last: u64,
    },
    /// A membership change is malformed.
    #[error("entry {index} of the log can't be decoded: {source}")]
    Undecodable {
        /// The index of its entry.
        index: u64,
        /// What is wrong with it.
        source: raft::DecodeError,
    },
    /// The member is a learner.
    #[error(
        "--force-new-cluster needs a voter, but this member is a standby or another learner. Remove the flag. If no voter is left, start this member with --standby, and run `etcdctl standby takeover`"
    )]
    Learner,
    /// The member's ID cannot be used again.
    #[error(
        "--force-new-cluster needs a voter, but this member was removed from its cluster. Force one that is still a voter, or restore this member's file member/snap/db with `etcdutl snapshot restore --skip-hash-check`"
    )]
    Removed,
    /// The member has not caught up with its own addition, and cannot or must not add itself.
    #[error(
        "--force-new-cluster needs a voter, but this member has not received the data of its cluster yet. Remove the flag, and force another member. If a takeover is unfinished, run `etcdctl standby takeover` again"
    )]
    NoData,
}

/// What a forced start has done.
#[derive(Debug)]
pub struct Forced {
    /// The index of the last entry, up to which the new WAL is committed.
    pub commit: u64,
    /// How many entries are kept although the files did not show them as committed.
    pub uncommitted: u64,
    /// Whether the revision was bumped, because the member was not the only voter.
    pub is_bumped: bool,
    /// The databases that the member had received from its leader, but not installed.
    pub unused_databases: Vec<PathBuf>,
}

/// What must be written to the WAL before the member may run as a single-member cluster.
#[derive(Debug)]
pub(super) struct Changes {
    hard_state: HardState,
    entries: Vec<Entry>,
    /// Whether the member is not listed in its own data.
    pub(super) adds_member: bool,
    uncommitted: u64,
    is_bumped: bool,
}

impl Changes {
    /// Writes the changes to the WAL. Afterwards the member cannot return to the old cluster.
    pub(super) fn write<D: Disk>(
        self,
        wal: &mut Wal<D>,
        snapshotter: &Snapshotter<D>,
    ) -> Result<Forced, wal::Error> {
        let Self { hard_state, entries, uncommitted, is_bumped, .. } = self;
        // A record without its files could not be opened, so the records go first.
        wal.remove_uncommitted_snapshots()?;
        let unused_databases = snapshotter.set_aside_after(wal.snapshot_index())?;
        // A torn write could keep the removals without the marker. And replacing an entry drops
        // all later ones, so it could lose those.
        wal.save_atomically(&hard_state, &entries)?;
        Ok(Forced { commit: hard_state.commit, uncommitted, is_bumped, unused_databases })
    }
}

/// Commits all entries, and further ones that remove the other members. Only `state` changes here,
/// not the WAL. The member gets `peer_urls`, unless there are none.
pub(super) fn force_new_cluster(
    state: &mut State,
    peer_urls: &[String],
) -> Result<Changes, ForceError> {
    let State { cluster, hard_state, snapshot, entries, applied, .. } = state;
    let commit = hard_state.commit.max(*applied);
    if known_bug!("force-drops-wal-tail") {
        entries.retain(|entry| entry.index <= commit);
    }
    let first_changed = cancel_removal(cluster.local_id(), entries, commit);
    let members = members_after(cluster, entries.iter().filter(|entry| entry.index > *applied))?;
    let last = entries.last().map_or(*snapshot, Entry::id);
    // A torn write can keep the entries of a new term without the hard state that follows them.
    if last.term > hard_state.term {
        hard_state.term = last.term;
        hard_state.vote = raft::NONE;
    }
    let as_entry = |(change, index): (ConfChange, u64)| Entry {
        term: hard_state.term,
        index,
        entry_type: EntryType::ConfChange,
        data: change.encode_to_vec().into(),
    };
    let mut conf_changes = single_member_changes(&members, cluster.local_id())?;
    // This follows the removals, because another member may have had these URLs.
    conf_changes.extend(url_update(&members, cluster.local_id(), peer_urls));
    let voters = members.values().filter(|member| !member.is_learner).map(|member| member.id);
    let is_bumped = !voters.eq([cluster.local_id()]);
    if is_bumped {
        conf_changes.push(bump::marker(cluster.local_id()));
    }
    let new_commit = last.index + conf_changes.len() as u64;
    entries.extend(conf_changes.into_iter().zip(last.index + 1..).map(as_entry));
    hard_state.commit = new_commit;
    Ok(Changes {
        hard_state: *hard_state,
        entries: entries[first_changed..].to_vec(),
        is_bumped,
        adds_member: !members.contains_key(&cluster.local_id()),
        uncommitted: last.index - commit,
    })
}

/// Empties the entries after `commit` that would remove the member which is to survive. Returns
/// how many entries at the beginning are unchanged.
fn cancel_removal(local_id: u64, entries: &mut [Entry], commit: u64) -> usize {
    let mut unchanged_count = entries.len();
    for (position, entry) in entries.iter_mut().enumerate() {
        if entry.index > commit
            && entry.entry_type == EntryType::ConfChange
            && let Ok(change) = ConfChange::decode(entry.data.clone())
            && change.change_type == RemoveNode
            && change.node_id == local_id
        {
            *entry = Entry { term: entry.term, index: entry.index, ..Entry::default() };
            unchanged_count = unchanged_count.min(position);
        }
    }
    unchanged_count
}

/// The members once these entries are applied. An addition that apply will reject counts, too,
/// which only leads to a needless removal.
pub(super) fn members_after<'a>(
    cluster: &Cluster,
    entries: impl Iterator<Item = &'a Entry>,
) -> Result<BTreeMap<u64, Member>, ForceError> {
    let mut members: BTreeMap<_, _> =
        cluster.members().map(|member| (member.id, member.clone())).collect();
    let mut is_removed = cluster.is_removed(cluster.local_id());
    // Apply skips joint changes.
    for entry in entries.filter(|entry| entry.entry_type == EntryType::ConfChange) {
        let undecodable = |source| ForceError::Undecodable { index: entry.index, source };
        let change = ConfChange::decode(entry.data.clone()).map_err(undecodable)?;
        let id = change.node_id;
        let from_context = Member { id, ..Member::from_json(&change.context).unwrap_or_default() };
        let leaves_voter = members.values().any(|member| member.id != id && !member.is_learner);
        match change.change_type {
            AddNode => members.entry(id).or_insert(from_context).is_learner = false,
            AddLearnerNode => {
                members.entry(id).or_insert(Member { is_learner: true, ..from_context });
            }
            UpdateNode => {
                members.entry(id).and_modify(|member| member.peer_urls = from_context.peer_urls);
            }
            RemoveNode if leaves_voter => {
                is_removed |= members.remove(&id).is_some() && id == cluster.local_id();
            }
            RemoveNode => {}
        }
    }
    if is_removed { Err(ForceError::Removed) } else { Ok(members) }
}

/// The change that gives the member `id` these URLs, unless there are none or it has them.
fn url_update(members: &BTreeMap<u64, Member>, id: u64, urls: &[String]) -> Option<ConfChange> {
    let urls = BTreeSet::from_iter(urls);
    let has_urls = |member: &Member| BTreeSet::from_iter(&member.peer_urls) == urls;
    if urls.is_empty() || members.get(&id).is_some_and(has_urls) {
        return None;
    }
    let member = Member { id, peer_urls: urls.into_iter().cloned().collect(), ..Member::default() };
    let context = Bytes::from(member.to_json());
    Some(ConfChange { change_type: UpdateNode, node_id: id, context, id: 0 })
}

/// The configuration changes after which `local_id` is the only member, and a voter.
fn single_member_changes(
    members: &BTreeMap<u64, Member>,
    local_id: u64,
) -> Result<Vec<ConfChange>, ForceError> {
    let change =
        |change_type, node_id, context| ConfChange { change_type, node_id, context, id: 0 };
    let has_default_url =
        |member: &Member| member.peer_urls.iter().any(|url| url == DEFAULT_PEER_URL);
    let mut conf_changes = Vec::new();
    match members.get(&local_id) {
        Some(member) if member.is_learner => return Err(ForceError::Learner),
        Some(_) => {}
        // Apply would reject the addition.
        None if members.values().any(has_default_url) => return Err(ForceError::NoData),
        None => {
            // This comes first, because a configuration is never empty.
            let peer_urls = vec![DEFAULT_PEER_URL.to_owned()];
            let member = Member { id: local_id, peer_urls, ..Member::default() };
            conf_changes.push(change(AddNode, local_id, Bytes::from(member.to_json())));
        }
    }
    let other_peers = members.keys().filter(|id| **id != local_id);
    conf_changes.extend(other_peers.map(|id| change(RemoveNode, *id, Bytes::new())));
    Ok(conf_changes)
}
