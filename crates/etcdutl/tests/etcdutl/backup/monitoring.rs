//! What the metrics and the doctor say about a backup and its verification.

use std::fs;
use std::time::Duration;

use doctor::{Check, Options, Severity};
use testkit::{PATIENCE, eventually, http_with};

use super::follow::{metric, metrics_listener};
use super::mock_s3::{Fault, MockS3};
use super::support::{Setup, wait_for};

/// The doctor's findings about backups.
pub(crate) fn findings(setup: &Setup) -> String {
    let skip = Check::ALL.into_iter().filter(|check| *check != Check::Backup).collect();
    let options =
        Options { skip, observation: Duration::ZERO, timeout: PATIENCE, ..Options::default() };
    let report = setup.call(async |client| Ok(doctor::examine(&client, &options).await));
    let line = |finding: &doctor::Finding| {
        let label = if finding.severity == Severity::Info { "info" } else { "attention" };
        format!("{}: {label}\n", finding.summary)
    };
    report.findings.iter().map(line).collect()
}

#[test]
fn the_doctor_and_the_metrics_follow_the_verifications_and_the_cluster_is_not_written() {
    let mut setup = Setup::new();
    setup.call(async |client| {
        client.user_add("root", "secret").await?;
        client.user_grant_role("root", "root").await?;
        client.auth_enable().await
    });
    assert_eq!(findings(&setup), "this cluster has no backup that its members know of: info\n");
    let (listen, address) = metrics_listener(&setup);
    let backup_process = setup.follow(&format!("--user root:secret {listen}"), "stored a base");
    setup.record(2..=2);
    wait_for("s old, and has never been verified: info", || findings(&setup));
    let of_kind = |name, kind| metric(&address, &format!("verification_{name}{{kind=\"{kind}\"}}"));

    let part = setup.object("part", 1);
    let intact = fs::read(&part).expect("a part");
    fs::write(&part, intact.iter().map(|byte| !byte).collect::<Vec<_>>()).expect("written");
    setup.fails_with("verify --restore", "damaged");
    fs::write(&part, intact).expect("written");
    // Neither a part of the backup nor the other form stands in for the one that has failed.
    setup.run("verify --restore --at 1");
    setup.run("verify --restore --timeline 1");
    setup.succeeds("verify");
    eventually("the verification", || of_kind("timestamp_seconds", "objects") > 0.0);
    eventually("the failure", || of_kind("failed", "restore") == 1.0);
    assert_eq!(of_kind("failed", "objects"), 0.0);
    wait_for("has failed its last verification: attention", || findings(&setup));

    setup.succeeds("verify --restore");
    setup.serve("data");
    wait_for("s ago: info", || findings(&setup));
    assert_eq!(of_kind("failed", "restore"), 0.0);
    backup_process.stop();
    let header = setup.call(async |client| client.get("k").await).header.expect("a header");
    assert_eq!(header.revision, 2);
    for request in ["GET /debug/backup", "POST /debug/backup"] {
        assert_eq!(http_with(&setup.endpoint, request, "", "").0, 401);
    }
}

#[test]
fn a_dead_backup_needs_attention_after_any_number_of_restarts_until_it_is_retired() {
    let mut setup = Setup::new();
    let backup_process = setup.follow("", "stored a base");
    let marker = setup.dir.join("data/member/backup-seen");
    eventually("the marker", || marker.exists());
    backup_process.stop();
    for _ in 0..2 {
        setup.serve("data");
        let found = findings(&setup);
        assert!(found.ends_with("not reported since the members started: attention\n"), "{found}");
    }
    fs::remove_file(marker).expect("the marker");
    setup.serve("data");
    assert_eq!(findings(&setup), "this cluster has no backup that its members know of: info\n");
}

#[test]
fn a_member_keeps_only_a_valid_report_about_its_own_cluster() {
    let setup = Setup::new();
    let report = metrics::backups::BackupReport { cluster_id: "1".into(), ..Default::default() };
    let other_cluster = serde_json::to_string(&report).expect("JSON");
    for (body, expected) in [("", 400), ("{}", 400), (other_cluster.as_str(), 409)] {
        assert_eq!(http_with(&setup.endpoint, "POST /debug/backup", "", body).0, expected);
    }
    assert!(findings(&setup).contains("no backup"));
}

#[test]
fn a_verification_that_cannot_record_its_result_says_so_and_succeeds() {
    let mut setup = Setup::new();
    let s3 = MockS3::attach(&mut setup);
    setup.back_up("", 2..=2);
    s3.state().fault = Fault::Full;
    let (code, _, log) = setup.run("verify");
    assert!(code == 0 && log.contains("will not learn this result"), "{log}");
}
