//! The commands of `bbolt surgery` that change pages or the freelist.
//!
//! DIFF(etcd): bbolt's tool can't clear a page whose header is destroyed, leaves a cleared branch
//! as a branch without elements, and treats a corrupted meta page like a valid one.

use std::ops::Range;

use bolt::Scope;
use bolt::raw::{PageKind, RawFile};
use bolt::surgery::{self, Cleared, Patch};
use cobra::Input;

use super::output_file::write_patched;
use super::{open, open_raw};
use crate::command::{Out, advice};
use crate::failure::{Failure, Result, Words};
use crate::{corruption, progress};

const ABANDON_ADVICE: &str =
    "Please consider executing `etcdutl bbolt surgery freelist abandon ...`";

fn no_checksums_warning(Words { file, .. }: &Words) -> String {
    format!(
        "WARNING: The copy has no checksums, so any damage that is left in it now counts as data. \
    `etcdutl verify {file}` lists that damage."
    )
}

pub(crate) fn revert_meta_page(input: &Input, out: Out<'_>) -> Result {
    let file = open_raw(input)?;
    let patch =
        surgery::revert_meta(&file).map_err(Failure::context("revert-meta-page command failed"))?;
    write_patched(input, &file, &[patch])?;
    Ok(writeln!(out, "The meta page is reverted.")?)
}

pub(crate) fn copy_page(input: &Input, out: Out<'_>) -> Result {
    let from = input.uint("from-page");
    let to = input.uint("to-page");
    if from == to {
        return Err(Failure::new(format!(
            "'--from-page' and '--to-page' have the same value: {to}"
        )));
    }
    let file = open_raw(input)?;
    let patch = surgery::copy_page(&file, from, to)
        .map_err(Failure::context("copy-page command failed"))?;
    write_without_checksums(input, &file, patch, out)?;
    if file.has_freelist() {
        writeln!(out, "WARNING: the free list might have changed.\n{ABANDON_ADVICE}")?;
    }
    Ok(writeln!(out, "The page {from} was successfully copied to page {to}")?)
}

pub(crate) fn clear_page(input: &Input, out: Out<'_>) -> Result {
    let id = page_id(input)?;
    let file = open_raw(input)?;
    // A page without a header may be the middle of a long value, unless the tree refers to it.
    if let Err(failure) = element_count(&file, id)
        && !is_corrupted_tree_page(input, id)
    {
        return Err(Failure::context("clear-page command failed")(failure));
    }
    write_cleared(input, &file, surgery::clear_page(&file, id)?, out)?;
    Ok(writeln!(out, "The page ({id}) was cleared")?)
}

fn is_corrupted_tree_page(input: &Input, id: u64) -> bool {
    let Ok(tree) = open(input) else { return false };
    corruption::find(&tree, Scope::Buckets).iter().any(|error| error.page == id)
}

pub(crate) fn clear_page_elements(input: &Input, out: Out<'_>) -> Result {
    let id = page_id(input)?;
    let file = open_raw(input)?;
    let start = input.int("from-index");
    let end = input.int("to-index");
    let cleared = element_count(&file, id)
        .and_then(|count| element_range(start, end, count.into()))
        .and_then(|elements| Ok(surgery::clear_elements(&file, id, elements)?))
        .map_err(Failure::context("clear-page-element command failed"))?;
    write_cleared(input, &file, cleared, out)?;
    Ok(writeln!(out, "All elements in [{start}, {end}) in page {id} were cleared")?)
}

fn page_id(input: &Input) -> Result<u64> {
    match input.uint("pageId") {
        id @ ..2 => Err(Failure::new(format!("the pageId must be at least 2, but got {id}"))),
        id => Ok(id),
    }
}

/// Fails unless the page is a branch or a leaf.
fn element_count(file: &RawFile, id: u64) -> Result<u16> {
    let header = file.page(id).map_err(Failure::context("ReadPage failed"))?.header;
    match header.kind() {
        PageKind::Branch | PageKind::Leaf => Ok(header.count),
        kind => Err(Failure::new(format!("can't clear elements in \"{kind}\" page"))),
    }
}

fn element_range(start: i64, end: i64, count: i64) -> Result<Range<usize>> {
    let end = if end == -1 { count } else { end };
    let reason = if count == 0 {
        return Ok(0..0);
    } else if !(0..count).contains(&start) {
        format!("the start index ({start}) is out of range [0, {count})")
    } else if !(0..=count).contains(&end) {
        format!("the end index ({end}) is out of range [0, {count}]")
    } else if start > end {
        format!("the start index ({start}) is bigger than the end index ({end})")
    } else if start == end {
        format!("invalid: the start index ({start}) is equal to the end index ({end})")
    } else {
        return Ok(start as usize..end as usize);
    };
    Err(Failure::new(reason))
}

fn write_cleared(input: &Input, file: &RawFile, cleared: Cleared, out: Out<'_>) -> Result {
    write_without_checksums(input, file, cleared.patch, out)?;
    if cleared.abandons_pages {
        writeln!(
            out,
            "WARNING: The clearing has abandoned some pages that are not yet referenced from free list.\n{ABANDON_ADVICE}"
        )?;
    }
    Ok(())
}

/// Writes a copy with a changed page. That no longer matches its checksum, so the copy has no
/// checksums.
fn write_without_checksums(input: &Input, file: &RawFile, patch: Patch, out: Out<'_>) -> Result {
    let mut patches = surgery::remove_checksums(file)?;
    let had_checksums = !patches.is_empty();
    patches.push(patch);
    write_patched(input, file, &patches)?;
    if had_checksums {
        writeln!(out, "{}", no_checksums_warning(&advice::words(input)))?;
    }
    Ok(())
}

pub(crate) fn unseal(input: &Input, out: Out<'_>) -> Result {
    let file = open_raw(input)?;
    write_patched(input, &file, &surgery::remove_checksums(&file)?)?;
    Ok(writeln!(out, "{}", no_checksums_warning(&advice::words(input)))?)
}

pub(crate) fn abandon_freelist(input: &Input, out: Out<'_>) -> Result {
    let file = open_raw(input)?;
    let patches = surgery::abandon_freelist(&file)
        .map_err(Failure::context("abandon-freelist command failed"))?;
    write_patched(input, &file, &patches)?;
    let pages = if patches.len() == 1 { "the only valid meta page" } else { "both meta pages" };
    writeln!(out, "The freelist was abandoned in {pages}.")?;
    Ok(writeln!(
        out,
        "It may cause some delay on next startup because bbolt needs to scan the whole db to reconstruct the free list."
    )?)
}

pub(crate) fn rebuild_freelist(input: &Input, out: Out<'_>) -> Result {
    let file = open_raw(input)?;
    let tree = open(input)?;
    if file.has_freelist() {
        return Err(Failure::new(
            "the file already has freelist, please consider to abandon the freelist to forcibly rebuild it",
        ));
    }
    let patches = progress::step("finding the free pages", || surgery::rebuild_freelist(&tree));
    write_patched(input, &file, &patches.map_err(corruption::explain)?)?;
    Ok(writeln!(out, "The freelist was successfully rebuilt.")?)
}
