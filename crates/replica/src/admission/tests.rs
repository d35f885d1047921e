mod distance;

use std::cell::Cell;
use std::rc::Rc;

use super::*;

const SECOND: Duration = Duration::from_secs(1);
/// Three writes of this size fill the window.
const LARGE: usize = 695_000;

#[derive(Debug)]
struct Put {
    id: u64,
    connection: u32,
    data: Bytes,
    key_scope: KeyScope,
}

#[derive(Debug)]
struct Memory(Rc<Cell<usize>>, usize);

impl Drop for Memory {
    fn drop(&mut self) {
        self.0.set(self.0.get() - self.1);
    }
}

impl Call for Put {
    type Key = u64;
    type Time = Duration;
    type Memory = Memory;

    fn key(&self) -> u64 {
        self.id
    }

    fn flow(&self) -> Flow {
        Flow { client: 1, connection: self.connection }
    }

    fn deadline(&self) -> Option<Duration> {
        None
    }

    fn data(&self) -> &Bytes {
        &self.data
    }

    fn key_scope(&self) -> KeyScope {
        self.key_scope
    }
}

struct State {
    is_leaderless: bool,
    apply_time: Duration,
    memory_max: usize,
    used: Rc<Cell<usize>>,
}

impl Default for State {
    /// A member whose memory limit keeps the window at its minimum.
    fn default() -> Self {
        let memory_max = 4 * WINDOW as usize;
        Self { is_leaderless: false, apply_time: Duration::ZERO, memory_max, used: Rc::default() }
    }
}

impl Member for State {
    type Memory = Memory;

    fn has_leader(&self) -> bool {
        !self.is_leaderless
    }

    fn unapplied(&self) -> u64 {
        0
    }

    fn apply_time(&self) -> Duration {
        self.apply_time
    }

    fn unwritten_bytes(&self) -> u64 {
        0
    }

    fn memory_max(&self) -> usize {
        self.memory_max
    }

    fn reserve(&self, bytes: usize, max: usize) -> Option<Memory> {
        let used = Some(self.used.get() + bytes).filter(|used| *used <= max)?;
        self.used.set(used);
        Some(Memory(Rc::clone(&self.used), bytes))
    }

    fn request_timeout(&self) -> Duration {
        20 * SECOND
    }
}

#[derive(Default)]
struct Harness {
    admission: Admission<Put>,
    state: State,
    now: Duration,
}

impl Harness {
    fn try_put(&mut self, id: u64, connection: u32, bytes: usize) -> Result<(), Error> {
        let call = Put { id, connection, data: vec![0; bytes].into(), key_scope: KeyScope::Keys };
        self.admission.add(id, call, "", false, &self.state, self.now)
    }

    /// Adds writes, and ends the event loop iteration.
    fn put(&mut self, ids: impl Iterator<Item = u64>, connection: u32, bytes: usize) -> Vec<u64> {
        ids.for_each(|id| self.try_put(id, connection, bytes).expect("memory"));
        self.end_iteration()
    }

    /// The IDs that are proposed.
    fn end_iteration(&mut self) -> Vec<u64> {
        let changes = self.admission.admit_waiting(&self.state, self.now);
        let batch = self.admission.take_batch(&self.state, self.now);
        changes
            .iter()
            .map(|proposal| proposal.change.id)
            .chain(batch.iter().map(|proposal| proposal.id))
            .collect()
    }

    fn mark_in_doubt(&mut self, ids: impl Iterator<Item = u64>) -> Vec<u64> {
        ids.for_each(|id| assert!(self.admission.on_doubt(id, true).is_none()));
        self.end_iteration()
    }

    fn expire_at(&mut self, seconds: u32) -> Vec<(u64, Stage)> {
        self.now = seconds * SECOND;
        let ended = self.admission.expire(&self.state, self.now, |_| false);
        ended.iter().map(|write| (write.id, write.stage)).collect()
    }

    fn assert_all_is_back(&self) {
        assert!(self.admission.is_empty() && self.admission.is_unused(), "{:?}", self.admission);
        assert_eq!(self.state.used.get(), 0);
    }
}

#[test]
fn writes_in_doubt_make_space_and_still_get_their_results() {
    for connection in [1, 2] {
        let mut harness = Harness::default();
        assert_eq!(harness.put(1..=3, 1, LARGE), [1, 2, 3]);
        assert_eq!(harness.put(4..=4, connection, 16_000), [0; 0]);
        assert_eq!(harness.mark_in_doubt(1..=3), [4], "none is repeated");
        assert_eq!(harness.mark_in_doubt(1..=3), [0; 0]);
        assert!((1..=4).all(|id| harness.admission.take(id).is_some()));
        harness.assert_all_is_back();
    }
}

#[test]
fn a_connection_with_much_in_doubt_holds_up_only_itself() {
    let mut harness = Harness::default();
    assert_eq!(harness.put(1..=6, 1, LARGE), [1, 2, 3]);
    assert_eq!(harness.mark_in_doubt(1..=3), [4, 5, 6]);
    assert_eq!(harness.mark_in_doubt(4..=6), [0; 0]);
    assert_eq!(harness.put(7..=8, 1, 10), [0; 0]);
    assert_eq!(harness.put(9..=11, 2, LARGE), [9, 10, 11]);
    assert_eq!(harness.put(12..=12, 1, 10), [0; 0]);
    for (id, admitted) in [(1, &[][..]), (2, &[]), (3, &[7, 8, 12])] {
        harness.admission.take(id);
        assert_eq!(harness.end_iteration(), admitted);
    }
    assert_eq!(harness.expire_at(20).len(), 9);
    harness.assert_all_is_back();
}

#[test]
fn a_cancelled_write_counts_until_it_is_in_doubt() {
    let mut harness = Harness::default();
    assert_eq!(harness.put(1..=5, 1, LARGE), [1, 2, 3]);
    let stage = |ended: Option<Ended<Put>>| ended.map(|write| write.stage);
    assert_eq!(stage(harness.admission.withdraw(4)), Some(Stage::Unsent));
    assert_eq!(stage(harness.admission.withdraw(1)), None);
    assert_eq!(harness.end_iteration(), [0; 0]);
    assert_eq!(stage(harness.admission.on_doubt(1, false)), Some(Stage::Sent));
    assert_eq!(harness.mark_in_doubt(2..=3), [5]);
    for id in [2, 3] {
        assert_eq!(stage(harness.admission.withdraw(id)), Some(Stage::Sent));
    }
    harness.admission.take(5);
    harness.assert_all_is_back();
}

#[test]
fn a_lost_write_is_repeated_only_while_its_client_waits() {
    let mut harness = Harness::default();
    harness.put(1..=2, 1, LARGE);
    assert!(harness.admission.on_lost(1, false, harness.now).is_some());
    assert!(harness.admission.on_lost(2, true, harness.now).is_none());
    assert_eq!(harness.end_iteration(), [2]);
    assert_eq!(harness.expire_at(20), [(2, Stage::Sent)]);
    harness.assert_all_is_back();
}

#[test]
fn a_write_has_the_request_timeout_in_the_queue_and_again_for_its_result() {
    let mut harness = Harness::default();
    assert_eq!(harness.put(1..=5, 1, LARGE), [1, 2, 3]);
    assert_eq!(harness.expire_at(19), []);
    harness.admission.take(1);
    assert_eq!(harness.end_iteration(), [4]);
    assert_eq!(
        harness.expire_at(20),
        [(2, Stage::Sent), (3, Stage::Sent), (5, Stage::QueueTimeout)]
    );
    assert_eq!(harness.expire_at(38), []);
    assert_eq!(harness.expire_at(39), [(4, Stage::Sent)]);
    harness.assert_all_is_back();
}

#[test]
fn only_memory_limits_the_writes_that_wait_for_a_leader() {
    let mut harness = Harness::default();
    harness.state.is_leaderless = true;
    let count = (1..).take_while(|id| harness.try_put(*id, 1, 0).is_ok()).count();
    assert_eq!(count, harness.state.memory_max() / RPC_BYTES);
    assert_eq!(harness.end_iteration(), [0; 0]);
    assert!(harness.admission.waits_for_leader());
    harness.state.is_leaderless = false;
    assert!(harness.end_iteration().into_iter().eq(1..=WINDOW / 512), "they go through the window");
    harness.state.is_leaderless = true;
    let unsent = harness.expire_at(20).into_iter().filter(|(_, stage)| *stage == Stage::Unsent);
    assert_eq!(unsent.count(), count - WINDOW as usize / 512);
    harness.assert_all_is_back();
}

#[test]
fn a_change_of_the_members_waits_for_a_leader_unless_it_is_a_promotion() {
    let mut harness = Harness::default();
    harness.state.is_leaderless = true;
    for id in 1..=3 {
        let proposal =
            ConfProposal { needs_ready_learner: id == 1, ..ConfProposal::promotion(9, id) };
        let call = Put { id, connection: 1, data: Bytes::new(), key_scope: KeyScope::Keys };
        harness.admission.add_change(proposal, call).expect("room");
    }
    assert_eq!(harness.end_iteration(), [1]);
    assert_eq!(harness.expire_at(100), [(1, Stage::Sent)]);
    assert!(harness.admission.withdraw(2).is_some());
    harness.state.is_leaderless = false;
    assert_eq!(harness.end_iteration(), [3]);
    assert_eq!(harness.expire_at(120), [(3, Stage::Sent)]);
    harness.assert_all_is_back();
}
