//! Frames and records: `walpb.Record`, `walpb.Snapshot` and the metadata of the server.

use raft::{ConfState, Entry, HardState, Snapshot};

use crate::proto::{Fields, Malformed, Value, put_bytes, put_uint, put_varint};

/// Size of the length field at the beginning of a frame.
pub(crate) const FRAME_BYTES: u64 = 8;
/// The top byte of the length field has the padding flag and the padding length.
const PADDING_SHIFT: u32 = 56;
const PADDING_FLAG: u64 = 0x80;
const PADDING_MASK: u64 = 0x07;
const LENGTH_MASK: u64 = (1 << PADDING_SHIFT) - 1;
/// Longest varint of a checksum.
const CRC_VARINT_MAX: usize = 5;

/// The type of a record, which determines the format of its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordType {
    /// `etcdserverpb.Metadata`
    Metadata = 1,
    /// `raftpb.Entry`
    Entry = 2,
    /// `raftpb.HardState`
    State = 3,
    /// No data; the record carries the checksum over from the previous segment.
    Crc = 4,
    /// `walpb.Snapshot`
    Snapshot = 5,
}

impl RecordType {
    pub(crate) fn from_wire(number: i64) -> Option<Self> {
        Some(match number {
            1 => Self::Metadata,
            2 => Self::Entry,
            3 => Self::State,
            4 => Self::Crc,
            5 => Self::Snapshot,
            _ => return None,
        })
    }
}

/// A decoded `walpb.Record`, whose type may be unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RawRecord<'a> {
    pub(crate) type_number: i64,
    pub(crate) crc: u32,
    pub(crate) data: &'a [u8],
}

impl<'a> RawRecord<'a> {
    pub(crate) fn decode(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut record = Self::default();
        let mut fields = Fields::new(bytes);
        while let Some((number, value)) = fields.next()? {
            match (number, value) {
                (1, Value::Varint(number)) => record.type_number = number.cast_signed(),
                (2, Value::Varint(crc)) => record.crc = crc as u32,
                (3, Value::Bytes(data)) => record.data = data,
                _ => {}
            }
        }
        Ok(record)
    }
}

/// Length of a record and of its padding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Frame {
    pub(crate) record_len: u64,
    pub(crate) padding: u64,
}

impl Frame {
    pub(crate) fn decode(length: [u8; 8]) -> Self {
        let field = u64::from_le_bytes(length);
        let flags = field >> PADDING_SHIFT;
        let padding = if flags & PADDING_FLAG == 0 { 0 } else { flags & PADDING_MASK };
        Self { record_len: field & LENGTH_MASK, padding }
    }

    /// The frame that pads a record to a multiple of 8 bytes.
    fn for_record(record_len: u64) -> Self {
        Self { record_len, padding: (8 - record_len % 8) % 8 }
    }

    /// Returns the length field.
    fn encode(self) -> [u8; 8] {
        let flags = if self.padding == 0 { 0 } else { PADDING_FLAG | self.padding };
        (self.record_len | flags << PADDING_SHIFT).to_le_bytes()
    }

    /// The number of bytes after the length field. The sum cannot overflow, as both parts are below
    /// 2^57.
    pub(crate) fn body_len(self) -> u64 {
        self.record_len + self.padding
    }
}

/// Appends records to a buffer, keeping the chain of checksums.
#[derive(Debug)]
pub(crate) struct Encoder {
    pub(crate) crc: u32,
    pub(crate) buf: Vec<u8>,
}

impl Encoder {
    pub(crate) fn crc_record(&mut self) {
        self.record(RecordType::Crc, 0, |_| {});
    }

    pub(crate) fn metadata(&mut self, metadata: &[u8]) {
        self.record(RecordType::Metadata, metadata.len(), |buf| buf.extend_from_slice(metadata));
    }

    pub(crate) fn entry(&mut self, entry: &Entry) {
        self.record(RecordType::Entry, entry.encoded_len(), |buf| entry.encode(buf));
    }

    pub(crate) fn state(&mut self, state: &HardState) {
        self.record(RecordType::State, state.encoded_len(), |buf| state.encode(buf));
    }

    pub(crate) fn snapshot(&mut self, snapshot: &SnapshotRecord) {
        let data = snapshot.encode();
        self.record(RecordType::Snapshot, data.len(), |buf| buf.extend_from_slice(&data));
    }

    /// Appends one frame. `write` must append the data, which has `len` bytes.
    ///
    /// The checksum comes before the data that it covers. Space for its longest encoding is
    /// reserved, and the data is moved only if the encoding is shorter, which happens in 6 % of
    /// cases.
    fn record(&mut self, kind: RecordType, len: usize, write: impl FnOnce(&mut Vec<u8>)) {
        let frame_start = self.buf.len();
        self.buf.extend_from_slice(&[0; FRAME_BYTES as usize]);
        let record_start = self.buf.len();
        // The field of the kind, and the key of the checksum.
        let head: [u8; 3 + CRC_VARINT_MAX] = [1 << 3, kind as u8, 2 << 3, 0, 0, 0, 0, 0];
        self.buf.extend_from_slice(&head);
        let crc_start = self.buf.len() - CRC_VARINT_MAX;
        let tail_start = self.buf.len();
        // A crc record has no data field; the others have one even if it is empty.
        if kind != RecordType::Crc {
            self.buf.push(3 << 3 | 2);
            put_varint(&mut self.buf, len as u64);
        }
        let data_start = self.buf.len();
        write(&mut self.buf);
        assert_eq!(self.buf.len() - data_start, len, "a record's length is not what was announced");

        self.crc = crc32c::crc32c_append(self.crc, &self.buf[data_start..]);
        let (crc_bytes, crc_len) = varint32(self.crc);
        self.buf[crc_start..tail_start].copy_from_slice(&crc_bytes);
        let excess = CRC_VARINT_MAX - crc_len;
        if excess > 0 {
            self.buf.copy_within(tail_start.., tail_start - excess);
            self.buf.truncate(self.buf.len() - excess);
        }

        let frame = Frame::for_record((self.buf.len() - record_start) as u64);
        self.buf[frame_start..record_start].copy_from_slice(&frame.encode());
        // A copy of a fixed length needs no call.
        let end = self.buf.len() + frame.padding as usize;
        self.buf.extend_from_slice(&[0; 8]);
        self.buf.truncate(end);
    }
}

fn varint32(mut value: u32) -> ([u8; CRC_VARINT_MAX], usize) {
    let mut bytes = [0; CRC_VARINT_MAX];
    let mut len = 0;
    while value >= 0x80 {
        bytes[len] = value as u8 | 0x80;
        value >>= 7;
        len += 1;
    }
    bytes[len] = value as u8;
    (bytes, len + 1)
}

/// The member that a WAL belongs to, recorded in the header of every segment. Both fields are
/// always encoded, even if zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Metadata {
    /// ID of the member.
    pub node_id: u64,
    /// ID of its cluster.
    pub cluster_id: u64,
}

impl Metadata {
    /// Encodes the metadata as it is stored in the WAL.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut buf = Vec::with_capacity(22);
        put_uint(&mut buf, 1, self.node_id);
        put_uint(&mut buf, 2, self.cluster_id);
        buf
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut metadata = Self::default();
        let mut fields = Fields::new(bytes);
        while let Some((number, value)) = fields.next()? {
            match (number, value) {
                (1, Value::Varint(id)) => metadata.node_id = id,
                (2, Value::Varint(id)) => metadata.cluster_id = id,
                _ => {}
            }
        }
        Ok(metadata)
    }
}

/// Records that a snapshot was saved; a WAL can be opened at any of these records. Index and term
/// are always encoded, even if zero.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotRecord {
    /// Last entry that the snapshot contains; 0 for the record that begins a WAL.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
    /// The members as of `index`; `None` only in the record that begins a WAL, and in records of
    /// etcd before 3.5.
    pub conf_state: Option<ConfState>,
}

impl From<&Snapshot> for SnapshotRecord {
    /// Returns the record that refers to a snapshot. For an empty snapshot, it opens a WAL at its
    /// beginning.
    fn from(snapshot: &Snapshot) -> Self {
        let metadata = &snapshot.metadata;
        Self {
            index: metadata.index,
            term: metadata.term,
            conf_state: Some(metadata.conf_state.clone()),
        }
    }
}

impl SnapshotRecord {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut buf = Vec::new();
        put_uint(&mut buf, 1, self.index);
        put_uint(&mut buf, 2, self.term);
        if let Some(conf_state) = &self.conf_state {
            put_bytes(&mut buf, 3, &conf_state.encode_to_vec());
        }
        buf
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut snapshot = Self::default();
        let mut fields = Fields::new(bytes);
        while let Some((number, value)) = fields.next()? {
            match (number, value) {
                (1, Value::Varint(index)) => snapshot.index = index,
                (2, Value::Varint(term)) => snapshot.term = term,
                (3, Value::Bytes(conf_state)) => {
                    let conf_state = ConfState::decode_slice(conf_state).map_err(|_| Malformed)?;
                    snapshot.conf_state = Some(conf_state);
                }
                _ => {}
            }
        }
        Ok(snapshot)
    }
}
