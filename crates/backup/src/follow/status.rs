//! The backup process's metrics, and its health.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use metrics::backups::{BackupReport, VerificationState};
use prometheus::core::Collector;
use prometheus::{Gauge, GaugeVec, IntCounter, IntCounterVec, Opts, Registry};

use super::FollowOptions;
use crate::time::between;
use crate::verification::Verification;
use crate::{BaseSnapshot, Error, Nanos, Pruned, RestorePoint, TimelineId, VerificationKind, now};

/// How much time a healthy backup process may lose to an election or a slow write.
const HEALTH_GRACE_PERIOD: Duration = Duration::from_secs(5);

/// The highest age of a healthy backup that is written once in each `cycle`.
pub(super) fn age_max(cycle: Duration) -> Duration {
    cycle.saturating_mul(3).saturating_add(HEALTH_GRACE_PERIOD)
}

/// The values of the label `kind`.
#[derive(Clone, Copy)]
pub(super) enum Failure {
    Cluster,
    OtherCluster,
    Store,
    BaseSnapshot,
    HashMismatch,
    Gap,
    Retention,
    Merge,
}

const FAILURE_LABELS: [&str; 8] =
    ["cluster", "other_cluster", "store", "base", "dispute", "gap", "retention", "merge"];

#[derive(Default)]
struct State {
    timeline: Option<TimelineId>,
    /// Whether this process owns the store, as far as it knows.
    is_active: bool,
    /// The newest stored revision. Probes advance its `current_until` while the cluster stays at
    /// it.
    last_stored: RestorePoint,
    cluster_revision: i64,
    base_snapshot: Option<BaseSnapshot>,
    /// What the store lacks to restore the newest revision from `base_snapshot`.
    loss: Option<String>,
    pruned_at: Nanos,
    /// Why no session runs.
    interruption: Option<String>,
    /// Why the last write failed. A successful write clears it.
    failed_write: Option<String>,
    is_other_cluster: bool,
    /// The last verification of each kind.
    verifications: [Option<Verification>; VerificationKind::ALL.len()],
    /// See [`Owner::first_claimed_at`](crate::format::Owner::first_claimed_at).
    first_claimed_at: Nanos,
}

impl State {
    /// Whether the timeline has a base that no member has contradicted, and lacks nothing after it.
    fn is_restorable(&self) -> bool {
        let has_base = self
            .base_snapshot
            .as_ref()
            .is_some_and(|base_snapshot| !base_snapshot.has_hash_mismatch);
        has_base && self.loss.is_none()
    }

    /// The last verification of each kind, if it has seen the present timeline.
    fn present_verifications(&self) -> [Option<Verification>; VerificationKind::ALL.len()] {
        let Some(TimelineId { number, .. }) = self.timeline else { return self.verifications };
        let base_time = self.base_snapshot.as_ref().map(|base| base.restore_point.first_seen_at);
        let is_present = |last: &Verification| match last.timeline {
            0 => number == 1 || base_time.is_some_and(|time| time < last.time),
            verified => verified == number,
        };
        self.verifications.map(|last| last.filter(is_present))
    }

    fn verification(&self) -> VerificationState {
        let outcomes =
            self.present_verifications().into_iter().flatten().map(|last| last.has_passed);
        match outcomes.min() {
            None => VerificationState::Never,
            Some(true) => VerificationState::Passed,
            Some(false) => VerificationState::Failed,
        }
    }
}

pub(super) struct Status {
    started_at: Nanos,
    age_max: Duration,
    /// Shared with the HTTP handlers.
    state: Mutex<State>,
    failures: IntCounterVec,
    written_objects: IntCounter,
    written_bytes: IntCounter,
    pruned_objects: IntCounter,
    pruned_bytes: IntCounter,
}

impl Status {
    pub(super) fn new(options: &FollowOptions) -> Self {
        let counter = |name, help| IntCounter::with_opts(opts(name, help)).expect("a valid name");
        let failures = opts("failures_total", "Failures, by kind.");
        let failures = IntCounterVec::new(failures, &["kind"]).expect("a valid name");
        FAILURE_LABELS.iter().for_each(|kind| failures.with_label_values(&[kind]).reset());
        let cycle = options.flush_interval.saturating_add(options.probe_interval);
        Self {
            started_at: now(),
            age_max: age_max(cycle),
            state: Mutex::default(),
            failures,
            written_objects: counter("written_objects_total", "Objects written by following."),
            written_bytes: counter("written_bytes_total", "Their bytes before compression."),
            pruned_objects: counter("pruned_objects_total", "Objects removed by retention."),
            pruned_bytes: counter("pruned_bytes_total", "Bytes removed by retention."),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn count(&self, failure: Failure) {
        self.failures.with_label_values(&[FAILURE_LABELS[failure as usize]]).inc();
    }

    pub(super) fn record_start(
        &self,
        timeline: TimelineId,
        last_stored: RestorePoint,
        base_snapshot: Option<&BaseSnapshot>,
        is_active: bool,
    ) {
        let mut state = self.state();
        // Only a new base snapshot clears a reported loss.
        let is_same_base = state.base_snapshot.as_ref() == base_snapshot;
        *state = State {
            timeline: Some(timeline),
            is_active,
            last_stored,
            cluster_revision: last_stored.revision,
            base_snapshot: base_snapshot.cloned(),
            loss: if is_same_base { state.loss.take() } else { None },
            pruned_at: state.pruned_at,
            verifications: state.verifications,
            first_claimed_at: state.first_claimed_at,
            ..State::default()
        };
    }

    /// Records why a session has ended, or could not start.
    pub(super) fn record_interruption(&self, error: &Error) {
        self.count(match error {
            Error::OtherCluster(_) => Failure::OtherCluster,
            Error::Discontinuity(_) => Failure::Gap,
            Error::Inconsistent(_) => Failure::HashMismatch,
            Error::Cluster(_) => Failure::Cluster,
            _ => Failure::Store,
        });
        let mut state = self.state();
        state.interruption = Some(error.to_string());
        state.is_other_cluster = matches!(error, Error::OtherCluster(_));
    }

    /// Records why this process has left the store to another. That is no failure.
    pub(super) fn record_deferral(&self, reason: String) {
        let mut state = self.state();
        state.is_active = false;
        state.interruption = Some(reason);
    }

    pub(super) fn record_probe(&self, probe: RestorePoint) {
        let mut state = self.state();
        state.cluster_revision = probe.revision;
        if probe.revision <= state.last_stored.revision {
            state.last_stored.current_until =
                state.last_stored.current_until.max(probe.current_until);
        }
    }

    pub(super) fn record_segment(&self, last: RestorePoint) {
        self.state().last_stored = last;
    }

    /// Records the end of the timeline, as a spare has read it.
    pub(super) fn record_head(&self, end: RestorePoint) {
        let mut state = self.state();
        if end.revision > state.last_stored.revision {
            state.last_stored = end;
        }
    }

    pub(super) fn record_verification(&self, kind: VerificationKind, last: Option<Verification>) {
        self.state().verifications[kind as usize] = last;
    }

    pub(super) fn record_first_claim(&self, time: Nanos) {
        self.state().first_claimed_at = time;
    }

    pub(super) fn is_verified(&self) -> bool {
        self.state().verifications.iter().any(Option::is_some)
    }

    pub(super) fn record_base(&self, base_snapshot: &BaseSnapshot) {
        let mut state = self.state();
        state.base_snapshot = Some(base_snapshot.clone());
        state.loss = None;
    }

    pub(super) fn record_loss(&self, loss: String) {
        self.count(Failure::Store);
        self.state().loss = Some(loss);
    }

    pub(super) fn record_failed_write(&self, error: &Error) {
        self.count(Failure::Store);
        self.state().failed_write = Some(error.to_string());
    }

    pub(super) fn record_write(&self, bytes: usize) {
        self.state().failed_write = None;
        self.written_objects.inc();
        self.written_bytes.inc_by(bytes as u64);
    }

    pub(super) fn record_prune(&self, pruned: &Pruned) {
        self.pruned_objects.inc_by(pruned.objects);
        self.pruned_bytes.inc_by(pruned.bytes);
        self.state().pruned_at = now();
    }

    /// The timeline that the running session writes, if it can be restored.
    pub(super) fn healthy_timeline(&self) -> Option<TimelineId> {
        let state = self.state();
        let is_healthy = state.is_active && state.is_restorable() && state.interruption.is_none();
        if is_healthy { state.timeline } else { None }
    }

    /// The time since the last verification, or else since the store's first use. A new timeline
    /// does not reset it, so that frequent ones cannot hide a verification that no longer runs.
    fn unverified_for(&self, state: &State) -> Duration {
        let verified_at = state.verifications.iter().flatten().map(|last| last.time).max();
        let first_use = Some(state.first_claimed_at).filter(|time| *time != 0);
        between(verified_at.or(first_use).unwrap_or(self.started_at), now())
    }

    /// What a member is told about the store with this name; `None` while there is nothing to tell.
    /// `served` is the member's cluster, if that is known.
    pub(super) fn report(&self, store: &str, served: Option<u64>) -> Option<BackupReport> {
        let mut problem = self.unhealthy_reason();
        let state = self.state();
        let followed = state.timeline.map(|id| id.cluster);
        let cluster = served.or(followed)?;
        let is_waiting = state.is_other_cluster || followed? != cluster;
        if is_waiting && !state.is_other_cluster {
            problem = Some(format!("the backup follows cluster {:x}", followed?));
        }
        Some(BackupReport {
            cluster_id: cluster::hex(cluster),
            store: store.to_owned(),
            is_spare: !state.is_active,
            is_waiting,
            is_restorable: state.is_restorable() && !is_waiting,
            age_seconds: self.backup_age(&state).as_secs(),
            age_max_seconds: self.age_max.as_secs(),
            problem,
            verification: state.verification(),
            lacked_key: state
                .present_verifications()
                .iter()
                .flatten()
                .map(|last| last.lacked_key)
                .min()
                == Some(true),
            unverified_seconds: self.unverified_for(&state).as_secs(),
        })
    }

    /// The time since the store was last known to have every revision of the cluster.
    fn backup_age(&self, state: &State) -> Duration {
        let complete_until = if state.timeline.is_some() {
            state.last_stored.current_until
        } else {
            self.started_at
        };
        between(complete_until, now())
    }

    /// Why the backup is not healthy; `None` if it is.
    pub(super) fn unhealthy_reason(&self) -> Option<String> {
        let state = self.state();
        let backup_age = self.backup_age(&state);
        let unhealthy_reason = match &state.base_snapshot {
            _ if state.is_other_cluster => "the backup has stopped".to_owned(),
            _ if state.timeline.is_none() => "the follower has not reached the cluster".to_owned(),
            None => "the timeline has no base yet".to_owned(),
            Some(base_snapshot) if base_snapshot.has_hash_mismatch => {
                "members contradict the only base".to_owned()
            }
            _ if state.loss.is_some() => {
                format!("a new base is needed: {}", state.loss.as_deref().unwrap_or_default())
            }
            _ if backup_age > self.age_max => {
                format!(
                    "the store may lack the changes of the last {} seconds",
                    backup_age.as_secs()
                )
            }
            _ => return None,
        };
        Some(match state.interruption.as_ref().or(state.failed_write.as_ref()) {
            Some(cause) => format!("{unhealthy_reason}: {cause}"),
            None => unhealthy_reason,
        })
    }

    /// Writes all metrics in Prometheus's text format.
    pub(super) fn render(&self) -> String {
        let is_healthy = self.unhealthy_reason().is_none();
        let state = self.state();
        let base_snapshot = state.base_snapshot.clone().unwrap_or_default();
        let seconds = |time: Nanos| time as f64 / 1e9;
        #[rustfmt::skip]
        let gauges = [
            ("healthy", "Whether /health reports success.", f64::from(u8::from(is_healthy))),
            ("active", "Whether this process writes the backup, and is not a spare.", f64::from(u8::from(state.is_active))),
            ("unverified_seconds", "Time since the last verification, or else since the store's first use.", self.unverified_for(&state).as_secs_f64()),
            ("age_seconds", "Time since the newest stored revision was last known to be the cluster's newest.", self.backup_age(&state).as_secs_f64()),
            ("stored_revision", "The newest stored revision.", state.last_stored.revision as f64),
            ("stored_revision_timestamp_seconds", "When the newest stored revision was first seen.", seconds(state.last_stored.first_seen_at)),
            ("cluster_revision", "The cluster's revision at the last probe.", state.cluster_revision as f64),
            ("timeline", "The number of the timeline.", state.timeline.map_or(0, |id| id.number) as f64),
            ("base_timestamp_seconds", "When the newest base was taken.", seconds(base_snapshot.restore_point.first_seen_at)),
            ("base_revision", "The revision of the newest base.", base_snapshot.restore_point.revision as f64),
            ("base_size_bytes", "The size of the newest base's database.", base_snapshot.bytes as f64),
            ("base_confirmations", "How many members had the hash of the newest base.", base_snapshot.hash.as_ref().map_or(0, |hash| hash.member_count).into()),
            ("retention_timestamp_seconds", "When retention last succeeded.", seconds(state.pruned_at)),
        ];
        let registry = Registry::new();
        let add = |metric: Box<dyn Collector>| registry.register(metric).expect("a unique name");
        for (name, help, value) in gauges {
            let gauge = Gauge::with_opts(opts(name, help)).expect("a valid name");
            gauge.set(value);
            add(Box::new(gauge));
        }
        let by_kind =
            |name, help| GaugeVec::new(opts(name, help), &["kind"]).expect("a valid name");
        let times = by_kind("verification_timestamp_seconds", "When the last verification ended.");
        let failures = by_kind("verification_failed", "Whether the last verification has failed.");
        for (kind, last) in VerificationKind::ALL.into_iter().zip(state.present_verifications()) {
            let has_failed = last.is_some_and(|last| !last.has_passed);
            times
                .with_label_values(&[kind.name()])
                .set(last.map_or(0.0, |last| seconds(last.time)));
            failures.with_label_values(&[kind.name()]).set(u8::from(has_failed).into());
        }
        add(Box::new(times));
        add(Box::new(failures));
        add(Box::new(self.failures.clone()));
        for counter in
            [&self.written_objects, &self.written_bytes, &self.pruned_objects, &self.pruned_bytes]
        {
            add(Box::new(counter.clone()));
        }
        metrics::text::encode(&registry.gather())
    }
}

fn opts(name: &str, help: &str) -> Opts {
    Opts::new(name, help).namespace("etcd_backup")
}
