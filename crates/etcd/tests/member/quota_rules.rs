//! Tests that quota rules are parsed identically from every source.

use serde_json::json;
use testkit::Scratch;
use testkit::etcd::{Launch, refused};

use crate::live_settings::post;
use crate::support::configure;

const INVALID_RULES: [(&str, &str); 3] = [
    ("/t/* keys=1,000 bytes=1GiB", "comma in a number"),
    ("# small, large keys=1", "comma in a comment"),
    ("\"/t/\" keys=1", "quotation mark"),
];

/// Writes a configuration file with this value of `prefix-quotas`.
fn with_file(scratch: &Scratch, value: &str) -> Launch {
    configure(scratch, &format!("prefix-quotas: {value}"))
}

#[test]
fn an_ambiguous_rule_stops_the_start_wherever_it_is_given() {
    let scratch = Scratch::new("quota-rules-start");
    let check = |launch: Launch, cause: &str| {
        let reason = refused(&launch.end());
        assert!(reason.contains(cause), "{reason}");
    };
    for (text, cause) in INVALID_RULES {
        check(Launch::new(&scratch.data()).flags(&["--prefix-quotas", text]), cause);
        check(Launch::new(&scratch.data()).env("ETCD_PREFIX_QUOTAS", text), cause);
        check(with_file(&scratch, &format!("['{text}']")), cause);
    }
    check(with_file(&scratch, "[/t/* keys=1,000 bytes=1GiB]"), "comma in a number");
    let unquoted = ["--prefix-quotas", "/t/*", "keys=1"];
    check(Launch::new(&scratch.data()).flags(&unquoted), "put quotes around");
}

#[test]
fn an_ambiguous_or_huge_rule_changes_nothing_in_a_running_member() {
    let scratch = Scratch::new("quota-rules-live");
    let server = with_file(&scratch, "\n- '# tenants'\n- /t/* keys=7\n- 100 bytes=1GB").start();
    let before = server.page("/debug/settings");
    assert!(before.contains("/t/* keys=7"), "{before}");
    let reload = json!({"reload": true});
    for (text, cause) in INVALID_RULES {
        with_file(&scratch, &format!("'{text}'"));
        for body in [&json!({"set": {"prefix-quotas": text}}), &reload] {
            let (status, reason) = post(&server, body);
            assert!(status == 400 && reason.contains(cause), "{reason}");
        }
    }
    for (bytes, cause) in [(1_000_000, "a whole number"), (1 << 20, "at most 1048576 bytes")] {
        with_file(&scratch, &format!("/a/ keys={}", "9".repeat(bytes)));
        let (status, reason) = post(&server, &reload);
        assert!(status == 400 && reason.contains(cause) && reason.len() < 1000, "{reason}");
    }
    assert_eq!(server.page("/debug/settings"), before);
}

#[test]
fn a_change_with_a_likely_typo_succeeds_and_its_response_has_the_warning() {
    let scratch = Scratch::new("quota-rules-warning");
    let server = with_file(&scratch, "$SYS/ keys=5").start();
    with_file(&scratch, "/t/:id/ keys=1");
    for body in [json!({"set": {"prefix-quotas": "/a/: keys=1"}}), json!({"reload": true})] {
        let (status, response) = post(&server, &body);
        assert!(status == 200 && response.contains("looks like a typo"), "{response}");
    }
}
