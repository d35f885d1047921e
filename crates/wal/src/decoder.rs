//! Reads the records of consecutive segments, and distinguishes a torn tail from corruption.

use std::ops::Range;
use std::path::Path;

use known_bugs::known_bug;
use platform::File;

use crate::error::IoContext;
use crate::names::SegmentName;
use crate::record::{FRAME_BYTES, Frame, RawRecord, RecordType};
use crate::{Error, Reason};

/// The smallest unit that a disk writes. After a crash, any sector of a write may be missing. The
/// last one that is there may also end early, if it was written while the data was being copied.
pub(crate) const SECTOR_BYTES: u64 = 512;
/// How many bytes are read at once, unless a record is larger.
const WINDOW_BYTES: u64 = 1 << 20;
/// Upper bound for the bytes of a record before its data: type, checksum, tag and length of the
/// data.
const RECORD_HEADER_MAX: u64 = 32;
/// How many bytes after the end of the WAL are searched for records that prove a gap.
const GAP_SEARCH_BYTES_MAX: u64 = 1 << 20;
/// How many consecutive records are examined in that search.
const CHAINED_RECORDS_MAX: usize = 64;

/// The polynomial of CRC-32C, with its bits reversed.
const CRC_POLYNOMIAL: u32 = 0x82f6_3b78;

/// A segment to read.
#[derive(Debug)]
pub(crate) struct SegmentSource<'a, F> {
    pub(crate) name: SegmentName,
    pub(crate) file: &'a F,
    pub(crate) len: u64,
}

/// The next record, or how the WAL ends.
#[derive(Debug)]
pub(crate) enum Next<'a> {
    Record(RecordType, &'a [u8]),
    /// The WAL ends here.
    End,
    /// The WAL ends here with a record that a crash left unfinished.
    Torn,
}

/// A cursor over the records of several segments. It checks `crc` records but does not return them.
#[derive(Debug)]
pub(crate) struct Decoder<'a, F> {
    dir: &'a Path,
    segments: Vec<SegmentSource<'a, F>>,
    /// Position of the current segment in `segments`.
    segment_index: usize,
    /// Where the next frame begins in the current segment.
    offset: u64,
    /// Where the frame of the record that was read last begins.
    record_offset: u64,
    crc: u32,
    /// Whether a record has been read. From then on, each `crc` record must match the checksum so
    /// far.
    is_chained: bool,
    /// Whether the metadata of the current segment has been read. A segment is renamed into place
    /// only after its header is fsynced, so a torn write cannot affect anything before this point.
    is_header_read: bool,
    window: Vec<u8>,
    window_offset: u64,
}

/// A record whose data is in the window.
struct WindowRecord {
    type_number: i64,
    crc: u32,
    data: Range<usize>,
}

/// The frame at the cursor, or why no frame could be read.
enum FrameResult {
    Record(WindowRecord),
    End,
    /// A record that a crash may have left unfinished, with its type and its end if they can be
    /// determined.
    Torn(Option<TornRecord>),
}

#[derive(Clone, Copy)]
struct TornRecord {
    kind: RecordType,
    end: u64,
}

impl<'a, F: File> Decoder<'a, F> {
    pub(crate) fn new(dir: &'a Path, segments: Vec<SegmentSource<'a, F>>) -> Self {
        Self {
            dir,
            segments,
            segment_index: 0,
            offset: 0,
            record_offset: 0,
            crc: 0,
            is_chained: false,
            is_header_read: false,
            window: Vec::new(),
            window_offset: 0,
        }
    }

    /// Continues in the first segment where an earlier decoder had this [`Decoder::offset`] and
    /// [`Decoder::crc`], after the segment's header.
    pub(crate) fn resume(&mut self, offset: u64, crc: u32) {
        self.offset = offset;
        self.crc = crc;
        self.is_chained = true;
        self.is_header_read = true;
    }

    /// The checksum of everything read.
    pub(crate) fn crc(&self) -> u32 {
        self.crc
    }

    /// Where the last valid record of the last segment ends.
    pub(crate) fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns an error about the record that was read last.
    pub(crate) fn error(&self, reason: Reason) -> Error {
        let file = self.segments.get(self.segment_index).map(|source| source.name.to_string());
        Error::Corrupt { file: file.unwrap_or_default(), offset: self.record_offset, reason }
    }

    /// Returns the next record, or how the WAL ends.
    pub(crate) fn next(&mut self) -> Result<Next<'_>, Error> {
        loop {
            self.record_offset = self.offset;
            let record = match self.read_frame()? {
                FrameResult::Record(record) => record,
                FrameResult::Torn(record) => {
                    self.check_no_synced_records_follow(record)?;
                    return Ok(Next::Torn);
                }
                FrameResult::End if self.segment_index + 1 < self.segments.len() => {
                    self.segment_index += 1;
                    self.offset = 0;
                    self.window.clear();
                    self.is_header_read = false;
                    continue;
                }
                FrameResult::End if !self.is_header_read => return Err(self.error(Reason::Torn)),
                FrameResult::End => {
                    if !self.is_zero_to_sector_end(self.offset)? {
                        return Err(self.error(Reason::Malformed("record length")));
                    }
                    self.check_no_synced_records_follow(None)?;
                    return Ok(Next::End);
                }
            };
            let type_number = record.type_number;
            let kind = RecordType::from_wire(type_number)
                .ok_or_else(|| self.error(Reason::UnknownType(type_number)))?;
            let is_valid_position = match kind {
                RecordType::Crc => true,
                RecordType::Metadata => self.record_offset > 0,
                _ => self.is_header_read,
            };
            if !is_valid_position {
                return Err(self.error(Reason::Head));
            }
            self.is_header_read |= kind == RecordType::Metadata;
            let was_chained = std::mem::replace(&mut self.is_chained, true);
            if kind != RecordType::Crc {
                let data = self.window.get(record.data).unwrap_or_default();
                return Ok(Next::Record(kind, data));
            }
            if was_chained && record.crc != self.crc {
                return Err(self.error(Reason::Crc { expected: record.crc, computed: self.crc }));
            }
            self.crc = record.crc;
        }
    }

    /// Reads the frame at `offset`, checks its checksum and moves `offset` past it.
    fn read_frame(&mut self) -> Result<FrameResult, Error> {
        let Some(source) = self.segments.get(self.segment_index) else {
            return Ok(FrameResult::End);
        };
        let remaining = source.len.saturating_sub(self.offset);
        if remaining == 0 {
            return Ok(FrameResult::End);
        }
        if remaining < FRAME_BYTES {
            let may_be_torn = self.may_be_torn();
            return if may_be_torn {
                Ok(FrameResult::Torn(None))
            } else {
                Err(self.error(Reason::Torn))
            };
        }
        let start = self.fill(self.offset, FRAME_BYTES)?;
        let length = self.window.get(start..).and_then(|bytes| bytes.first_chunk::<8>());
        let length = *length.ok_or_else(|| self.error(Reason::Torn))?;
        if length == [0; 8] {
            return Ok(FrameResult::End);
        }
        let frame = Frame::decode(length);
        let remaining = remaining - FRAME_BYTES;
        if frame.body_len() > remaining {
            let header = remaining.min(RECORD_HEADER_MAX);
            let start = self.fill(self.offset + FRAME_BYTES, header)?;
            let reason = Reason::TooLong { declared: frame.record_len, left: remaining };
            return self.classify_invalid_record(frame, &(start..start + header as usize), reason);
        }

        // The record fits into the file, so its length fits into memory.
        let start = self.fill(self.offset + FRAME_BYTES, frame.body_len())?;
        let range = start..start + frame.record_len as usize;
        let Ok(record) = RawRecord::decode(self.window.get(range.clone()).unwrap_or_default())
        else {
            return self.classify_invalid_record(frame, &range, Reason::Malformed("walpb.Record"));
        };
        if record.type_number != RecordType::Crc as i64 {
            let computed = crc32c::crc32c_append(self.crc, record.data);
            if computed != record.crc {
                let reason = Reason::Crc { expected: record.crc, computed };
                return self.classify_invalid_record(frame, &range, reason);
            }
            self.crc = computed;
        }
        // The position of the data follows from its address, which is arbitrary if the data is
        // empty.
        let data = match record.data.len() {
            0 => 0..0,
            len => {
                let start = record.data.as_ptr().addr() - self.window.as_ptr().addr();
                start..start + len
            }
        };
        let record = WindowRecord { type_number: record.type_number, crc: record.crc, data };
        self.offset += FRAME_BYTES + frame.body_len();
        Ok(FrameResult::Record(record))
    }

    /// Whether only zeros follow from `offset` to the end of its sector. No write leaves a gap
    /// within a sector, so that holds wherever the WAL ends.
    fn is_zero_to_sector_end(&mut self, offset: u64) -> Result<bool, Error> {
        let len = self.segments.get(self.segment_index).map_or(0, |source| source.len);
        let end = offset.next_multiple_of(SECTOR_BYTES).min(len);
        let start = self.fill(offset, end - offset)?;
        let rest = self.window.get(start..start + (end - offset) as usize).unwrap_or_default();
        Ok(rest.iter().all(|&byte| byte == 0))
    }

    /// Fails if the records after the end of the WAL prove that the missing ones had been fsynced.
    /// Then the end is not a torn write, and acknowledged entries are lost.
    ///
    /// The proof relies on the order of writes: a save ends with at most one hard state, and a save
    /// with entries is fsynced before the next one begins, as is a snapshot record.
    /// DIFF(etcd): etcd silently truncates everything from there on.
    fn check_no_synced_records_follow(
        &mut self,
        torn_record: Option<TornRecord>,
    ) -> Result<(), Error> {
        let len = self.segments.get(self.segment_index).map_or(0, |source| source.len);
        let end = len.min(self.offset.saturating_add(GAP_SEARCH_BYTES_MAX));
        // The contents of the broken record are skipped if its end is known: a client's value can
        // contain bytes that look like records.
        let torn_kind = torn_record.map(|record| record.kind);
        let mut offset = torn_record.map_or(self.offset + FRAME_BYTES, |record| record.end);
        while offset + FRAME_BYTES <= end {
            let start = self.fill(offset, end - offset)?;
            let rest = self.window.get(start..start + (end - offset) as usize).unwrap_or_default();
            let Some(leading_zeros) = rest.iter().position(|&byte| byte != 0) else { break };
            offset += leading_zeros as u64 / FRAME_BYTES * FRAME_BYTES;
            let chain = self.chain_at(offset)?;
            if chain.len() > 1 && is_sync_proven(torn_kind.into_iter().chain(chain)) {
                return Err(self.error(Reason::Hole { next: offset }));
            }
            offset += FRAME_BYTES;
        }
        Ok(())
    }

    /// Returns the types of the records from `offset` on, as long as the checksum of each follows
    /// from the one before.
    fn chain_at(&mut self, mut offset: u64) -> Result<Vec<RecordType>, Error> {
        let mut types = Vec::new();
        let mut previous_crc = None;
        while types.len() < CHAINED_RECORDS_MAX {
            let Some(kind) = self.type_at(offset)? else { break };
            let frame = self.frame_at(offset)?.unwrap_or(Frame { record_len: 0, padding: 0 });
            let start = self.fill(offset + FRAME_BYTES, frame.record_len)?;
            let record = self.window.get(start..start + frame.record_len as usize);
            let Ok(record) = RawRecord::decode(record.unwrap_or_default()) else { break };
            let continues_chain = |crc| crc32c::crc32c_append(crc, record.data) == record.crc;
            if !previous_crc.is_none_or(continues_chain) {
                break;
            }
            previous_crc = Some(record.crc);
            types.push(kind);
            offset += FRAME_BYTES + frame.body_len();
        }
        Ok(types)
    }

    /// Returns the frame at `offset`; `None` if it is empty or does not fit into the segment.
    fn frame_at(&mut self, offset: u64) -> Result<Option<Frame>, Error> {
        let len = self.segments.get(self.segment_index).map_or(0, |source| source.len);
        let Some(remaining) =
            len.checked_sub(offset).and_then(|remaining| remaining.checked_sub(FRAME_BYTES))
        else {
            return Ok(None);
        };
        let start = self.fill(offset, FRAME_BYTES)?;
        let length = self.window.get(start..).and_then(|bytes| bytes.first_chunk::<8>());
        let frame = length.map(|length| Frame::decode(*length));
        Ok(frame.filter(|frame| frame.record_len > 0 && frame.body_len() <= remaining))
    }

    /// Returns the type of the record at `offset`; `None` unless the length in its frame agrees
    /// with its fields.
    fn type_at(&mut self, offset: u64) -> Result<Option<RecordType>, Error> {
        let Some(frame) = self.frame_at(offset)? else { return Ok(None) };
        let len = frame.record_len.min(RECORD_HEADER_MAX);
        let start = self.fill(offset + FRAME_BYTES, len)?;
        let header = self.window.get(start..start + len as usize).unwrap_or_default();
        Ok(type_of(header, frame.record_len))
    }

    /// Decides what a broken record means: the end of the WAL if a crash can explain it, otherwise
    /// an error.
    ///
    /// `range` is the part of the window that holds the available bytes of the record.
    fn classify_invalid_record(
        &mut self,
        frame: Frame,
        range: &Range<usize>,
        reason: Reason,
    ) -> Result<FrameResult, Error> {
        let record = self.window.get(range.clone()).unwrap_or_default();
        let is_truncated = matches!(reason, Reason::TooLong { .. });
        if known_bug!("torn-record-blocks-startup") {
            return Err(self.error(reason));
        }
        if known_bug!("zeroed-tail-blocks-startup") && !is_truncated {
            return Err(self.error(reason));
        }
        let kind = type_of(record, frame.record_len);
        let is_torn = is_torn(self.offset, frame.record_len, record, is_truncated)
            || (!is_truncated
                && is_cut_off(record, &reason)
                && self.is_zero_to_sector_end(self.offset + FRAME_BYTES + frame.record_len)?);
        if !self.may_be_torn() || !is_torn {
            return Err(self.error(reason));
        }
        Ok(FrameResult::Torn(
            kind.map(|kind| TornRecord { kind, end: self.offset + FRAME_BYTES + frame.body_len() }),
        ))
    }

    /// Whether a crash can have broken a record here: only in the last segment, and only after its
    /// header, which is fsynced before the segment is renamed into place.
    fn may_be_torn(&self) -> bool {
        self.segment_index + 1 == self.segments.len() && self.is_header_read
    }

    /// Makes sure that the window holds the `len` bytes at `offset` of the current segment, and
    /// returns their position in the window. All of them must lie within the segment.
    fn fill(&mut self, offset: u64, len: u64) -> Result<usize, Error> {
        let source = self.segments.get(self.segment_index).expect("a segment is being read");
        assert!(offset + len <= source.len, "a read beyond the end of the segment");
        let window = self.window_offset..self.window_offset + self.window.len() as u64;
        if offset < window.start || offset + len > window.end {
            let size = len.max(WINDOW_BYTES).min(source.len - offset) as usize;
            self.window.resize(size, 0);
            source
                .file
                .read_exact_at(&mut self.window, offset)
                .context("read", &self.dir.join(source.name.to_string()))?;
            self.window_offset = offset;
        }
        Ok((offset - self.window_offset) as usize)
    }
}

/// Whether a crash can explain a record that cannot be read. `record` holds at least its first
/// bytes; `is_truncated` means that the file ends before the record does.
///
/// A write that was not fsynced may be missing from the file, or some of its sectors may still be
/// zero. But a length is never torn, and it can be checked: the length in the frame must agree with
/// the fields of the record. If they disagree, bits have changed, which no crash explains.
/// DIFF(etcd): etcd does not compare the lengths, and truncates the WAL at a record whose length
/// has changed.
fn is_torn(frame_offset: u64, declared_len: u64, record: &[u8], is_truncated: bool) -> bool {
    let zero_sector_start = zero_sector(frame_offset + FRAME_BYTES, record);
    let readable_len = zero_sector_start.unwrap_or(record.len());
    let written = without_trailing_zeros(record.get(..readable_len).unwrap_or_default());
    (is_truncated || zero_sector_start.is_some()) && fits_length(written, declared_len)
}

/// Whether the write of a broken record can have ended within a sector, so that zeros follow.
///
/// An acknowledged record may end in zeros, too. The difference of the checksums tells the two
/// apart, because it depends only on the bits that differ. The missing bytes must explain it, and
/// neither one other byte nor a single bit may.
/// DIFF(etcd): etcd refuses to start.
fn is_cut_off(record: &[u8], reason: &Reason) -> bool {
    let written = without_trailing_zeros(record);
    let missing = record.len() - written.len();
    if missing == 0 || !fits_length(written, record.len() as u64) {
        return false;
    }
    let Reason::Crc { expected, computed } = *reason else { return true };
    let mut difference = expected ^ computed;
    let mut is_explained = missing >= size_of::<u32>();
    // The stored checksum itself may have changed.
    if is_one_varint_byte(difference) {
        return false;
    }
    for distance in 1..=record.len() {
        // The change that would cause the difference, if it began this far before the end.
        difference = (0..u8::BITS).fold(difference, |crc, _| undo_crc_step(crc));
        if difference <= u32::from(u8::MAX) && (distance > missing || difference.is_power_of_two())
        {
            return false;
        }
        is_explained |=
            distance == missing && difference.leading_zeros() as usize + 8 * missing >= 32;
    }
    is_explained
}

/// Whether these bits of a number are stored in one byte of its varint.
fn is_one_varint_byte(bits: u32) -> bool {
    bits.checked_shr(bits.trailing_zeros() / 7 * 7).is_some_and(|byte| byte < 0x80)
}

/// The state of CRC-32C before it has taken a zero bit.
const fn undo_crc_step(crc: u32) -> u32 {
    if crc >> 31 == 1 { (crc ^ CRC_POLYNOMIAL) << 1 | 1 } else { crc << 1 }
}

fn without_trailing_zeros(bytes: &[u8]) -> &[u8] {
    &bytes[..bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1)]
}

/// Whether the fields in the first bytes of a record agree with its length, as far as they go.
fn fits_length(written: &[u8], declared_len: u64) -> bool {
    length_from_fields(written).is_none_or(|length| length == declared_len)
}

/// Whether consecutive records prove that the first of them had been fsynced: another record
/// follows a save that had entries, or a snapshot.
fn is_sync_proven(types: impl Iterator<Item = RecordType>) -> bool {
    let mut has_entry = false;
    let mut is_synced = false;
    for kind in types {
        if is_synced || (has_entry && kind == RecordType::Snapshot) {
            return true;
        }
        has_entry |= kind == RecordType::Entry;
        is_synced = kind == RecordType::Snapshot || (has_entry && kind == RecordType::State);
    }
    false
}

/// Returns the position in `record` of its first sector that is all zeros; `record` begins at
/// `offset` of the file.
fn zero_sector(offset: u64, record: &[u8]) -> Option<usize> {
    let mut pos = 0;
    while pos < record.len() {
        let in_sector = (SECTOR_BYTES - (offset + pos as u64) % SECTOR_BYTES) as usize;
        let end = record.len().min(pos + in_sector);
        if record.get(pos..end)?.iter().all(|&byte| byte == 0) {
            return Some(pos);
        }
        pos = end;
    }
    None
}

/// Returns the type of the record that begins with `header`, if the length that follows from its
/// fields is `declared_len`.
pub(crate) fn type_of(header: &[u8], declared_len: u64) -> Option<RecordType> {
    if length_from_fields(header) != Some(declared_len) {
        return None;
    }
    RecordType::from_wire(i64::from(*header.get(1)?))
}

/// Calculates the length of a record from its fields: `Some(0)` if they are malformed, `None` if
/// `header` ends too early.
fn length_from_fields(header: &[u8]) -> Option<u64> {
    let mut fields = crate::proto::Fields::new(header);
    let mut read = |tag: u8| -> Option<Result<u64, ()>> {
        let (&first, rest) = fields.rest.split_first()?;
        if first != tag {
            return Some(Err(()));
        }
        fields.rest = rest;
        if fields.rest.iter().all(|byte| byte & 0x80 != 0) && fields.rest.len() < 10 {
            return None;
        }
        Some(fields.varint().map_err(|_| ()))
    };
    let Ok(type_number) = read(1 << 3)? else { return Some(0) };
    let Ok(_) = read(2 << 3)? else { return Some(0) };
    if type_number == RecordType::Crc as u64 {
        return Some((header.len() - fields.rest.len()) as u64);
    }
    let Ok(data) = read(3 << 3 | 2)? else { return Some(0) };
    Some(((header.len() - fields.rest.len()) as u64).saturating_add(data))
}
