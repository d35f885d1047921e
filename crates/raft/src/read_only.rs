//! `ReadIndex` requests that wait until a quorum has confirmed the leader: thesis §6.4.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::config::ReadOnlyOption;
use crate::pb::Message;
use crate::quorum::JointConfig;

/// The response to a `ReadIndex` request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadState {
    /// Once the entry at this index is applied, the state machine reflects all writes that finished
    /// before the request.
    pub index: u64,
    /// The context given with the request, which identifies it.
    pub request_ctx: Bytes,
}

/// `ReadIndex` requests in the order of arrival. They are confirmed by counting: a heartbeat
/// carries the number of requests accepted so far in this term, and a quorum that echoes `n`
/// confirms the first `n`. (Echoing the requests' own contexts is not safe: if two are equal, a
/// late heartbeat response for the first confirms the second too early.)
#[derive(Debug)]
pub(crate) struct ReadOnly {
    pub(crate) option: ReadOnlyOption,
    /// The highest count that each member has echoed.
    acks: BTreeMap<u64, u64>,
    /// Unconfirmed requests, each with the commit index at its arrival.
    unconfirmed: VecDeque<ReadIndexRequest>,
    /// Number of requests confirmed in this term.
    confirmed_count: u64,
}

#[derive(Debug)]
pub(crate) struct ReadIndexRequest {
    pub(crate) request: Message,
    /// The commit index at its arrival.
    pub(crate) index: u64,
}

impl ReadOnly {
    pub(crate) const fn new(option: ReadOnlyOption) -> Self {
        Self { option, acks: BTreeMap::new(), unconfirmed: VecDeque::new(), confirmed_count: 0 }
    }

    pub(crate) fn reset(&mut self) {
        self.acks.clear();
        self.unconfirmed.clear();
        self.confirmed_count = 0;
    }

    /// Adds a request; `commit` is the commit index at its arrival.
    pub(crate) fn add_request(&mut self, commit: u64, request: Message) {
        self.unconfirmed.push_back(ReadIndexRequest { request, index: commit });
    }

    /// Number of requests accepted in this term, confirmed or not.
    pub(crate) fn accepted_count(&self) -> u64 {
        self.confirmed_count + self.unconfirmed.len() as u64
    }

    /// Returns the heartbeat context that confirms all requests when a quorum echoes it; empty if
    /// no request waits.
    pub(crate) fn heartbeat_context(&self) -> Bytes {
        if self.unconfirmed.is_empty() {
            return Bytes::new();
        }
        Bytes::copy_from_slice(&self.accepted_count().to_le_bytes())
    }

    pub(crate) fn receive_ack(&mut self, from: u64, count: u64) {
        let acked = self.acks.entry(from).or_default();
        *acked = count.max(*acked);
    }

    /// Removes and returns the requests that a quorum has confirmed.
    pub(crate) fn advance(&mut self, voters: &JointConfig) -> VecDeque<ReadIndexRequest> {
        let confirmed_count = voters.committed_index(|id| self.acks.get(&id).copied());
        // an empty configuration would confirm everything
        let confirmed_count = confirmed_count.min(self.accepted_count());
        if confirmed_count <= self.confirmed_count {
            return VecDeque::new();
        }
        let rest = self.unconfirmed.split_off((confirmed_count - self.confirmed_count) as usize);
        self.confirmed_count = confirmed_count;
        std::mem::replace(&mut self.unconfirmed, rest)
    }
}
