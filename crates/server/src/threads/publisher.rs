//! Publishes the applied state to request handlers and metrics.

mod compactions;
mod leases;
mod member_series;
mod members;
mod space;
mod users;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use apply::{Applier, Output, SpaceEvent, Stats};
use cluster::{Cluster, Member, Version, hex};
use metrics::Metrics;
use platform::Clock;
use rpc::State;
use tracing::{debug, info, warn};

use self::compactions::CompactionMeter;
use self::member_series::MemberSeries;
use self::space::SpaceMeter;
use crate::ETCD_VERSION;
use crate::shared::Shared;
use crate::shared::readiness::{Condition, Readiness};

const NOSPACE: i32 = api::etcdserverpb::AlarmType::Nospace as i32;

/// Copies state from the applier to where other threads can read it.
pub(crate) struct Publisher {
    pub(crate) state: Arc<State>,
    pub(crate) metrics: Arc<Metrics>,
    /// Set while [`Condition::Publication`] is awaited.
    readiness: Option<Arc<Readiness>>,
    /// The client URLs that the cluster must know before the member counts as ready.
    client_urls: Vec<String>,
    is_standby: bool,
    publish_timeout: Duration,
    /// When to warn next that the member's attributes are not published yet.
    warn_at: Duration,
    compaction_meter: CompactionMeter,
    member_series: MemberSeries,
    space_meter: SpaceMeter,
    defrag_state: tokio::sync::watch::Sender<apply::DefragState>,
    last_stats: Stats,
    /// The requests already recorded in the apply duration histogram.
    last_timed_stats: Stats,
}

impl Publisher {
    /// Publishes the state with which the member starts.
    pub(crate) fn new(shared: &Shared<'_>, applier: &Applier) -> Self {
        let publish_timeout = shared.config.request_timeout();
        let client_urls = shared.config.advertise_client_urls.iter();
        let mut publisher = Self {
            state: Arc::clone(&shared.state),
            metrics: Arc::clone(&shared.metrics),
            readiness: Some(Arc::clone(&shared.readiness)),
            client_urls: client_urls.map(ToString::to_string).collect(),
            is_standby: shared.config.extra.standby(),
            publish_timeout,
            warn_at: shared.clock.monotonic() + publish_timeout,
            compaction_meter: CompactionMeter::default(),
            member_series: MemberSeries::default(),
            space_meter: SpaceMeter::new(&shared.metrics),
            defrag_state: shared.defrag_state.clone(),
            last_stats: Stats::default(),
            last_timed_stats: Stats::default(),
        };
        publisher.publish_all(applier);
        if publisher.is_standby {
            // A standby may never have a leader, so the attributes published by an earlier run make
            // it ready.
            publisher.report_ready(applier);
        }
        publisher
    }

    /// Publishes everything: for the first time, or because all of it was replaced.
    pub(crate) fn publish_all(&mut self, applier: &Applier) {
        self.publish_cluster(applier);
        self.publish_alarms(applier);
        self.publish_gauges(applier);
        self.publish_auth(applier);
        self.publish_space(applier);
        self.metrics.server_snapshot_apply_in_progress_total.set(0);
    }

    /// Publishes the space settings and the free disk space.
    pub(crate) fn publish_space(&self, applier: &Applier) {
        self.space_meter.publish(applier);
    }

    /// Publishes what has changed.
    pub(crate) fn publish(&mut self, applier: &Applier, now: Duration) {
        self.publish_gauges(applier);
        let state = applier.defrag_state(now);
        if *self.defrag_state.borrow() != state {
            self.defrag_state.send_replace(state);
        }
        self.publish_stats(applier);
    }

    /// Publishes what the applier's counters show to have changed.
    fn publish_stats(&mut self, applier: &Applier) {
        let current = *applier.stats();
        let last = std::mem::replace(&mut self.last_stats, current);
        if current == last {
            return;
        }
        if current.cluster_changes != last.cluster_changes {
            self.publish_cluster(applier);
            self.report_ready(applier);
        }
        if current.alarm_changes != last.alarm_changes {
            self.publish_alarms(applier);
        }
        if current.hidden_puts != last.hidden_puts {
            self.state.peer_releases().note_nested_transaction();
        }
        let metrics = &self.metrics;
        metrics.mvcc_range_total.inc_by(current.ranges - last.ranges);
        metrics.mvcc_put_total.inc_by(current.puts - last.puts);
        metrics.mvcc_delete_total.inc_by(current.deletes - last.deletes);
        metrics.mvcc_txn_total.inc_by(current.txns - last.txns);
        metrics.debugging_lease_granted_total.inc_by(current.leases_granted - last.leases_granted);
        metrics.debugging_lease_revoked_total.inc_by(current.leases_revoked - last.leases_revoked);
        metrics
            .debugging_server_lease_expired_total
            .inc_by(current.leases_expired - last.leases_expired);
        metrics.debugging_mvcc_total_put_size_in_bytes.set(current.put_bytes as i64);
    }

    /// Measures a batch that was applied. Its duration is divided evenly among its requests.
    pub(crate) fn on_applied(&mut self, applier: &Applier, entries: usize, took: Duration) {
        debug!(
            entries,
            "applied-index" = applier.applied_index(),
            took = ?took,
            "applied entries"
        );
        self.state.add_apply_time(took);
        let per_entry = took.as_secs_f64() / entries.max(1) as f64;
        let last_timed_stats = std::mem::replace(&mut self.last_timed_stats, *applier.stats());
        for (count, (op, succeeded)) in applier.stats().newer_than(&last_timed_stats) {
            let labels = ["v3", op, if succeeded { "true" } else { "false" }];
            let histogram =
                self.metrics.server_apply_duration_seconds.with_label_values(&labels).local();
            (0..count).for_each(|_| histogram.observe(per_entry));
        }
    }

    /// Publishes what has happened, like compactions and new leases.
    pub(crate) fn publish_output(
        &mut self,
        applier: &Applier,
        out: &mut Output,
        now: Duration,
        unix_time: Duration,
    ) {
        out.notes.drain(..).for_each(users::log);
        if !out.space_events.is_empty() || !out.reached_quotas.is_empty() {
            // A prefix scan knows only keys, and would blame their history.
            out.space_events.retain(|event| {
                !(matches!(event, SpaceEvent::PrefixScan(_))
                    && leases::warn_if_leases_fill_db(applier))
            });
            space::log(out, applier.space_usage());
        }
        for ttl in out.granted_ttls.drain(..) {
            self.metrics.debugging_lease_ttl_total.observe(ttl as f64);
        }
        for compacted in out.compacted.drain(..) {
            self.compaction_meter.on_compacted(
                &self.state,
                &self.metrics,
                &compacted,
                now,
                unix_time,
            );
        }
    }

    /// Publishes changes of tokens, users and roles. Tokens come first, because apply would accept
    /// a request that pairs a dropped token with the new auth revision.
    pub(crate) fn publish_users(&self, out: &mut Output) {
        if !out.tokens.is_empty() {
            self.state.change_tokens(std::mem::take(&mut out.tokens));
        }
        if let Some(reader) = out.auth.take() {
            self.state.set_auth(reader);
        }
    }

    /// Measures a tick, which took this long. `was_compacting` says whether a compaction was in
    /// progress before it.
    pub(crate) fn on_tick(
        &mut self,
        applier: &Applier,
        was_compacting: bool,
        now: Duration,
        took: Duration,
    ) {
        self.compaction_meter.on_tick(&self.metrics, applier.stats(), was_compacting, now, took);
        if self.next_warning(applier).is_some_and(|at| at <= now) {
            self.warn_at = now + self.publish_timeout;
            let cluster = applier.cluster();
            warn!(
                "local-member-id" = hex(cluster.local_id()),
                "publish-timeout" = gotext::std_duration(self.publish_timeout),
                error = api::Error::Timeout.internal_message(),
                advice = "this member serves no client until it has caught up with a quorum; check that the other voters run, and that their peer URLs can be reached",
                "failed to publish local member to cluster through raft"
            );
        }
    }

    /// When a tick must log that startup still waits for the member's publication.
    pub(crate) fn next_warning(&self, applier: &Applier) -> Option<Duration> {
        let is_waiting = self.readiness.is_some() && !applier.has_published();
        if is_waiting { Some(self.warn_at) } else { None }
    }

    /// Meets [`Condition::Publication`] once this process's publication is applied, and the cluster
    /// has a version.
    pub(crate) fn report_ready(&mut self, applier: &Applier) {
        let cluster = applier.cluster();
        let member = cluster.member(cluster.local_id()).filter(|member| member.is_started());
        let has_urls = member.is_some_and(|member| member.client_urls == self.client_urls);
        let is_started = if self.is_standby {
            // A standby may never get a leader, and a supervisor must not kill it before a
            // failover. So the publication of an earlier process is enough, even with other URLs.
            // The standby rejects stale reads until it has caught up.
            has_urls || member.is_some_and(Member::is_published)
        } else {
            has_urls && applier.has_published() && !applier.is_making_room()
        };
        if is_started
            && cluster.version().is_some()
            && let Some(readiness) = self.readiness.take()
        {
            let attributes =
                cluster.member(cluster.local_id()).map_or_else(String::new, |member| {
                    format!(
                        "{{Name:{} ClientURLs:[{}]}}",
                        member.name,
                        member.client_urls.join(" ")
                    )
                });
            if has_urls {
                info!(
                    "local-member-id" = hex(cluster.local_id()),
                    "local-member-attributes" = attributes,
                    "cluster-id" = hex(cluster.id()),
                    "published local member to cluster through raft"
                );
            } else {
                warn!(
                    "local-member-attributes" = attributes,
                    "standby: --advertise-client-urls has changed; the cluster lists the former URLs until this member reaches a quorum"
                );
            }
            readiness.meet(Condition::Publication);
        }
    }

    /// Publishes RBAC state, at startup and after a snapshot has replaced it.
    fn publish_auth(&self, applier: &Applier) {
        self.state.set_auth(applier.auth().clone());
        if applier.auth().is_enabled() {
            self.state.change_tokens(vec![auth::TokenChange::Enabled]);
        }
    }

    fn publish_gauges(&self, applier: &Applier) {
        let state = &self.state;
        let applied = applier.applied_index();
        state.applied.store(applied, Ordering::Release);
        let size = applier.backend().size() as i64;
        let in_use = applier.backend().live_size() as i64;
        state.db_size.store(size, Ordering::Relaxed);
        state.db_size_in_use.store(in_use, Ordering::Relaxed);
        let metrics = &self.metrics;
        metrics.server_proposals_applied_total.set(applied as i64);
        metrics.mvcc_db_total_size_in_bytes.set(size);
        metrics.mvcc_db_total_size_in_use_in_bytes.set(in_use);
        metrics.mvcc_db_open_read_transactions.set(applier.backend().open_read_txs() as i64);
        metrics.debugging_auth_revision.set(applier.auth().revision() as i64);
        let reader = applier.reader();
        metrics.debugging_mvcc_current_revision.set(reader.current_revision());
        metrics.debugging_mvcc_compact_revision.set(reader.compact_revision());
        metrics.debugging_mvcc_keys_total.set(reader.keys() as i64);
    }

    fn publish_cluster(&mut self, applier: &Applier) {
        let cluster = applier.cluster();
        let is_learner = cluster.is_local_learner();
        self.state.is_learner.store(is_learner, Ordering::Relaxed);
        self.metrics.server_is_learner.set(i64::from(is_learner));
        let previous_cluster =
            std::mem::replace(&mut *self.state.cluster.write(), Arc::new(cluster.clone()));
        self.state.peer_releases().notify();
        // The ID is 0 until a cluster has been published.
        if previous_cluster.id() == 0 {
            members::log_recovered(cluster);
        } else {
            members::log_changes(&previous_cluster, cluster);
        }
        let member_ids = cluster.members().map(|member| member.id).collect();
        self.member_series.set_members(
            &self.metrics,
            cluster.local_id(),
            member_ids,
            cluster.removed(),
        );
        self.publish_version(cluster);
    }

    fn publish_version(&self, cluster: &Cluster) {
        let version = cluster.version().map(|version| version.to_string());
        let mut published = self.state.cluster_version.write();
        if *published != version {
            let previous = published.as_deref().and_then(Version::parse);
            if let Some(version) = cluster.version() {
                self.record_version(cluster, previous, version);
            }
            published.clone_from(&version);
        }
        // Releases before 3.6 store no storage version, and count as 3.5.
        let storage = cluster.version().map(|version| version.max(Version::new(3, 5, 0)));
        *self.state.storage_version.write() = storage.map(|version| version.to_string());
    }

    fn record_version(&self, cluster: &Cluster, previous: Option<Version>, current: Version) {
        let gauge = &self.metrics.cluster_version;
        let text = current.major_minor();
        let id = hex(cluster.id());
        let local_id = hex(cluster.local_id());
        match previous {
            None => info!(
                "cluster-id" = id,
                "local-member-id" = local_id,
                "cluster-version" = text,
                "set initial cluster version"
            ),
            Some(previous) => {
                info!(
                    "cluster-id" = id,
                    "local-member-id" = local_id,
                    from = previous.major_minor(),
                    to = text,
                    "updated cluster version"
                );
                gauge.with_label_values(&[&previous.major_minor()]).set(0);
            }
        }
        gauge.with_label_values(&[&text]).set(1);
        info!("cluster-version" = text, "enabled capabilities for version");
        let target = cluster.downgrade().target_version.as_str();
        if Version::parse(target) == Some(current) {
            info!(
                "target-version" = target,
                "server-version" = ETCD_VERSION,
                "The server is ready to downgrade"
            );
        }
    }

    fn publish_alarms(&self, applier: &Applier) {
        let alarms: Vec<apply::Alarm> = applier
            .alarms()
            .get(0)
            .into_iter()
            .map(|(member_id, alarm)| apply::Alarm { member_id, alarm })
            .collect();
        self.member_series.set_alarms(&self.metrics, &self.state.alarms.read(), &alarms);
        let lacks_space =
            |alarms: &[apply::Alarm]| alarms.iter().any(|entry| entry.alarm == NOSPACE);
        if lacks_space(&alarms) && !lacks_space(&self.state.alarms.read()) {
            leases::warn_if_leases_fill_db(applier);
        }
        *self.state.alarms.write() = alarms;
    }
}
