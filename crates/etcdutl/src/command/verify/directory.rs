//! Gets startup's verdict on the data directory, and checks what etcd assumes of its WAL and
//! snapshots.

use std::path::{Path, PathBuf};

use cobra::Input;
use datadir::DataDir;
use datadir::invariants::{Finding, check_directory};
use datadir::survey::{Accepted, Access, Locked, Refusal, Survey};
use platform::OsDisk;
use platform::fs::{self, Stat as _};
use standby::StandbyFiles;

use crate::command::{Out, data_dir, db_path, path, path_flag};
use crate::database::{self, LockTimeout};
use crate::failure::{Failure, Result};
use crate::{newer_release, progress};

/// What was found in the files around a database.
#[derive(Debug, Default)]
pub(super) struct Directory {
    /// The database whose pages and records are to be checked.
    pub(super) database: PathBuf,
    /// Why no member starts.
    pub(super) refusal: Option<Refusal>,
    /// Why etcd would not start, although a member of quorate does.
    pub(super) findings: Vec<Finding>,
    note: Option<&'static str>,
    /// Whether there is a WAL, but the database is missing or empty.
    pub(super) has_only_wal: bool,
    /// Whether a member would start without data, because there is no WAL.
    pub(super) lacks_wal: bool,
    _locks: Option<Locked<OsDisk>>,
}

impl Directory {
    /// Gives a verdict if the command line names a data directory or a WAL directory. It fails for
    /// the data of a newer release, which no finding would prove to be corrupted.
    pub(super) fn check(input: &Input) -> Result<Self> {
        let argument = path(&input.args[0]);
        let wal_dir = path_flag(input, "wal-dir");
        let mut checked = Self { database: db_path(input), ..Self::default() };
        let dir = match argument.is_directory() {
            true => Some(data_dir(input, argument)),
            false => DataDir::of_database(OsDisk, argument, wal_dir),
        };
        let survey = match &dir {
            Some(dir) => {
                let mut locked = database::lock(dir, Access::Read, LockTimeout::of(input))?;
                // The lock of the database is shared, so other commands may read at the same time.
                locked.release_wal();
                let survey = progress::step("reading the log", || locked.survey());
                checked._locks = Some(locked);
                survey
            }
            None => match survey_beside(argument, wal_dir)? {
                Some(survey) => survey,
                None => return Ok(checked),
            },
        };
        newer_release::reject(&survey.dir.path, survey.newer_version())?;
        if !argument.is_directory() && wal_dir.is_none() {
            checked.note =
                Some("The log was not checked: name the data directory to check it, too");
        } else if let Some(old) = StandbyFiles(survey.dir.clone()).unfinished_failover()? {
            checked.database = old;
            checked.note = Some("The log was not checked: the next start completes a takeover");
        } else if let (Some(wal_dir), Ok(None)) = (wal_dir, &survey.wal) {
            let failure = Failure::new(format!("{} has no log", wal_dir.display()));
            return Err(
                failure.with_advice("Give --wal-dir the folder with the member's .wal files.")
            );
        } else {
            checked.judge(survey);
        }
        Ok(checked)
    }

    fn judge(&mut self, survey: Survey<OsDisk>) {
        let dir = survey.dir.clone();
        self.has_only_wal = matches!(survey.database, Ok(None)) && !matches!(survey.wal, Ok(None));
        match survey.verdict() {
            Ok(accepted) if accepted.is_empty() => {
                self.note = Some(first_start_note(&accepted));
                self.lacks_wal = true;
            }
            Ok(accepted) => {
                self.findings =
                    progress::step("checking the log", || check_directory(&dir, &accepted));
            }
            Err(refusal) => self.refusal = Some(refusal),
        }
    }

    pub(super) fn print(&self, out: Out<'_>) -> Result {
        if let Some(refusal) = &self.refusal {
            writeln!(out, "No member starts on this directory: {refusal}.")?;
        }
        self.findings.iter().try_for_each(|finding| writeln!(out, "{finding}."))?;
        Ok(self.note.iter().try_for_each(|note| writeln!(out, "{note}."))?)
    }
}

fn first_start_note(accepted: &Accepted) -> &'static str {
    match accepted.unused_database() {
        Some(_) => {
            "There is no log, so a member would rename this file to db.broken, and start without data"
        }
        None => "There is no log, and no applied entry, so a member would start without data",
    }
}

/// Surveys a WAL as if a file that is not in its place were the database. Without a WAL, this only
/// rejects the file of a newer release.
fn survey_beside(file: &Path, wal_dir: Option<&Path>) -> Result<Option<Survey<OsDisk>>> {
    // Opening a pipe would wait for a writer.
    let database = file.is_regular_file().then(|| bolt::open_read_only(&OsDisk, file)).transpose();
    if wal_dir.is_none() {
        return database.iter().flatten().try_for_each(newer_release::reject_file).map(|()| None);
    }
    let file = fs::absolute(file).map_err(Failure::disk("stat", file))?;
    let outer = file.parent().unwrap_or(&file);
    let dir = DataDir::of_database(OsDisk, &file.with_file_name("db"), wal_dir)
        .unwrap_or_else(|| DataDir::new(OsDisk, outer, wal_dir));
    Ok(Some(progress::step("reading the log", || Survey::with_database(&dir, database))))
}
