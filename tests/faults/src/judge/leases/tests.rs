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
        assert!(report.text.contains(text), "{report:?}");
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

/// Revision 3 is written at 70 s, and so more than the checker's patience after the first seconds.
const LATE_WRITE: &str = "change 3 a 1 3 1\ncall 70s 71s put a 1 -> 3 written";

#[test]
fn an_overdue_lease_must_end_in_time() {
    let ends_late = ["change 2 x/lease/1 1 2 1", LATE_WRITE, "change 4 x/lease/1 - 0 0"].join("\n");
    assert_breaches(&[&ends_late], &[]);
    assert_breaches(&[&ends_late, "lease 1 1s overdue"], &["does not end"]);
    assert_breaches(&[&ends_late, "lease 1 20s overdue"], &[]);
    let write = "change 4 a 1 4 1\ncall 70s 71s put a 1 -> 4 written";
    assert_breaches(&[ENDS, write, "lease 1 1s overdue"], &[]);
}

#[test]
fn a_winner_keeps_the_oldest_key_until_it_releases_it_or_its_lease_ends() {
    const LOST: &str = "does not own the oldest key";
    let retry_wins = "lease 1 1s lock a\nlease 1 1s lock a -> 2s 0";
    let key = "change 2 x/lease/1 1 2 1\nchange 3 x/lock/a/1 1 3 1";
    let first_write = "change 4 a 1 4 1\ncall 3s 4s put a 1 -> 4 written";
    let held = [retry_wins, key, first_write].join("\n");
    let deletion = "change 5 x/lock/a/1 - 0 0\ncall 5s 6s read b -> 5 found";
    let lease_ends = |revision| format!("change {revision} x/lease/1 - 0 0");
    assert_breaches(&[&held, deletion, &lease_ends(5)], &[]);
    assert_breaches(&[&held, deletion, &lease_ends(6)], &[LOST]);
    assert_breaches(&[&held, deletion, &lease_ends(6), "lease 1 5s unlock"], &[]);
    assert_breaches(&[&held, deletion, &lease_ends(6), "lease 1 7s unlock"], &[LOST]);
    let created_again = "change 6 x/lock/a/1 1 6 1\ncall 6s 7s read b -> 6 found";
    assert_breaches(&[&held, deletion, created_again, &lease_ends(7)], &[LOST]);
    let rival_first = "change 2 x/lock/a/2 2 2 1\nchange 3 x/lock/a/1 1 3 1";
    assert_breaches(&[retry_wins, rival_first, first_write], &[LOST]);
}

#[test]
fn the_key_of_a_failed_call_must_go_once_the_faults_are_over() {
    let key = "change 2 x/lock/a/1 1 2 1";
    let failed = "lease 1 1s lock a -> 2s failed Step";
    assert_breaches(&[key, LATE_WRITE, failed, "calm 5s"], &["blocks others"]);
    assert_breaches(&[key, LATE_WRITE, failed, "calm 20s"], &[]);
    assert_breaches(&[key, "change 3 x/lock/a/1 - 0 0", failed, "calm 5s"], &[]);
    // A call without a response may have won, and so may one whose key is first at its deadline.
    let expired = "lease 1 1s lock a -> 2s failed Deadline\ncalm 5s";
    assert_breaches(&[key, LATE_WRITE, expired], &[]);
    let is_second = "change 2 x/lock/a/2 2 2 1\nchange 3 x/lock/a/1 1 3 1";
    let write = "change 4 a 1 4 1\ncall 70s 71s put a 1 -> 4 written";
    assert_breaches(&[is_second, write, expired], &["blocks others"]);
    assert_breaches(&[key, LATE_WRITE, "lease 1 1s lock a", "calm 5s"], &[]);
    assert_breaches(&[key, LATE_WRITE, failed, "lease 1 3s lock a", "calm 5s"], &[]);
}
