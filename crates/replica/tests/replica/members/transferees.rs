//! Each reason to transfer leadership, against each way in which a follower can be unfit.

use replica::ProbeOutcome;

use super::*;

/// Why member 1 should not lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reason {
    Priority,
    Slow,
    LowSpace,
    BlackHole,
    Stalled,
    Outvoted,
    Stopping,
}

/// The state of a follower. A member of etcd always looks like `Fit`, `Lagging` or `Gone`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Follower {
    Fit,
    /// It sends this hint in its heartbeat responses.
    Reports(u64),
    /// It stores no entries, although probes arrive.
    Lagging,
    /// It has caught up, but the leader's probes were lost.
    LosesProbes,
    /// Its process exits after each response.
    Gone,
}

use Follower::{Fit, Gone, Lagging, LosesProbes, Reports};

const GIVEN_WAY: Follower = Reports(1);
const SLOW: Follower = Reports(2);
const LOW_SPACE: Follower = Reports(3);
const STALLED: Follower = Reports(4);
const STOPPING: Follower = Reports(5);

/// Plays 20 s with a write in each tick, and returns the first transferee. The reason arises after
/// 3 s. Member 2 is the better choice, unless it is unfit: it is faster, and has a higher priority.
fn transferee(reason: Reason, followers: [Follower; 2]) -> Option<u64> {
    let mut replica = elect(member_with(Options {
        log_bytes: None,
        log_level: Some(raft::Level::Info),
        ..options(1, 7)
    }));
    let mut unwritten = Vec::new();
    for tick in 0..200 {
        let has = |other| reason == other && tick >= 30;
        // Each event has its time within the tick, in milliseconds.
        let mut events = vec![(0, Event::Tick)];
        events.push((0, Event::ProposeAsLeader { term: 2, data: vec![Bytes::new()] }));
        for (id, follower) in [2, 3].into_iter().zip(followers) {
            let index = if let Reports(hint) = follower { hint } else { 0 };
            let reject_hint = if has(Reason::Priority) { 9 - id } else { 0 };
            let alive = Message { index, reject_hint, ..from(id, MessageType::HeartbeatResp, 2) };
            events.push((id, Event::Peer(alive)));
            let is_stuck = follower == Lagging || (follower == LosesProbes && tick < 25);
            if !is_stuck && !has(Reason::BlackHole) {
                let stored = Message { index: tick + 3, ..from(id, MessageType::AppResp, 2) };
                events.push((id, Event::Peer(stored)));
            }
            let is_lost = follower == LosesProbes || has(Reason::BlackHole);
            let outcome = if is_lost { ProbeOutcome::Lost } else { ProbeOutcome::Delivered };
            events.push((id, Event::Probed { to: id, outcome }));
            events.extend((follower == Gone).then_some((id, Event::Gone(id))));
        }
        events.extend(has(Reason::LowSpace).then(|| (4, Event::ShortOfSpace(vec![2, 3]))));
        events.extend(has(Reason::Outvoted).then(|| (4, Event::MayLead(false))));
        events.extend(has(Reason::Stopping).then_some((4, Event::Stop)));
        if !has(Reason::Stalled) {
            events.push((if has(Reason::Slow) { 24 } else { 4 }, Event::Persisted(Vec::new())));
        }
        // The leader asks to be woken, and would count a later check as a pause.
        events.extend([25, 50, 75].map(|millis| (millis, Event::Propose(Vec::new()))));
        for (millis, mut event) in events {
            if let Event::Persisted(responses) = &mut event {
                responses.append(&mut unwritten);
            }
            let mut effects = Vec::new();
            replica.handle(event, &mut effects);
            replica.check_pace(Duration::from_millis(100 * tick + millis), &mut effects);
            replica.flush(&mut effects);
            if let Some(id) = logged_transferee(&effects) {
                return Some(id);
            }
            unwritten.extend(persists(effects).into_iter().flat_map(|persist| persist.responses));
        }
    }
    None
}

/// Reads Raft's log, because a transferee that lags is sent no message of its own.
fn logged_transferee(effects: &[Effect]) -> Option<u64> {
    effects.iter().find_map(|effect| {
        let Effect::Log(lines) = effect else { return None };
        lines
            .iter()
            .find_map(|line| line.text.split_once("transfer leadership to ")?.1.parse().ok())
    })
}

#[test]
fn a_leader_prefers_a_fit_follower_and_falls_back_only_as_far_as_its_reason_warrants() {
    let reports = [SLOW, LOW_SPACE, GIVEN_WAY, STALLED, STOPPING];
    let all = [&reports[..], &[Lagging, LosesProbes, Gone]].concat();
    for (reason, unfit, tolerated) in [
        (Reason::Priority, &all[..], &[][..]),
        (Reason::Slow, &all, &[]),
        (Reason::LowSpace, &all, &[SLOW, LOW_SPACE]),
        // A black hole makes all followers lag, and needs both for the election.
        (Reason::BlackHole, &reports, &[SLOW, LOW_SPACE]),
        // Both followers must store the entries that this leader does not.
        (Reason::Stalled, &reports, &reports),
        (Reason::Outvoted, &all, &all),
        (Reason::Stopping, &all, &all),
    ] {
        assert_eq!(transferee(reason, [Fit, Fit]), Some(2), "{reason:?}");
        for &follower in unfit {
            assert_eq!(transferee(reason, [follower, Fit]), Some(3), "{reason:?} {follower:?}");
            // The other follower is as unfit as can be, but keeps the log committed.
            let expected = tolerated.contains(&follower).then_some(2);
            assert_eq!(
                transferee(reason, [follower, STOPPING]),
                expected,
                "{reason:?} {follower:?}"
            );
        }
    }
}

#[test]
fn a_follower_reports_its_most_urgent_reason_not_to_lead() {
    let mut follower = member(1, 7);
    let mut report_after = |events: Vec<Event>| {
        events.into_iter().for_each(|event| drop(step(&mut follower, event)));
        let effects = step(&mut follower, Event::Peer(from(2, MessageType::Heartbeat, 2)));
        effects.into_iter().find_map(|effect| match effect {
            Effect::Send(m) if m.msg_type == MessageType::HeartbeatResp => Some(Reports(m.index)),
            _ => None,
        })
    };
    assert_eq!(report_after(vec![Event::Peer(append(1, 2, 1))]), Some(Reports(0)));
    assert_eq!(report_after(vec![Event::ShortOfSpace(vec![2])]), Some(LOW_SPACE));
    assert_eq!(report_after((0..10).map(|_| Event::Tick).collect()), Some(STALLED));
    assert_eq!(report_after(vec![Event::Stop]), Some(STOPPING));
}
