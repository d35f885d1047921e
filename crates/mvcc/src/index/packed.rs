//! Packs the history of a key into a few bytes, which a leaf stores beside the key.
//!
//! ```text
//! COMPLETE | change...                       the first change creates the key, or is a tombstone
//! PARTIAL | created | version | change...    earlier puts of the key were compacted
//! LONG | id                                  the history is in a table, where it can be searched
//! LEASED | lease, i64 | one of the above     the last change is a put with this lease
//! ```
//!
//! A change takes about five bytes (see [`Change::pack`]). The lease lets a list of keys report it,
//! and a write detach the key, without reading the record.

use std::collections::BTreeMap;

use super::history::{Change, ChangeKind, KeyHistory, KeyState, Origin};
use super::varint;
use crate::Rev;
use crate::rev::LATEST_REVISION;

const COMPLETE: u8 = 0;
const PARTIAL: u8 = 1;
const LONG: u8 = 2;
const LEASED: u8 = 3;

/// Reads and changes packed histories, and holds those that are too long to be packed.
#[derive(Debug, Default)]
pub(super) struct Histories {
    long: BTreeMap<u64, KeyHistory>,
    next_id: u64,
    /// The history that is being changed. It is a field so that its memory is reused.
    unpacked: KeyHistory,
}

/// A parsed view of a packed history.
enum Packed<'a> {
    Short(Option<Origin>, Changes<'a>),
    Long(u64),
}

/// The changes of a packed history, oldest first.
struct Changes<'a> {
    bytes: &'a [u8],
    main: i64,
}

impl Histories {
    /// The state of a key at main revision `at_rev`; `None` if it does not exist then.
    #[inline]
    pub(super) fn get(&self, packed: &[u8], at_rev: i64) -> Option<KeyState> {
        match split_lease(packed) {
            (0, _) => self.get_without_lease(packed, at_rev),
            (lease, packed) => self.get_with_lease(packed, lease, at_rev),
        }
    }

    #[inline(never)]
    fn get_with_lease(&self, packed: &[u8], lease: i64, at_rev: i64) -> Option<KeyState> {
        let last = self.get_without_lease(packed, LATEST_REVISION)?;
        if last.modified.main <= at_rev {
            Some(KeyState { lease: Some(lease), ..last })
        } else {
            self.get_without_lease(packed, at_rev)
        }
    }

    #[inline]
    fn get_without_lease(&self, packed: &[u8], at_rev: i64) -> Option<KeyState> {
        let (mut origin, changes) = match Packed::parse(packed) {
            Packed::Short(origin, changes) => (origin, changes),
            Packed::Long(id) => return self.long[&id].get(at_rev),
        };
        let mut state = None;
        for change in changes.take_while(|change| change.rev().main <= at_rev) {
            if change.is_tombstone() {
                state = None;
                origin = None;
            } else {
                let Origin { created, version } = origin.unwrap_or(Origin::of(change));
                state = Some(change.to_state(created, version));
                origin = Some(Origin { created, version: version.saturating_add(1) });
            }
        }
        state
    }

    /// The whole history. A short one is unpacked into `buffer`.
    pub(super) fn unpack<'a>(
        &'a self,
        packed: &[u8],
        buffer: &'a mut KeyHistory,
    ) -> &'a KeyHistory {
        match Packed::parse(split_lease(packed).1) {
            Packed::Short(origin, changes) => {
                buffer.refill(origin, changes);
                buffer
            }
            Packed::Long(id) => &self.long[&id],
        }
    }

    /// Adds the latest change to `packed`, which is empty for a new key. Writes the result to
    /// `out`, without a lease, and returns the state of the key that the change replaces.
    pub(super) fn push(
        &mut self,
        packed: &[u8],
        change: Change,
        out: &mut Vec<u8>,
    ) -> Option<KeyState> {
        let Some(state) = self.get(packed, LATEST_REVISION) else {
            return self.change(packed, out, |history| history.push(change));
        };
        self.replace(packed, state.modified, change, out);
        Some(state)
    }

    /// Like [`Histories::push`] for a tombstone, if the key exists.
    pub(super) fn delete(
        &mut self,
        packed: &[u8],
        rev: Rev,
        out: &mut Vec<u8>,
    ) -> Option<KeyState> {
        let state = self.get(packed, LATEST_REVISION)?;
        self.replace(packed, state.modified, Change::new(rev, ChangeKind::Tombstone), out);
        Some(state)
    }

    /// Adds a change after the put at revision `last`. A history that stays short is not unpacked.
    fn replace(&mut self, packed: &[u8], last: Rev, change: Change, out: &mut Vec<u8>) {
        let (_, packed) = split_lease(packed);
        let stays_short = match Packed::parse(packed) {
            // A change takes at least two bytes, so most histories need not be counted.
            Packed::Short(_, changes) => {
                changes.bytes.len() < 2 * knobs::PACKED_CHANGES_MAX.get()
                    || changes.count() < knobs::PACKED_CHANGES_MAX.get()
            }
            Packed::Long(_) => false,
        };
        if stays_short {
            assert!(last < change.rev(), "the revisions of a key ascend");
            packed.clone_into(out);
            change.pack(last.main, out);
        } else {
            self.change(packed, out, |history| history.push(change));
        }
    }

    /// Applies [`KeyHistory::compact`] to `packed`, and writes the result to `out`.
    pub(super) fn compact(
        &mut self,
        packed: &[u8],
        at_rev: i64,
        on_removed: &mut impl FnMut(Rev),
        out: &mut Vec<u8>,
    ) -> bool {
        let (lease, packed) = split_lease(packed);
        let remains = self.change(packed, out, |history| history.compact(at_rev, on_removed));
        add_lease(out, lease);
        remains
    }

    /// See [`KeyHistory::is_compactable`].
    pub(super) fn is_compactable(&self, packed: &[u8]) -> bool {
        match Packed::parse(split_lease(packed).1) {
            Packed::Short(_, mut changes) => {
                changes.next().is_none_or(Change::is_tombstone) || !changes.bytes.is_empty()
            }
            Packed::Long(id) => self.long[&id].is_compactable(),
        }
    }

    /// Unpacks a history that has no lease, calls `change` with it, and packs it into `out`.
    pub(super) fn change<T>(
        &mut self,
        packed: &[u8],
        out: &mut Vec<u8>,
        change: impl FnOnce(&mut KeyHistory) -> T,
    ) -> T {
        out.clear();
        match Packed::parse(packed) {
            Packed::Short(origin, changes) => {
                self.unpacked.refill(origin, changes);
                let result = change(&mut self.unpacked);
                if !pack(&self.unpacked, out) {
                    out.push(LONG);
                    varint::put(out, self.next_id);
                    self.long.insert(self.next_id, std::mem::take(&mut self.unpacked));
                    self.next_id += 1;
                }
                result
            }
            Packed::Long(id) => {
                let history = self.long.get_mut(&id).expect("a long history is in the table");
                let result = change(history);
                if pack(history, out) {
                    self.long.remove(&id);
                } else {
                    out.extend_from_slice(packed);
                }
                result
            }
        }
    }

    /// How many histories are too long to be packed.
    #[cfg(test)]
    pub(super) fn long(&self) -> usize {
        self.long.len()
    }
}

/// Adds the lease of its last put to a packed history that has none. The lease 0 takes no space.
#[inline]
pub(super) fn add_lease(packed: &mut Vec<u8>, lease: i64) {
    if lease != 0 {
        let mut prefix = [LEASED; 1 + size_of::<i64>()];
        prefix[1..].copy_from_slice(&lease.to_le_bytes());
        packed.extend_from_slice(&prefix);
        packed.rotate_right(prefix.len());
    }
}

/// The lease of a packed history or 0, and the history without it.
#[inline]
fn split_lease(packed: &[u8]) -> (i64, &[u8]) {
    if let [LEASED, rest @ ..] = packed
        && let Some((lease, history)) = rest.split_first_chunk()
    {
        return (i64::from_le_bytes(*lease), history);
    }
    (0, packed)
}

/// Writes `history` to `out` unless it is too long; returns whether it did.
fn pack(history: &KeyHistory, out: &mut Vec<u8>) -> bool {
    if history.changes().len() > knobs::PACKED_CHANGES_MAX.get() {
        return false;
    }
    match history.compacted_origin() {
        None => out.push(COMPLETE),
        Some(origin) => {
            out.push(PARTIAL);
            origin.pack(out);
        }
    }
    let mut main = 0;
    for change in history.changes() {
        change.pack(main, out);
        main = change.rev().main;
    }
    true
}

impl<'a> Packed<'a> {
    #[inline]
    fn parse(mut bytes: &'a [u8]) -> Self {
        let origin = match bytes.split_off_first() {
            Some(&LONG) => return Self::Long(varint::take(&mut bytes)),
            Some(&PARTIAL) => Some(Origin::unpack(&mut bytes)),
            _ => None,
        };
        Self::Short(origin, Changes { bytes, main: 0 })
    }
}

impl Iterator for Changes<'_> {
    type Item = Change;

    #[inline]
    fn next(&mut self) -> Option<Change> {
        if self.bytes.is_empty() {
            return None;
        }
        let change = Change::unpack(self.main, &mut self.bytes);
        self.main = change.rev().main;
        Some(change)
    }
}
