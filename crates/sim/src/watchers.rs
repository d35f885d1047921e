//! Simulated watchers. Each must receive all changes of its keys, once, in order, and in whole
//! revisions. Their responses and commands follow the same path as in the RPC layer, through an
//! [`Outbox`] and [`Commands`].

use std::collections::{BTreeMap, VecDeque};

use api::key_value::KeyValueRef;
use api::service::Rpc;
use bytes::Bytes;
use gate::{Decision, Need};
use mvcc::watch::{Command, Commands, Create, Kind, Options, Outbox, Response, Stats, Unsent};
use mvcc::{Event, EventKind};

use crate::counts::Counts;
use crate::observer::Change;
use crate::plan::{MS, Plan};
use crate::process::Settings;
use crate::rng::Rng;
use crate::world::{Action, World};

/// The encoded size of a response without events.
const RESPONSE_BYTES: usize = 30;

/// The options of a member's hub. If few responses may be in flight, the other limits are low, too.
pub fn hub_options(settings: &Settings, seed: u64) -> Options {
    let options = Options {
        seed,
        outstanding_max: settings.watch_outstanding,
        outstanding_per_watcher: 0,
        ..Options::default()
    };
    match settings.watch_outstanding {
        ..10 => Options { outstanding_bytes_max: 64, response_bytes_max: 200, ..options },
        10..100 => Options {
            outstanding_bytes_max: 16 << 10,
            crowded_bytes: 4 << 10,
            reserve_bytes: 8 << 10,
            response_bytes_max: 1000,
            ..options
        },
        _ => Options { reserve_bytes: 512 << 20, ..options },
    }
}

#[derive(Clone, Copy, Debug)]
struct AuthRequiredSince {
    auth_revision: u64,
    key_revision: i64,
}

/// A watch stream, with its part of the RPC layer.
#[derive(Debug)]
struct Stream {
    node: usize,
    outbox: Outbox,
    commands: Commands,
    /// The responses that were sent and not read.
    socket: VecDeque<Response>,
    unsent: Unsent,
    /// Whether a standby has accepted it without authentication.
    is_anonymous: bool,
    /// The revisions of that standby's users and keys at a moment when it has required
    /// authentication.
    auth_required_since: Option<AuthRequiredSince>,
}

impl Stream {
    fn send(&mut self, response: Response) {
        self.unsent.stream += RESPONSE_BYTES + response.bytes();
        self.socket.push_back(response);
    }
}

/// A watcher, with one stream at a time.
#[derive(Debug)]
struct Watcher {
    key: Bytes,
    range_end: Bytes,
    stream: Option<Stream>,
    /// The revision up to which it has received everything; `None` until its first watch is
    /// created.
    received_revision: Option<i64>,
    /// It reads nothing before this time.
    paused_until: u64,
    prev_kv: bool,
}

/// All watchers.
#[derive(Debug)]
pub struct Watchers {
    all: Vec<Watcher>,
    streams: BTreeMap<u64, usize>,
    next_stream: u64,
    /// Events received.
    pub events: u64,
    /// How often watchers have started in each unusual way.
    pub counts: Counts,
    rng: Rng,
}

impl Watchers {
    /// Creates the watchers of a run.
    #[must_use]
    pub fn new(plan: &Plan, mut rng: Rng) -> Self {
        let list = (0..plan.watchers)
            .map(|_| {
                let (key, range_end) =
                    *rng.pick(&[("k", "l"), ("k000", ""), ("k001", "k003"), ("a", "\0")]);
                Watcher {
                    key: Bytes::from_static(key.as_bytes()),
                    range_end: Bytes::from_static(range_end.as_bytes()),
                    stream: None,
                    received_revision: None,
                    paused_until: 0,
                    prev_kv: rng.chance(300_000),
                }
            })
            .collect();
        Self {
            all: list,
            streams: BTreeMap::new(),
            next_stream: 1,
            events: 0,
            counts: Counts::default(),
            rng,
        }
    }

    /// Ends the streams of a node whose process has died.
    pub fn handle_exit(&mut self, node: usize) {
        for watcher in &mut self.all {
            watcher.stream.take_if(|stream| stream.node == node);
        }
    }

    /// Now and then makes a watcher forget what it has received, so that it starts with the next
    /// change, at an old revision, or at one that is yet to come.
    fn maybe_reset_start_revision(&mut self, number: usize, min_revision: i64) {
        let received_revision = &mut self.all[number].received_revision;
        if received_revision.is_none() || !self.rng.chance(300_000) {
            return;
        }
        match self.rng.below(4) {
            0 => {
                *received_revision = Some(self.rng.below(min_revision as u64) as i64);
                self.counts.add("watch from a past revision");
            }
            1 => {
                *received_revision = Some(min_revision + self.rng.below(50) as i64);
                self.counts.add("watch from a future revision");
            }
            _ => *received_revision = None,
        }
    }

    /// The revision up to which every watcher has received everything.
    #[must_use]
    pub fn received_revision(&self) -> i64 {
        self.all.iter().filter_map(|watcher| watcher.received_revision).min().unwrap_or(i64::MAX)
    }
}

impl Watcher {
    fn matches_key(&self, key: &[u8]) -> bool {
        match &self.range_end[..] {
            b"" => self.key == key,
            b"\0" => &self.key[..] <= key,
            end => &self.key[..] <= key && key < end,
        }
    }
}

fn key_of(kv: &[u8]) -> &[u8] {
    KeyValueRef::decode(kv).map(|record| record.key).unwrap_or_default()
}

impl World {
    /// Lets a watcher open a stream, or serve the one that it has.
    pub fn step_watcher(&mut self, number: usize) {
        let max_delay = if self.is_idle_phase { 10_000 * MS } else { 300 * MS };
        let delay = self.watchers.rng.between(10 * MS, max_delay);
        self.after(delay, Action::Watcher(number));
        match self.watchers.all[number].stream {
            None => self.open_stream(number),
            Some(Stream { node, .. }) => {
                self.select_cluster_of(node);
                self.drive_stream(number, node);
            }
        }
    }

    fn open_stream(&mut self, number: usize) {
        self.select_random_cluster();
        let running = self.serving();
        if running.is_empty() {
            return;
        }
        let members: Vec<usize> = self.members();
        let running: Vec<usize> = running
            .into_iter()
            .filter(|node| self.faults_enabled || members.contains(node))
            .collect();
        if running.is_empty() {
            return;
        }
        if self.faults_enabled {
            let min_revision = self.clients.min_revision;
            self.watchers.maybe_reset_start_revision(number, min_revision);
        }
        let node = *self.watchers.rng.pick(&running);
        if self.check_gate(node, Need::of(Rpc::Watch, false)) != Decision::Serve {
            return;
        }
        // Other watchers count as those of root.
        let is_open =
            self.nodes[node].process.as_ref().is_some_and(|process| !process.auth.is_enabled());
        let gate = self.gate(node).filter(|gate| is_open && gate.is_learner);
        let watchers = &mut self.watchers;
        let stream = watchers.next_stream;
        watchers.next_stream += 1;
        watchers.streams.insert(stream, number);
        let watcher = &mut watchers.all[number];
        if watcher.received_revision.is_some() {
            watchers.counts.add("resumed watch");
        }
        let create = Create {
            stream,
            key: watcher.key.clone(),
            range_end: watcher.range_end.clone(),
            start_revision: watcher
                .received_revision
                .map_or(0, |received_revision| received_revision + 1),
            prev_kv: watcher.prev_kv,
            progress_notify: true,
            user: gate.is_some().then(auth::Identity::default),
            ..Create::default()
        };
        self.trace.log(self.now, || {
            format!("w{number} watches on m{node} from {}", create.start_revision)
        });
        let mut commands = Commands::default();
        commands.push(Command::Create(create));
        self.watchers.all[number].stream = Some(Stream {
            node,
            outbox: Outbox::new(stream),
            commands,
            socket: VecDeque::new(),
            unsent: Unsent::default(),
            is_anonymous: gate.is_some(),
            auth_required_since: None,
        });
        self.submit_commands(number);
    }

    fn drive_stream(&mut self, number: usize, node: usize) {
        let faults_enabled = self.faults_enabled;
        let is_on_removed_member = !faults_enabled && !self.members().contains(&node);
        let Watchers { all: list, rng, .. } = &mut self.watchers;
        if is_on_removed_member || (faults_enabled && rng.chance(10_000)) {
            return self.close_stream(number);
        }
        let watcher = &mut list[number];
        let Some(stream) = &mut watcher.stream else { return };
        if faults_enabled && rng.chance(20_000) {
            watcher.paused_until = self.now + rng.between(500 * MS, 5_000 * MS);
            // The responses here are small, so the connection has buffer space for only a few more.
            let filled = Unsent::STREAM_MAX - rng.below(500) as usize;
            stream.unsent.stream = stream.unsent.stream.max(filled);
        }
        if rng.chance(100_000) || !faults_enabled {
            stream.commands.push(Command::Progress { stream: stream.outbox.stream() });
        }
        self.serve_stream(number);
        if let Some(stream) = &mut self.watchers.all[number].stream {
            stream.commands.tick();
        }
        self.submit_commands(number);
    }

    /// Closes the streams of a node, as a member does when it is fenced.
    pub(crate) fn close_streams(&mut self, node: usize) {
        for number in 0..self.watchers.all.len() {
            if self.watchers.all[number].stream.as_ref().is_some_and(|stream| stream.node == node) {
                self.close_stream(number);
            }
        }
    }

    fn close_stream(&mut self, number: usize) {
        let Some(stream) = self.watchers.all[number].stream.take() else { return };
        if let Some(process) = &mut self.nodes[stream.node].process {
            process.watch(Command::Close { stream: stream.outbox.stream() });
        }
        self.schedule(stream.node);
    }

    /// Passes the commands of a stream to the hub if they are due. Now and then the hub's queue is
    /// full.
    fn submit_commands(&mut self, number: usize) {
        let Watchers { all: list, rng, .. } = &mut self.watchers;
        let Some(stream) = list[number].stream.as_mut().filter(|stream| stream.commands.is_due())
        else {
            return;
        };
        let node = stream.node;
        let Some(process) = &mut self.nodes[node].process else { return };
        let is_full = self.faults_enabled && rng.chance(20_000);
        stream.commands.hand_over(|batch| {
            if is_full {
                return Some(batch);
            }
            batch.into_iter().for_each(|command| process.watch(command));
            None
        });
        self.schedule(node);
    }

    /// Lets a watcher read unless it pauses, sends what fits, and acknowledges it.
    fn serve_stream(&mut self, number: usize) {
        let is_paused = self.faults_enabled && self.now < self.watchers.all[number].paused_until;
        while let Some(stream) = &mut self.watchers.all[number].stream {
            if !is_paused {
                stream.unsent = Unsent::default();
            }
            if !is_paused && let Some(response) = stream.socket.pop_front() {
                self.read_response(number, response);
            } else if let Some(response) = stream.outbox.pop(stream.unsent) {
                stream.send(response);
            } else {
                stream.outbox.acknowledge(stream.unsent, &mut stream.commands);
                return;
            }
        }
    }

    /// Takes a response of a hub.
    pub fn handle_watch_response(&mut self, node: usize, response: Response) {
        let Some(number) = self.watchers.streams.get(&response.stream).copied() else { return };
        let Some(stream) = &mut self.watchers.all[number].stream else { return };
        if stream.node != node || stream.outbox.stream() != response.stream {
            return;
        }
        if let Some(process) = &self.nodes[node].process
            && stream.is_anonymous
            && process.auth.is_enabled()
        {
            let auth_revision = process.auth.revision();
            let since = match stream.auth_required_since {
                Some(previous) if previous.auth_revision == auth_revision => previous.key_revision,
                _ => process.reader.current_revision(),
            };
            stream.auth_required_since =
                Some(AuthRequiredSince { auth_revision, key_revision: since });
            if response.revision > since && matches!(response.kind, Kind::Events { .. }) {
                self.observer.violation(format!("m{node} serves w{number} without a login"));
            }
        }
        if stream.outbox.offer(&response, stream.unsent) {
            stream.send(response);
        }
        self.serve_stream(number);
        self.submit_commands(number);
    }

    /// Whether the hubs of all members hold nothing but the open streams.
    pub fn are_watch_budgets_released(&self) -> bool {
        self.members().into_iter().all(|node| {
            let Some(process) = &self.nodes[node].process else { return true };
            let streams = self.watchers.all.iter().filter_map(|watcher| watcher.stream.as_ref());
            let streams = streams.filter(|stream| stream.node == node).count();
            let idle = Stats { streams, watchers: streams, ..Stats::default() };
            process.hub.stats() == idle && process.hub.borrowed_bytes() == 0
        })
    }

    /// Checks a response that a watcher reads.
    fn read_response(&mut self, number: usize, response: Response) {
        let bytes = response.bytes();
        let watcher = &mut self.watchers.all[number];
        match response.kind {
            Kind::Created => {
                watcher.received_revision.get_or_insert(response.revision);
            }
            Kind::Progress => self.handle_events(number, &[], response.revision),
            Kind::Events { events, .. } => {
                self.watchers.events += events.len() as u64;
                let revision =
                    |event: &Event| KeyValueRef::decode(&event.kv).ok().map(|kv| kv.mod_revision);
                let last = events.last().and_then(revision);
                if last.is_none() {
                    return self.observer.violation(format!(
                        "w{number} receives a response without a valid last event"
                    ));
                }
                let max = hub_options(&self.plan.settings, 0).response_bytes_max;
                if bytes > max && events.first().and_then(revision) != last {
                    self.observer.violation(format!(
                        "w{number} receives {bytes} bytes of several revisions"
                    ));
                }
                self.handle_events(number, &events, response.revision);
            }
            Kind::Compacted { compact_revision } => {
                let received_revision = watcher.received_revision.unwrap_or_default();
                if received_revision + 1 >= compact_revision {
                    self.observer.violation(format!(
                        "w{number} is canceled for the compaction to {compact_revision}, but has received up to {received_revision}"
                    ));
                }
                let watcher = &mut self.watchers.all[number];
                watcher.received_revision = Some(received_revision.max(compact_revision - 1));
                self.close_stream(number);
            }
            Kind::Denied(_)
                if watcher.stream.as_ref().is_some_and(|stream| stream.is_anonymous) =>
            {
                self.close_stream(number);
            }
            Kind::Canceled | Kind::Refused(_) | Kind::Denied(_) | Kind::Corrupted => {
                self.observer.violation(format!("w{number} is canceled for no reason"));
            }
        }
    }

    /// Checks events for a watcher, which has then received everything up to `revision`.
    fn handle_events(&mut self, number: usize, events: &[Event], revision: i64) {
        let watcher = &self.watchers.all[number];
        let Some(received_revision) = watcher.received_revision else {
            return self
                .observer
                .violation(format!("w{number} receives events before it was created"));
        };
        if events.is_empty() && revision <= received_revision {
            return;
        }
        let expected: Vec<&Change> = self
            .observer
            .changes(received_revision + 1, revision)
            .filter(|(at, _)| *at > received_revision && *at <= revision)
            .flat_map(|(_, changes)| changes)
            .filter(|(_, kv)| watcher.matches_key(key_of(kv)))
            .collect();
        let same = expected.len() == events.len()
            && expected
                .iter()
                .zip(events)
                .all(|((kind, kv), event)| *kind == event.kind && *kv == event.kv);
        if !same {
            let name = |kind: EventKind, kv: &[u8]| {
                let record = KeyValueRef::decode(kv).unwrap_or_default();
                let key = String::from_utf8_lossy(record.key).into_owned();
                format!("{kind:?} {key}@{}", record.mod_revision)
            };
            let expected_names: Vec<String> =
                expected.iter().map(|(kind, kv)| name(*kind, kv)).collect();
            let actual_names: Vec<String> =
                events.iter().map(|event| name(event.kind, &event.kv)).collect();
            return self.observer.violation(format!(
                "w{number}, which has received up to {received_revision}, receives {actual_names:?} up to {revision}, not {expected_names:?}"
            ));
        }
        self.check_prev_kvs(number, events);
        self.watchers.all[number].received_revision = Some(revision);
    }

    /// Checks that the previous key-value pairs in events are what the keys held. They may be
    /// missing after a compaction.
    fn check_prev_kvs(&mut self, number: usize, events: &[Event]) {
        if !self.watchers.all[number].prev_kv {
            return;
        }
        for event in events {
            let Ok(record) = KeyValueRef::decode(&event.kv) else { continue };
            let Some(previous) = &event.prev_kv else { continue };
            let previous = KeyValueRef::decode(previous).unwrap_or_default();
            let before = self.observer.value_at(record.key, record.mod_revision - 1);
            if before.map(|(value, at)| (&value[..], at))
                != Some((previous.value, previous.mod_revision))
            {
                let revision = record.mod_revision;
                self.observer
                    .violation(format!("w{number} receives a wrong previous row at {revision}"));
            }
        }
    }
}
