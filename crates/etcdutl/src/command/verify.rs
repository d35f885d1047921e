//! The command `verify`: gives startup's verdict on a data directory, and finds corrupted pages and
//! anything else that is fatal to etcd. It prints the commands that repair the file.

mod commands;
mod contents;
mod directory;

use std::collections::BTreeSet;
use std::path::Path;

use api::key_value::KeyValueRef;
use backend::Bucket;
use bolt::raw::{PageKind, RawFile};
use bolt::salvage::Salvage;
use bolt::{CorruptedPage, ReadTx, Scope};
use cobra::Input;
use datadir::invariants::check_records;
use mvcc::Rev;
use platform::OsDisk;
use platform::fs;

use self::contents::Contents;
use self::directory::Directory;
use super::Out;
use crate::database::{self, LockTimeout};
use crate::failure::{Failure, Result};
use crate::snapshot_file::{self, Trailer};
use crate::{corruption, progress, salvage};

const MISSING: &str = "Name the folder that holds `member`, or a database file. If the database is gone, see \"Repair\" in docs/incidents/corruption.md.";

pub(crate) fn run(input: &Input, out: Out<'_>) -> Result {
    let directory = Directory::check(input)?;
    let path = &directory.database;
    if directory.has_only_wal {
        directory.print(out)?;
        Contents { record_findings: Vec::new(), directory: &directory }.fail_on_findings(input)?;
        return Ok(writeln!(
            out,
            "OK: the database is missing or empty, and a member rebuilds it when it starts"
        )?);
    }
    let raw = database::open_raw(path, LockTimeout::of(input));
    if raw.is_err() {
        directory.print(out)?;
    }
    let raw = raw.map_err(|failure| match fs::exists(path) {
        Ok(true) | Err(_) => failure,
        Ok(false) => failure.with_advice(MISSING),
    })?;
    let intact_file = match bolt::open_read_only(&OsDisk, path) {
        Ok(file) => {
            let is_intact = check_pages(&file, &raw, out)?;
            if is_intact { Some(file) } else { None }
        }
        Err(bolt::Error::Corrupted(error_details)) => {
            writeln!(out, "The file does not open: {}.", error_details.what)?;
            None
        }
        Err(error) => return Err(error.into()),
    };
    directory.print(out)?;
    let Some(file) = intact_file else {
        return report_corruption(input, path, &salvage::plan(&raw), out);
    };
    let record_findings = progress::step("checking the rows", || check_records(&file));
    let contents = Contents { record_findings, directory: &directory };
    contents.print(out)?;
    // A reader tolerates a corrupted meta page, and without checksums also a wrong bucket name.
    let has_metas = [0, 1].iter().all(|id| raw.meta(*id).is_ok_and(|meta| meta.validate().is_ok()));
    if !(file.has_checksums() && has_metas && contents.record_findings.is_empty()) {
        let salvage = salvage::plan(&raw);
        if !salvage.is_lossless() || !salvage.corrected.is_empty() {
            return report_corruption(input, path, &salvage, out);
        }
    }
    let malformed =
        progress::step("checking the shape of the pages", || bolt::malformed_pages(&file))?;
    malformed.iter().try_for_each(|page| writeln!(out, "{page}."))?;
    contents.fail_on_findings(input)?;
    if matches!(snapshot_file::check_hash(path)?, Trailer::Missing) {
        writeln!(
            out,
            "The file does not end with a snapshot's hash, so a restore needs --skip-hash-check."
        )?;
    }
    if !malformed.is_empty() {
        let message =
            format!("{} has pages on which etcd can panic when it compacts", path.display());
        return Err(Failure::new(message).with_advice(&commands::reshape(path)));
    }
    let summary = match file.has_checksums() {
        true => "all pages match their checksums",
        false => {
            "the pages are well-formed, but have no checksums until a member starts on the file"
        }
    };
    Ok(writeln!(out, "OK: {summary}")?)
}

/// Lists the corrupted pages with their records. Returns whether all pages are intact.
fn check_pages(file: &ReadTx, raw: &RawFile, out: Out<'_>) -> Result<bool> {
    let errors = corruption::find(file, Scope::File);
    if errors.is_empty() {
        return Ok(true);
    }
    let gaps = progress::step("finding the rows of the damaged pages", || file.corrupted_pages());
    for gap in &gaps {
        let page = gap.damage.page;
        let reason = &gap.damage.what;
        writeln!(out, "page {page}: {reason}. It holds {}.", mvcc::describe_corrupted_page(gap))?;
        for (revision, key) in likely_keys(raw, gap) {
            writeln!(out, "  revision {revision}: {}", gotext::quote(key))?;
        }
    }
    let located: BTreeSet<u64> = gaps.iter().map(|entry| entry.damage.page).collect();
    for error in errors.iter().filter(|error| !located.contains(&error.page)) {
        writeln!(out, "page {}: {}.", error.page, error.what)?;
    }
    Ok(false)
}

/// Reports what a salvage would lose, and fails with the commands that perform it.
fn report_corruption(input: &Input, path: &Path, salvage: &Salvage<'_>, out: Out<'_>) -> Result {
    salvage::describe(salvage, out)?;
    let message = format!(
        "{} is damaged, and was not changed. Any keys above are read from the damaged pages, and may be wrong",
        path.display()
    );
    Err(Failure::new(message).with_advice(&commands::salvage(input, path, salvage)))
}

/// The revisions and keys that a corrupted leaf still shows. Records that belong elsewhere are from
/// an older or a misplaced write.
fn likely_keys<'a>(file: &'a RawFile, gap: &CorruptedPage) -> Vec<(i64, &'a [u8])> {
    let page = file.page(gap.damage.page).ok();
    let page = page
        .filter(|leaf| leaf.header.kind() == PageKind::Leaf && gap.bucket == [Bucket::Key.name()]);
    let records = page.and_then(|page| page.leaf_elements().ok()).into_iter().flatten().flatten();
    records
        .filter(|record| {
            *record.key >= *gap.from && gap.to.as_deref().is_none_or(|to| record.key < to)
        })
        .filter_map(|record| {
            Some((Rev::from_key(record.key)?.0.main, KeyValueRef::decode(record.value).ok()?.key))
        })
        .collect()
}
