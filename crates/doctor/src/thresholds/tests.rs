use super::*;

const RULES: &str = include_str!("../../../../contrib/monitoring/alerts.yml");
const DASHBOARD: &str = include_str!("../../../../contrib/monitoring/dashboard.json");
const RUNBOOKS: &str = include_str!("../../../../docs/operate/monitoring.md");
const REFERENCE: &str = include_str!("../../../../docs/operate/diagnose.md");

/// The text from `start` to the next `end`, on one line.
#[track_caller]
fn part(text: &str, start: &str, end: &str) -> String {
    let (_, rest) = text.split_once(start).unwrap_or_else(|| panic!("no {start:?}"));
    rest.split(end).next().unwrap_or(rest).split_whitespace().collect::<Vec<_>>().join(" ") + " "
}

fn rule(alert: &str) -> String {
    part(RULES, &format!("- alert: {alert}\n"), "- alert: ")
}

fn runbook(alert: &str) -> String {
    part(RUNBOOKS, &format!("\n### `{alert}`\n"), "\n##")
}

#[track_caller]
fn assert_has(text: &str, expected: &str) {
    assert!(text.contains(expected), "{expected:?} is not in: {text}");
}

/// Checks the end of a comparison in the rule, and the same words in the alert's runbook, to which
/// the description of the doctor's check must link.
#[track_caller]
fn assert_same(alert: &str, comparison: &str, check: &str, words: &str) {
    assert_has(&rule(alert), &format!("{comparison} "));
    assert_has(&runbook(alert), &format!(" {words}"));
    let link = format!("](monitoring.md#{})", alert.to_lowercase());
    assert_has(&part(REFERENCE, &format!("\n- `{check}` "), "\n- `"), &link);
}

#[test]
fn the_alerts_and_the_manual_have_the_thresholds_of_the_doctor() {
    for (alert, TimeLeft { seconds, divisor }) in [
        ("EtcdCertificateExpiresSoon", CERTIFICATE_WARNING),
        ("EtcdCertificateExpires", CERTIFICATE_CRITICAL),
    ] {
        let days = seconds / DAY;
        let words = format!("{days} days and less than 1/{divisor} of its lifetime");
        for comparison in [format!("< {days} * 86400"), format!("lifetime_seconds / {divisor}")] {
            assert_same(alert, &comparison, "certificates", &words);
            // The warning ends where the critical alert begins.
            assert_has(&rule("EtcdCertificateExpiresSoon"), &comparison);
        }
    }

    let fsync = format!("{} ms", SLOW_FSYNC_SECONDS * 1e3);
    assert_same("EtcdSlowDisk", &format!("> {SLOW_FSYNC_SECONDS}"), "disk", &fsync);

    let free = DISK_FREE_BYTES_MIN / 1_000_000;
    assert_same("EtcdDiskFull", &format!("< {free} * 1000 * 1000"), "disk", &format!("{free} MB"));

    for (alert, check, operator, percent) in [
        ("EtcdQuotaNearlyFull", "quota", ">=", QUOTA_WARNING_PERCENT),
        ("EtcdNoSpace", "quota", ">=", QUOTA_CRITICAL_PERCENT),
        ("EtcdFragmented", "fragmentation", ">", FRAGMENTED_PERCENT),
    ] {
        let comparison = format!("{operator} {}", percent as f64 / 100.0);
        assert_same(alert, &comparison, check, &format!("{percent}%"));
    }
    let mebibytes = FRAGMENTED_BYTES_MIN >> 20;
    let words = format!("{mebibytes} MiB or 1/{FRAGMENTED_QUOTA_DIVISOR} of the quota");
    for comparison in
        [format!(">= {mebibytes} * 1024 * 1024"), format!("/ {FRAGMENTED_QUOTA_DIVISOR}")]
    {
        assert_same("EtcdFragmented", &comparison, "fragmentation", &words);
    }

    let hours = FORECAST_SECONDS / HOUR;
    let words = format!("within {hours} hours");
    assert_same("EtcdQuotaFillingUp", &format!(" {hours} * 3600)"), "forecast", &words);

    let comparison = format!("[1h])) >= {LEADER_CHANGES_AN_HOUR}");
    let words = format!("{LEADER_CHANGES_AN_HOUR} times in an hour");
    assert_same("EtcdFrequentLeaderChanges", &comparison, "elections", &words);

    let lag = STANDBY_LAG_SECONDS_MAX;
    assert_same("EtcdStandbyBehind", &format!("> {lag}"), "lag", &format!("{lag} s"));

    let minutes = BACKUP_BEHIND_SECONDS_MAX / MINUTE;
    let words = format!("{minutes} minutes");
    assert_same("EtcdBackupBehind", &format!("for: {minutes}m"), "backup", &words);
    let days = BACKUP_UNVERIFIED_SECONDS_MAX / DAY;
    let words = format!("{days} days");
    assert_same("EtcdBackupNotVerified", &format!("> {days} * 86400"), "backup", &words);
}

#[test]
fn the_dashboard_changes_its_colours_at_the_thresholds_of_the_doctor() {
    let dashboard: serde_json::Value = serde_json::from_str(DASHBOARD).expect("JSON");
    let steps = |metric: &str| -> Vec<f64> {
        let mut panels = dashboard["panels"].as_array().expect("panels").iter();
        let panel = panels.find(|panel| panel["targets"].to_string().contains(metric));
        let steps = &panel.expect(metric)["fieldConfig"]["defaults"]["thresholds"]["steps"];
        steps.as_array().expect(metric).iter().filter_map(|step| step["value"].as_f64()).collect()
    };
    let days = [CERTIFICATE_CRITICAL, CERTIFICATE_WARNING].map(|left| (left.seconds / DAY) as f64);
    assert_eq!(steps("certificate_expiration"), days);
    let shares = [QUOTA_WARNING_PERCENT, QUOTA_CRITICAL_PERCENT].map(|share| share as f64 / 100.0);
    assert_eq!(steps("quota_backend_bytes"), shares);
    assert_eq!(steps("leader_changes"), [LEADER_CHANGES_AN_HOUR as f64]);
}

#[test]
fn each_alert_links_a_section_of_its_own() {
    let alerts: Vec<_> =
        RULES.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
    assert_eq!(alerts.len(), RUNBOOKS.matches("\n### `").count());
    for alert in alerts {
        let rule = rule(alert);
        assert_has(
            &rule,
            &format!(" runbook_url: docs/operate/monitoring.md#{} ", alert.to_lowercase()),
        );
        let is_critical = rule.contains("severity: critical");
        assert_eq!(runbook(alert).starts_with("**Critical.**"), is_critical, "{alert}");
    }
}
