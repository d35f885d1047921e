//! Checks the entries that etcd applies after a start.

use std::collections::BTreeSet;

use api::internal::{HEADER, InternalRequestRef};
use api::wire::Reader;
use apply::legacy;
use cluster::{Member, Url};
use raft::{ConfChange, ConfChangeType, Entry, EntryType};

use super::{Finding, RECORD_FINDINGS_MAX};

/// Why etcd cannot apply an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EntryFault {
    /// etcd does not use Raft's joint consensus.
    #[error("it has the type EntryConfChangeV2")]
    JointChange,
    /// The data of a normal entry is malformed, or has no header.
    #[error("it is not a request")]
    Request,
    /// A request to the v2 store that only etcd 3.5 applies.
    #[error("it is a request of the API v2 in a cluster that has left 3.5")]
    V2Request,
    /// The data of a membership change is malformed.
    #[error("it is not a change of the members")]
    Change,
    /// The context of an addition or an update is wrong.
    #[error("it does not describe the member {0:x} with its id and valid peer URLs")]
    Context(u64),
    /// Attributes are published for an ID that the cluster has never had.
    #[error("it publishes the name of {0:x}, which was never a member")]
    UnknownMember(u64),
}

/// What the entries are checked against.
pub(super) struct EntryChecker {
    /// The member whose log it is.
    pub(super) local_id: u64,
    /// The present and the removed members.
    pub(super) known_ids: BTreeSet<u64>,
    /// Whether etcd 3.5 may run on the files.
    pub(super) allows_v2: bool,
}

impl EntryChecker {
    pub(super) fn check(mut self, entries: &[Entry]) -> Vec<Finding> {
        let check = |entry: &Entry| {
            let checked = match entry.entry_type {
                EntryType::Normal => self.check_request(&entry.data),
                EntryType::ConfChange => self.check_change(entry),
                EntryType::ConfChangeV2 => Err(EntryFault::JointChange),
            };
            checked.err().map(|fault| Finding::Entry { index: entry.index, fault })
        };
        entries.iter().filter_map(check).take(RECORD_FINDINGS_MAX).collect()
    }

    fn check_request(&self, data: &[u8]) -> Result<(), EntryFault> {
        match InternalRequestRef::decode(data) {
            Ok(request) if request.id != 0 || data.is_empty() || has_header(data) => {}
            _ if legacy::translate(data).is_some() => {}
            Err(_) if legacy::is_v2_request(data) && self.allows_v2 => {}
            Err(_) if legacy::is_v2_request(data) => return Err(EntryFault::V2Request),
            _ => return Err(EntryFault::Request),
        }
        match legacy::published(data) {
            Some((id, _)) if !self.known_ids.contains(&id) => Err(EntryFault::UnknownMember(id)),
            _ => Ok(()),
        }
    }

    fn check_change(&mut self, entry: &Entry) -> Result<(), EntryFault> {
        let change = ConfChange::decode(entry.data.clone()).map_err(|_| EntryFault::Change)?;
        let id = change.node_id;
        let dials_member = match change.change_type {
            ConfChangeType::RemoveNode => return Ok(()),
            // etcd rejects the update of an unknown member before it reads the context.
            ConfChangeType::UpdateNode if !self.known_ids.contains(&id) => return Ok(()),
            ConfChangeType::UpdateNode => true,
            // The addition of a known member is a promotion, or is rejected.
            ConfChangeType::AddNode | ConfChangeType::AddLearnerNode => {
                self.known_ids.insert(id) && change.context != cluster::promote_context(id)
            }
        };
        let member = Member::from_json(&change.context).map_err(|_| EntryFault::Context(id))?;
        let is_reachable =
            !dials_member || id == self.local_id || Url::parse_all(&member.peer_urls).is_ok();
        if member.id == id && is_reachable { Ok(()) } else { Err(EntryFault::Context(id)) }
    }
}

fn has_header(data: &[u8]) -> bool {
    let mut reader = Reader::new(data);
    std::iter::from_fn(|| reader.next_field().ok()?).any(|field| field.number == HEADER)
}
