use std::collections::VecDeque;
use std::ops::Range;

use super::*;

const TIMEOUT: Duration = Duration::from_secs(7);
const BATCH_MAX: usize = 1024;
const LOCAL_ID: u64 = 1;

/// A relay with a clock of its own. A request's token is the ID of its lease.
struct Follower {
    relay: Relay,
    now: Duration,
    extra_max: usize,
}

impl Follower {
    fn new() -> Self {
        let mut relay = Relay::new(LOCAL_ID, BATCH_MAX);
        relay.follow(2);
        Self { relay, now: Duration::ZERO, extra_max: 0 }
    }

    /// A follower that has learned that its leader runs etcd.
    fn of_etcd() -> Self {
        let mut follower = Self::new();
        follower.renew(0..1);
        let (attempt, _) = follower.begin().expect("an attempt");
        follower.respond_to_all(attempt, 1, End::Single);
        follower
    }

    fn submit(&mut self, id: u64, request: Request) {
        let deadline = self.now + TIMEOUT;
        self.relay.add(ClientRequest { token: id, client: 0, deadline, request });
    }

    fn renew(&mut self, ids: Range<u64>) {
        ids.for_each(|id| self.submit(id, Request::Renew(id as i64)));
    }

    /// The next attempt, with its leases.
    fn begin(&mut self) -> Option<(u64, Vec<u64>)> {
        let attempt = self.relay.begin(self.extra_max, self.now)?;
        let lease = |request| match request {
            Request::Renew(id)
            | Request::RenewIfCurrent { id, .. }
            | Request::TimeToLive { id, .. } => id as u64,
        };
        Some((attempt.id, attempt.requests.into_iter().map(lease).collect()))
    }

    fn start_all(&mut self) -> Vec<(u64, Vec<u64>)> {
        std::iter::from_fn(|| self.begin()).collect()
    }

    fn next_leases(&mut self) -> Vec<u64> {
        self.start_all().into_iter().flat_map(|(_, leases)| leases).collect()
    }

    fn respond_to_all(&mut self, id: u64, count: usize, end: End) -> Vec<u64> {
        let tokens = (0..count).filter_map(|at| self.relay.on_answer(id, at)).collect();
        self.relay.on_end(id, end, self.now);
        tokens
    }

    /// Has a leader respond to all pending requests, each attempt after `delay`. Returns the time
    /// that this has taken, and the most attempts at once.
    fn serve(&mut self, delay: Duration, end: End) -> (Duration, usize) {
        let started = self.now;
        let mut in_flight = VecDeque::new();
        let mut max = 0;
        while !self.relay.is_empty() {
            for (attempt, leases) in self.start_all() {
                in_flight.push_back((self.now + delay, attempt, leases.len()));
            }
            max = max.max(in_flight.len());
            self.now += Duration::from_millis(1);
            while let Some(&(_, attempt, count)) =
                in_flight.front().filter(|attempt| attempt.0 <= self.now)
            {
                in_flight.pop_front();
                for position in (if end == End::Single { count - 1 } else { 0 })..count {
                    self.relay.on_answer(attempt, position).expect("an open question");
                }
                self.relay.on_end(attempt, end, self.now);
            }
        }
        (self.now - started, max)
    }
}

const REQUESTS: [fn(i64) -> Request; 2] =
    [Request::Renew, |id| Request::TimeToLive { id, keys: true }];

#[test]
fn a_burst_takes_one_round_trip_and_one_more_to_find_out_that_the_leader_is_etcd() {
    let delay = Duration::from_millis(1200);
    for request in REQUESTS {
        for (end, count, round_trips) in [(End::Whole, 50_000, 1), (End::Single, 5000, 2)] {
            let mut follower = Follower { extra_max: usize::MAX, ..Follower::new() };
            (0..count).for_each(|id| follower.submit(id, request(id as i64)));
            let (took, _) = follower.serve(delay, end);
            assert!(took < delay * round_trips + delay / 4, "{end:?}: {took:?}");
        }
    }
}

#[test]
fn etcd_gets_as_many_requests_at_once_as_the_delay_needs_and_the_descriptors_allow() {
    let mut follower = Follower::of_etcd();
    for (millis, extra_max, expected) in
        [(1, usize::MAX, 36), (200, usize::MAX, 2000), (200, 84, 100)]
    {
        follower.now += 2 * SAMPLE_TTL;
        follower.extra_max = extra_max;
        follower.renew(0..2000);
        assert_eq!(follower.serve(Duration::from_millis(millis), End::Single).1, expected);
    }
}

#[test]
fn no_request_waits_for_the_responses_to_others() {
    let mut follower = Follower { extra_max: usize::MAX, ..Follower::new() };
    let mut attempts = 0;
    for id in 0..1000 {
        follower.renew(id..id + 1);
        attempts += follower.start_all().len();
        let waiting = follower.relay.queues[RequestKind::KeepAlive as usize].waiting.len() as u64;
        assert!(waiting <= 3 + id / 32, "{waiting} after {id} ms");
        follower.now += Duration::from_millis(1);
    }
    assert!(attempts < 128, "{attempts}");
}

#[test]
fn a_client_does_not_wait_behind_the_burst_of_another() {
    let mut follower = Follower::of_etcd();
    follower.renew(0..10_000);
    for token in 10_000..10_008 {
        let request = Request::Renew(token as i64);
        follower.relay.add(ClientRequest { token, client: 1, deadline: TIMEOUT, request });
    }
    let leases = follower.next_leases();
    assert!((10_000..10_008).all(|id| leases.contains(&id)), "{leases:?}");
}

#[test]
fn a_leader_may_take_batches_only_of_keep_alives() {
    let mut follower = Follower::new();
    (0..3).for_each(|id| follower.submit(id, Request::TimeToLive { id: id as i64, keys: false }));
    assert_eq!(follower.serve(LINGER_TIME, End::Single).1, 2);
    follower.renew(3..6);
    assert_eq!(follower.start_all().len(), 1);
}

#[test]
fn slow_failures_do_not_hold_up_new_keep_alives() {
    let mut follower = Follower::of_etcd();
    follower.renew(0..16);
    let attempts = follower.start_all();
    follower.now += 2 * RETRY_INTERVAL;
    for (attempt, _) in attempts {
        follower.relay.on_end(attempt, End::Failed, follower.now);
    }
    follower.renew(16..17);
    assert_eq!(follower.next_leases(), [16]);
}

#[test]
fn a_burst_is_served_in_few_requests_without_pauses() {
    let mut follower = Follower::new();
    let count = 100 * BATCH_MAX as u64;
    follower.renew(0..count);
    let mut served = Vec::new();
    for _ in 0..100 {
        let (attempt, leases) = follower.begin().expect("a batch");
        assert_eq!(follower.begin(), None);
        served.extend(follower.respond_to_all(attempt, leases.len(), End::Whole));
    }
    assert!(served.into_iter().eq(0..count));
    assert!(follower.relay.is_empty());
}

#[test]
fn clients_that_wait_for_their_responses_are_never_delayed() {
    for clients in [1, 2, 16] {
        let mut follower = Follower::new();
        for round in 0..3 {
            follower.renew(round * clients..(round + 1) * clients);
            let (attempt, leases) = follower.begin().expect("no pause");
            assert_eq!(leases.len() as u64, clients);
            follower.respond_to_all(attempt, leases.len(), End::Whole);
        }
    }
}

#[test]
fn keep_alives_that_overlap_are_gathered_briefly() {
    let mut follower = Follower::new();
    follower.renew(0..2);
    let (attempt, _) = follower.begin().expect("no pause");
    follower.renew(2..3);
    follower.respond_to_all(attempt, 2, End::Whole);
    follower.renew(3..4);
    assert!(follower.relay.expire(follower.now).is_empty());
    assert_eq!(follower.begin(), None);
    assert_eq!(follower.relay.next_due(follower.now), Some(LINGER_TIME));
    follower.now = LINGER_TIME;
    assert_eq!(follower.next_leases(), [2, 3]);
}

#[test]
fn a_slow_keep_alive_holds_up_no_other_for_long() {
    let mut follower = Follower::new();
    follower.renew(0..1);
    let (slow, _) = follower.begin().expect("an attempt");
    follower.renew(1..3);
    follower.now += LINGER_TIME;
    let (half_slow, leases) = follower.begin().expect("another attempt");
    assert_eq!(leases, [1, 2]);
    assert_eq!(follower.relay.on_answer(half_slow, 1), Some(2));
    follower.renew(3..4);
    follower.now += LINGER_TIME;
    assert_eq!(follower.next_leases(), [3]);
    assert_eq!(follower.respond_to_all(slow, 1, End::Whole), [0]);
}

#[test]
fn only_a_follower_pauses_between_batches() {
    for is_local in [false, true] {
        let mut member = Follower::new();
        member.relay.follow(if is_local { LOCAL_ID } else { 3 });
        member.renew(0..2);
        let (attempt, _) = member.begin().expect("a batch");
        member.respond_to_all(attempt, 2, End::Whole);
        member.renew(2..3);
        assert_eq!(member.begin().is_some(), is_local);
    }
}

#[test]
fn a_flood_at_the_leader_waits_in_the_relay_until_earlier_requests_are_served() {
    let mut leader = Follower { extra_max: usize::MAX, ..Follower::new() };
    leader.relay.follow(LOCAL_ID);
    leader.renew(0..4 * LOCAL_OUTSTANDING_MAX as u64);
    let mut attempts = Vec::new();
    for _ in 0..100 {
        attempts.extend(leader.start_all());
        leader.now += LINGER_TIME;
    }
    assert_eq!(attempts.len(), LOCAL_OUTSTANDING_MAX / BATCH_MAX);
    assert_eq!(leader.relay.on_answer(attempts[0].0, 0), Some(0));
    assert_eq!(leader.next_leases().len(), BATCH_MAX);
}

#[test]
fn etcd_gets_the_rest_of_a_batch_one_by_one() {
    let mut follower = Follower::new();
    follower.renew(0..100);
    let (attempt, _) = follower.begin().expect("a batch");
    assert_eq!(follower.relay.on_answer(attempt, 99), Some(99));
    follower.relay.on_end(attempt, End::Single, follower.now);
    follower.now += LINGER_TIME;
    let attempts = follower.start_all();
    assert_eq!(attempts.len(), RequestKind::KeepAlive.reserved_attempts());
    assert!(attempts.iter().zip(0..).all(|((_, leases), id)| *leases == [id]));
}

#[test]
fn requests_that_get_no_response_leave_connections_for_new_keep_alives() {
    let mut follower = Follower::of_etcd();
    follower.renew(0..16);
    for (attempt, _) in follower.start_all() {
        follower.relay.on_end(attempt, End::Failed, follower.now);
    }
    assert_eq!(follower.begin(), None);
    (100..200).for_each(|id| follower.submit(id, Request::TimeToLive { id: 0, keys: true }));
    follower.relay.is_unbatched[RequestKind::TimeToLive.endpoint()] = true;
    follower.now += RETRY_INTERVAL;
    assert_eq!(follower.start_all().len(), 16);
    follower.renew(500..501);
    assert_eq!(follower.next_leases(), [500]);
}

#[test]
fn a_new_leader_gets_all_open_requests_at_once_and_the_old_one_is_not_heard() {
    let mut follower = Follower::of_etcd();
    follower.renew(0..40);
    let attempts = follower.start_all();
    follower.respond_to_all(attempts[0].0, 1, End::Single);
    follower.relay.on_end(attempts[1].0, End::Failed, follower.now);
    assert!(follower.relay.follow(3));
    let (_, mut leases) = follower.begin().expect("a batch");
    leases.sort_unstable();
    assert!(leases.into_iter().eq(1..40));
    for (attempt, _) in attempts {
        assert!(follower.respond_to_all(attempt, 1, End::Single).is_empty());
    }
}

#[test]
fn each_request_ends_once_when_the_leader_is_unresponsive() {
    let mut follower = Follower::new();
    let count = 100 * BATCH_MAX as u64;
    follower.renew(0..count);
    let deadline = follower.now + TIMEOUT;
    let mut attempts = Vec::new();
    while follower.now < deadline {
        attempts.extend(follower.start_all());
        follower.now += TIMEOUT / 20;
    }
    assert_eq!(attempts.len(), RequestKind::KeepAlive.reserved_attempts());
    assert!(follower.relay.expire(deadline - CHECK_INTERVAL).is_empty());
    assert!(follower.relay.expire(deadline).into_iter().eq(0..count));
    for (attempt, leases) in attempts {
        assert!(follower.respond_to_all(attempt, leases.len(), End::Whole).is_empty());
    }
    assert!(follower.relay.is_empty());
}

#[test]
fn attempts_that_fail_together_move_on_by_one_url() {
    let mut follower = Follower::of_etcd();
    follower.renew(0..4);
    for (attempt, _) in follower.start_all() {
        follower.relay.on_end(attempt, End::Failed, follower.now);
    }
    let attempt = follower.relay.begin(0, RETRY_INTERVAL).expect("a repetition");
    assert_eq!(attempt.url_index, 1);
}
