//! Checks that the cluster has a backup, and that it is current and verified.

use std::collections::BTreeMap;

use metrics::backups::{BackupReport, ReceivedReport, VerificationState};

use super::{CheckResults, Cluster};
use crate::Severity::{Info, Warning};
use crate::text::format_duration;
use crate::thresholds::{BACKUP_BEHIND_SECONDS_MAX, BACKUP_UNVERIFIED_SECONDS_MAX};

const RESTART_ADVICE: &str = "# Start the backup process, or read its log. To retire a store, see docs/operate/backup.md#monitoring.";
const WAITING_ADVICE: &str =
    "# Check that this cluster has its data, and see docs/operate/backup.md#after-a-restore.";
const VERIFY_ADVICE: &str = "# Run etcdutl backup verify on the store daily, with and without --restore, as in docs/operate/backup.md#verify.";

pub(super) fn backup(cluster: &Cluster<'_>, results: &mut CheckResults) {
    let responses = cluster.state.backup_reports.iter();
    let known = responses.filter_map(|(_, response)| response.as_ref().ok()?.as_ref());
    let mut newest = BTreeMap::<&str, &ReceivedReport>::new();
    for received in known.flat_map(|known| &known.reports) {
        let kept = newest.entry(&received.report.store).or_insert(received);
        *kept = std::cmp::min_by_key(*kept, received, |report| report.received_seconds_ago);
    }
    let stores = Vec::from_iter(newest.into_values().map(Store::new));
    let is_protected = stores.iter().any(Store::is_current);
    for store in &stores {
        store.add_finding(is_protected, results);
    }
    if stores.is_empty() {
        report_absence(cluster, results);
    }
}

/// A cluster may need no backup, or have one of another kind, so this is a warning only if it has
/// had one.
fn report_absence(cluster: &Cluster<'_>, results: &mut CheckResults) {
    let mut evidence = Vec::new();
    let mut takes_reports = false;
    let mut had_backup = false;
    for (id, reports) in &cluster.state.backup_reports {
        let name = cluster.name_of(*id);
        match reports {
            Ok(Some(known)) => {
                had_backup |= known.had_backup;
                takes_reports = true;
                evidence.push(format!("{name}: no backup process has reported since its start"));
            }
            Ok(None) => evidence.push(format!(
                "{name}: it takes no reports, like etcd or a member without --enable-debug-pages"
            )),
            Err(failure) => results.fail(&format!("{name}: {}", failure.text)),
        }
    }
    if evidence.is_empty() {
        return;
    }
    if had_backup {
        let summary = "this cluster had a backup, which has not reported since the members started";
        return results.add_finding(Warning, summary, evidence, [RESTART_ADVICE]);
    }
    let summary = match takes_reports {
        true => "this cluster has no backup that its members know of",
        false => "the members cannot tell whether this cluster has a backup",
    };
    let remedy = [
        "# Snapshot files do not count here. Set up a continuous backup as in docs/operate/backup.md#set-up.",
        "# If there is one, read its log.",
    ];
    results.add_finding(Info, summary, evidence, remedy);
}

/// A backup store, with its ages as of now.
struct Store<'a> {
    report: &'a BackupReport,
    silence: i64,
    age: i64,
    unverified_for: i64,
}

impl<'a> Store<'a> {
    fn new(ReceivedReport { received_seconds_ago, report }: &'a ReceivedReport) -> Self {
        let silence = seconds(*received_seconds_ago);
        Self {
            report,
            silence,
            age: seconds(report.age_seconds).saturating_add(silence),
            unverified_for: seconds(report.unverified_seconds).saturating_add(silence),
        }
    }

    fn is_current(&self) -> bool {
        let behind = self.age - seconds(self.report.age_max_seconds);
        self.report.is_restorable && behind < BACKUP_BEHIND_SECONDS_MAX
    }

    /// `is_protected` says that some store is current. An outdated one may then have been retired.
    fn add_finding(&self, is_protected: bool, results: &mut CheckResults) {
        let BackupReport { store, is_waiting, is_restorable, problem, verification, .. } =
            self.report;
        let evidence = [
            format!("store: {store}"),
            format!("a backup process reported this {} ago", format_duration(self.silence)),
        ];
        let evidence = evidence.iter().chain(problem);
        if *is_waiting {
            let severity = if is_protected { Info } else { Warning };
            let summary = "a backup process waits, and does not record this cluster";
            return results.add_finding(severity, summary, evidence, [WAITING_ADVICE]);
        }
        let age = format_duration(self.age);
        let state = match (is_restorable, is_protected && !self.is_current()) {
            (false, _) => "a backup cannot restore its last revision".to_owned(),
            (true, true) => format!("another backup is {age} old"),
            (true, false) => format!("the newest backup is {age} old"),
        };
        let unverified_for = format_duration(self.unverified_for);
        let outcome = match verification {
            VerificationState::Never => "has never been verified".to_owned(),
            VerificationState::Passed if self.report.lacked_key => format!(
                "had its checksums checked {unverified_for} ago, but without the private key, so no restore is proved"
            ),
            VerificationState::Passed => format!("was verified {unverified_for} ago"),
            VerificationState::Failed => "has failed its last verification".to_owned(),
        };
        let needs_verification = *verification == VerificationState::Failed
            || self.unverified_for > BACKUP_UNVERIFIED_SECONDS_MAX;
        let needs_attention = if self.is_current() { needs_verification } else { !is_protected };
        let remedy = if !self.is_current() {
            Some(RESTART_ADVICE)
        } else if *verification == VerificationState::Passed
            && !needs_verification
            && !self.report.lacked_key
        {
            None
        } else {
            Some(VERIFY_ADVICE)
        };
        results.add_finding(
            if needs_attention { Warning } else { Info },
            format!("{state}, and {outcome}"),
            evidence,
            remedy,
        );
    }
}

fn seconds(count: u64) -> i64 {
    count.try_into().unwrap_or(i64::MAX)
}
