//! Simulates writes through a path with a delay and a bandwidth, in steps of a millisecond.

use std::collections::BTreeSet;

use super::*;

const MS: Duration = Duration::from_millis(1);
const MB: usize = 1_000_000;

/// The path from proposal to result, with admission control in front.
struct Path {
    harness: Harness,
    delay: Duration,
    bytes_per_second: usize,
    /// How long each write takes in apply.
    apply_time: Duration,
    /// How long each long range takes after that, on a thread of its own.
    scan_time: Duration,
    /// The writes on their way, and when their results come.
    results: BTreeSet<(Duration, u64)>,
    /// When the link and apply have finished what they have got.
    link_free_at: Duration,
    apply_free_at: Duration,
    scans_free_at: Duration,
    last_id: u64,
    value: Bytes,
}

impl Path {
    fn new(delay: Duration, bytes_per_second: usize) -> Self {
        let mut harness = Harness::default();
        harness.state.memory_max = 256 << 20;
        Self {
            harness,
            delay,
            bytes_per_second,
            apply_time: Duration::ZERO,
            scan_time: Duration::ZERO,
            results: BTreeSet::new(),
            link_free_at: Duration::ZERO,
            apply_free_at: Duration::ZERO,
            scans_free_at: Duration::ZERO,
            last_id: 0,
            value: vec![0; MB].into(),
        }
    }

    fn add(&mut self, connection: u32, bytes: usize, key_scope: KeyScope) -> u64 {
        self.last_id += 1;
        let call = Put { id: self.last_id, connection, data: self.value.slice(..bytes), key_scope };
        let Harness { admission, state, now } = &mut self.harness;
        admission.add(self.last_id, call, "", false, state, *now).expect("memory");
        self.last_id
    }

    /// Proposes the admitted writes, lets a millisecond pass, and returns the writes that are
    /// applied.
    fn step(&mut self) -> Vec<Put> {
        for id in self.harness.end_iteration() {
            let call = self.harness.admission.get(id).expect("it waits");
            let bytes = call.data.len();
            let sending = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
            self.link_free_at = self.link_free_at.max(self.harness.now) + sending;
            let committed = self.link_free_at + self.delay;
            self.apply_free_at = self.apply_free_at.max(committed) + self.apply_time;
            let mut done = self.apply_free_at;
            if call.key_scope == KeyScope::LongRange {
                done = self.scans_free_at.max(done) + self.scan_time;
                self.scans_free_at = done;
            }
            self.results.insert((done, id));
        }
        let Harness { admission, state, now } = &mut self.harness;
        *now += MS;
        let mut applied = Vec::new();
        while let Some(&(_, id)) = self.results.first().filter(|(at, _)| *at <= *now) {
            self.results.pop_first();
            state.apply_time += self.apply_time;
            let is_scan = admission.get(id).is_some_and(|put| put.key_scope == KeyScope::LongRange);
            let apply_time = self.apply_time + self.scan_time * u32::from(is_scan);
            applied.extend(admission.take_applied(id, |_| true, apply_time, state, *now));
        }
        applied
    }

    /// Sends writes at once, each on a connection of its own, and returns how long they take.
    fn burst(&mut self, count: u32, bytes: usize, key_scope: KeyScope) -> Duration {
        let started_at = self.harness.now;
        (1..=count).for_each(|connection| _ = self.add(connection, bytes, key_scope));
        let mut open = count as usize;
        while open > 0 {
            open -= self.step().iter().filter(|put| put.connection > 0).count();
        }
        self.harness.now - started_at
    }

    /// Connection 1 keeps `count` writes open, and connection 0 one small write, for this time.
    /// Returns the number of the former that were applied, and the longest time of a small write.
    fn saturate(
        &mut self,
        count: usize,
        bytes: usize,
        key_scope: KeyScope,
        time: Duration,
    ) -> (u32, Duration) {
        let open = self
            .harness
            .admission
            .writes
            .values()
            .filter(|write| write.call.connection == 1)
            .count();
        (open..count).for_each(|_| _ = self.add(1, bytes, key_scope));
        let end = self.harness.now + time;
        let mut small = (self.add(0, 100, KeyScope::Keys), self.harness.now);
        let mut done = 0;
        let mut longest = Duration::ZERO;
        while self.harness.now < end {
            for write in self.step() {
                if write.connection == 1 {
                    done += 1;
                    self.add(1, bytes, key_scope);
                } else if write.id == small.0 {
                    longest = longest.max(self.harness.now - small.1);
                    small = (self.add(0, 100, KeyScope::Keys), self.harness.now);
                }
            }
        }
        (done, longest.max(self.harness.now - small.1))
    }
}

#[test]
fn a_burst_of_any_kind_shares_its_round_trips() {
    for delay in [20, 100, 400, 1200].map(|ms| ms * MS) {
        for (bytes, key_scope) in
            [(100, KeyScope::Keys), (15_000, KeyScope::Keys), (100, KeyScope::ShortRange)]
        {
            // The member may have been idle, or other writes may be going on.
            for before in [Duration::ZERO, 5 * SECOND] {
                let mut path = Path::new(delay, 1000 * MB);
                path.saturate(0, 0, KeyScope::Keys, before);
                let apply_time = path.burst(1000, bytes, key_scope);
                assert!(
                    apply_time <= 2 * delay + 100 * MS,
                    "{apply_time:?}: {delay:?}, {bytes}, {key_scope:?}"
                );
            }
        }
    }
}

#[test]
fn long_ranges_of_many_connections_wait_for_apply_and_not_for_each_other() {
    let mut path = Path::new(400 * MS, 1000 * MB);
    let apply_time = path.burst(200, 100, KeyScope::LongRange);
    // They leave at the pace of the millisecond that is assumed for each, and share one delay.
    assert!(apply_time <= path.delay + 210 * MS, "{apply_time:?}");
}

#[test]
fn scans_that_run_beside_apply_always_leave_space_for_small_writes() {
    for (delay, scan) in [(MS, 250 * MS), (MS, 3 * SECOND), (100 * MS, 3 * SECOND)] {
        // The small writes begin late, when the scans alone have shaped the window.
        for quiet in [Duration::ZERO, 10 * SECOND] {
            let mut path = Path::new(delay, 1000 * MB);
            path.scan_time = scan;
            (0..5).for_each(|_| _ = path.add(1, 100, KeyScope::LongRange));
            while path.harness.now < quiet {
                path.step().iter().for_each(|_| _ = path.add(1, 100, KeyScope::LongRange));
            }
            let (done, longest) = path.saturate(5, 100, KeyScope::LongRange, 60 * SECOND);
            assert!(
                done > 10 && longest <= delay + 2 * MS,
                "{longest:?}: {delay:?}, {scan:?}, {quiet:?}"
            );
        }
    }
}

#[test]
fn the_window_follows_a_delay_that_starts_under_load() {
    for delay in [100 * MS, 400 * MS, 1200 * MS] {
        let mut path = Path::new(MS, 200 * MB);
        path.saturate(200, 50_000, KeyScope::Keys, SECOND);
        path.delay = delay;
        path.saturate(200, 50_000, KeyScope::Keys, 5 * SECOND);
        let (done, _) = path.saturate(200, 50_000, KeyScope::Keys, 60 * delay);
        assert!(done >= 200 * 60 * 8 / 10, "{done} writes in 60 delays of {delay:?}");
    }
}

#[test]
fn a_queue_on_the_way_does_not_grow_the_window_without_end() {
    for (delay, megabytes) in [(MS, 300), (MS, 50), (50 * MS, 10)] {
        let mut path = Path::new(delay, megabytes * MB);
        path.saturate(500, 100_000, KeyScope::Keys, 10 * SECOND);
        let (done, longest) = path.saturate(500, 100_000, KeyScope::Keys, 20 * SECOND);
        let min_window = delay + Duration::from_secs_f64(WINDOW as f64 / (megabytes * MB) as f64);
        assert!(longest <= 8 * min_window, "{longest:?} at {megabytes} MB/s");
        assert!(done as usize >= megabytes * 10 * 20 * 8 / 10, "{done} at {megabytes} MB/s");
    }
}

#[test]
fn the_queue_of_other_windows_is_not_taken_for_network_delay() {
    for (delay, queued, windows_max) in [(MS, 30 * MS, 1), (20 * MS, 80 * MS, 3)] {
        let mut path = Path::new(delay, 1000 * MB);
        path.saturate(500, 100_000, KeyScope::Keys, 3 * SECOND);
        path.delay = queued;
        for _ in 0..30 {
            path.saturate(500, 100_000, KeyScope::Keys, SECOND);
            assert!(path.harness.admission.window.in_flight() <= windows_max * WINDOW, "{delay:?}");
        }
    }
}

#[test]
fn a_short_stall_leaves_the_window_minimal() {
    let mut path = Path::new(MS, 300 * MB);
    path.saturate(50, MB, KeyScope::Keys, 3 * SECOND);
    path.link_free_at += 500 * MS;
    for _ in 0..200 {
        path.saturate(50, MB, KeyScope::Keys, 10 * MS);
        assert!(path.harness.admission.window.in_flight() <= WINDOW);
    }
}

#[test]
fn time_in_apply_is_no_delay() {
    let mut path = Path::new(MS, 1000 * MB);
    path.apply_time = 20 * MS;
    path.saturate(100, 100, KeyScope::LongRange, SECOND);
    let (done, longest) = path.saturate(100, 100, KeyScope::LongRange, 5 * SECOND);
    // Two slow writes are ahead of the small one, which is as slow here.
    assert!(longest <= 4 * path.apply_time && done > 100, "{longest:?}, {done}");
}

#[test]
fn ranges_that_prove_costly_are_charged_while_they_wait() {
    let mut harness = Harness::default();
    harness.put(1..=3, 2, LARGE);
    for id in 4..=1000 {
        let call = Put { id, connection: 1, data: Bytes::new(), key_scope: KeyScope::ShortRange };
        harness.admission.add(id, call, "", false, &harness.state, harness.now).expect("memory");
    }
    let first = harness.end_iteration();
    assert!(first.len() > 10 && first.len() < 100, "what the window has left");
    for id in (1..=3).chain(first) {
        harness.admission.take_applied(id, |_| true, SECOND, &harness.state, harness.now);
    }
    assert_eq!(harness.end_iteration().len(), 2);
    let shown =
        |connection| harness.admission.has_shown_long_ranges(Flow { client: 1, connection });
    assert!(shown(1) && !shown(2));
}

#[test]
fn a_stalled_member_gets_one_grown_window_and_then_minimal_ones() {
    let mut harness = Harness::default();
    harness.state.memory_max = 256 << 20;
    let mut ids = 1..;
    let mut submitted = 0;
    for second in 0..60 {
        ids.by_ref().take(10).for_each(|id| _ = harness.try_put(id, 1, LARGE));
        harness.expire_at(second);
        submitted += harness.end_iteration().len() * LARGE;
    }
    assert!(submitted > 32 << 20 && submitted <= (64 << 20) + 2 * WINDOW as usize);
}
