use super::*;

const NEVER: u64 = 1_000_000;

/// A cluster in which member 1 leads and one client writes. Times are in milliseconds.
#[derive(Clone, Copy, Debug)]
struct Scenario {
    /// How long each member takes to store an entry, as the leader sees it.
    delays: [u64; 3],
    /// The leader's duty cycle: its running time at the start of each period, and the period.
    runs: (u64, u64),
    /// The client's pause between two writes.
    think: u64,
}

const HEALTHY: Scenario = Scenario { delays: [2, 3, 4], runs: (1, 1), think: 1 };

/// After how many whole seconds the leader wants to transfer leadership, and to whom. `scenario_at`
/// gives the scene for each millisecond.
fn handover(scenario_at: impl Fn(u64) -> Scenario) -> Option<(u64, u64)> {
    let mut detector = SlowLeaderDetector::new(1, Duration::from_millis(100), 10);
    // For each entry, when each member has stored it.
    let mut log: Vec<[u64; 3]> = Vec::new();
    for now in 0..30_000 {
        let Scenario { delays, runs, think } = scenario_at(now);
        if now % runs.1 >= runs.0 {
            continue;
        }
        let stored = |member: usize| log.partition_point(|times| times[member] <= now) as u64;
        let voters = (0..3).map(|member| (member as u64 + 1, stored(member)));
        if let Some(slowness) = detector.check(Duration::from_millis(now), log.len() as u64, voters)
        {
            let (fastest, _) = slowness.faster.into_iter().min_by_key(|(_, delay)| *delay)?;
            return Some((now / 1000, fastest));
        }
        if log.last().is_none_or(|times| times[0] + think <= now) {
            log.push(delays.map(|delay| now + delay));
        }
    }
    None
}

#[test]
fn a_slow_leader_transfers_leadership_to_the_fastest_follower_within_ten_seconds() {
    for (scenario, follower) in [
        (Scenario { delays: [30, 5, 3], ..HEALTHY }, 3),
        (Scenario { delays: [600, 5, NEVER], ..HEALTHY }, 2),
        (Scenario { runs: (10, 100), ..HEALTHY }, 2),
        (Scenario { runs: (20, 200), ..HEALTHY }, 2),
        (Scenario { runs: (100, 1000), ..HEALTHY }, 2),
        (Scenario { runs: (20, 200), think: 100, ..HEALTHY }, 2),
    ] {
        let (after, to) =
            handover(|_| scenario).unwrap_or_else(|| panic!("it stays: {scenario:?}"));
        assert!((5..10).contains(&after) && to == follower, "{after} s, to {to}: {scenario:?}");
    }
}

#[test]
fn a_leader_stays_unless_a_follower_is_much_faster_and_the_delay_matters() {
    for scenario in [
        HEALTHY,
        Scenario { delays: [15, 1, 1], ..HEALTHY },
        Scenario { delays: [200, 200, 200], ..HEALTHY },
        Scenario { delays: [200, 60, NEVER], ..HEALTHY },
        Scenario { delays: [600, NEVER, NEVER], ..HEALTHY },
        Scenario { delays: [2, 150, 150], runs: (20, 200), ..HEALTHY },
        Scenario { delays: [200, 1, 1], think: 5000, ..HEALTHY },
    ] {
        assert_eq!(handover(|_| scenario), None, "{scenario:?}");
    }
}

#[test]
fn a_leader_stays_through_short_troubles() {
    for trouble in
        [Scenario { delays: [200, 1, 1], ..HEALTHY }, Scenario { runs: (0, 1), ..HEALTHY }]
    {
        assert_eq!(handover(|now| if now % 6000 < 3000 { HEALTHY } else { trouble }), None);
    }
}

#[test]
fn an_idle_leader_needs_no_checks() {
    let mut detector = SlowLeaderDetector::new(1, Duration::from_millis(100), 10);
    let mut due_at = |millis, index| {
        let voters = [(1, index), (2, index)].into_iter();
        detector.check(Duration::from_millis(millis), index, voters);
        detector.due().map(|due| due.as_millis())
    };
    assert_eq!([due_at(0, 5), due_at(100, 5)], [None, None]);
    assert_eq!([due_at(101, 6), due_at(125, 6)], [Some(125), Some(150)]);
    assert_eq!(due_at(1100, 6), None);
}
