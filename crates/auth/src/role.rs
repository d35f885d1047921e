//! A role in memory.

use std::ops::Range;

use api::authpb::{self, Permission};
use bytes::Bytes;
use prost::Message;
use prost::encoding::message;

/// The number of the field `keyPermission` of `authpb.Role`.
const PERMISSION_FIELD: u32 = 2;

/// A role as its record, with the permissions in the order of their keys.
///
/// Each change stores the whole record, as in etcd. It encodes only the permissions that change,
/// and copies the other bytes.
pub(crate) struct Role {
    pub(crate) name: Bytes,
    pub(crate) record: Bytes,
    /// Where the field of each permission begins in the record, and then the record's length.
    offsets: Vec<usize>,
}

impl Role {
    /// A role without permissions.
    pub(crate) fn new(name: Bytes) -> Self {
        let record =
            authpb::Role { name: name.clone(), key_permission: Vec::new() }.encode_to_vec();
        Self { name, offsets: vec![record.len()], record: record.into() }
    }

    /// The number of permissions.
    pub(crate) fn len(&self) -> usize {
        self.offsets.len() - 1
    }

    /// The permissions at these positions. Their keys are slices of the record, so whatever
    /// outlasts the role must copy them.
    pub(crate) fn permissions(&self, positions: Range<usize>) -> impl Iterator<Item = Permission> {
        positions.map(|position| self.decode(self.offsets[position]))
    }

    pub(crate) fn all_permissions(&self) -> impl Iterator<Item = Permission> {
        self.permissions(0..self.len())
    }

    fn decode(&self, offset: usize) -> Permission {
        // The field's number takes one byte.
        Permission::decode_length_delimited(self.record.slice(offset + 1..))
            .expect("`splice` has encoded a permission here")
    }

    /// The positions of the permissions whose first key is `key`. If no permission matches, the
    /// range is empty, and starts at the position at which such a permission would be inserted.
    pub(crate) fn positions_of(&self, key: &[u8]) -> Range<usize> {
        let offsets = &self.offsets[..self.len()];
        let first = offsets.partition_point(|offset| self.decode(*offset).key < *key);
        first..first + offsets[first..].partition_point(|offset| self.decode(*offset).key == key)
    }

    /// This role with `new` instead of the permissions at these positions.
    pub(crate) fn splice(&self, positions: Range<usize>, new: &[Permission]) -> Self {
        let head = self.offsets[positions.start];
        let tail = self.offsets[positions.end];
        let moved_tail = head + message::encoded_len_repeated(PERMISSION_FIELD, new);
        let mut record = Vec::with_capacity(moved_tail + self.record.len() - tail);
        let mut offsets = Vec::with_capacity(self.offsets.len() - positions.len() + new.len());
        record.extend_from_slice(&self.record[..head]);
        offsets.extend_from_slice(&self.offsets[..positions.start]);
        for permission in new {
            offsets.push(record.len());
            message::encode(PERMISSION_FIELD, permission, &mut record);
        }
        record.extend_from_slice(&self.record[tail..]);
        // Checks for overflow would keep this loop from being vectorised.
        let shift = moved_tail.wrapping_sub(tail);
        offsets
            .extend(self.offsets[positions.end..].iter().map(|offset| offset.wrapping_add(shift)));
        Self { name: self.name.clone(), record: record.into(), offsets }
    }
}
