//! Reports what keeps a member from using a database whose pages are intact.

use cobra::Input;
use datadir::DataDir;
use datadir::invariants::Finding;
use datadir::survey::{Mismatch, Refusal};
use platform::OsDisk;

use super::commands::OTHER_COPY;
use super::directory::Directory;
use crate::command::{Out, path};
use crate::failure::{Failure, Result, Words};

const ADVICE: &str = "No file was changed. If this is a backup, use another one.\n\
    If the other members are sound, replace this one: `etcdctl member remove`, `etcdctl member add`, and a start with an empty data directory.\n\
    Otherwise restore a backup, with `etcdutl snapshot restore`.";
const REPLAY: &str = "No file was changed. The WAL has these entries. Start quorate on the directory, which replays them. After that, etcd can use it, too.";
const FOREIGN_DATABASE: &str = "Check --wal-dir, or put the member's own database back.";
const MISSING_DATABASE: &str = "The database is missing or empty. Put it back, or see \"Repair from a backup\" in docs/incidents/corruption.md.";
const RESTORE_AGAIN: &str = "No file was changed. Move that WAL and the restored data directory away, and restore again with this member's --wal-dir.";
const WAL_ELSEWHERE: &str = "If the member runs with --wal-dir, pass that flag here, too. The rest applies only if its log is lost.";
const NEW_SNAPSHOT: &str = "No file was changed. quorate and etcd 3.7 start without a .snap file. Let one of them run on the directory until it has saved a snapshot: --snapshot-count 1 makes that happen at the next writes.";

fn keep_database(Words { file, .. }: &Words) -> String {
    format!(
        "The rows of the database are sound, so it can serve as that backup, with --skip-hash-check: `etcdutl snapshot restore {file} --skip-hash-check --data-dir NEW-DIR`. Add the member's --name, --initial-cluster and --initial-advertise-peer-urls. The restore applies what is readable of the log beside the file, and says what it leaves out."
    )
}

/// What was found in the contents of the files.
#[derive(Debug)]
pub(super) struct Contents<'a> {
    pub(super) record_findings: Vec<Finding>,
    pub(super) directory: &'a Directory,
}

impl Contents<'_> {
    pub(super) fn print(&self, out: Out<'_>) -> Result {
        Ok(self.record_findings.iter().try_for_each(|finding| writeln!(out, "{finding}."))?)
    }

    /// Fails with advice if there is a refusal, or any finding.
    pub(super) fn fail_on_findings(&self, input: &Input) -> Result {
        let Directory { database, refusal, findings, has_only_wal, lacks_wal, .. } = self.directory;
        let has_intact_records = self.record_findings.is_empty();
        let argument = path(&input.args[0]).display();
        if *lacks_wal {
            let failure = Failure::new(format!("{argument} has no log"));
            return Err(failure.with_advice(WAL_ELSEWHERE).with_advice(ADVICE));
        }
        let is_in_database = |finding: &Finding| matches!(finding, Finding::Received { .. });
        let failure = Failure::new(if refusal.is_some() {
            format!("no member starts on {argument}")
        } else if has_intact_records && !findings.iter().any(is_in_database) {
            format!("quorate starts on {argument}, but the original etcd cannot use it")
        } else {
            format!("etcd cannot use {argument}, although the pages of the database are sound")
        });
        let is_lone_file = DataDir::of_database(OsDisk, database, None).is_none();
        Err(match (refusal, &findings[..]) {
            (None, []) if has_intact_records => return Ok(()),
            (None, []) if is_lone_file => failure.with_advice(OTHER_COPY),
            (None, [Finding::NoSnapshotFile(_)]) if has_intact_records => {
                failure.with_advice(NEW_SNAPSHOT)
            }
            (None, [Finding::NeedsReplay(_)]) if has_intact_records => failure.with_advice(REPLAY),
            (Some(Refusal::Behind { .. }), _) if *has_only_wal => {
                failure.with_advice(MISSING_DATABASE).with_advice(ADVICE)
            }
            _ if *has_only_wal => failure.with_advice(ADVICE),
            (Some(Refusal::Foreign(Mismatch::Restored)), _) => failure.with_advice(RESTORE_AGAIN),
            (Some(Refusal::Foreign(_)), _) => {
                failure.with_advice(FOREIGN_DATABASE).with_advice(ADVICE)
            }
            (Some(Refusal::LostWal { .. }), _) if has_intact_records => {
                failure.with_advice(WAL_ELSEWHERE).with_advice(ADVICE).with_commands(keep_database)
            }
            _ if has_intact_records => failure.with_advice(ADVICE).with_commands(keep_database),
            _ => failure.with_advice(ADVICE),
        })
    }
}
