//! The command `endpoint self-heal`.

use serde_json::{Value, json};

use crate::mock::{HOSTILE, Mock, at, down, etcdctl};

const TIME: &str = "2020-12-31T11:35:00Z";

fn without_hash_check(mode: &str) -> Value {
    json!({
        "member_id": "b2", "mode": mode, "alarm": null, "last_audit": null, "audits": {"confirmed": 0},
        "replacements": 0, "last_replacement": null, "repairs": {"pages": 0, "databases": 0},
    })
}

fn replaced(reason: &str, alarm: Option<&str>) -> Value {
    json!({
        "member_id": "b2", "mode": "on", "alarm": alarm, "audits": {"confirmed": 3}, "replacements": 1,
        "last_audit": {"time": TIME, "revision": 42, "verdict": "confirmed"},
        "repairs": {"pages": 0, "databases": 0},
        "last_replacement": {"old_id": "a1", "new_id": "b2", "reason": reason, "verified_at": TIME},
    })
}

#[test]
fn each_format_shows_the_last_hash_check_and_the_replacements() {
    let mut body = replaced("its log is gone", None);
    let member = Mock::new(200, &body);
    let a = &member.endpoint;
    let run = at(&[a], "endpoint self-heal");
    let expected = format!(
        "{a}: b2, self-heal on, last audit confirmed at {TIME} (revision 42), \
         replacements: 1 (last: a1 by b2, verified at {TIME}: its log is gone)\n"
    );
    assert_eq!((run.code, run.stdout, run.stderr), (0, expected, String::new()));
    assert_eq!(member.requests(), ["GET /debug/self-heal"]);

    let table = at(&[a], "endpoint self-heal -w table").stdout;
    let row = table.lines().find(|line| line.contains(a)).expect("a row");
    let cells: Vec<&str> = row.split('│').map(str::trim).collect();
    assert_eq!(cells, ["", a, "b2", "on", TIME, "42", "confirmed", "1", "a1", "false", ""]);

    body["endpoint"] = json!(a);
    let json = at(&[a], "endpoint self-heal -w json").stdout;
    assert_eq!(serde_json::from_str::<Value>(&json).expect("JSON"), json!([body]));

    body["repairs"] = json!({ "pages": 2, "databases": 1 });
    let repaired = Mock::new(200, &body);
    let line = at(&[&repaired.endpoint], "endpoint self-heal").stdout;
    assert!(line.contains(", mended pages: 2, copied databases: 1, "), "{line}");
}

#[test]
fn an_alarm_is_shown_in_full_and_fails_the_command() {
    let alarm = "restore this member from a backup; ".repeat(20);
    let healthy = Mock::new(200, replaced("", None));
    let alarmed = Mock::new(200, replaced("", Some(&alarm)));
    for format in ["simple", "table", "json"] {
        let line = format!("endpoint self-heal -w {format}");
        let run = at(&[&alarmed.endpoint, &healthy.endpoint], &line);
        assert_eq!((run.code, run.stderr.as_str()), (1, "Error: a member needs an operator\n"));
        assert!(run.stdout.contains(&alarm) && run.stdout.contains(&healthy.endpoint), "{run:?}");
    }
}

#[test]
fn members_without_hash_checks_report_the_reason_and_do_not_hide_the_others() {
    let [off, new] = ["off", "dry-run"].map(|mode| Mock::new(200, without_hash_check(mode)));
    let run = at(&[&off.endpoint, &new.endpoint], "endpoint self-heal");
    assert_eq!(run.code, 0);
    assert!(run.stdout.contains("b2, self-heal off (see --self-heal "), "{run:?}");
    assert!(run.stdout.ends_with("self-heal dry-run, no audit yet, replacements: 0\n"), "{run:?}");

    let etcd = Mock::new(404, "404 page not found");
    let other = Mock::new(200, "{}");
    for (endpoint, reason) in [
        (&etcd.endpoint, "like Go's etcd: such a member reports no audits"),
        (&other.endpoint, "/debug/self-heal is not valid"),
        (&down(), "cannot be reached"),
    ] {
        let run = at(&[endpoint, &new.endpoint], "endpoint self-heal");
        assert_eq!(run.code, 1);
        assert!(run.stderr.contains(reason) && run.stdout.contains("no audit yet"), "{run:?}");
    }
}

#[test]
fn a_member_cannot_control_the_terminal() {
    let mut body = replaced(HOSTILE, Some(HOSTILE));
    body["mode"] = json!(HOSTILE);
    let member = Mock::new(200, body);
    for format in ["simple", "table", "json"] {
        at(&[&member.endpoint], &format!("endpoint self-heal -w {format}")).assert_harmless();
    }
}

#[test]
fn the_command_leaves_the_abbreviations_of_etcd_alone() {
    let help = |word| etcdctl(&["endpoint", word, "--help"]).stdout;
    assert_eq!(help("s"), help("status"));
    assert!(help("self-heal").contains("etcdctl endpoint self-heal"));
}
