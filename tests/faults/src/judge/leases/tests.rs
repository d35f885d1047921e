use super::*;

/// Lease 1 is granted at the time 0 for three seconds.
const GRANT: &str = "lease 1 0s grant -> 1s 3\n";
/// Its key is put at revision 2, and deleted at revision 3.
const ENDS: &str = "change 2 x/lease/1 1 2 1\nchange 3 x/lease/1 - 0 0\n";

const EARLY: &str = "before the TTL";
const RENEWED: &str = "although it was renewed";
const TWICE: &str = "and again";

/// Checks a whole history after [`GRANT`]. In its text, a time may be given in seconds, like `3s`.
#[track_caller]
fn assert_breaches(lines: &[&str], expected: &[&str]) {
    let in_nanoseconds = |token: &str| match token.strip_suffix('s').map(str::parse::<u64>) {
        Some(Ok(seconds)) => (seconds * SECOND).to_string(),
        _ => token.to_owned(),
    };
    let text = format!("{GRANT}{}", lines.join("\n"));
    let convert = |line: &str| line.split(' ').map(in_nanoseconds).collect::<Vec<_>>().join(" ");
    let text = text.lines().map(convert).collect::<Vec<_>>().join("\n");
    let history = CallHistory::parse(&text).expect("a history");
    assert_eq!(CallHistory::parse(&history.write()).as_ref(), Ok(&history));
    let violations = crate::judge::check_history(&history).violations;
    assert_eq!(violations.len(), expected.len(), "{violations:?}");
    for (report, text) in violations.iter().zip(expected) {
        assert!(report.contains(text), "{report}");
    }
}

#[test]
fn a_lease_must_last_for_its_ttl_from_when_the_request_was_sent() {
    assert_breaches(&[ENDS, "call 2s 3s read a -> 3 found"], &[]);
    assert_breaches(&[ENDS, "call 1s 2s read a -> 2 found"], &[]);
    assert_breaches(&[ENDS, "call 1s 2s read a -> 3 found"], &[EARLY]);
    assert_breaches(&["lease 1 1s renew -> 2s 0"], &[EARLY]);
    assert_breaches(&["lease 1 1s renew -> 3s 0"], &[]);
}

#[test]
fn only_acknowledged_keep_alives_count() {
    let seen = "call 3s 4s read a -> 3 found";
    assert_breaches(&[ENDS, seen, "lease 1 2s renew"], &[]);
    assert_breaches(&[ENDS, seen, "lease 1 1s renew -> 3s 3"], &[]);
    assert_breaches(&[ENDS, seen, "lease 1 2s renew -> 3s 3"], &[EARLY]);
    // A leader that was replaced renews a lease that is gone.
    assert_breaches(&[ENDS, seen, "lease 1 8s renew -> 9s 3"], &[EARLY]);
}

#[test]
fn a_revocation_justifies_only_a_later_end() {
    let seen = "call 1s 2s read a -> 3 found";
    assert_breaches(&[ENDS, seen, "lease 1 1s revoke"], &[]);
    assert_breaches(&[ENDS, seen, "lease 1 3s revoke"], &[EARLY]);
    assert_breaches(&[ENDS, seen, "lease 2 1s revoke"], &[EARLY]);
}

#[test]
fn an_abandoned_lease_must_end() {
    assert_breaches(&["change 2 x/lease/1 1 2 1"], &["does not end"]);
}

#[test]
fn in_a_steady_scenario_unacknowledged_keep_alives_count_too() {
    let seen = "call 3s 4s read a -> 3 found";
    let keep_alives = "lease 1 1s renew\nlease 1 2s renew\nlease 1 3s renew";
    assert_breaches(&[ENDS, seen, keep_alives], &[]);
    assert_breaches(&["steady", ENDS, seen, keep_alives], &[RENEWED]);
    assert_breaches(&["steady", ENDS, seen, "lease 1 1s renew"], &[]);
    assert_breaches(&["steady", ENDS, seen, "lease 1 2s renew\nlease 1 3s renew"], &[]);
}

#[test]
fn a_lock_is_not_granted_again_before_it_is_released_or_its_ttl_has_passed() {
    let first = "lease 1 1s lock a -> 1s 0\nlease 2 1s grant -> 1s 9";
    let early = "lease 2 1s lock a -> 2s 0";
    let late = "lease 2 1s lock a -> 3s 0";
    assert_breaches(&[first, early], &[TWICE]);
    assert_breaches(&[first, late], &[]);
    assert_breaches(&[first, late, "lease 1 2s renew"], &[]);
    assert_breaches(&[first, late, "lease 1 2s renew -> 5s 3"], &[TWICE]);
    assert_breaches(&[first, early, "lease 1 2s unlock"], &[]);
    assert_breaches(&[first, early, "lease 1 2s revoke"], &[]);
    assert_breaches(&[first, early, "lease 1 3s unlock"], &[TWICE]);
    assert_breaches(&[first, "lease 2 1s lock b -> 2s 0"], &[]);
    assert_breaches(&[first, "lease 2 1s lock a"], &[]);
}

#[test]
fn a_late_response_is_a_violation_only_if_it_cannot_be_about_an_earlier_hold() {
    let second = "lease 2 4s grant -> 4s 9\nlease 2 4s lock a -> 5s 0";
    assert_breaches(&[second, "lease 1 1s lock a -> 7s 0"], &[]);
    assert_breaches(&[second, "lease 1 6s lock a -> 7s 0"], &[TWICE]);
}
