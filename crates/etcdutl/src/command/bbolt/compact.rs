//! The command `bbolt compact`.

use std::fs;

use bolt::{Db, Options};
use cobra::Input;
use platform::OsDisk;

use super::output_file::OutputFile;
use crate::command::{Out, limit_flag};
use crate::failure::{Failure, Result};
use crate::{damage, progress};

/// bbolt's tool fills the pages of the copy completely.
const FILL_PERCENT: f64 = 1.0;

/// DIFF(etcd): bbolt's tool adds a list of free pages to the copy, and reserves space at its end.
pub(crate) fn run(input: &Input, out: Out<'_>) -> Result {
    let source = super::open(input)?;
    let output = OutputFile::create(input)?;
    damage::check_buckets(&source)?;
    let tx_bytes_max = limit_flag(input, "tx-max-size");
    progress::step("copying the rows", || {
        let options = Options { no_sync: true, alloc_bytes: 0, ..Options::default() };
        let mut copy = Db::open(OsDisk, &output.partial, options)?;
        bolt::compact_with_fill(&source, &mut copy, tx_bytes_max, FILL_PERCENT)
    })?;
    let size = |path| fs::metadata(path).map(|it| it.len()).map_err(Failure::disk("stat", path));
    let before = size(source.path())?;
    let after = size(&output.partial)?;
    if input.bool("no-sync") {
        output.publish()?;
    } else {
        output.publish_durably()?;
    }
    Ok(writeln!(out, "{before} -> {after} bytes (gain={:.2}x)", before as f64 / after as f64)?)
}
