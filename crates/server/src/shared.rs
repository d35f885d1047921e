//! What a member's threads share: queues, state, and helpers for spawning and for fatal errors.

pub(crate) mod applied_index;
pub(crate) mod audit_link;
pub(crate) mod failpoint;
pub(crate) mod fatal;
pub(crate) mod heal_record;
pub(crate) mod inboxes;
pub(crate) mod internal_request_durations;
pub(crate) mod notices;
pub(crate) mod queues;
pub(crate) mod readiness;
pub(crate) mod spawn;
pub(crate) mod start_report;
pub(crate) mod sync;

use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, SyncSender};

use metrics::{LogCollector, Metrics};
use platform::{OsClock, Resources};
use replica::Event;
use rpc::{Inbox, SharedTask, State};

use self::applied_index::AppliedIndex;
use self::heal_record::HealRecord;
use self::notices::Notices;
use self::queues::{APPLY_INPUTS_MAX, CONSENSUS_EVENTS_MAX};
use self::readiness::Readiness;
use crate::{Config, ETCD_VERSION, GO_VERSION};

/// The context passed to each thread's `start` function.
pub(crate) struct Shared<'a> {
    pub(crate) config: &'a Config,
    /// The host's resource limits at startup.
    pub(crate) resources: Resources,
    pub(crate) clock: OsClock,
    pub(crate) state: Arc<State>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) notices: Notices,
    pub(crate) readiness: Arc<Readiness>,
    /// Set with self-healing, also in a dry run.
    pub(crate) self_heal: Option<Arc<HealRecord>>,
    /// The consensus queue.
    pub(crate) consensus: tokio::sync::mpsc::Sender<Event>,
    /// The consensus task. A thread that queues an event may run its next iteration inline.
    pub(crate) consensus_task: SharedTask,
    /// The queue of the apply thread.
    pub(crate) apply: SyncSender<apply::Input>,
    /// The queues of the client I/O threads.
    pub(crate) inboxes: Arc<[Arc<Inbox>]>,
    pub(crate) applied: Arc<AppliedIndex>,
    /// Whether the database needs an automatic defragmentation.
    pub(crate) defrag_state: tokio::sync::watch::Sender<apply::DefragState>,
}

impl<'a> Shared<'a> {
    /// Also returns the receiving ends of the queues of consensus and the apply thread. These
    /// queues exist before any thread does, because the other threads send to them.
    pub(crate) fn new(
        config: &'a Config,
        resources: Resources,
        clock: OsClock,
        state: State,
        notices: Notices,
        self_heal: Option<Arc<HealRecord>>,
    ) -> (Self, tokio::sync::mpsc::Receiver<Event>, Receiver<apply::Input>) {
        let (consensus, events) = tokio::sync::mpsc::channel(CONSENSUS_EVENTS_MAX);
        let (apply, inputs) = mpsc::sync_channel(APPLY_INPUTS_MAX);
        let reactors = 0..config.front_door_threads;
        let shared = Self {
            config,
            resources,
            clock,
            metrics: Arc::new(new_metrics(config, state.member_id)),
            state: Arc::new(state),
            notices,
            readiness: Arc::new(Readiness::new(config.self_heal, config.extra.standby())),
            self_heal,
            consensus,
            consensus_task: SharedTask::default(),
            apply,
            inboxes: reactors.map(|_| Arc::new(Inbox::new())).collect(),
            applied: Arc::default(),
            defrag_state: tokio::sync::watch::Sender::default(),
        };
        (shared, events, inputs)
    }
}

/// Creates the metrics, and sets those that depend only on the configuration.
fn new_metrics(config: &Config, member_id: u64) -> Metrics {
    let metrics = Metrics::new();
    let quota = config.quota().map_or(0, |bytes| bytes as i64);
    metrics.describe(member_id, ETCD_VERSION, GO_VERSION, quota);
    metrics.show(vec![Box::new(LogCollector::new(daemon::log::dropped_lines()))]);
    if config.extensive_metrics {
        metrics.measure_calls();
    }
    for (name, stage, is_on) in config.feature_gates.reported() {
        let gauge = metrics.server_feature_enabled.with_label_values(&[name, stage]);
        gauge.set(i64::from(is_on));
    }
    metrics
}
