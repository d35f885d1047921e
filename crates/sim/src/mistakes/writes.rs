//! The clients of a run with mistakes. Each write has a key of its own and a mark in its value, so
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
use crate::world::World;

/// The numbers of some writes.
pub(super) type Writes = BTreeSet<u64>;

/// The ends of a mark, which begins with the number of its write.
pub(super) const INTACT: &[u8] = b"~good";
pub(super) const CORRUPTED: &[u8] = b"~evil";
const DIGITS: usize = 5;
/// The length of a value. A dozen of them fill a page.
const VALUE_BYTES: usize = 300;

/// A mark that was found.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mark {
    pub(super) write: u64,
    /// The offset after it.
    pub(super) end: usize,
    pub(super) is_intact: bool,
}

pub(super) fn find_marks(bytes: &[u8]) -> Vec<Mark> {
    let mark_at = |at: usize| {
        let end = at + INTACT.len();
        let word = bytes.get(at..end).filter(|word| [INTACT, CORRUPTED].contains(word))?;
        let write = str::from_utf8(&bytes[at.checked_sub(DIGITS)?..at]).ok()?.parse().ok()?;
        Some(Mark { write, end, is_intact: word == INTACT })
    };
    // Most of a file has no mark, and `contains` skips that quickly.
    const BLOCK: usize = 128;
    let blocks = bytes.chunks(BLOCK).enumerate().filter(|(_, block)| block.contains(&b'~'));
    blocks
        .flat_map(|(number, _)| number * BLOCK..(number + 1) * BLOCK)
        .filter(|at| bytes.get(*at) == Some(&b'~'))
        .filter_map(mark_at)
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
            let Some(&Mark { write, is_intact, .. }) = find_marks(row.value).first() else {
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
    asked: BTreeMap<u64, (usize, u64)>,
    /// The revision of each acknowledged write, and the write before it if the member could read
    /// that.
    acknowledged: BTreeMap<u64, (i64, Option<u64>)>,
}

impl Acknowledgements {
    pub(super) fn acknowledged(&self) -> Writes {
        self.acknowledged.keys().copied().collect()
    }

    pub(super) fn asked(&self) -> Writes {
        self.asked.keys().copied().collect()
    }

    pub(super) fn is_acknowledged(&self, write: u64) -> bool {
        self.acknowledged.contains_key(&write)
    }

    /// Whether a store has an acknowledged write at a different position than was reported to its
    /// client, so that it mixes two histories.
    pub(super) fn is_mixed(&self, rows: &[Row]) -> bool {
        rows.iter().enumerate().any(|(place, row)| {
            let Some((revision, before)) = self.acknowledged.get(&row.write) else { return false };
            let found = place.checked_sub(1).map(|place| rows[place].write);
            *revision != row.revision || (before.is_some() && *before != found)
        })
    }
}

impl World {
    /// The first node from `wanted` on that clients reach.
    pub(super) fn endpoint(&self, wanted: usize) -> Option<usize> {
        let mut nodes = (wanted..self.nodes.len()).chain(0..wanted);
        nodes.find(|node| self.nodes[*node].serves() && self.nodes[*node].copy_of.is_none())
    }

    pub(super) fn write(&mut self, node: usize, write: u64) {
        let mut value = format!("{write:0DIGITS$}").into_bytes();
        value.extend(INTACT);
        value.resize(VALUE_BYTES, b'.');
        let key = format!("w{write:0DIGITS$}").into();
        let put = PutRequest { key, value: value.into(), ..PutRequest::default() };
        self.operator.receipts.asked.insert(write, (node, self.nodes[node].incarnation));
        self.request(node, write, OpRef::Put(&Message::encode_to_vec(&put)));
    }

    pub(super) fn compact(&mut self, node: usize, number: u64) {
        let Some(process) = &self.nodes[node].process else { return };
        let revision = process.reader.current_revision();
        let request = CompactionRequest { revision, physical: false };
        self.request(node, number, OpRef::Compaction(&Message::encode_to_vec(&request)));
    }

    fn request(&mut self, node: usize, number: u64, op: OpRef<'_>) {
        let id = (self.nodes[node].identity.metadata.node_id << 48) | number;
        let data = InternalRequestRef { id, op: Some(op), ..Default::default() }.encode_to_vec();
        self.send_event(node, Event::Propose(vec![Proposal { id, data: data.into() }]));
    }

    /// Records the response to a write.
    pub(crate) fn record_reply(&mut self, node: usize, reply: &Reply) {
        let write = reply.id & ((1 << 48) - 1);
        let place = &self.nodes[node];
        let receipts = &mut self.operator.receipts;
        let (Ok(Outcome::Put(put)), Some(process)) = (&reply.result, &place.process) else {
            return;
        };
        if receipts.asked.get(&write) != Some(&(node, place.incarnation)) {
            return;
        }
        let rows = rows(process).unwrap_or_default();
        let before = rows.iter().rfind(|row| row.revision < put.revision).map(|row| row.write);
        receipts.acknowledged.entry(write).or_insert((put.revision, before));
        self.check_served_state(node, &rows);
        self.clients.answered += 1;
        let revision = put.revision;
        self.trace.log(self.now, || format!("m{node} acknowledges {write} at revision {revision}"));
    }
}
