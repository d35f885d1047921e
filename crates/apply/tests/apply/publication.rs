//! A process retries publishing its attributes until it has applied one of its own requests.

use std::time::Duration;

use apply::{Applier, Input, Options, Output};
use bytes::Bytes;
use platform::MemDisk;

use crate::member::{empty, install, next_entry, open_backend};

/// One process of member 1, which follows member 2.
struct Follower {
    applier: Applier,
    now: Duration,
}

impl Follower {
    /// `started_at` stands for the time in its request IDs.
    fn start(started_at: u64) -> Self {
        let first_request_id = (1 << 48) | (started_at << 8);
        let (applier, ..) = empty(Options { first_request_id, ..Options::default() });
        let mut follower = Self { applier, now: Duration::ZERO };
        follower.handle(Input::LeaderChanged { term: 1, leader: 2 });
        follower
    }

    fn handle(&mut self, input: Input) {
        self.applier.handle(input, self.now, &mut Output::default());
    }

    fn apply(&mut self, data: Bytes) {
        self.handle(next_entry(&self.applier, data));
    }

    /// The proposal that is due now.
    fn proposal(&mut self) -> Option<Bytes> {
        let mut out = Output::default();
        self.applier.tick(self.now, &mut out);
        out.proposals.pop()
    }

    fn time_out(&mut self) {
        self.now += Options::default().publish_timeout;
    }

    fn change_leader(&mut self) {
        self.handle(Input::LeaderChanged { term: 2, leader: 3 });
    }

    fn install_snapshot(&mut self) {
        let (mut backend, _) = open_backend(MemDisk::new());
        let index = self.applier.applied_index() + 9;
        backend.set_consistent_index(index, 1);
        self.handle(install(&[1], index, 1));
        self.handle(Input::Installed(backend));
    }
}

#[test]
fn the_publication_of_another_process_does_not_count() {
    let mut member = Follower::start(5);
    let local_proposal = member.proposal().expect("a publication");
    // The clock may have been set back between two starts.
    for started_at in [4, 6] {
        member.apply(Follower::start(started_at).proposal().expect("a publication"));
        assert!(!member.applier.has_published());
    }
    member.apply(local_proposal);
    assert!(member.applier.has_published());
}

#[test]
fn a_publication_that_may_never_be_applied_is_proposed_again() {
    for lose in [Follower::time_out, Follower::change_leader, Follower::install_snapshot] {
        let mut member = Follower::start(5);
        assert!(member.proposal().is_some());
        assert_eq!(member.proposal(), None);
        lose(&mut member);
        assert!(!member.applier.has_published());
        let again = member.proposal().expect("another publication");
        member.apply(again);
        lose(&mut member);
        assert!(member.applier.has_published());
        assert_eq!(member.proposal(), None);
    }
}
