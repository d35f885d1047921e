//! Checks the invariants that etcd assumes of the records, the WAL and the snapshots.

use std::path::Path;

use cobra::Input;
use platform::OsDisk;
use platform::fs::Stat as _;
use replica::invariants::{self, Directory, Finding};

use super::commands::{OTHER_COPY, data_dir};
use crate::command::{Out, db_path, path, path_flag};
use crate::failure::{Failure, Result, Words};
use crate::{database, progress};

const ADVICE: &str = "No file was changed. If this is a backup, use another one.\n\
    If the other members are sound, replace this one: `etcdctl member remove`, `etcdctl member add`, and a start with an empty data directory.\n\
    Otherwise restore a backup, with `etcdutl snapshot restore`.";
const REPLAY: &str = "No file was changed. The WAL has these entries. Start quorate on the directory, which replays them. After that, etcd can use it, too.";
const FOREIGN_DATABASE: &str = "Check --wal-dir, or put the member's own database back.";
const NEW_SNAPSHOT: &str = "No file was changed. quorate and etcd 3.7 start without a .snap file. Let one of them run on the directory until it has saved a snapshot: --snapshot-count 1 makes that happen at the next writes.";

fn keep_database(Words { file, .. }: &Words) -> String {
    format!(
        "The rows of the database are sound, so it can serve as that backup, with --skip-hash-check: `etcdutl snapshot restore {file} --skip-hash-check --data-dir NEW-DIR --bump-revision 1000000000 --mark-compacted`. Add the member's --name, --initial-cluster and --initial-advertise-peer-urls. It lacks the writes that only the log has."
    )
}

/// What was found in the contents of the files.
#[derive(Debug)]
pub(super) struct Contents {
    record_findings: Vec<Finding>,
    directory_findings: Vec<Finding>,
    /// Why the WAL of a member was not checked.
    wal_skip_reason: Option<String>,
}

/// Checks the records of `file`, whose pages are intact, and the WAL if the command line names a
/// data directory or a WAL directory.
pub(super) fn check(input: &Input, file: &bolt::ReadTx) -> Result<Contents> {
    let argument = path(&input.args[0]);
    let snap_dir = file.path().parent().unwrap_or(argument);
    let wal_dir_flag = path_flag(input, "wal-dir");
    let default_wal_dir =
        if argument.is_directory() { Some(database::wal_dir(argument)) } else { None };
    let mut directory_findings = Vec::new();
    let mut wal_skip_reason = None;
    match wal_dir_flag.or(default_wal_dir.as_deref()) {
        Some(wal_dir) if wal::exists(&OsDisk, wal_dir)? => {
            let directory = Directory { disk: &OsDisk, snap_dir, wal_dir };
            directory_findings = progress::step("checking the log", || {
                invariants::check_directory(&directory, file)
            });
        }
        Some(wal_dir) if wal_dir_flag.is_some() => {
            let failure = Failure::new(format!("{} has no log", wal_dir.display()));
            return Err(
                failure.with_advice("Give --wal-dir the folder with the member's .wal files.")
            );
        }
        Some(wal_dir) => {
            wal_skip_reason =
                Some(format!("{} has none. If it is elsewhere, use --wal-dir", wal_dir.display()));
        }
        None if argument.ends_with(database::db_path(Path::new(""))) => {
            wal_skip_reason = Some("name the data directory to check it, too".to_owned());
        }
        None => {}
    }
    let record_findings = progress::step("checking the rows", || invariants::check_records(file));
    Ok(Contents { record_findings, directory_findings, wal_skip_reason })
}

impl Contents {
    pub(super) fn has_intact_records(&self) -> bool {
        self.record_findings.is_empty()
    }

    pub(super) fn print(&self, out: Out<'_>) -> Result {
        for finding in self.record_findings.iter().chain(&self.directory_findings) {
            writeln!(out, "{finding}.")?;
        }
        if let Some(reason) = &self.wal_skip_reason {
            writeln!(out, "The log was not checked: {reason}.")?;
        }
        Ok(())
    }

    /// Fails with advice if there are any findings.
    pub(super) fn fail_on_findings(&self, input: &Input) -> Result {
        if self.record_findings.is_empty() && self.directory_findings.is_empty() {
            return Ok(());
        }
        let argument = path(&input.args[0]).display();
        let failure = Failure::new(format!(
            "etcd cannot use {argument}, although the pages of the database are sound"
        ));
        if self.directory_findings.is_empty() && data_dir(&db_path(input)).is_none() {
            return Err(failure.with_advice(OTHER_COPY));
        }
        let is_missing_file = matches!(self.directory_findings[..], [Finding::NoSnapshotFile(_)]);
        if self.record_findings.is_empty() && is_missing_file {
            return Err(failure.with_advice(NEW_SNAPSHOT));
        }
        if self.record_findings.is_empty()
            && matches!(self.directory_findings[..], [Finding::NeedsReplay(_)])
        {
            return Err(failure.with_advice(REPLAY));
        }
        if matches!(self.directory_findings.last(), Some(Finding::Foreign(_))) {
            return Err(failure.with_advice(FOREIGN_DATABASE).with_advice(ADVICE));
        }
        let failure = failure.with_advice(ADVICE);
        Err(if self.record_findings.is_empty() {
            failure.with_commands(keep_database)
        } else {
            failure
        })
    }
}
