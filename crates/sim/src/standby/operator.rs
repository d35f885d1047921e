//! What the operator does to machines and members. Without faults, the advice of the commands must
//! lead to a working cluster.

use std::mem;
use std::time::Duration;

use bytes::Bytes;
use cluster::{Member, hex, member_id};
use raft::ConfChangeType;
use standby::FailoverRejection;

use super::scenarios::ScenarioRun;
use super::{Loss, NodeInCluster};
use crate::healing::url;
use crate::operator_errors::member_at;
use crate::plan::{MS, SECOND};
use crate::world::{Action, World};

/// How long something is tried without faults before the run counts as stuck. A stage that was
/// stalled may take half a minute to go on.
const RETRY_TIMEOUT: u64 = 90 * SECOND;
/// How long a member that has lost data may take to recover before the operator gives it up.
const RECOVERY_TIMEOUT: u64 = 3 * SECOND;
/// The values of `--standby-max-staleness`, in seconds.
const MAX_STALENESS_SECONDS: [u64; 3] = [1, 2, 60];

/// What the leader's member list has at the URL of a node.
struct Listing {
    /// The leader's node.
    leader: usize,
    member_id: Option<u64>,
}

impl World {
    /// The node of the leader, and the ID that it lists at the URL of a node.
    fn listed(&self, node: usize) -> Option<Listing> {
        let leader = self.leader()?;
        let cluster = self.nodes[leader].process.as_ref()?.applier.cluster();
        Some(Listing { leader, member_id: member_at(cluster, node).map(|member| member.id) })
    }

    /// Whether the member at a node has started in the selected cluster, has caught up once, and
    /// has the leader's members.
    pub(super) fn is_healthy(&self, node: usize) -> bool {
        let leader = self.leader().and_then(|leader| self.nodes[leader].process.as_ref());
        let (Some(leader), Some((failover, process))) = (leader, self.nodes[node].failover())
        else {
            return false;
        };
        let local = process.applier.cluster();
        let expected = leader.applier.cluster();
        failover.has_started
            && failover.lag.is_none_or(|lag| lag.has_been_current())
            && local.id() == expected.id()
            && local.member(process.id).is_some()
            && local.conf_state() == expected.conf_state()
            && local.removed().eq(expected.removed())
    }

    /// Returns whether the leader lists no member at a node. Otherwise asks it to remove that
    /// member.
    fn try_removal(&mut self, node: usize) -> bool {
        let Some(Listing { leader, member_id: listed }) = self.listed(node) else { return false };
        if let Some(id) = listed {
            // This removal is not for good, and may overtake that of a switchover.
            self.disaster_recovery
                .permanently_removed
                .remove(&NodeInCluster { cluster_id: self.cluster_id, node });
            self.propose_change(leader, ConfChangeType::RemoveNode, id, Bytes::new());
        }
        listed.is_none()
    }

    /// Lets the power of a node fail until [`World::power_on`].
    pub(super) fn power_off(&mut self, node: usize) {
        if !mem::replace(&mut self.nodes[node].is_restart_disabled, true) {
            self.trace.log(self.now, || format!("m{node} is switched off"));
            self.crash(node);
        }
    }

    /// Starts a node with the flags that it has had.
    pub(super) fn power_on(&mut self, node: usize) {
        self.nodes[node].is_restart_disabled = false;
        let delay = self.rng.between(10 * MS, 100 * MS);
        self.after(delay, Action::Boot(node));
    }

    /// Stops the nodes that are not in the selected cluster.
    pub(super) fn stop_other_clusters(&mut self) {
        for node in 0..self.nodes.len() {
            if self.cluster_of(node) != self.cluster_id {
                self.power_off(node);
            }
        }
    }
}

impl ScenarioRun<'_> {
    /// Retries an attempt until it succeeds.
    pub(super) fn retry_until(&mut self, goal: &str, mut attempt: impl FnMut(&mut Self) -> bool) {
        let end = self.world.now + RETRY_TIMEOUT;
        while self.world.observer.violations.is_empty() && !attempt(self) {
            if self.world.now > end {
                let state = self.world.describe();
                self.world.observer.violation(format!("the operator cannot {goal}: {state}"));
            }
            self.world.run_until(self.world.now + 150 * MS);
        }
    }

    /// Ends the faults, and corrects `--max-learners`.
    pub(super) fn end_faults(&mut self) {
        self.world.trace.log(self.world.now, || "the faults end".to_owned());
        self.world.end_all_faults();
        for node in 0..self.world.nodes.len() {
            let standby = &mut self.world.nodes[node].standby;
            if standby.max_learners.take().is_some() {
                standby.loss = Some(Loss::Members);
                self.world.kill(node);
            }
        }
        // All members have started by then.
        self.world.run_until(self.world.now + 600 * MS);
    }

    /// Resumes fault injection once the databases have persisted the changes made in the meantime.
    pub(super) fn resume_faults(&mut self) {
        let world = &mut *self.world;
        world.run_until(world.now + 300 * MS);
        world.trace.log(world.now, || "the faults begin".to_owned());
        world.faults_enabled = true;
        world.clients.faults_ended_at = None;
        world.net.quality = world.plan.net.clone();
        world.after(world.plan.weights.interval / 2, Action::Fault);
    }

    /// Removes the members that are stopped, or have lost data and do not recover. Re-adds those
    /// that are endpoints.
    pub(super) fn reconcile_members(&mut self) {
        self.world.stop_other_clusters();
        self.world.wait_for(RECOVERY_TIMEOUT, |world| {
            let mut hosts = world.nodes.iter().enumerate();
            hosts.all(|(node, host)| {
                host.is_restart_disabled || host.standby.loss.is_none() || world.is_healthy(node)
            })
        });
        for node in 0..self.world.nodes.len() {
            let host = &self.world.nodes[node];
            if host.is_restart_disabled || host.standby.loss.is_some() {
                self.retry_until("remove a member", |run| {
                    run.world.is_healthy(node) || run.world.try_removal(node)
                });
                if !self.world.is_healthy(node) {
                    self.world.power_off(node);
                }
            }
        }
        for node in self.flags.endpoints.clone() {
            if self.world.nodes[node].is_restart_disabled {
                self.add_standby(node);
            }
        }
    }

    /// Moves the data directory of a stopped node away, and adds it. The leader is not asked
    /// whether all members accept another learner, as if it ran etcd.
    fn add_standby(&mut self, node: usize) {
        let world = &mut *self.world;
        world.trace.log(world.now, || format!("m{node} becomes a standby"));
        world
            .disaster_recovery
            .permanently_removed
            .remove(&NodeInCluster { cluster_id: world.cluster_id, node });
        let host = &mut world.nodes[node];
        let former = (host.identity.metadata.node_id, mem::take(&mut host.disk));
        host.identity.metadata = wal::Metadata { node_id: 0, cluster_id: world.cluster_id };
        host.identity.initial_members.clear();
        host.deployment.state_is_existing = true;
        host.standby.old_data_dir = Some(former);
        host.standby.loss = None;
        host.simulates_etcd = false;
        host.standby.max_staleness =
            Some(Duration::from_secs(*self.rng.pick(&MAX_STALENESS_SECONDS)));
        // A command may have barred its URL.
        let adds_itself = world.joins(node)
            && world.disaster_recovery.announced_endpoints.is_none()
            && world.has_learner_slot_for(node);
        let peer_urls = vec![url(node)];
        let id = member_id(&peer_urls, &world.now.to_string());
        let context =
            Bytes::from(Member { id, peer_urls, is_learner: true, ..Member::default() }.to_json());
        self.retry_until("add a standby", |run| match run.world.listed(node) {
            Some(Listing { member_id: listed, .. })
                if listed == Some(id) || (listed.is_none() && adds_itself) =>
            {
                true
            }
            Some(Listing { leader, member_id: None }) => {
                run.world.propose_change(
                    leader,
                    ConfChangeType::AddLearnerNode,
                    id,
                    context.clone(),
                );
                false
            }
            _ => {
                run.world.try_removal(node);
                false
            }
        });
        self.world.power_on(node);
        self.retry_until("start a standby", |run| {
            let world = &mut *run.world;
            let is_listed = |other: &usize| {
                *other == node
                    || matches!(world.listed(*other), Some(Listing { member_id: Some(_), .. }))
            };
            let initial_nodes: Vec<usize> = (0..world.nodes.len()).filter(is_listed).collect();
            if initial_nodes.len() > 1 {
                world.nodes[node].deployment.initial_nodes = Some(initial_nodes);
            }
            world.is_healthy(node)
        });
    }

    /// Makes the endpoints the only voters, in the selected cluster.
    pub(super) fn finish_switchover(&mut self) {
        self.end_faults();
        self.retry_until("move", |run| {
            run.reconcile_members();
            let result = run.world.run_switchover(&run.flags, 20);
            run.update_flags_from_rejection(result)
        });
    }

    /// Like [`ScenarioRun::finish_switchover`], and then removes and stops all other members.
    pub(super) fn remove_other_members(&mut self) {
        self.finish_switchover();
        for node in 0..self.world.nodes.len() {
            if !self.flags.endpoints.contains(&node) {
                self.retry_until("remove a member", |run| run.world.try_removal(node));
                self.world.power_off(node);
            }
        }
    }

    /// Retries the failover, and follows the advice in its errors. The primary site must be
    /// unavailable.
    pub(super) fn finish_failover(&mut self) {
        self.end_faults();
        self.retry_until("take over", |run| {
            run.world.wait_for(RECOVERY_TIMEOUT, |world| {
                run.flags.endpoints.iter().all(|peer| world.serves_standby_endpoint(*peer))
            });
            run.exclude_endpoints(|world, node| {
                let host = &world.nodes[node];
                let is_busy = host.failover().is_some_and(|(failover, _)| failover.offer.is_some());
                host.standby.loss.is_some()
                    && host.standby.takeover.is_none()
                    && !is_busy
                    && !world.serves_standby_endpoint(node)
            });
            match run.world.run_failover(&run.flags, 16) {
                Err(FailoverRejection::HasQuorum) => {
                    run.exclude_endpoints(|world, node| {
                        world.nodes[node].standby.loss.is_some() && !world.is_voter(node)
                    });
                    // The primary site cannot clear its alarms.
                    run.world.disarm();
                    let result = run.world.run_switchover(&run.flags, 20);
                    return run.update_flags_from_rejection(result);
                }
                Err(rejection) if rejection.abandons_takeover() => {
                    run.world.record("abandoned failover");
                    let source = run
                        .world
                        .disaster_recovery
                        .bootstrapped_plans
                        .last()
                        .map(|plan| plan.source);
                    run.exclude_endpoints(|world, node| source == Some(world.nodes[node].id()));
                }
                Err(
                    FailoverRejection::InDoubt(names)
                    | FailoverRejection::NoMajority(names)
                    | FailoverRejection::Outdated(names),
                ) => {
                    run.exclude_endpoints(|world, node| {
                        let local = &world.nodes[node].identity;
                        names
                            .split(", ")
                            .any(|name| name == local.name || name == hex(local.metadata.node_id))
                    });
                }
                Err(FailoverRejection::Superseded(..)) => run.start_last_source(),
                result => return run.update_flags_from_rejection(result),
            }
            false
        });
    }

    /// Starts the source of the last failover again if it was left out, so that the others learn
    /// what has become of it.
    fn start_last_source(&mut self) {
        let world = &mut *self.world;
        let source = world
            .disaster_recovery
            .bootstrapped_plans
            .last()
            .and_then(|plan| world.node_of_id(plan.source));
        if let Some(node) = source.filter(|node| world.nodes[*node].is_restart_disabled) {
            self.flags.without.retain(|name| *name != format!("m{node}"));
            self.flags.endpoints.push(node);
            world.record("abandoned source started");
            world.power_on(node);
            world.run_until(world.now + RECOVERY_TIMEOUT);
        }
    }

    /// Corrects `--without` as a rejection says. Returns whether the command is complete.
    fn update_flags_from_rejection(&mut self, result: Result<bool, FailoverRejection>) -> bool {
        match &result {
            Err(FailoverRejection::Forgotten(name)) => self.flags.without.push(name.clone()),
            Err(FailoverRejection::Unknown(name)) => {
                self.flags.without.retain(|other| other != name)
            }
            _ => {}
        }
        result == Ok(true)
    }

    /// Stops some of the endpoints, and names them in `--without`.
    pub(super) fn exclude_endpoints(&mut self, is_lost: impl Fn(&World, usize) -> bool) {
        for node in self.flags.endpoints.clone() {
            if is_lost(self.world, node) {
                self.world.power_off(node);
                self.flags.endpoints.retain(|peer| *peer != node);
                self.flags.without.push(format!("m{node}"));
            }
        }
    }
}
