//! The clients of a run with operator errors. Each write has a key of its own and a tag in its
//! value, so the simulator can determine which writes any store or file holds, whatever history it
//! comes from.

use std::collections::{BTreeMap, BTreeSet};

use api::etcdserverpb::{CompactionRequest, PutRequest};
use api::internal::{InternalRequestRef, OpRef};
use api::key_value::KeyValueRef;
use api::wire::Encode;
use apply::{Outcome, Reply};
use mvcc::RangeArgs;
use prost::Message;
use replica::{Event, Proposal};

use crate::process::{Process, catch_panic};
use crate::request_id::{self, CLIENT_REACTOR};
use crate::world::World;

/// The numbers of some writes.
pub(super) type WriteIds = BTreeSet<u64>;

/// The suffixes of a tag, which starts with the number of its write.
pub(super) const INTACT: &[u8] = b"~good";
pub(super) const CORRUPTED: &[u8] = b"~evil";
const DIGITS: usize = 5;
/// The length of a value. A dozen of them fill a page.
const VALUE_BYTES: usize = 300;

/// A tag that was found.
#[derive(Clone, Copy, Debug)]
pub(super) struct WriteTag {
    pub(super) write: u64,
    /// The offset after it.
    pub(super) end: usize,
    pub(super) is_intact: bool,
}

pub(super) fn find_write_tags(bytes: &[u8]) -> Vec<WriteTag> {
    let tag_at = |at: usize| {
        let end = at + INTACT.len();
        let suffix = bytes.get(at..end).filter(|suffix| [INTACT, CORRUPTED].contains(suffix))?;
        let write = str::from_utf8(&bytes[at.checked_sub(DIGITS)?..at]).ok()?.parse().ok()?;
        Some(WriteTag { write, end, is_intact: suffix == INTACT })
    };
    // Most of a file has no tag, and `contains` skips that quickly.
    const BLOCK: usize = 128;
    let blocks = bytes.chunks(BLOCK).enumerate().filter(|(_, block)| block.contains(&b'~'));
    blocks
        .flat_map(|(number, _)| number * BLOCK..(number + 1) * BLOCK)
        .filter(|at| bytes.get(*at) == Some(&b'~'))
        .filter_map(tag_at)
        .collect()
}

/// A write in a store.
#[derive(Clone, Copy, Debug)]
pub(super) struct StoredWrite {
    pub(super) write: u64,
    pub(super) revision: i64,
    pub(super) is_intact: bool,
}

/// The writes in a store, by revision; `None` if they can't be read.
pub(super) fn stored_writes_of(process: &Process) -> Option<Vec<StoredWrite>> {
    let args = RangeArgs { key: b"w", range_end: b"x", ..RangeArgs::default() };
    let mut stored = Vec::new();
    if super::volume::has_corrupted_page(&process.disk) {
        return None;
    }
    let read = catch_panic(|| {
        Ok(process.reader.range(&args, |record| {
            let Ok(record) = KeyValueRef::decode(&record) else { return };
            let Some(&WriteTag { write, is_intact, .. }) = find_write_tags(record.value).first()
            else {
                return;
            };
            stored.push(StoredWrite { write, revision: record.mod_revision, is_intact });
        }))
    });
    read.ok()?.ok()?;
    stored.sort_by_key(|record| record.revision);
    Some(stored)
}

/// The writes that clients have sent, and their acknowledgements.
#[derive(Debug, Default)]
pub(super) struct Acknowledgements {
    sent: BTreeMap<u64, Recipient>,
    acknowledged: BTreeMap<u64, AckedPosition>,
}

/// The process that a write was sent to.
#[derive(Debug, PartialEq, Eq)]
struct Recipient {
    node: usize,
    incarnation: u64,
}

/// The position in the history at which a write was acknowledged.
#[derive(Debug)]
struct AckedPosition {
    revision: i64,
    /// The write before it, if the member could read that.
    predecessor: Option<u64>,
}

impl Acknowledgements {
    pub(super) fn acknowledged(&self) -> WriteIds {
        self.acknowledged.keys().copied().collect()
    }

    pub(super) fn sent(&self) -> WriteIds {
        self.sent.keys().copied().collect()
    }

    pub(super) fn is_acknowledged(&self, write: u64) -> bool {
        self.acknowledged.contains_key(&write)
    }

    /// Whether a store has an acknowledged write at a different position than was reported to its
    /// client, so that it mixes two histories.
    pub(super) fn mixes_histories(&self, stored: &[StoredWrite]) -> bool {
        stored.iter().enumerate().any(|(index, record)| {
            let Some(AckedPosition { revision, predecessor }) =
                self.acknowledged.get(&record.write)
            else {
                return false;
            };
            let actual = index.checked_sub(1).map(|index| stored[index].write);
            *revision != record.revision || (predecessor.is_some() && *predecessor != actual)
        })
    }
}

impl World {
    /// The first node from `preferred` on that clients reach.
    pub(super) fn endpoint(&self, preferred: usize) -> Option<usize> {
        let mut nodes = (preferred..self.nodes.len()).chain(0..preferred);
        nodes.find(|node| self.nodes[*node].serves() && self.nodes[*node].clone_of.is_none())
    }

    pub(super) fn write(&mut self, node: usize, write: u64) {
        let mut value = format!("{write:0DIGITS$}").into_bytes();
        value.extend(INTACT);
        value.resize(VALUE_BYTES, b'.');
        let key = format!("w{write:0DIGITS$}").into();
        let put = PutRequest { key, value: value.into(), ..PutRequest::default() };
        let recipient = Recipient { node, incarnation: self.nodes[node].incarnation };
        self.operator.acks.sent.insert(write, recipient);
        self.request(node, write, OpRef::Put(&Message::encode_to_vec(&put)));
    }

    pub(super) fn compact(&mut self, node: usize, number: u64) {
        let Some(process) = &self.nodes[node].process else { return };
        let revision = process.reader.current_revision();
        let request = CompactionRequest { revision, physical: false };
        self.request(node, number, OpRef::Compaction(&Message::encode_to_vec(&request)));
    }

    fn request(&mut self, node: usize, number: u64, op: OpRef<'_>) {
        let id = request_id::new(self.nodes[node].id(), CLIENT_REACTOR, number);
        let data = InternalRequestRef { id, op: Some(op), ..Default::default() }.encode_to_vec();
        self.send_event(node, Event::Propose(vec![Proposal::new(id, data.into())]));
    }

    /// Records the response to a write.
    pub(crate) fn record_reply(&mut self, node: usize, reply: &Reply) {
        let write = request_id::without_member(reply.id);
        let host = &self.nodes[node];
        let acks = &mut self.operator.acks;
        let (Ok(Outcome::Put(put)), Some(process)) = (&reply.result, &host.process) else {
            return;
        };
        if acks.sent.get(&write) != Some(&Recipient { node, incarnation: host.incarnation }) {
            return;
        }
        let stored = stored_writes_of(process).unwrap_or_default();
        let predecessor =
            stored.iter().rfind(|record| record.revision < put.revision).map(|record| record.write);
        acks.acknowledged
            .entry(write)
            .or_insert(AckedPosition { revision: put.revision, predecessor });
        self.check_served_state(node, &stored);
        self.clients.completed += 1;
        let revision = put.revision;
        self.trace.log(self.now, || format!("m{node} acknowledges {write} at revision {revision}"));
    }
}
