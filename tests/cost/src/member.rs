//! A member whose stages take turns on one thread, with a disk in memory, so that it does the same
//! work in every run.

use std::future::poll_fn;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::sync_channel;
use std::task::Poll;
use std::time::Duration;

use apply::{Applier, Input, Output};
use backend::{Backend, Committer};
use cluster::{Cluster, InitialCluster};
use datadir::{Boot, LogWriter, Persist};
use mvcc::quota::Rules;
use platform::MemDisk;
use replica::{Effect, Event, Replica};
use rpc::{
    Activity, ConnectionPermit, Inbox, Limits, Link, Metrics, Port, Reactor, ReactorMessage,
    RequestIds, SERVER_REACTOR, Socket, State,
};
use tokio::sync::mpsc::{Receiver, channel};
use wal::Wal;
use wal::snap::Snapshotter;

use crate::stage::{Runner, Stage, uncounted};

const MEM_DISK_IS_INFALLIBLE: &str = "a disk in memory does not fail";
/// How far the clock of apply advances in an iteration. It decides how many rows a commit has.
const TIME_STEP: Duration = Duration::from_millis(1);
/// A loop that takes more steps would never end.
const STEPS_MAX: u32 = 1_000_000;

pub(crate) struct Member {
    client_io: Pin<Box<dyn Future<Output = ()>>>,
    inbox: Arc<Inbox>,
    requests: Receiver<Event>,
    machine: Machine,
}

/// The stages after client I/O, and the queues between them.
struct Machine {
    id: u64,
    replica: Replica,
    log: LogWriter<MemDisk>,
    applier: Applier,
    committer: Committer<MemDisk>,
    events: Vec<Event>,
    effects: Vec<Effect>,
    writes: Vec<Persist>,
    inputs: Vec<Input>,
    output: Output,
    now: Duration,
}

impl Member {
    /// Starts a cluster of one member, which serves `socket`.
    pub(crate) fn start(socket: UnixStream, prefix_quotas: Rules) -> Self {
        let mut machine = Machine::new(prefix_quotas);
        let inbox = Arc::new(Inbox::new());
        machine.run(&inbox, uncounted);
        let state = State::new(1, machine.id, "3.7.5");
        state.leader.store(machine.id, Ordering::Relaxed);
        *state.cluster_version.write() = Some("3.7.0".to_owned());
        let (consensus, requests) = channel(16);
        // Sampling and the warnings about slow requests depend on the time.
        let never = Duration::from_secs(3600);
        let limits = Limits {
            enable_hot_spots: false,
            warning_apply_duration: never,
            warning_unary_request_duration: never,
            ..Limits::default()
        };
        let link = Link {
            consensus,
            consensus_task: rpc::SharedTask::default(),
            // Puts and ranges do not use these three queues.
            apply: sync_channel(1).0,
            watch: Arc::new(sync_channel(1).0),
            leader: channel(1).0,
            reader: machine.applier.reader(),
            leases: machine.applier.leases(),
            state: Arc::new(state),
            limits: Arc::new(limits),
            metrics: Arc::new(Metrics::new()),
            tracer: None,
            activity: Arc::new(Activity::new(None)),
        };
        let permit = ConnectionPermit::default();
        inbox.push(ReactorMessage::Socket(Socket::Unix(socket), permit, Port::Client));
        let reactor = Reactor::new(link, RequestIds::new(machine.id, 0), Arc::clone(&inbox));
        Self { client_io: Box::pin(reactor.serve()), inbox, requests, machine }
    }

    /// Runs one iteration of client I/O, and then the other stages until they have nothing to do.
    pub(crate) async fn run_iteration(&mut self, runner: Runner) {
        // The runtime notices here that the socket is readable.
        tokio::task::yield_now().await;
        poll_fn(|cx| {
            runner(Stage::ClientIo, &mut || {
                assert!(self.client_io.as_mut().poll(cx).is_pending(), "the front door runs");
            });
            Poll::Ready(())
        })
        .await;
        self.machine.events.extend(std::iter::from_fn(|| self.requests.try_recv().ok()));
        if !self.machine.events.is_empty() {
            self.machine.run(&self.inbox, runner);
        }
    }
}

impl Machine {
    fn new(prefix_quotas: Rules) -> Self {
        let disk = MemDisk::new();
        let initial = InitialCluster::parse("m=http://m:2380").expect("a URL");
        let initial_members = Cluster::bootstrap(&initial, "cost").expect("a member");
        let member = initial_members.members().next().expect("a member");
        let id = member.id;
        let cluster_id = initial_members.id();
        let boot = Boot::New(vec![raft::Peer { id, context: member.to_json().into() }]);

        let metadata = wal::Metadata { node_id: id, cluster_id };
        let options = wal::Options { segment_bytes: 4 << 20, ..wal::Options::default() };
        let log = Wal::create(disk.clone(), Path::new("/wal"), &metadata, options)
            .expect(MEM_DISK_IS_INFALLIBLE);
        let log = LogWriter { log, snapshotter: Snapshotter::new(disk.clone(), Path::new("/")) };

        let options = backend::Options {
            map_bytes: 64 << 20,
            alloc_bytes: 64 << 10,
            ..backend::Options::default()
        };
        let (mut backend, mut committer) =
            Backend::open(disk, Path::new("/db"), options).expect(MEM_DISK_IS_INFALLIBLE);
        committer.add_checksums(&mut backend, |_| ()).expect(MEM_DISK_IS_INFALLIBLE);
        let mut cluster = Cluster::from_members(cluster_id, []);
        cluster.set_ids(id, cluster_id);
        let first_request_id = RequestIds::new(0, SERVER_REACTOR).next_id();
        let settings = apply::Settings { prefix_quotas, ..Default::default() };
        let options =
            apply::Options { member_id: id, settings, first_request_id, ..Default::default() };
        let voters = raft::ConfState::default();
        let now = Duration::ZERO;
        let (mut applier, _) = Applier::restore(backend, options, cluster, voters, 0, now)
            .expect(MEM_DISK_IS_INFALLIBLE);
        let mut steps = 0..STEPS_MAX;
        while applier.reader().quotas().is_some_and(|report| report.is_counting) {
            steps.next().expect("the count for the quotas ends");
            applier.tick(now, &mut Output::default());
        }

        let options = replica::Options {
            id,
            tick: Duration::from_millis(100),
            leader_priority: 0,
            hands_over_when_slow: true,
            election_ticks: 10,
            pre_vote: true,
            change_ticks: 70,
            catchup_entries: 5000,
            cache_bytes: 4 << 20,
            log_bytes: Some(64 << 20),
            inflight_messages_max: replica::INFLIGHT_MESSAGES_MAX,
            leases: applier.leases(),
            lease_checkpoint: false,
            seed: 1,
            log_level: None,
        };
        let replica = Replica::new(options, boot).expect("a new cluster");

        let (events, effects, writes, inputs, output) = Default::default();
        Self { id, replica, log, applier, committer, events, effects, writes, inputs, output, now }
    }

    fn run(&mut self, inbox: &Inbox, runner: Runner) {
        self.now += TIME_STEP;
        for _ in 0..STEPS_MAX {
            runner(Stage::Consensus, &mut || self.step_consensus(inbox));
            if !self.writes.is_empty() {
                runner(Stage::Log, &mut || self.write());
            }
            if !self.inputs.is_empty() {
                runner(Stage::Apply, &mut || self.apply(inbox));
            }
            if self.events.is_empty() {
                return;
            }
        }
        panic!("the stages never run out of work");
    }

    fn step_consensus(&mut self, inbox: &Inbox) {
        for event in self.events.drain(..) {
            self.replica.handle(event, &mut self.effects);
        }
        self.replica.flush(&mut self.effects);
        self.replica.keep_leases(self.now, &mut self.effects);
        for effect in self.effects.drain(..) {
            match effect {
                Effect::Persist(persist) => self.writes.push(persist),
                Effect::Apply(entries) => self.inputs.push(Input::Entries(entries)),
                Effect::ReadReady(ids) => {
                    ids.into_iter().for_each(|id| {
                        inbox.push(ReactorMessage::ReadReady { id, result: Ok(()) })
                    });
                }
                Effect::LeaderChanged { .. } => {}
                other => unreachable!("a single member has no use for {other:?}"),
            }
        }
    }

    fn write(&mut self) {
        for persist in self.writes.drain(..) {
            for step in persist.steps() {
                self.log.perform(step).expect(MEM_DISK_IS_INFALLIBLE);
            }
            if !persist.responses.is_empty() {
                self.events.push(Event::Persisted(persist.responses));
            }
        }
    }

    fn apply(&mut self, inbox: &Inbox) {
        let Self { applier, output, now, .. } = self;
        for input in self.inputs.drain(..) {
            applier.handle(input, *now, output);
        }
        if applier.next_tick().is_some_and(|at| at <= *now) {
            applier.tick(*now, output);
        }
        while let Some(batch) = output.commit.take() {
            let done = self.committer.commit(batch).expect(MEM_DISK_IS_INFALLIBLE);
            applier.handle(Input::Committed(done), *now, output);
        }
        output.events.clear();
        inbox.push(ReactorMessage::Replies(std::mem::take(&mut output.replies)));
        let conf_changes = std::mem::take(&mut output.conf_changes);
        let deadline = applier.applied_index();
        self.events.push(Event::Applied { index: deadline, conf_changes, snapshot: None });
    }
}
