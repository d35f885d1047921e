//! Tests of the check `backup`.

use metrics::backups::{BackupReport, KnownBackups, ReceivedReport, VerificationState};

use super::*;
use crate::state::BackupReports;

fn received(seconds_ago: i64, change: impl FnOnce(&mut BackupReport)) -> ReceivedReport {
    let mut report = BackupReport {
        is_restorable: true,
        age_seconds: 3,
        age_max_seconds: 20,
        verification: VerificationState::Passed,
        unverified_seconds: 3 * HOUR as u64,
        ..BackupReport::default()
    };
    change(&mut report);
    ReceivedReport { received_seconds_ago: seconds_ago as u64, report }
}

fn response(had_backup: bool, reports: Vec<ReceivedReport>) -> BackupReports {
    Ok(Some(KnownBackups { had_backup, reports }))
}

fn with_responses(responses: impl IntoIterator<Item = BackupReports>) -> ClusterState {
    ClusterState { backup_reports: (1..).zip(responses).collect(), ..healthy() }
}

fn summaries(responses: impl IntoIterator<Item = BackupReports>) -> Vec<String> {
    let findings = report(&with_responses(responses)).findings;
    findings.iter().map(|finding| format!("{:?}: {}", finding.severity, finding.summary)).collect()
}

#[test]
fn a_backup_that_is_behind_unusable_or_unverified_is_a_warning() {
    let unverified = |verification, seconds: i64| {
        received(0, |report| {
            report.verification = verification;
            report.unverified_seconds = seconds as u64;
        })
    };
    for (report, expected) in [
        (received(1, |_| ()), "Info: the newest backup is 4 s old, and was verified 3 hours ago"),
        (received(600, |_| ()), "Info: the newest backup is 10 minutes old"),
        (received(620, |_| ()), "Warning: the newest backup is 10 minutes old"),
        (received(0, |report| report.age_seconds = u64::MAX), "Warning: the newest backup"),
        (received(0, |report| report.is_restorable = false), "Warning: a backup cannot restore"),
        (
            received(0, |report| {
                report.is_waiting = true;
                report.is_restorable = false;
            }),
            "Warning: a backup process waits",
        ),
        (unverified(VerificationState::Never, DAY), "Info: the newest backup is 3 s old, and has"),
        (unverified(VerificationState::Never, 3 * DAY), "Warning"),
        (unverified(VerificationState::Passed, 3 * DAY), "Warning"),
        (unverified(VerificationState::Failed, 1), "Warning"),
    ] {
        let summaries = summaries([response(false, vec![report])]);
        assert!(matches!(&summaries[..], [only] if only.starts_with(expected)), "{summaries:?}");
    }
}

#[test]
fn the_newest_report_counts_and_a_retired_store_is_no_warning() {
    let retired = received(5 * DAY, |report| report.store = "old".to_owned());
    let responses = [
        response(false, vec![received(HOUR, |_| ()), retired]),
        Ok(None),
        response(false, vec![received(0, |_| ())]),
    ];
    let expected = [
        "Info: the newest backup is 3 s old, and was verified 3 hours ago",
        "Info: another backup is 5 days old, and was verified 5 days ago",
    ];
    assert_eq!(summaries(responses), expected);
}

#[test]
fn one_member_that_remembers_a_backup_makes_its_silence_a_warning() {
    let restarted = || response(true, Vec::new());
    let silent = summaries([response(false, Vec::new()), restarted(), Ok(None)]);
    assert!(matches!(&silent[..], [only] if only.starts_with("Warning: this cluster had a")));
    let alive = summaries([restarted(), response(false, vec![received(0, |_| ())])]);
    assert_eq!(alive, ["Info: the newest backup is 3 s old, and was verified 3 hours ago"]);
}

#[test]
fn members_of_etcd_do_not_prove_that_there_is_no_backup() {
    let unknown = ["Info: the members cannot tell whether this cluster has a backup"];
    assert_eq!(summaries([Ok(None), Ok(None)]), unknown);
    let absent = ["Info: this cluster has no backup that its members know of"];
    assert_eq!(summaries([Ok(None), response(false, Vec::new())]), absent);
    let denied = with_responses([Err(Failure::new("denied"))]);
    assert_eq!((findings_of(&denied), failed_checks(&denied)), (Vec::new(), vec!["backup"]));
}
