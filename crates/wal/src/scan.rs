//! Lists the records of a segment, including those after corruption.
//!
//! This is for inspection tools. A member must not use it: after corruption it searches for the
//! next record, and may find one inside a client's value.

use crate::Reason;
use crate::decoder::type_of;
pub use crate::record::RecordType;
use crate::record::{FRAME_BYTES, Frame, RawRecord};

/// A record as it is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    /// The format of the data.
    pub kind: RecordType,
    /// The stored checksum.
    pub crc: u32,
    /// The encoded message.
    pub data: &'a [u8],
}

/// What is at one offset of a segment: a record, corruption, or a record with a wrong checksum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding<'a> {
    /// The position in the segment, in bytes.
    pub offset: usize,
    /// The record, if one can be read.
    pub record: Option<Record<'a>>,
    /// What is wrong here.
    pub damage: Option<Reason>,
}

/// An undecoded record, and where the next one begins.
struct FramedRecord<'a> {
    bytes: &'a [u8],
    next_offset: usize,
}

/// An iterator over the findings of a segment.
#[derive(Debug)]
pub struct Scanner<'a> {
    segment: &'a [u8],
    offset: usize,
    crc: Option<u32>,
}

impl<'a> Scanner<'a> {
    /// `crc` is the last checksum of the previous segment, if it is known.
    #[must_use]
    pub fn new(segment: &'a [u8], crc: Option<u32>) -> Self {
        Self { segment, offset: 0, crc }
    }

    /// The checksum of the last record; `None` after unreadable bytes.
    #[must_use]
    pub fn crc(&self) -> Option<u32> {
        self.crc
    }

    /// The bytes of the record at `offset`, and the offset of the next one.
    fn frame_at(&self, offset: usize) -> Result<FramedRecord<'a>, Reason> {
        let rest = self.segment.get(offset..).unwrap_or_default();
        let (length, rest) = rest.split_first_chunk().ok_or(Reason::Torn)?;
        let frame = Frame::decode(*length);
        let remaining = rest.len() as u64;
        if frame.body_len() > remaining {
            return Err(Reason::TooLong { declared: frame.record_len, left: remaining });
        }
        if frame.record_len == 0 || !frame.body_len().is_multiple_of(FRAME_BYTES) {
            return Err(Reason::Malformed("record length"));
        }
        let record = rest.get(..frame.record_len as usize).unwrap_or_default();
        let next_offset = offset + (FRAME_BYTES + frame.body_len()) as usize;
        Ok(FramedRecord { bytes: record, next_offset })
    }

    fn read(&mut self) -> Result<Record<'a>, Reason> {
        let FramedRecord { bytes, next_offset } = self.frame_at(self.offset)?;
        let RawRecord { type_number, crc, data } =
            RawRecord::decode(bytes).map_err(|_| Reason::Malformed("walpb.Record"))?;
        let kind = RecordType::from_wire(type_number).ok_or(Reason::UnknownType(type_number))?;
        self.offset = next_offset;
        Ok(Record { kind, crc, data })
    }

    /// Continues the chain with the stored checksum, so that one corrupted record does not fail all
    /// later ones.
    fn crc_mismatch(&mut self, record: Record<'_>) -> Option<Reason> {
        let computed = crc32c::crc32c_append(self.crc.replace(record.crc)?, record.data);
        if computed == record.crc {
            return None;
        }
        Some(Reason::Crc { expected: record.crc, computed })
    }

    /// Goes to the next frame whose length agrees with the fields of its record.
    fn skip_corruption(&mut self) {
        let is_record = |offset: &usize| {
            self.frame_at(*offset).is_ok_and(|FramedRecord { bytes, .. }| {
                type_of(bytes, bytes.len() as u64).is_some()
            })
        };
        let end = self.segment.len();
        let mut offsets = (self.offset..end).step_by(FRAME_BYTES as usize).skip(1);
        self.offset = offsets.find(is_record).unwrap_or(end);
        self.crc = None;
    }
}

impl<'a> Iterator for Scanner<'a> {
    type Item = Finding<'a>;

    fn next(&mut self) -> Option<Finding<'a>> {
        let offset = self.offset;
        let rest = self.segment.get(offset..)?;
        if is_all_zeros(rest) {
            return None;
        }
        Some(match self.read() {
            Ok(record) => {
                Finding { offset, record: Some(record), damage: self.crc_mismatch(record) }
            }
            Err(reason) => {
                self.skip_corruption();
                Finding { offset, record: None, damage: Some(reason) }
            }
        })
    }
}

/// Compares whole blocks, because the unused end of a segment has up to 64 MB.
fn is_all_zeros(bytes: &[u8]) -> bool {
    const ZEROS: &[u8] = &[0; 4096];
    bytes.chunks(ZEROS.len()).all(|chunk| chunk == &ZEROS[..chunk.len()])
}
