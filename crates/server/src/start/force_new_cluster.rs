//! `--force-new-cluster`: one member forms a new cluster alone, with the data that it has.

use std::collections::BTreeSet;

use bytes::Bytes;
use platform::Disk;
use raft::{
    ConfChange, ConfChangeSingle, ConfChangeType, ConfChangeV2, Entry, EntryType, HardState,
};
use replica::Boot;
use tracing::{error, info};
use wal::Wal;

use crate::LaunchError;

/// The peer URL of a member that its own log does not know, as in etcd.
const DEFAULT_PEER_URL: &str = "http://localhost:2380";

/// What must be written to the log before the member may go on alone.
#[derive(Debug)]
pub(crate) struct Forced {
    hard_state: HardState,
    entries: Vec<Entry>,
}

impl Forced {
    /// Writes the changes to the log. Must be called when nothing else can refuse the start, because afterwards the
    /// member can't return to the old cluster.
    pub(crate) fn write<D: Disk>(&self, log: &mut Wal<D>) -> Result<(), LaunchError> {
        Ok(log.save(&self.hard_state, &self.entries, true)?)
    }
}

/// Drops uncommitted entries, and appends committed entries that remove all other members. Only `boot` changes here,
/// not the log.
pub(crate) fn prepare(
    metadata: &wal::Metadata,
    boot: &mut Boot,
) -> Result<Option<Forced>, LaunchError> {
    let Boot::Restart { hard_state, before_first, entries, conf_state, applied } = boot else {
        return Ok(None);
    };
    let commit = hard_state.commit.max(*applied);
    let last = entries.last().map_or(before_first.index, |entry| entry.index);
    if commit > last {
        error!(
            "adjusted-commit-index" = commit,
            "last-wal-entry-index" = last,
            "adjusted commit index is ahead of the last WAL entry"
        );
        return Err(LaunchError::Log(format!(
            "adjusted commit index {commit} exceeds the last WAL entry index {last}"
        )));
    }
    entries.retain(|entry| entry.index <= commit);
    let mut members: BTreeSet<u64> =
        conf_state.voters.iter().chain(&conf_state.learners).copied().collect();
    for entry in entries.iter().filter(|entry| entry.index > *applied) {
        for ConfChangeSingle { change_type, node_id } in changes(entry)? {
            match change_type {
                ConfChangeType::AddNode | ConfChangeType::AddLearnerNode => {
                    members.insert(node_id);
                }
                ConfChangeType::RemoveNode => {
                    members.remove(&node_id);
                }
                ConfChangeType::UpdateNode => {}
            }
        }
    }
    let last = entries.last().map_or(before_first.index, |entry| entry.index);
    let mut forced = Vec::new();
    for change in removals(&members, metadata.node_id) {
        forced.push(Entry {
            term: hard_state.term,
            index: last + 1 + forced.len() as u64,
            entry_type: EntryType::ConfChange,
            data: change.encode_to_vec().into(),
        });
    }
    hard_state.commit = last + forced.len() as u64;
    entries.extend(forced.iter().cloned());
    info!(
        "cluster-id" = format!("{:x}", metadata.cluster_id),
        "local-member-id" = format!("{:x}", metadata.node_id),
        "commit-index" = hard_state.commit,
        "forcing restart member"
    );
    Ok(Some(Forced { hard_state: *hard_state, entries: forced }))
}

fn changes(entry: &Entry) -> Result<Vec<ConfChangeSingle>, LaunchError> {
    let change = match entry.entry_type {
        EntryType::Normal => return Ok(Vec::new()),
        EntryType::ConfChange => {
            ConfChange::decode(entry.data.clone()).map(|change| change.to_v2())
        }
        EntryType::ConfChangeV2 => ConfChangeV2::decode(entry.data.clone()),
    };
    match change {
        Ok(change) => Ok(change.changes),
        Err(err) => Err(LaunchError::Log(format!(
            "entry {} of the log can't be decoded: {err}",
            entry.index
        ))),
    }
}

/// The configuration changes after which `local` is the only member.
fn removals(members: &BTreeSet<u64>, local: u64) -> Vec<ConfChange> {
    let change =
        |change_type, node_id, context| ConfChange { change_type, node_id, context, id: 0 };
    let mut all = Vec::new();
    if !members.contains(&local) {
        // This comes first, because a configuration is never empty.
        let peer_urls = vec![DEFAULT_PEER_URL.to_owned()];
        let member = cluster::Member { id: local, peer_urls, ..cluster::Member::default() };
        all.push(change(ConfChangeType::AddNode, local, Bytes::from(member.to_json())));
    }
    let others = members.iter().filter(|id| **id != local);
    all.extend(others.map(|id| change(ConfChangeType::RemoveNode, *id, Bytes::new())));
    all
}
