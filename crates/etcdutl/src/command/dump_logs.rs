//! The command `dump-logs`, which prints what `etcd-dump-logs` prints. It takes no lock, so the
//! member may be running.
//!
//! DIFF(etcd): the upstream tool renames corrupted `.snap` files, and prints no entry of a
//! corrupted WAL. In 3.7 it prints addresses in place of terms and indexes, and panics at normal
//! entries. Requests of API v2 are printed as in 3.6.

mod entry;
mod raw;
mod stream_decoder;

use std::path::{Path, PathBuf};

use cobra::Input;
use datadir::survey::NewerVersion;
use platform::fs::Stat as _;
use platform::{Disk, OsDisk};
use raft::{Entry, HardState, Snapshot, SnapshotMetadata};
use wal::{Metadata, Reason, Replay, Survey};

use self::entry::Filter;
use super::{Out, list, path_flag};
use crate::failure::{Failure, Result};
use crate::{log, newer_release, progress};

/// The default of `--entry-type`.
pub(crate) const ALL_TYPES: &str = "Normal,ConfigChange";

pub(crate) fn run(input: &Input, out: Out<'_>) -> Result {
    check_flags(input)?;
    let dir = super::data_dir(input, super::path(&input.args[0]));
    let segments = segments(&dir.wal_dir).map_err(|failure| {
        failure.with_advice("Name a data directory, and use --wal-dir if its log is elsewhere.")
    })?;
    if input.bool("raw") {
        return raw::write_segments(&segments, input.uint("start-index"), out).or_else(|failure| {
            let file = bolt::open_read_only(&OsDisk, &dir.database_path()).ok();
            newer_release::reject(
                &dir.path,
                NewerVersion::of_directory(&dir, file.as_ref(), None),
            )?;
            Err(failure)
        });
    }
    let wal_failure = |error| {
        Failure::new(format!("Failed reading WAL: {error}"))
            .with_advice("--raw prints all records that are left.")
    };
    let after_index = write_starting_point(input, &dir.snap_dir(), out)?;
    let (survey, read_error) =
        progress::step("reading the log", || Survey::read(&OsDisk, &dir.wal_dir, after_index))
            .map_err(wal_failure)?;
    let before_end = input.uint("end-index").saturating_sub(after_index).saturating_sub(1);
    let count = survey.entry_count().min(before_end);
    write_summary(survey.summary(), after_index, count, out)?;
    let limit = usize::try_from(count).unwrap_or(usize::MAX);
    let entries = || survey.entries().take(limit).map(|entry| entry.map_err(wal_failure));
    write_entries(input, entries, out)?;
    if survey.summary().is_repaired {
        log::warn("the last record is incomplete: the member has crashed, or is writing it", &[]);
    }
    match read_error {
        // A snapshot from the leader leaves a gap, and the entries before it can be requested.
        Some(error @ wal::Error::Corrupt { reason: Reason::Gap { .. }, .. })
            if input.changed("end-index") =>
        {
            log::warn("Failed reading all WAL", &[("error", error.to_string().into())]);
            Ok(())
        }
        Some(error) => Err(wal_failure(error)),
        None => Ok(()),
    }
}

fn check_flags(input: &Input) -> Result {
    let has = |flag| !input.bytes(flag).is_empty();
    if has("start-snap") && input.uint("start-index") != 0 {
        return Err(Failure::new("start-snap and start-index flags cannot be used together."));
    }
    let is_filtered = input.text("entry-type") != ALL_TYPES;
    if input.bool("raw") && (is_filtered || has("start-snap") || has("stream-decoder")) {
        return Err(Failure::new(
            "Flags --entry-type, --stream-decoder, --start-snap not supported in the RAW mode.",
        ));
    }
    Ok(())
}

fn segments(wal_dir: &Path) -> Result<Vec<PathBuf>> {
    let segments = files(wal_dir, ".wal")?;
    if segments.is_empty() {
        return Err(Failure::new(format!("{} has no .wal file", wal_dir.display())));
    }
    Ok(segments)
}

/// The files of a directory with this suffix, oldest first.
fn files(dir: &Path, suffix: &str) -> Result<Vec<PathBuf>> {
    let names = OsDisk.list(dir).map_err(Failure::disk("open", dir))?;
    let regular = |path: PathBuf| match path.is_regular_file() {
        true => Ok(path),
        false => Err(Failure::new(format!("{} is not a regular file", path.display()))),
    };
    names.iter().filter(|name| name.ends_with(suffix)).map(|name| regular(dir.join(name))).collect()
}

/// Writes where the dump starts, and returns the index before its first entry.
fn write_starting_point(input: &Input, snap_dir: &Path, out: Out<'_>) -> Result<u64> {
    if input.changed("start-index") {
        let index = input.uint("start-index");
        writeln!(out, "Start dumping log entries from index {index}.")?;
        return Ok(index.saturating_sub(1));
    }
    let snapshot =
        load_snapshot(input, snap_dir).map_err(Failure::context("Failed loading snapshot"))?;
    let text = snapshot.as_ref().map_or("empty".to_owned(), |snapshot| {
        let SnapshotMetadata { conf_state, index, term } = &snapshot.metadata;
        let nodes = list(conf_state.voters.iter().map(|id| format!("{id:x}")));
        let json = cluster::conf_state_to_json(conf_state);
        format!("term={term} index={index} nodes={nodes} confstate={json}")
    });
    writeln!(out, "Snapshot:\n{text}\nStart dumping log entries from snapshot.")?;
    Ok(snapshot.map_or(0, |snapshot| snapshot.metadata.index))
}

/// The snapshot that `--start-snap` names, or else the newest readable one.
fn load_snapshot(input: &Input, snap_dir: &Path) -> Result<Option<Snapshot>> {
    let paths = if snap_dir.is_present() { files(snap_dir, ".snap")? } else { Vec::new() };
    if let Some(name) = path_flag(input, "start-snap") {
        return Ok(Some(wal::snap::read(&OsDisk, &snap_dir.join(name))?));
    }
    let skip = |error: wal::Error| {
        log::warn("skipped a snapshot file", &[("error", error.to_string().into())])
    };
    Ok(paths.iter().rev().find_map(|path| wal::snap::read(&OsDisk, path).map_err(skip).ok()))
}

fn write_summary(replay: &Replay, after_index: u64, count: u64, out: Out<'_>) -> Result {
    let Metadata { node_id, cluster_id } = replay.metadata;
    let HardState { term, vote, commit } = replay.hard_state;
    writeln!(
        out,
        "WAL metadata:\nnodeID={node_id:x} clusterID={cluster_id:x} term={term} commitIndex={commit} vote={vote:x}"
    )?;
    writeln!(out, "WAL entries: {count}")?;
    if count > 0 {
        writeln!(out, "lastIndex={}", after_index + count)?;
    }
    Ok(())
}

/// Each call of `entries` reads them from the disk again.
fn write_entries<I>(input: &Input, entries: impl Fn() -> I, out: Out<'_>) -> Result
where
    I: Iterator<Item = Result<Entry>> + Send,
{
    let types = input.text("entry-type");
    let decoder = input.text("stream-decoder");
    let filter = Filter::parse(&types)?;
    let is_selected = |entry: &Result<Entry>| match entry {
        Ok(entry) => filter.accepts(entry),
        Err(_) => true,
    };
    let mut count = 0_u64;
    let mut selected = entries().filter(is_selected).inspect(|_| count += 1);
    write!(out, "term\t     index\ttype\tdata")?;
    if decoder.is_empty() {
        writeln!(out)?;
        for entry in &mut selected {
            writeln!(out, "{}", entry::format(&entry?))?;
        }
    } else {
        writeln!(out, "\tdecoder_status\tdecoded_data")?;
        let requests = entries().filter(is_selected).map_while(Result::ok);
        stream_decoder::write_entries(&decoder, requests, &mut selected, out)
            .map_err(Failure::context(&format!("stream decoder {decoder:?}")))?;
    }
    drop(selected);
    Ok(writeln!(out, "\nEntry types ({types}) count is : {count}")?)
}
