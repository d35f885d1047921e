//! The requests of a Kubernetes cluster with their times. They depend only on its size, the
//! duration and a seed.

use std::time::Duration;

use crate::model::Model;
use crate::resource::{OTHERS, Object, Resource};

/// A run has this many periods. Each stands for five minutes of a real cluster, and has one burst
/// and one compaction.
pub const PERIODS: u32 = 4;

/// For each node: the seconds between updates of its Lease object, status reports, and
/// consistent lists.
const HEARTBEAT_SECONDS: f64 = 10.0;
const STATUS_SECONDS: f64 = 300.0;
const LIST_SECONDS: f64 = 1000.0;
/// The mean time between two checks of a cache in a real API server.
const CHECK_SECONDS: f64 = 375.0;
/// The writes that come with the replacement of a pod.
const POD_WRITES: u64 = 8;
const EVENTS: u64 = 5;
const OTHER_WRITES: u64 = 3;
const GETS_PER_WRITE: f64 = 0.8;
const CONFLICTS_PER_UPDATE: f64 = 0.01;
/// The part of a period in which pods are replaced at twice the mean rate.
const BURST: f64 = 0.1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Create,
    Update,
    /// An update whose first attempt names an outdated revision.
    ConflictingUpdate,
    Delete,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Write(Object, Change),
    Get(Object),
    ConsistentList(Resource),
    PagedList(Resource),
    CountEvents,
    Compact,
}

/// An action, and the API server that performs it.
pub type Request = (usize, Action);

struct Planner {
    model: Model,
    random: fastrand::Rng,
    seconds: f64,
    requests: Vec<(Duration, Request)>,
}

/// All requests of a run, in the order of their times.
pub fn schedule(model: Model, duration: Duration, seed: u64) -> Vec<(Duration, Request)> {
    let random = fastrand::Rng::with_seed(seed);
    let mut planner =
        Planner { model, random, seconds: duration.as_secs_f64(), requests: Vec::new() };
    planner.heartbeats();
    planner.replacements();
    planner.lists_and_compactions();
    planner.requests.sort_by_key(|(time, _)| *time);
    planner.requests
}

/// The requests of one round of an endless run, in which each round continues with the pods and
/// events of the one before. The names of pods come back after a while, so that failed deletions do
/// not add up.
pub fn schedule_round(
    model: Model,
    duration: Duration,
    seed: u64,
    round: u64,
) -> Vec<(Duration, Request)> {
    let per_round = (model.replaced_pods_per_second * duration.as_secs_f64()).ceil() as u64;
    let replaced = round * per_round;
    let pod_names = 2 * model.stored(Resource::Pods);
    let mut requests = schedule(model, duration, seed.wrapping_add(round));
    for (_, (_, action)) in &mut requests {
        let (Action::Write(object, _) | Action::Get(object)) = action else { continue };
        match object.resource {
            Resource::Pods => object.number = (object.number + replaced) % pod_names,
            Resource::Events => object.number += replaced * EVENTS,
            _ => {}
        }
    }
    requests
}

impl Planner {
    fn heartbeats(&mut self) {
        let model = self.model;
        for (resource, interval) in
            [(Resource::Leases, HEARTBEAT_SECONDS), (Resource::Nodes, STATUS_SECONDS)]
        {
            for (number, time) in self.spread(model.nodes as f64 / interval) {
                self.write(time, resource.object(number % model.stored(resource)), Change::Update);
            }
        }
    }

    /// Pods are numbered by age, and the oldest is replaced. Many are on their way at once, each
    /// with a second between its writes: creation, binding and three statuses; later the mark of
    /// deletion, a status and the deletion.
    fn replacements(&mut self) {
        let model = self.model;
        let rate = model.replaced_pods_per_second;
        let per_second = rate.ceil() as u64;
        for (number, time) in self.spread(rate * POD_WRITES as f64) {
            let oldest = number / POD_WRITES;
            let newest = oldest + model.stored(Resource::Pods);
            let (pod, change) = match number % POD_WRITES {
                0 => (newest, Change::Create),
                step @ 1..=4 => (newest - step * per_second, Change::Update),
                step @ 5..=6 => (oldest + (7 - step) * per_second, Change::Update),
                _ => (oldest, Change::Delete),
            };
            self.write(self.in_bursts(time), Resource::Pods.object(pod), change);
        }
        for (number, time) in self.spread(rate * EVENTS as f64) {
            let event = Resource::Events.object(model.stored(Resource::Events) + number);
            self.write(self.in_bursts(time), event, Change::Create);
        }
        for (_, time) in self.spread(rate * OTHER_WRITES as f64) {
            let resource = Resource::Other(self.random.u64(..OTHERS));
            let object = resource.object(self.random.u64(..model.stored(resource)));
            self.write(self.in_bursts(time), object, Change::Update);
        }
    }

    fn lists_and_compactions(&mut self) {
        let model = self.model;
        let cached: Vec<_> = Resource::all().filter(|resource| resource.is_cached()).collect();
        for (_, time) in self.spread(model.nodes as f64 / LIST_SECONDS) {
            let resource = cached[self.random.usize(..cached.len())];
            self.add(time, Action::ConsistentList(resource));
        }
        // The API servers check their caches in turn: once in the run, or at the real interval.
        let interval = if model.is_full { CHECK_SECONDS } else { self.seconds };
        let servers = model.api_servers();
        let checks = (0..servers).flat_map(|server| cached.iter().map(move |kind| (server, *kind)));
        let gap = interval / (servers * cached.len()) as f64;
        let count = (self.seconds / gap).round() as usize;
        for (number, (server, resource)) in checks.cycle().take(count).enumerate() {
            let time = Duration::from_secs_f64(number as f64 * gap);
            self.requests.push((time, (server, Action::PagedList(resource))));
        }
        for period in 0..PERIODS {
            let start = f64::from(period) * self.period();
            self.add(start + 0.25 * self.period(), Action::CountEvents);
            self.add(start + 0.5 * self.period(), Action::Compact);
        }
    }

    /// Numbered times at this rate. Each lies at a random place in its own slot, so different
    /// series are not in step.
    fn spread(&mut self, rate: f64) -> Vec<(u64, f64)> {
        let count = (rate * self.seconds).round() as u64;
        let slot = self.seconds / count as f64;
        (0..count).map(|number| (number, (number as f64 + self.random.f64()) * slot)).collect()
    }

    fn period(&self) -> f64 {
        self.seconds / f64::from(PERIODS)
    }

    /// Moves evenly spread times so that each period ends with a burst. Their order and their mean
    /// rate stay.
    fn in_bursts(&self, time: f64) -> f64 {
        let periods = time / self.period();
        let rest = 1.0 - periods.fract();
        let rest = match rest < 2.0 * BURST {
            true => rest / 2.0,
            false => BURST + (rest - 2.0 * BURST) * (1.0 - BURST) / (1.0 - 2.0 * BURST),
        };
        (periods.floor() + 1.0 - rest) * self.period()
    }

    /// Adds a write, and mostly a get of its object in the second before.
    fn write(&mut self, time: f64, object: Object, change: Change) {
        let conflicts = change == Change::Update && self.random.f64() < CONFLICTS_PER_UPDATE;
        let change = if conflicts { Change::ConflictingUpdate } else { change };
        self.add(time, Action::Write(object, change));
        if self.random.f64() < GETS_PER_WRITE {
            let earlier = (time - self.random.f64()).rem_euclid(self.seconds);
            self.add(earlier, Action::Get(object));
        }
    }

    fn add(&mut self, time: f64, action: Action) {
        let server = self.random.usize(..self.model.api_servers());
        self.requests.push((Duration::from_secs_f64(time), (server, action)));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const DURATION: Duration = Duration::from_secs(45);

    fn writes(nodes: u64) -> impl Iterator<Item = (Duration, Object, Change)> {
        schedule(Model::small(nodes), DURATION, 1).into_iter().filter_map(|(time, (_, action))| {
            match action {
                Action::Write(object, change) => Some((time, object, change)),
                _ => None,
            }
        })
    }

    #[test]
    fn the_seed_decides_and_the_times_ascend_within_the_run() {
        let requests = schedule(Model::small(100), DURATION, 1);
        assert_eq!(requests, schedule(Model::small(100), DURATION, 1));
        assert_ne!(requests, schedule(Model::small(100), DURATION, 2));
        assert!(requests.is_sorted_by_key(|(time, _)| *time));
        assert!(requests.iter().all(|(time, _)| *time <= DURATION));
    }

    #[test]
    fn the_rates_are_those_of_the_model() {
        let all: Vec<_> = writes(3000).collect();
        let rate = |resource| all.iter().filter(|it| it.1.resource == resource).count() / 45;
        let named = [Resource::Leases, Resource::Nodes, Resource::Pods, Resource::Events];
        assert_eq!(named.map(rate), [300, 10, 120, 75]);
        assert_eq!(all.len(), 550 * 45);
        let bytes = |it: &(_, Object, _)| Model::small(3000).value_bytes(it.1.resource);
        let puts = all.iter().filter(|it| it.2 != Change::Delete);
        assert_eq!(puts.map(bytes).sum::<usize>(), 69_750_000);
        let conflicts = all.iter().filter(|it| it.2 == Change::ConflictingUpdate).count();
        assert!((150..250).contains(&conflicts), "{conflicts}");
        let requests = schedule(Model::small(3000), DURATION, 1);
        let gets = requests.iter().filter(|(_, (_, it))| matches!(it, Action::Get(_))).count();
        assert!((430..450).contains(&(gets / 45)), "{gets}");
    }

    #[test]
    fn the_largest_cluster_writes_at_its_rate_however_little_it_stores() {
        let full = Model::full(100_000);
        for model in [full, full.storing_at_most(300_000_000)] {
            let mut sizes = Vec::new();
            for (_, (_, action)) in schedule(model, Duration::from_secs(3), 1) {
                let Action::Write(object, change) = action else { continue };
                let is_put = change != Change::Delete;
                sizes.push(usize::from(is_put) * model.value_bytes(object.resource));
            }
            assert_eq!(sizes.len() / 3, 18_333);
            assert_eq!(sizes.iter().sum::<usize>() / 3_000_000, 63);
        }
    }

    #[test]
    fn a_burst_has_twice_the_mean_rate() {
        let in_burst = |(time, object, _): &(Duration, Object, Change)| {
            object.resource == Resource::Pods && time.as_secs() == 44
        };
        let count = writes(3000).filter(in_burst).count();
        assert!((239..=241).contains(&count), "{count}");
    }

    #[test]
    fn rounds_continue_with_the_pods_of_the_round_before() {
        let mut pods: BTreeSet<_> = (0..100).collect();
        for (_, (_, action)) in (0..10)
            .flat_map(|round| schedule_round(Model::small(100), Duration::from_secs(60), 1, round))
        {
            let Action::Write(Object { resource: Resource::Pods, number }, change) = action else {
                continue;
            };
            assert_eq!(pods.insert(number), change == Change::Create, "{change:?} of {number}");
            if change == Change::Delete {
                pods.remove(&number);
            }
        }
        assert_eq!(pods, (100..200).collect());
    }

    #[test]
    fn only_objects_that_exist_are_updated_or_deleted() {
        for nodes in [100, 1234] {
            let stored = |it: Resource| {
                (0..Model::small(nodes).stored(it)).map(move |number| it.object(number))
            };
            let mut existing: BTreeSet<_> = Resource::all().flat_map(stored).collect();
            for (_, object, change) in writes(nodes) {
                let is_possible = match change {
                    Change::Create => existing.insert(object),
                    Change::Update | Change::ConflictingUpdate => existing.contains(&object),
                    Change::Delete => existing.remove(&object),
                };
                assert!(is_possible, "{change:?} of {object:?}");
            }
        }
    }
}
