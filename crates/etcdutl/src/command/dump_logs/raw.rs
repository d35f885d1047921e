//! `dump-logs --raw`: prints the records of all segments, including entries that a later leader has
//! overwritten.
//!
//! DIFF(etcd): the upstream tool stops at the first unreadable record, and exits with 0.

use std::path::{Path, PathBuf};

use api::{etcdserverpb, raftpb, walpb};
use platform::fs;
use prost::Message as _;
use raft::{Entry, EntryType};
use wal::scan::{Finding, Record, RecordType, Scanner};

use crate::command::Out;
use crate::failure::{Failure, Result};
use crate::log;

/// The largest segment that is read into memory. A member starts a new one after 64 MB.
const SEGMENT_BYTES_MAX: u64 = 4 << 30;

/// Writes all records, except for those with an index before `start`.
pub(super) fn write_segments(paths: &[PathBuf], start: u64, out: Out<'_>) -> Result {
    let mut crc = None;
    let mut corrupted_records = 0;
    for path in paths {
        let segment = read(path)?;
        let mut scanner = Scanner::new(&segment, crc);
        for Finding { offset, record, damage: corruption } in &mut scanner {
            let mut corruption = corruption.map(|reason| reason.to_string());
            match record.map(format) {
                Some(Ok(FormattedRecord { index, line }))
                    if index.is_none_or(|index| index >= start) =>
                {
                    writeln!(out, "{line}")?
                }
                Some(Err(failure)) if corruption.is_none() => corruption = Some(failure.message),
                _ => {}
            }
            if let Some(reason) = corruption {
                corrupted_records += 1;
                // On a terminal, the warning then appears at its place among the records.
                out.flush()?;
                let file = path.to_string_lossy().into();
                log::warn(
                    "damaged record",
                    &[("file", file), ("offset", offset.into()), ("error", reason.into())],
                );
            }
        }
        crc = scanner.crc();
    }
    if corrupted_records > 0 {
        return Err(Failure::new(format!("damaged records in the log: {corrupted_records}")).with_advice(
            "A member repairs an incomplete last record by itself. After other damage, replace the member.",
        ));
    }
    Ok(writeln!(out, "EOF: All entries were processed.")?)
}

fn read(path: &Path) -> Result<Vec<u8>> {
    if fs::metadata(path).map_err(Failure::disk("stat", path))?.len() > SEGMENT_BYTES_MAX {
        return Err(Failure::new(format!("{} is too large to be a segment", path.display())));
    }
    fs::read(path).map_err(Failure::disk("read", path))
}

struct FormattedRecord {
    /// The Raft index, if the record has one.
    index: Option<u64>,
    line: String,
}

fn format(Record { kind, crc, data }: Record<'_>) -> Result<FormattedRecord> {
    Ok(match kind {
        RecordType::Crc => FormattedRecord { index: None, line: format!("CRC: {crc}") },
        RecordType::Metadata => {
            let ids = etcdserverpb::Metadata::decode(data)?;
            FormattedRecord {
                index: None,
                line: format!("Metadata: NodeID:{} ClusterID:{}", ids.node_id(), ids.cluster_id()),
            }
        }
        RecordType::Snapshot => {
            let snapshot = walpb::Snapshot::decode(data)?;
            let index = snapshot.index();
            let term = snapshot.term();
            FormattedRecord {
                index: Some(index),
                line: format!("Snapshot: index:{index} term:{term}"),
            }
        }
        RecordType::State => {
            let state = raftpb::HardState::decode(data)?;
            let term = state.term();
            let vote = state.vote();
            let commit = state.commit();
            FormattedRecord {
                index: Some(commit),
                line: format!("HardState: term:{term} vote:{vote} commit:{commit}"),
            }
        }
        RecordType::Entry => {
            let entry = Entry::decode_slice(data)?;
            FormattedRecord { index: Some(entry.index), line: format_entry(&entry) }
        }
    })
}

fn format_entry(entry: &Entry) -> String {
    let mut line = format!("Entry: Term:{} Index:{}", entry.term, entry.index);
    if entry.entry_type != EntryType::Normal {
        line += &format!(" Type:{}", entry.entry_type);
    }
    if entry.data.is_empty() {
        return line;
    }
    line += " Data:\"";
    for &byte in &entry.data {
        match byte {
            b'\n' | b'\r' | b'\t' | b'"' | b'\\' => {
                line.extend(byte.escape_ascii().map(char::from))
            }
            b' '..=b'~' => line.push(byte.into()),
            _ => line += &format!("\\{byte:03o}"),
        }
    }
    line + "\" "
}
