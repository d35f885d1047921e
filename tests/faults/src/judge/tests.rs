use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;

use super::*;
use crate::history::Keys;

fn dir() -> PathBuf {
    harness::root().join("tests/faults/testdata/histories")
}

fn text(name: &str) -> String {
    fs::read_to_string(dir().join(name)).expect("the history is there")
}

/// Small histories, each followed by the violations that the checker must find.
#[test]
fn small_histories_with_known_results() {
    testkit::script::check(&dir().join("small.snap"), with_violations);
}

/// Returns the histories of a script, each with the violations that the checker finds.
fn with_violations(script: &str) -> String {
    let mut replayed = String::new();
    let mut cases = 0;
    for block in script.trim_end().split("\n\n") {
        let history = block.split_once("\n----").map_or(block, |(history, _)| history);
        let _ = writeln!(replayed, "{history}");
        if history.starts_with("change") {
            cases += 1;
            replayed.push_str("----\n");
            let history = CallHistory::parse(history).expect("a history");
            assert_eq!(CallHistory::parse(&history.write()).as_ref(), Ok(&history));
            for report in check_history(&history).violations {
                let _ = writeln!(replayed, "{}: {}", report.checker, report.text);
            }
        }
        replayed.push('\n');
    }
    assert!(cases >= 20, "{cases}");
    replayed
}

/// The beginnings of two recorded scenarios: one in which the leader is killed, and one in which it
/// receives nothing.
fn recorded() -> [CallHistory; 2] {
    ["kill-leader.txt", "deaf-leader.txt"].map(|name| {
        let history = CallHistory::parse(&text(name)).expect("a history");
        assert!(history.calls.iter().any(|call| call.response.is_none()), "{name}");
        history
    })
}

#[test]
fn recorded_histories_are_good_and_read_back() {
    for history in recorded() {
        let check_result = check_history(&history);
        assert_eq!(check_result.violations, []);
        assert!(
            check_result.responses > 100 && check_result.unknown > 0 && check_result.events > 200
        );
        assert_eq!(CallHistory::parse(&history.write()), Ok(history));
    }
}

fn is_refused(history: &CallHistory, what: &str) {
    assert!(!check_history(history).violations.is_empty(), "{what} is not noticed");
}

#[test]
fn a_recorded_history_without_one_of_its_changes_is_bad() {
    for history in recorded() {
        for number in 0..history.changes.len() {
            let mut bad = history.clone();
            let change = bad.changes.remove(number);
            is_refused(&bad, &format!("{change} is missing: that"));
        }
    }
}

#[test]
fn a_recorded_history_with_one_event_lost_repeated_or_late_is_bad() {
    for history in recorded() {
        for watcher in 0..history.watchers.len() {
            let messages = &history.watchers[watcher].messages;
            let with_events = (0..messages.len()).filter(|at| !messages[*at].events.is_empty());
            for at in with_events {
                let mut lost = history.clone();
                lost.watchers[watcher].messages.remove(at);
                is_refused(&lost, "an event that is lost");

                let mut repeated = history.clone();
                let again = messages[at].clone();
                repeated.watchers[watcher].messages.insert(at, again);
                is_refused(&repeated, "an event that is repeated");

                let mut late = history.clone();
                let held = late.watchers[watcher].messages.remove(at);
                let next = (at..messages.len() - 1)
                    .find(|other| !late.watchers[watcher].messages[*other].events.is_empty());
                if let Some(next) = next {
                    late.watchers[watcher].messages.insert(next + 1, held);
                    is_refused(&late, "an event that is late");
                }
            }
        }
    }
}

/// Answers each linearizable read of a key with the value before the last change that was known
/// when the read began.
#[test]
fn a_recorded_history_with_one_stale_read_is_bad() {
    let mut tried = 0;
    for history in recorded() {
        for (number, call) in history.calls.iter().enumerate() {
            let Operation::Read { keys: Keys::One(key), at: None, is_linearizable: true } =
                &call.operation
            else {
                continue;
            };
            let min_revision = history.calls.iter().filter(|other| other.end < call.begin);
            let min_revision =
                min_revision.filter_map(|other| other.response.as_ref().map(|(at, _)| *at)).max();
            let changes = history.changes.iter().filter(|change| change.key == *key);
            let seen: Vec<&Change> =
                changes.filter(|change| Some(change.revision) <= min_revision).collect();
            let [.., before, last] = seen.as_slice() else { continue };
            let row = before.value.map(|_| (*before).clone());
            for header in [last.revision - 1, min_revision.unwrap_or_default()] {
                let mut bad = history.clone();
                let stale_reply = Reply::Found(row.clone().into_iter().collect());
                bad.calls[number].response = Some((header, stale_reply));
                is_refused(&bad, &format!("the stale {call}"));
                tried += 1;
            }
        }
    }
    assert!(tried > 20, "{tried}");
}
