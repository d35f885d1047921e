//! The commands `bbolt compact` and `bbolt surgery salvage`, which copy the records of a file to a
//! new one.

use backend::{AUTH_ENABLED_KEY, Bucket};
use bolt::{Db, Options, Scope};
use cobra::Input;
use platform::OsDisk;
use platform::fs;

use super::output_file::OutputFile;
use crate::command::{Out, limit_flag};
use crate::failure::{Failure, Result, Words};
use crate::{corruption, database, log, progress, salvage, snapshot_file};

/// bbolt's tool fills the pages of the copy completely.
const FILL_PERCENT: f64 = 1.0;
/// A member keeps writing to a salvaged file, so it gets the same fill factor as after
/// defragmentation.
const SALVAGE_FILL_PERCENT: f64 = 0.9;

fn loses_records_advice(Words { file, .. }: &Words) -> String {
    format!(
        "A copy would not have all rows. `etcdutl bbolt surgery salvage {file} --output {file}.salvaged` keeps those that are left, and names the others."
    )
}

/// DIFF(etcd): bbolt's tool adds a freelist to the copy, and reserves space at its end.
pub(crate) fn run(input: &Input, out: Out<'_>) -> Result {
    let source = super::open(input)?;
    // The copy has no hash, so nothing would reveal the mismatch later.
    snapshot_file::warn_if_hash_mismatch(super::source(input)?);
    let output = OutputFile::create(input)?;
    if let Some(error) = corruption::find(&source, Scope::Buckets).first() {
        let file = super::open_raw(input)?;
        let salvage = salvage::plan_for_any(&file);
        if !salvage.is_lossless() {
            return Err(Failure::from(error).with_commands(loses_records_advice));
        }
        log::warn(
            "the file is damaged, but all its rows were found",
            &[("error", error.to_string().into())],
        );
        write(&output, source.page_size(), |copy| salvage.write(copy, FILL_PERCENT))?;
    } else {
        let tx_bytes_max = limit_flag(input, "tx-max-size");
        write(&output, source.page_size(), |copy| {
            bolt::compact_with_fill(&source, copy, tx_bytes_max, FILL_PERCENT)
        })?;
    }
    let size = |path| {
        fs::metadata(path).map(|metadata| metadata.len()).map_err(Failure::disk("stat", path))
    };
    let before = size(source.path())?;
    let after = size(&output.partial_path)?;
    if input.bool("no-sync") {
        output.publish()?;
    } else {
        output.publish_durably()?;
    }
    Ok(writeln!(out, "{before} -> {after} bytes (gain={:.2}x)", before as f64 / after as f64)?)
}

pub(crate) fn salvage(input: &Input, out: Out<'_>) -> Result {
    let file = super::open_raw(input)?;
    let output = OutputFile::create(input)?;
    let salvage = salvage::plan(&file);
    salvage::describe(&salvage, out)?;
    if !salvage.is_lossless() && !salvage.has_elements() {
        return Err(Failure::new("the file has no row that can be kept")
            .with_advice("Use a backup, or the database of another member."));
    }
    let record_count = write(&output, file.page_size(), |copy| {
        let record_count = salvage.write(copy, SALVAGE_FILL_PERCENT)?;
        if input.bool("disable-auth") {
            let mut tx = copy.begin_write()?;
            tx.create_bucket_if_missing(Bucket::Auth.name())?.put(AUTH_ENABLED_KEY, &[0])?;
            tx.commit()?;
            copy.repeat_commit()?;
        }
        Ok(record_count)
    })?;
    if input.bool("disable-auth") {
        writeln!(out, "WARNING: Authentication is off in the copy.")?;
    }
    // The copy takes the place of a member's database, and that member is rarely the user who runs
    // this.
    let source = super::source(input)?;
    let chown_result =
        fs::metadata(source).and_then(|old| platform::keep_owner(&output.partial_path, &old));
    snapshot_file::warn_if_hash_mismatch(source);
    database::warn_if_chown_failed(chown_result, "the copy");
    output.publish_durably()?;
    let summary = if salvage.is_lossless() {
        "None is lost."
    } else {
        "The lines above name what may be lost."
    };
    Ok(writeln!(out, "The copy has {record_count} rows. {summary}")?)
}

fn write<T>(
    output: &OutputFile<'_>,
    page_size: u32,
    fill: impl FnOnce(&mut Db<OsDisk>) -> std::result::Result<T, bolt::Error>,
) -> Result<T> {
    let options = Options { page_size, no_sync: true, alloc_bytes: 0, ..Options::default() };
    let mut copy = Db::open(OsDisk, &output.partial_path, options)?;
    let result = progress::step("copying the rows", || fill(&mut copy))?;
    // Dropping the database closes the file, and would discard the error.
    output.check_close()?;
    Ok(result)
}
