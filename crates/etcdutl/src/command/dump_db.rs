//! The commands of `dump-db`, which print what `etcd-dump-db` prints.
//!
//! DIFF(etcd): the upstream tool writes to the database, panics at a record that it can't decode,
//! and its `scan-keys` can miss pages.

mod record;

use bolt::raw::{PageKind, RawPage};
use cobra::Input;
use data_encoding::HEXLOWER;
use mvcc::Rev;
use stdio::output;

use super::bbolt::buckets;
use super::{Out, db_path};
use crate::database::{self, LockTimeout};
use crate::failure::{Failure, Result};
use crate::records::{self, Direction};
use crate::{corruption, progress, snapshot_file};

fn open(input: &Input) -> Result<bolt::ReadTx> {
    let path = db_path(input);
    let file = database::open_unchecked(&path, LockTimeout::of(input))?;
    snapshot_file::warn_if_hash_mismatch(&path);
    Ok(file)
}

pub(crate) fn list_bucket(input: &Input, out: Out<'_>) -> Result {
    buckets::write_names(&open(input)?, out)
}

pub(crate) fn iterate_bucket(input: &Input, out: Out<'_>) -> Result {
    let file = open(input)?;
    let name = &input.args[1];
    let bucket = file.bucket(name).map_err(corruption::explain)?.ok_or_else(|| {
        Failure::new(format!("got nil bucket for {}", name.escape_ascii())).with_commands(|words| {
            format!("`etcdutl dump-db list-bucket {}` prints the names of the buckets.", words.file)
        })
    })?;
    let decodes = input.bool("decode");
    for record in records::iter(bucket, Direction::Backward).take(super::limit_flag(input, "limit"))
    {
        let bolt::Item { key, value, .. } = record.map_err(corruption::explain)?;
        let line =
            if decodes { record::decoded(name, key, value) } else { record::quoted(key, value) };
        writeln!(out, "{line}")?;
    }
    Ok(())
}

pub(crate) fn hash(input: &Input, out: Out<'_>) -> Result {
    let file = open(input)?;
    corruption::check_buckets(&file)?;
    let hash =
        progress::step("hashing the database", || backend::hash(&file, backend::skip_local))?;
    Ok(writeln!(out, "db path: {}\nHash: {hash}", file.path().display())?)
}

pub(crate) fn scan_keys(input: &Input, out: Out<'_>) -> Result {
    let start = gotext::parse_int(&String::from_utf8_lossy(&input.args[1]), 10)?;
    let file = database::open_raw(&db_path(input), LockTimeout::of(input))?;
    progress::step("scanning the pages", || {
        // Overflow pages are examined too, because those of a free page may have been reused.
        let mut last_overflow = 0;
        for id in 2..file.page_count() {
            match file.page(id) {
                Ok(page) => {
                    last_overflow = last_overflow.max(id + u64::from(page.header.overflow));
                    if page.header.kind() == PageKind::Leaf {
                        scan_leaf(page, start, out)?;
                    }
                }
                Err(error) if id > last_overflow => report_unreadable(id, error),
                Err(_) => {}
            }
        }
        Ok(())
    })
}

/// Writes the records whose keys are revisions from `start` on.
fn scan_leaf(page: RawPage<'_>, start: i64, out: Out<'_>) -> Result {
    let id = page.header.id;
    let report = |error| report_unreadable(id, error);
    let Ok(records) = page.leaf_elements().map_err(report) else { return Ok(()) };
    for (index, record) in records.enumerate() {
        let Some(record) = record.map_err(report).ok().filter(|record| !record.bucket) else {
            continue;
        };
        match Rev::from_key(record.key) {
            Some((rev, _)) if rev.main < start => {}
            Some(_) => {
                let text = record::decoded(backend::Bucket::Key.name(), record.key, record.value);
                writeln!(out, "pageID={id}, index={index}/{}, {text}", page.header.count - 1)?;
            }
            None => {
                let key = HEXLOWER.encode(record.key);
                output::stderr(&format!(
                    "Decoding revision failed, pageID: {id}, index: {index}, key: {key}\n"
                ));
            }
        }
    }
    Ok(())
}

fn report_unreadable(page: u64, error: bolt::raw::PageError) {
    output::stderr(&format!("Reading page {page} failed: {error}. Continuing...\n"));
}
