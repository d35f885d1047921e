use std::ops::Range;

use super::*;

const TIMEOUT: Duration = Duration::from_secs(7);
const MANY: Option<LeasesPerRequest> = Some(LeasesPerRequest::Many);
const ONE: Option<LeasesPerRequest> = Some(LeasesPerRequest::One);

/// A backlog with a clock of its own. A question's token is the id of its lease.
struct Follower {
    backlog: Backlog,
    now: Instant,
}

impl Follower {
    fn new() -> Self {
        let now = Instant::now();
        Self { backlog: Backlog::new(now), now }
    }

    /// A follower that has learned that its leader runs etcd.
    fn of_etcd() -> Self {
        let mut follower = Self::new();
        follower.renew(0..1);
        let (attempt, _) = follower.begin().expect("an attempt");
        follower.answer_all(attempt, 1, ONE);
        follower
    }

    fn ask(&mut self, id: u64, request: LeaderRequest) {
        let deadline = self.now + TIMEOUT;
        self.backlog.add(AskLeader { token: id, deadline, request, user: None });
    }

    fn renew(&mut self, ids: Range<u64>) {
        ids.for_each(|id| self.ask(id, LeaderRequest::LeaseRenew(id as i64)));
    }

    /// The next attempt, with its leases.
    fn begin(&mut self) -> Option<(u64, Vec<u64>)> {
        let (attempt, requests) = self.backlog.begin(self.now)?;
        let lease = |request| match request {
            LeaderRequest::LeaseRenew(id) | LeaderRequest::LeaseTimeToLive { id, .. } => id as u64,
            LeaderRequest::Promote(id) => id,
        };
        Some((attempt, requests.into_iter().map(lease).collect()))
    }

    fn begin_all(&mut self) -> Vec<(u64, Vec<u64>)> {
        std::iter::from_fn(|| self.begin()).collect()
    }

    fn next_leases(&mut self) -> Vec<u64> {
        self.begin_all().into_iter().flat_map(|(_, leases)| leases).collect()
    }

    fn answer_all(&mut self, id: u64, count: usize, learned: Option<LeasesPerRequest>) -> Vec<u64> {
        let tokens = (0..count).filter_map(|at| self.backlog.on_answer(id, at)).collect();
        self.backlog.on_end(id, learned, self.now);
        tokens
    }
}

#[test]
fn a_burst_is_answered_in_few_requests_without_pauses() {
    let mut follower = Follower::new();
    let count = 100 * RENEWALS_PER_REQUEST_MAX as u64;
    follower.renew(0..count);
    assert!(!follower.backlog.is_full());
    let mut answered = Vec::new();
    for _ in 0..100 {
        let (attempt, leases) = follower.begin().expect("a batch");
        assert_eq!(follower.begin(), None);
        answered.extend(follower.answer_all(attempt, leases.len(), MANY));
    }
    assert!(answered.into_iter().eq(0..count));
    assert!(follower.backlog.is_empty());
}

#[test]
fn only_renewals_that_overlap_are_gathered() {
    let mut follower = Follower::new();
    for id in 0..3 {
        follower.renew(id..id + 1);
        let (attempt, _) = follower.begin().expect("no pause");
        follower.answer_all(attempt, 1, MANY);
    }
    follower.renew(3..4);
    let (attempt, _) = follower.begin().expect("no pause");
    follower.renew(4..5);
    follower.answer_all(attempt, 1, MANY);
    follower.renew(5..6);
    assert_eq!(follower.begin(), None);
    follower.now = follower.backlog.next_resume(follower.now).expect("a pause");
    assert_eq!(follower.next_leases(), [4, 5]);
}

#[test]
fn a_slow_renewal_holds_up_no_other_for_long() {
    let mut follower = Follower::new();
    follower.renew(0..1);
    let (slow, _) = follower.begin().expect("an attempt");
    follower.renew(1..3);
    follower.now += BATCH_WAIT_MAX;
    let (half_slow, leases) = follower.begin().expect("another attempt");
    assert_eq!(leases, [1, 2]);
    assert_eq!(follower.backlog.on_answer(half_slow, 1), Some(2));
    follower.renew(3..4);
    follower.now += GATHER_TIME;
    assert_eq!(follower.next_leases(), [3]);
    assert_eq!(follower.answer_all(slow, 1, MANY), [0]);
}

#[test]
fn only_a_follower_pauses_between_batches() {
    for is_local in [false, true] {
        let mut member = Follower::new();
        member.backlog.restart(is_local, member.now);
        member.renew(0..2);
        let (attempt, _) = member.begin().expect("a batch");
        member.answer_all(attempt, 2, None);
        member.renew(2..4);
        assert_eq!(member.begin().is_some(), is_local);
    }
}

#[test]
fn etcd_gets_the_rest_of_a_batch_one_by_one() {
    let mut follower = Follower::new();
    follower.renew(0..100);
    let (attempt, _) = follower.begin().expect("a batch");
    assert_eq!(follower.backlog.on_answer(attempt, 99), Some(99));
    follower.backlog.on_end(attempt, ONE, follower.now);
    follower.now += GATHER_TIME;
    let attempts = follower.begin_all();
    assert_eq!(attempts.len(), Kind::Renewal.attempts_max());
    assert!(attempts.iter().zip(0..).all(|((_, leases), id)| *leases == [id]));
}

#[test]
fn questions_that_get_no_answer_leave_connections_for_new_renewals() {
    let mut follower = Follower::of_etcd();
    follower.renew(0..16);
    for (attempt, _) in follower.begin_all() {
        follower.backlog.on_end(attempt, None, follower.now);
    }
    assert_eq!(follower.begin(), None);
    (100..200)
        .for_each(|id| follower.ask(id, LeaderRequest::LeaseTimeToLive { id: 0, keys: true }));
    follower.now += RETRY_INTERVAL;
    assert_eq!(follower.begin_all().len(), 16);
    follower.renew(500..501);
    assert_eq!(follower.next_leases(), [500]);
}

#[test]
fn a_new_leader_gets_all_open_questions_at_once_and_the_old_one_is_not_heard() {
    let mut follower = Follower::of_etcd();
    follower.renew(0..40);
    let attempts = follower.begin_all();
    follower.answer_all(attempts[0].0, 1, ONE);
    follower.backlog.on_end(attempts[1].0, None, follower.now);
    follower.backlog.restart(false, follower.now);
    let (_, mut leases) = follower.begin().expect("a batch");
    leases.sort_unstable();
    assert!(leases.into_iter().eq(1..40));
    for (attempt, _) in attempts {
        assert!(follower.answer_all(attempt, 1, ONE).is_empty());
    }
}

#[test]
fn each_question_ends_once_when_the_leader_is_silent() {
    let mut follower = Follower::new();
    let count = LEADER_QUESTIONS_MAX as u64;
    follower.renew(0..count);
    assert!(follower.backlog.is_full());
    let deadline = follower.now + TIMEOUT;
    let mut attempts = Vec::new();
    while follower.now < deadline {
        attempts.extend(follower.begin_all());
        follower.now += TIMEOUT / 20;
    }
    assert_eq!(attempts.len(), Kind::Renewal.attempts_max());
    assert!(follower.backlog.expire(deadline - GATHER_TIME).is_empty());
    assert!(follower.backlog.expire(deadline).into_iter().eq(0..count));
    for (attempt, leases) in attempts {
        assert!(follower.answer_all(attempt, leases.len(), MANY).is_empty());
    }
    assert!(follower.backlog.is_empty());
}
