//! Tests of what keeps a cluster safe from its next incident.

use super::*;
use crate::state::{OwnCertificate, SharedSetting, StartError};

const PROTECTED: &str = "etcd_server_self_heal_alarm 0\netcd_server_auto_free_retention_seconds 300\n\
    etcd_server_access_log_dropped_lines_total 0";

fn setting(name: &str, value: &str, must_agree: bool) -> SharedSetting {
    SharedSetting { name: name.to_owned(), value: value.to_owned(), must_agree }
}

#[test]
fn each_missing_protection_is_named_with_its_members_and_is_only_information() {
    let etcd = "etcd_server_go_version{server_go_version=\"go1.26\"} 1";
    for (lines, switch, expected) in [
        (PROTECTED, "pre-vote", &[][..]),
        (PROTECTED, "self-heal-dry-run", &["self-healing is off on m3"]),
        (PROTECTED, "unsafe-no-fsync", &["fsync is off on m3"]),
        (
            "",
            "",
            &["self-healing is off on m3", "auto-free is off on m3", "the access log is off on m3"],
        ),
        (etcd, "", &["members that run etcd have no self-healing, auto-free or access log"]),
    ] {
        let mut state = healthy();
        for (id, lines) in [(1, PROTECTED), (2, PROTECTED), (3, lines)] {
            observation(&mut state, id).last.metrics = parse_metrics(lines);
        }
        let review = Review { shared: vec![setting(switch, "true", true)], ..Review::default() };
        state.reviews.insert(3, Ok(Some(review)));
        let mut report = run_checks(&state, &Options::default(), NOW);
        report.findings.retain(|finding| finding.check == "protection" && finding.severity == Info);
        assert_eq!(
            Vec::from_iter(report.findings.iter().map(|finding| &finding.summary)),
            expected
        );
        assert_eq!(report.passed.contains(&"protection"), expected.is_empty());
    }
}

#[test]
fn a_difference_is_a_warning_if_the_setting_must_agree() {
    for (must_agree, severity) in [(true, Warning), (false, Info)] {
        let mut state = healthy();
        for (id, value) in [(1, "set"), (2, "set"), (3, "")] {
            let only_known_here = setting(&format!("new-{id}"), value, true);
            let shared =
                vec![setting("a", value, must_agree), setting("b", "1", true), only_known_here];
            state.reviews.insert(id, Ok(Some(Review { shared, ..Review::default() })));
        }
        assert_eq!(findings_of(&state), [("settings", severity)]);
        assert_eq!(finding_about(&state, "--a").evidence, "m1: set\nm2: set\nm3: not set");
    }
}

#[test]
fn a_member_without_a_review_passes_neither_check() {
    for (review, failed) in
        [(Ok(None), &[][..]), (Err(Failure::new("403")), &["settings", "restart"])]
    {
        let mut state = healthy();
        state.reviews.insert(2, review);
        assert_eq!(failed_checks(&state), failed);
        assert!(report(&state).passed.iter().all(|check| !["settings", "restart"].contains(check)));
    }
}

#[test]
fn the_advice_of_a_member_that_would_not_start_stays_a_comment() {
    let error = StartError { message: "no key".to_owned(), advice: Some("`a`\nreboot".to_owned()) };
    let changed_by_restart = vec!["log-level".to_owned()];
    let mut state = healthy();
    let review = Review { start_errors: vec![error], changed_by_restart, ..Review::default() };
    state.reviews.insert(2, Ok(Some(review)));
    assert_eq!(findings_of(&state), [("restart", Critical), ("restart", Info)]);
    let finding = finding_about(&state, "m2 would not serve again");
    assert_eq!(finding.evidence, "no key");
    assert!(finding.remedy.lines().all(|line| line.starts_with("# ")), "{}", finding.remedy);
}

#[test]
fn the_doctors_own_certificate_is_reported_even_if_it_is_short_lived() {
    for (age, remaining, expected) in [
        (300 * DAY, 31 * DAY, None),
        (300 * DAY, 29 * DAY, Some(Warning)),
        (300 * DAY, 12 * HOUR, Some(Critical)),
        (12 * HOUR, 12 * HOUR, Some(Info)),
    ] {
        let validity = x509::Validity { not_before: NOW - age, not_after: NOW + remaining };
        let certificate = Certificate { common_name: "root".to_owned(), validity };
        let own = OwnCertificate { certificate, file: "root.crt".to_owned(), is_leaf: true };
        let state = ClusterState { own_certificates: vec![own], ..healthy() };
        let expected = Vec::from_iter(expected.map(|severity| ("certificates", severity)));
        assert_eq!(findings_of(&state), expected, "{age} {remaining}");
    }
}

#[test]
fn limits_that_the_alerts_have_apply_to_what_a_member_reports() {
    let certificate = |lifetime: i64| {
        let labels = r#"{common_name="m3",file="a",kind="own",position="1"}"#;
        format!(
            "etcd_tls_certificate_expiration_timestamp_seconds{labels} {}\netcd_tls_certificate_lifetime_seconds{labels} {lifetime}",
            NOW + 12 * HOUR
        )
    };
    let elections = |changes: i64, uptime: i64| {
        let start = NOW - uptime;
        format!(
            "etcd_server_leader_changes_seen_total {}\nprocess_start_time_seconds {start}",
            changes + 1
        )
    };
    let disk = |free: &str| format!("etcd_server_disk_available_bytes {free}");
    for (lines, expected) in [
        (certificate(DAY), None),
        (certificate(365 * DAY), Some(("certificates", Critical))),
        (elections(5, 60), None),
        (elections(6, HOUR), Some(("elections", Warning))),
        (elections(11, 2 * HOUR), None),
        (disk("6.4e7"), None),
        (disk("NaN"), None),
        (disk("6.3e7"), Some(("disk", Critical))),
    ] {
        assert_eq!(findings_of(&with_metrics(&lines)), Vec::from_iter(expected), "{lines}");
    }
    for (lag, severity) in [(60, Info), (61, Warning)] {
        let mut state = with_metrics(&format!(
            "etcd_server_standby_lag_seconds {lag}\netcd_server_standby_max_staleness_seconds 3600"
        ));
        member(&mut state, 3).entry.is_learner = true;
        assert_eq!(finding_about(&state, "behind").severity, severity);
    }
}
