//! Compares traces of state transitions with those that etcd's library writes for the same scripts.

macro_rules! traces {
    ($($name:ident)*) => {
        $(
            #[test]
            fn $name() {
                let script = include_str!(concat!("../scripts/", stringify!($name), ".txt"));
                let expected = include_str!(concat!("../traces/", stringify!($name), ".jsonl"));
                check(script, expected);
            }
        )*
    };
}

traces! {
    auto_leave
    cut_off_leader_steps_down
    learner_votes
    snapshot_from_elsewhere
    step_down
}

fn check(script: &str, expected: &str) {
    let trace = raft::script::trace(script).unwrap_or_else(|mismatch| panic!("{mismatch}"));
    for (at, (actual_line, expected_line)) in trace.iter().zip(expected.lines()).enumerate() {
        assert_eq!(actual_line, expected_line, "event {}", at + 1);
    }
    assert_eq!(trace.len(), expected.lines().count());
}

/// As in etcd, whose trace validation reads these events, an append shows the progress of the
/// leader. The position of the follower is in the message, so no information is lost.
#[test]
fn a_traced_append_has_the_progress_of_the_leader_and_the_position_of_the_follower() {
    let trace = raft::script::trace(include_str!("../scripts/learner_votes.txt")).expect("it runs");
    let number = |event: &str, key: &str| -> u64 {
        let (_, rest) = event.split_once(&format!("\"{key}\":")).expect("the key");
        rest.split([',', '}']).next().and_then(|digits| digits.parse().ok()).expect("a number")
    };
    let appends = trace.iter().filter(|event| event.contains("\"match\":"));
    let is_behind = |event: &&String| number(event, "index") < number(event, "match");
    assert!(appends.clone().any(|event| is_behind(&event)));
    assert!(appends.into_iter().all(|event| number(event, "next") == number(event, "match") + 1));
}
