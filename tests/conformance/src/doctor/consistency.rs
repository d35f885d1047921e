//! Healthy clusters, and members whose data differs.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use client::{Client, Config};
use harness::server::http_post;
use serde_json::Value;

use super::Result;
use super::fixture::{Fixture, Report, WAIT, text};
use crate::mixed::altered::alter;

/// All checks but those of certificates.
const CHECKS_WITHOUT_TLS: usize = 19;

/// A busy machine can make a cluster slow, which the doctor rightly reports. So there are several
/// attempts.
pub(super) fn healthy(fixture: &mut Fixture) -> Result {
    let mut attempt = |names: [&str; 3]| {
        fixture.start(&names, &[])?;
        expect_no_findings(fixture)
    };
    attempt(["a", "b", "c"])
        .or_else(|_| attempt(["d", "e", "f"]))
        .or_else(|_| attempt(["g", "h", "i"]))
}

/// An unsafe release is reported even if it is allowed, and so are the missing protections.
fn is_clean(fixture: &Fixture, report: &Report) -> bool {
    let findings = report.list("findings").iter();
    let (gaps, others): (Vec<_>, Vec<_>) =
        findings.partition(|finding| ["backup", "protection"].contains(&text(finding, "check")));
    let has_gap = |check: &str| gaps.iter().any(|finding| finding["check"] == check);
    report.code == 0
        && has_gap("backup")
        && has_gap("protection")
        && match others[..] {
            [] => !fixture.is_unsafe(),
            [only] => fixture.is_unsafe() && recommends_upgrade(only, "info"),
            _ => false,
        }
}

fn recommends_upgrade(finding: &Value, severity: &str) -> bool {
    finding["check"] == "versions"
        && finding["severity"] == severity
        && text(finding, "evidence").contains("upgrade it to 3.5.36")
}

fn expect_no_findings(fixture: &mut Fixture) -> Result {
    fixture.retry("put key value")?;
    // The first RTT is measured some seconds after the start.
    // etcd does not review its settings, which two checks need.
    let unreviewed = if fixture.is_etcd() { 2 } else { 0 };
    let report = fixture
        .expect("all checks run", |report| report.list("not_checked").len() == 2 + unreviewed)?;
    let with_findings: BTreeSet<_> =
        report.list("findings").iter().map(|finding| text(finding, "check")).collect();
    let checks = report.list("passed").len() + with_findings.len() + unreviewed;
    fixture.case(
        "at rest",
        report.require(is_clean(fixture, &report) && checks == CHECKS_WITHOUT_TLS),
    )?;
    if fixture.is_unsafe() {
        let report = fixture.run_doctor_strictly(&[])?;
        let is_named =
            report.list("findings").iter().any(|finding| recommends_upgrade(finding, "critical"));
        fixture
            .case("an unsafe release is refused", report.require(report.code == 2 && is_named))?;
    }

    fixture.retry("put key other")?;
    fixture
        .retry(&format!("compaction {}", fixture.status(0)?.header.unwrap_or_default().revision))?;
    let before = fixture.status(0)?.raft_index;
    let report = fixture.run_doctor(&[])?;
    fixture.case(
        "all is compacted",
        report.require(is_clean(fixture, &report) && report.has_passed("hashes")),
    )?;
    fixture
        .case("the log is unchanged", report.require(fixture.status(0)?.raft_index == before))?;

    let report =
        while_writing(&fixture.cluster.member(1).client_url(), 10, || fixture.run_doctor(&[]))?;
    fixture.case(
        "under writes",
        report.require(is_clean(fixture, &report) && report.has_passed("hashes")),
    )?;

    for flag in ["--skip=hashes", "--max-hash-bytes=1"] {
        let report = fixture.run_doctor(&[flag])?;
        fixture.case(
            flag,
            report.require(is_clean(fixture, &report) && !report.has_passed("hashes")),
        )?;
    }
    Ok(())
}

/// Runs `work` while values of this size are written, twenty in a second.
pub(super) fn while_writing<T>(url: &str, bytes: usize, work: impl FnOnce() -> T) -> T {
    let is_done = AtomicBool::new(false);
    let write = async || {
        let config = Config::new([url]).timeout(std::time::Duration::from_secs(10));
        let Ok(client) = Client::connect(config).await else { return };
        let mut ticker = tokio::time::interval(std::time::Duration::from_millis(50));
        while !is_done.load(Ordering::Relaxed) {
            ticker.tick().await;
            // The scenario notices if too few writes succeed.
            let _ = client.put("written", vec![b'x'; bytes]).await;
        }
    };
    thread::scope(|scope| {
        scope.spawn(|| harness::runtime().expect("a runtime").block_on(write()));
        let result = work();
        is_done.store(true, Ordering::Relaxed);
        result
    })
}

pub(super) fn different_data(fixture: &mut Fixture) -> Result {
    fixture.start(&["a", "b", "c"], &[])?;
    fixture.retry("put key value")?;
    fixture.call(2, async |client| client.get("key").await)?;
    let id = fixture.id(2)?;
    fixture.cluster.stop(2)?;
    alter(&fixture.cluster.member(2).dir)?;
    fixture.cluster.launch(2, &[])?;
    if !fixture.is_etcd() {
        fixture.expect_finding("alarms", "critical", "c has stopped serving")?;
    }
    let finding = fixture.expect_finding("hashes", "critical", "the data of c differs")?;

    let alarm = |action: &str| {
        let body = format!(r#"{{"action":"{action}","memberID":"{id}","alarm":"CORRUPT"}}"#);
        let port = fixture.cluster.member(0).client_port;
        move || {
            let response =
                http_post(port, "/v3/maintenance/alarm", &body).map_err(|e| e.to_string())?;
            if response.contains(" 200 ") { Ok(()) } else { Err(response) }
        }
    };
    let [raise, disarm] = ["ACTIVATE", "DEACTIVATE"].map(alarm);
    WAIT.until("the alarm", raise)?;
    let alarm = fixture.expect_finding("alarms", "critical", "CORRUPT")?;
    let names_c = text(&alarm, "evidence") == "raised for c";
    fixture.case("the alarm names the member", names_c.then_some(()).ok_or(alarm.to_string()))?;
    WAIT.until("the end of the alarm", disarm)?;

    // The steps of the remedy that are comments, around those that are commands.
    let remedy = text(&finding, "remedy");
    let mut commands = remedy.lines().filter(|line| !line.starts_with('#'));
    let is_saved = if fixture.is_etcd() {
        fixture.run_remedy(&serde_json::json!({ "remedy": commands.next() }))?;
        fixture.dir.join(format!("{id:x}.db")).exists()
    } else {
        remedy.contains("copy its data directory")
    };
    fixture.case(
        "the remedy saves the member's data first",
        is_saved.then_some(()).ok_or(remedy.to_owned()),
    )?;
    fixture.cluster.stop(2)?;
    std::fs::remove_dir_all(&fixture.cluster.member(2).dir).map_err(|e| e.to_string())?;
    for line in commands {
        // The cluster rejects changes for some seconds after a member has connected.
        WAIT.until(line, || fixture.run_remedy(&serde_json::json!({ "remedy": line })))?;
    }
    fixture.cluster.launch(2, &["--initial-cluster-state=existing"])?;
    let learner = fixture.expect_finding("members", "info", "c is a learner")?;
    WAIT.until("the promotion", || fixture.run_remedy(&learner))?;
    let is_fixed = |report: &Report| report.has_passed("hashes") && report.has_passed("members");
    fixture.expect("the replaced member agrees", is_fixed).map(drop)
}
