//! The clients of a run with mistakes. Each write has a key of its own and a tag in its value, so
//! the simulator can determine which writes any store or file holds, whatever history it comes
//! from.

use std::collections::{BTreeMap, BTreeSet};

use api::etcdserverpb::{CompactionRequest, PutRequest};
use api::internal::{InternalRequestRef, OpRef};
use api::key_value::KeyValueRef;
use api::wire::Encode;
use apply::{Outcome, Reply};
use mvcc::RangeArgs;
use prost::Message;
use replica::{Event, Proposal};

use crate::process::{Process, guarded};
use crate::request_id::{self, CLIENT_REACTOR};
use crate::world::World;

/// The numbers of some writes.
pub(super) type Writes = BTreeSet<u64>;

/// The suffixes of a tag, which begins with the number of its write.
pub(super) const INTACT: &[u8] = b"~good";
pub(super) const CORRUPTED: &[u8] = b"~evil";
const DIGITS: usize = 5;
/// The length of a value. A dozen of them fill a page.
const VALUE_BYTES: usize = 300;

/// A tag that was found.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tag {
    pub(super) write: u64,
    /// The offset after it.
    pub(super) end: usize,
    pub(super) is_intact: bool,
}

pub(super) fn find_tags(bytes: &[u8]) -> Vec<Tag> {
    let tag_at = |at: usize| {
        let end = at + INTACT.len();
        let suffix = bytes.get(at..end).filter(|suffix| [INTACT, CORRUPTED].contains(suffix))?;
        let write = str::from_utf8(&bytes[at.checked_sub(DIGITS)?..at]).ok()?.parse().ok()?;
        Some(Tag { write, end, is_intact: suffix == INTACT })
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
pub(super) struct Row {
    pub(super) write: u64,
    pub(super) revision: i64,
    pub(super) is_intact: bool,
}

/// The writes in a store, by revision; `None` if they can't be read.
pub(super) fn rows(process: &Process) -> Option<Vec<Row>> {
    let args = RangeArgs { key: b"w", range_end: b"x", ..RangeArgs::default() };
    let mut rows = Vec::new();
    if super::volume::has_corrupted_page(&process.disk) {
        return None;
    }
    let read = guarded(|| {
        Ok(process.reader.range(&args, |row| {
            let Ok(row) = KeyValueRef::decode(&row) else { return };
            let Some(&Tag { write, is_intact, .. }) = find_tags(row.value).first() else {
                return;
            };
            rows.push(Row { write, revision: row.mod_revision, is_intact });
        }))
    });
    read.ok()?.ok()?;
    rows.sort_by_key(|row| row.revision);
    Some(rows)
}

/// The writes that clients have sent, and their acknowledgements.
#[derive(Debug, Default)]
pub(super) struct Acknowledgements {
    /// The node that each write was sent to, and its incarnation.
    sent: BTreeMap<u64, (usize, u64)>,
    /// The revision of each acknowledged write, and the write before it if the member could read
    /// that.
    acknowledged: BTreeMap<u64, (i64, Option<u64>)>,
}

impl Acknowledgements {
    pub(super) fn acknowledged(&self) -> Writes {
        self.acknowledged.keys().copied().collect()
    }

    pub(super) fn sent(&self) -> Writes {
        self.sent.keys().copied().collect()
    }

    pub(super) fn is_acknowledged(&self, write: u64) -> bool {
        self.acknowledged.contains_key(&write)
    }

    /// Whether a store has an acknowledged write at a different position than was reported to its
    /// client, so that it mixes two histories.
    pub(super) fn is_mixed(&self, rows: &[Row]) -> bool {
        rows.iter().enumerate().any(|(index, row)| {
            let Some((revision, predecessor)) = self.acknowledged.get(&row.write) else {
                return false;
            };
            let actual = index.checked_sub(1).map(|index| rows[index].write);
            *revision != row.revision || (predecessor.is_some() && *predecessor != actual)
        })
    }
}

impl World {
    /// The first node from `preferred` on that clients reach.
    pub(super) fn endpoint(&self, preferred: usize) -> Option<usize> {
        let mut nodes = (preferred..self.nodes.len()).chain(0..preferred);
        nodes.find(|node| self.nodes[*node].serves() && self.nodes[*node].copy_of.is_none())
    }

    pub(super) fn write(&mut self, node: usize, write: u64) {
        let mut value = format!("{write:0DIGITS$}").into_bytes();
        value.extend(INTACT);
        value.resize(VALUE_BYTES, b'.');
        let key = format!("w{write:0DIGITS$}").into();
        let put = PutRequest { key, value: value.into(), ..PutRequest::default() };
        self.operator.acks.sent.insert(write, (node, self.nodes[node].incarnation));
        self.request(node, write, OpRef::Put(&Message::encode_to_vec(&put)));
    }

    pub(super) fn compact(&mut self, node: usize, number: u64) {
        let Some(process) = &self.nodes[node].process else { return };
        let revision = process.reader.current_revision();
        let request = CompactionRequest { revision, physical: false };
        self.request(node, number, OpRef::Compaction(&Message::encode_to_vec(&request)));
    }

    fn request(&mut self, node: usize, number: u64, op: OpRef<'_>) {
        let id =
            request_id::new(self.nodes[node].identity.metadata.node_id, CLIENT_REACTOR, number);
        let data = InternalRequestRef { id, op: Some(op), ..Default::default() }.encode_to_vec();
        self.send_event(node, Event::Propose(vec![Proposal { id, data: data.into() }]));
    }

    /// Records the response to a write.
    pub(crate) fn record_reply(&mut self, node: usize, reply: &Reply) {
        let write = request_id::without_member(reply.id);
        let host = &self.nodes[node];
        let acks = &mut self.operator.acks;
        let (Ok(Outcome::Put(put)), Some(process)) = (&reply.result, &host.process) else {
            return;
        };
        if acks.sent.get(&write) != Some(&(node, host.incarnation)) {
            return;
        }
        let rows = rows(process).unwrap_or_default();
        let before = rows.iter().rfind(|row| row.revision < put.revision).map(|row| row.write);
        acks.acknowledged.entry(write).or_insert((put.revision, before));
        self.check_served_state(node, &rows);
        self.clients.completed += 1;
        let revision = put.revision;
        self.trace.log(self.now, || format!("m{node} acknowledges {write} at revision {revision}"));
    }
}
