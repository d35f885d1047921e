//! The commands `bbolt info`, `stats` and `inspect`.

use bolt::{BucketStats, ReadTx, Stats};
use cobra::Input;
use gotext::json::{self, Style};

use super::open;
use crate::command::Out;
use crate::failure::Result;
use crate::{corruption, progress};

pub(crate) fn info(input: &Input, out: Out<'_>) -> Result {
    Ok(writeln!(out, "Page Size: {}", open(input)?.page_size())?)
}

pub(crate) fn stats(input: &Input, out: Out<'_>) -> Result {
    let file = open(input)?;
    let mut selected = measure(&file)?.children;
    if let Some(prefix) = input.args.get(1) {
        selected.retain(|bucket| bucket.name.starts_with(prefix));
    }
    let Stats { buckets, rows, depth, branches, leaves, inline } = Stats::total(&selected);
    let kinds = [("branch", branches), ("leaf", leaves)];
    writeln!(out, "Aggregate statistics for {} buckets\n", selected.len())?;
    writeln!(out, "Page count statistics")?;
    for (kind, counts) in kinds {
        writeln!(out, "\tNumber of logical {kind} pages: {}", counts.pages)?;
        writeln!(out, "\tNumber of physical {kind} overflow pages: {}", counts.overflow)?;
    }
    writeln!(out, "Tree statistics")?;
    writeln!(out, "\tNumber of keys/value pairs: {rows}")?;
    writeln!(out, "\tNumber of levels in B+tree: {depth}")?;
    writeln!(out, "Page size utilization")?;
    for (kind, counts) in kinds {
        let allocated = (counts.pages + counts.overflow) * u64::from(file.page_size());
        let used = with_percentage(counts.used_bytes, allocated);
        writeln!(out, "\tBytes allocated for physical {kind} pages: {allocated}")?;
        writeln!(out, "\tBytes actually used for {kind} data: {used}")?;
    }
    writeln!(out, "Bucket statistics")?;
    writeln!(out, "\tTotal number of buckets: {buckets}")?;
    writeln!(out, "\tTotal number on inlined buckets: {}", with_percentage(inline.pages, buckets))?;
    let used = with_percentage(inline.used_bytes, leaves.used_bytes);
    Ok(writeln!(out, "\tBytes used for inlined buckets: {used}")?)
}

/// A number with its percentage, which has the precision of bbolt's.
fn with_percentage(part: u64, total: u64) -> String {
    let percent = if total == 0 { 0.0 } else { part as f32 * 100.0 / total as f32 };
    format!("{part} ({}%)", percent as u64)
}

pub(crate) fn inspect(input: &Input, out: Out<'_>) -> Result {
    let file = open(input)?;
    let root = BucketStats { name: b"root", ..measure(&file)? };
    Ok(writeln!(out, "{}", to_json(&root))?)
}

fn to_json(bucket: &BucketStats<'_>) -> String {
    let indented = |items: Vec<String>| format!("\n{}", items.join(",\n")).replace('\n', "\n    ");
    let name = json_string(bucket.name);
    let values = bucket.own.rows - bucket.children.len() as u64;
    let mut members = vec![format!("\"name\": {name}"), format!("\"keyN\": {values}")];
    if !bucket.children.is_empty() {
        let children = indented(bucket.children.iter().map(to_json).collect());
        members.push(format!("\"buckets\": [{children}\n]"));
    }
    format!("{{{}\n}}", indented(members))
}

/// Quotes a name as Go does, with an escape for each byte that is not UTF-8.
fn json_string(name: &[u8]) -> String {
    let mut out = String::from('"');
    for chunk in name.utf8_chunks() {
        let quoted = json::to_string(chunk.valid(), Style::Html);
        out += &quoted[1..quoted.len() - 1];
        out += &"\\ufffd".repeat(chunk.invalid().len());
    }
    out + "\""
}

fn measure(file: &ReadTx) -> Result<BucketStats<'_>> {
    progress::step("counting the pages", || bolt::stats(file)).map_err(corruption::explain)
}
