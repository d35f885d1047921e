//! Checks messages before they may change anything. Peers are not trusted, and the code that
//! handles messages relies on these checks.

use super::Raft;
use crate::config::{NONE, is_local_target};
use crate::error::Error;
use crate::pb::{Entry, Message, MessageType};
use crate::storage::Storage;

impl<S: Storage> Raft<S> {
    /// Checks a message from a peer.
    #[inline]
    pub(crate) fn validate(&self, m: &Message) -> Result<(), Error> {
        if m.msg_type.is_local() || is_local_target(m.from) {
            return Err(Error::StepLocalMsg);
        }
        if m.msg_type.is_response() && !self.trk.progress.contains(m.from) {
            return Err(Error::StepPeerNotFound);
        }
        self.validate_fields(m).map_err(|reason| Error::InvalidMessage {
            msg_type: m.msg_type,
            from: m.from,
            reason,
        })
    }

    fn validate_fields(&self, m: &Message) -> Result<(), &'static str> {
        if m.term == u64::MAX {
            return Err("its term cannot be incremented");
        }
        match m.msg_type {
            // Requests made for clients. Their sender may be this very member, if a request was
            // forwarded in a circle, or the member to which leadership is to be transferred.
            MessageType::Prop => return validate_proposal(m),
            MessageType::ReadIndex if m.entries.len() != 1 => {
                return Err("expected exactly one read request");
            }
            MessageType::ReadIndex | MessageType::TransferLeader | MessageType::ForgetLeader => {
                return Ok(());
            }
            _ => {}
        }
        if m.from == NONE || m.from == self.config.id {
            return Err("not from a peer");
        }
        match m.msg_type {
            MessageType::Snap => validate_snapshot(m),
            // etcd's tests send snapshots without a term, and a member that has no term yet sends
            // responses without one
            _ if m.term == 0 && !(self.term == 0 && m.msg_type.is_response()) => Err("no term"),
            MessageType::App => validate_append(m),
            _ => Ok(()),
        }
    }
}

/// Checks a proposal of a peer or of this member.
pub(crate) fn validate_proposal(m: &Message) -> Result<(), &'static str> {
    if m.entries.is_empty() {
        return Err("no entries");
    }
    let is_malformed = |entry: &Entry| entry.decode_conf_change().is_err();
    if m.entries.iter().any(|entry| entry.entry_type.is_conf_change() && is_malformed(entry)) {
        return Err("malformed configuration change");
    }
    Ok(())
}

/// Checks that the entries continue `index` and `log_term` without a gap, and that their terms
/// neither decrease nor exceed the leader's.
#[inline]
fn validate_append(m: &Message) -> Result<(), &'static str> {
    // The index after the last entry must be a valid number too.
    if m.index.checked_add(m.entries.len() as u64).is_none_or(|last| last == u64::MAX) {
        return Err("index out of range");
    }
    let mut index = m.index;
    let mut term = m.log_term;
    for entry in &m.entries {
        if entry.index != index + 1 {
            return Err("gap in entries");
        }
        if entry.term < term || entry.term == 0 {
            return Err("terms of entries decrease");
        }
        index = entry.index;
        term = entry.term;
    }
    if term > m.term {
        return Err("entry of a later term");
    }
    Ok(())
}

fn validate_snapshot(m: &Message) -> Result<(), &'static str> {
    let Some(snapshot) = &m.snapshot else { return Ok(()) };
    let metadata = &snapshot.metadata;
    if metadata.index == u64::MAX {
        return Err("index out of range");
    }
    if m.term != 0 && metadata.term > m.term {
        return Err("snapshot of a later term");
    }
    Ok(())
}
