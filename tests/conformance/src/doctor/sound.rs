//! Healthy clusters, and members whose data differs.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use client::{Client, Config};
use harness::server::http_post;
use serde_json::Value;
use tokio::runtime::Builder;

use super::Result;
use super::lab::{Lab, Report, WAIT, text};
use crate::mixed::altered::alter;

/// All checks but those of certificates.
const CHECKS_WITHOUT_TLS: usize = 15;

/// A busy machine can make a cluster slow, which the doctor rightly reports. So there are several
/// attempts.
pub(super) fn healthy(lab: &mut Lab) -> Result {
    let mut attempt = |names: [&str; 3]| {
        lab.start(&names, &[])?;
        nothing_is_found(lab)
    };
    attempt(["a", "b", "c"])
        .or_else(|_| attempt(["d", "e", "f"]))
        .or_else(|_| attempt(["g", "h", "i"]))
}

/// An unsafe release is reported even if it is allowed.
fn is_clean(lab: &Lab, report: &Report) -> bool {
    report.code == 0
        && match report.list("findings") {
            [] => !lab.is_unsafe(),
            [only] => lab.is_unsafe() && names_upgrade(only, "info"),
            _ => false,
        }
}

fn names_upgrade(finding: &Value, severity: &str) -> bool {
    finding["check"] == "versions"
        && finding["severity"] == severity
        && text(finding, "evidence").contains("upgrade it to 3.5.36")
}

fn nothing_is_found(lab: &mut Lab) -> Result {
    lab.insist("put key value")?;
    // The first RTT is measured some seconds after the start.
    let report = lab.expect("all checks run", |report| report.list("not_checked").len() == 2)?;
    let checks = report.list("passed").len() + report.list("findings").len();
    lab.case("at rest", report.require(is_clean(lab, &report) && checks == CHECKS_WITHOUT_TLS))?;
    if lab.is_unsafe() {
        let report = lab.examine_strictly(&[])?;
        let is_named = report.list("findings").iter().any(|it| names_upgrade(it, "critical"));
        lab.case("an unsafe release is refused", report.require(report.code == 2 && is_named))?;
    }

    lab.insist("put key other")?;
    lab.insist(&format!("compaction {}", lab.status(0)?.header.unwrap_or_default().revision))?;
    let before = lab.status(0)?.raft_index;
    let report = lab.examine(&[])?;
    lab.case(
        "all is compacted",
        report.require(is_clean(lab, &report) && report.has_passed("hashes")),
    )?;
    lab.case("the log is unchanged", report.require(lab.status(0)?.raft_index == before))?;

    let report = while_writing(&lab.cluster.member(1).client_url(), 10, || lab.examine(&[]))?;
    lab.case(
        "under writes",
        report.require(is_clean(lab, &report) && report.has_passed("hashes")),
    )?;

    for flag in ["--skip=hashes", "--max-hash-bytes=1"] {
        let report = lab.examine(&[flag])?;
        lab.case(flag, report.require(is_clean(lab, &report) && !report.has_passed("hashes")))?;
    }
    Ok(())
}

/// Runs `work` while values of this size are written, twenty in a second.
pub(super) fn while_writing<T>(url: &str, bytes: usize, work: impl FnOnce() -> T) -> T {
    let is_done = AtomicBool::new(false);
    let write = async || {
        let config = Config::new([url]).timeout(std::time::Duration::from_secs(10));
        let Ok(client) = Client::connect(config).await else { return };
        let mut pace = tokio::time::interval(std::time::Duration::from_millis(50));
        while !is_done.load(Ordering::Relaxed) {
            pace.tick().await;
            // The scenario notices if too few writes succeed.
            let _ = client.put("written", vec![b'x'; bytes]).await;
        }
    };
    thread::scope(|scope| {
        scope.spawn(|| {
            Builder::new_current_thread().enable_all().build().expect("a runtime").block_on(write())
        });
        let result = work();
        is_done.store(true, Ordering::Relaxed);
        result
    })
}

pub(super) fn different_data(lab: &mut Lab) -> Result {
    lab.start(&["a", "b", "c"], &[])?;
    lab.insist("put key value")?;
    lab.call(2, async |client| client.get("key").await)?;
    let id = lab.id(2)?;
    lab.cluster.stop(2)?;
    alter(&lab.cluster.member(2).dir)?;
    lab.cluster.launch(2, &[])?;
    let finding = lab.finds("hashes", "critical", "the data of c differs")?;

    let alarm = |action: &str| {
        let body = format!(r#"{{"action":"{action}","memberID":"{id}","alarm":"CORRUPT"}}"#);
        let port = lab.cluster.member(0).client_port;
        move || {
            let answer =
                http_post(port, "/v3/maintenance/alarm", &body).map_err(|e| e.to_string())?;
            if answer.contains(" 200 ") { Ok(()) } else { Err(answer) }
        }
    };
    let [raise, disarm] = ["ACTIVATE", "DEACTIVATE"].map(alarm);
    WAIT.until("the alarm", raise)?;
    let alarm = lab.finds("alarms", "critical", "CORRUPT")?;
    let names_c = text(&alarm, "evidence") == "raised for c";
    lab.case("the alarm names the member", names_c.then_some(()).ok_or(alarm.to_string()))?;
    WAIT.until("the end of the alarm", disarm)?;

    // The steps of the remedy that are comments, around those that are commands.
    let remedy = text(&finding, "remedy");
    let mut commands = remedy.lines().filter(|line| !line.starts_with('#'));
    lab.follow(&serde_json::json!({ "remedy": commands.next() }))?;
    let is_saved = lab.folder.join(format!("{id:x}.db")).exists();
    lab.case(
        "the remedy saves the member's data first",
        is_saved.then_some(()).ok_or(remedy.to_owned()),
    )?;
    lab.cluster.stop(2)?;
    std::fs::remove_dir_all(&lab.cluster.member(2).dir).map_err(|e| e.to_string())?;
    for line in commands {
        // The cluster rejects changes for some seconds after a member has connected.
        WAIT.until(line, || lab.follow(&serde_json::json!({ "remedy": line })))?;
    }
    lab.cluster.launch(2, &["--initial-cluster-state=existing"])?;
    let learner = lab.finds("members", "info", "c is a learner")?;
    WAIT.until("the promotion", || lab.follow(&learner))?;
    let is_cured = |report: &Report| report.has_passed("hashes") && report.has_passed("members");
    lab.expect("the replaced member agrees", is_cured).map(drop)
}
