//! Names the records that a surgery has dropped.
//!
//! DIFF(etcd): bbolt's tool reports success, and does not say which records are gone.

use std::path::Path;

use bolt::raw::RawFile;
use bolt::salvage::SalvagedBucket;
use cobra::Input;
use platform::OsDisk;
use stdio::output;

use crate::command::advice;
use crate::{progress, salvage};

/// Warns of each range of records that `source` still has, and that a reader of its copy does not
/// find.
pub(super) fn warn(input: &Input, source: &RawFile, copy: &Path) {
    let before = salvage::plan(source);
    let after = bolt::open_read_only(&OsDisk, copy).ok();
    let mut lines: Vec<String> = progress::step("comparing the rows", || {
        before.buckets().iter().flat_map(|bucket| missing_ranges(bucket, after.as_ref())).collect()
    });
    for loss in before.losses() {
        lines.push(format!(
            "may lack {}, which are damaged in the original",
            salvage::range_name(loss)
        ));
    }
    for line in &lines {
        output::stderr(&format!("WARNING: The copy {line}.\n"));
    }
    if !lines.is_empty() {
        let file = advice::words(input).file;
        output::stderr(&format!(
            "WARNING: The copy is not complete. `etcdutl verify {file}` prints the commands that keep the most.\n"
        ));
    }
}

/// Consecutive records that the copy lacks.
struct MissingRange<'a> {
    first: &'a [u8],
    last: &'a [u8],
    count: u64,
}

fn missing_ranges(bucket: &SalvagedBucket<'_>, copy: Option<&bolt::ReadTx>) -> Vec<String> {
    let path = bucket.path();
    let root = copy.and_then(|copy| copy.root().ok());
    let copied = path.iter().fold(root, |outer, name| outer?.bucket(name).ok()?);
    let mut ranges: Vec<MissingRange<'_>> = Vec::new();
    let mut follows_missing = false;
    for (key, _) in bucket.elements() {
        let is_missing = copied.is_none_or(|copied| !matches!(copied.get(key), Ok(Some(_))));
        match ranges.last_mut() {
            _ if !is_missing => {}
            Some(MissingRange { last, count, .. }) if follows_missing && *last < key => {
                *last = key;
                *count += 1;
            }
            _ => ranges.push(MissingRange { first: key, last: key, count: 1 }),
        }
        follows_missing = is_missing;
    }
    let describe = |MissingRange { first, last, count }| {
        let [first, last] = [first, last].map(|key| salvage::key_name(path, key));
        format!("lacks {count} {}, from {first} to {last}", salvage::records_name(path))
    };
    ranges.into_iter().map(describe).collect()
}
