//! What the operator does to machines and members. Without faults, the advice of the commands must
//! lead to a working cluster.

use std::mem;
use std::time::Duration;

use bytes::Bytes;
use cluster::standby::Refusal;
use cluster::{Member, hex, member_id};
use raft::ConfChangeType;

use super::Loss;
use super::stories::Run;
use crate::healing::url;
use crate::mistakes::member_at;
use crate::plan::{MS, SECOND};
use crate::world::{Action, World};

/// How long something is tried without faults before the run counts as stuck. A stage that was
/// stalled may take half a minute to go on.
const INSIST_FOR: u64 = 90 * SECOND;
/// How long a member that has lost data may take to recover before the operator gives it up.
const RECOVERY_TIMEOUT: u64 = 3 * SECOND;
/// The values of `--standby-max-staleness`, in seconds.
const BOUNDS: [u64; 3] = [1, 2, 60];

impl World {
    /// The node of the leader, and the ID that it lists at the URL of a node.
    fn listed(&self, node: usize) -> Option<(usize, Option<u64>)> {
        let leader = self.leader()?;
        let cluster = self.nodes[leader].process.as_ref()?.applier.cluster();
        Some((leader, member_at(cluster, node).map(|member| member.id)))
    }

    /// Whether the member at a node has started in the cluster in focus, has caught up once, and
    /// has the leader's members.
    pub(super) fn is_in_order(&self, node: usize) -> bool {
        let leader = self.leader().and_then(|leader| self.nodes[leader].process.as_ref());
        let (Some(leader), Some((role, process))) = (leader, self.nodes[node].role()) else {
            return false;
        };
        let own = process.applier.cluster();
        let right = leader.applier.cluster();
        role.has_started
            && role.lag.is_none_or(|lag| lag.has_been_current())
            && own.id() == right.id()
            && own.member(process.id).is_some()
            && own.conf_state() == right.conf_state()
            && own.removed().eq(right.removed())
    }

    /// Returns whether the leader lists no member at a node. Otherwise asks it to remove that
    /// member.
    fn try_removal(&mut self, node: usize) -> bool {
        let Some((leader, listed)) = self.listed(node) else { return false };
        if let Some(id) = listed {
            // This removal is not for good, and may overtake that of a switchover.
            self.two_sites.barred.remove(&(self.cluster_id, node));
            self.propose_change(leader, ConfChangeType::RemoveNode, id, Bytes::new());
        }
        listed.is_none()
    }

    /// Lets the power of a node fail until [`World::switch_on`].
    pub(super) fn switch_off(&mut self, node: usize) {
        if !mem::replace(&mut self.nodes[node].is_gone, true) {
            self.trace.log(self.now, || format!("m{node} is switched off"));
            self.crash(node);
        }
    }

    /// Starts a node with the flags that it has had.
    pub(super) fn switch_on(&mut self, node: usize) {
        self.nodes[node].is_gone = false;
        let delay = self.rng.between(10 * MS, 100 * MS);
        self.after(delay, Action::Boot(node));
    }

    /// Stops the nodes that are not in the cluster in focus.
    pub(super) fn stop_strays(&mut self) {
        for node in 0..self.nodes.len() {
            if self.cluster_of(node) != self.cluster_id {
                self.switch_off(node);
            }
        }
    }
}

impl Run<'_> {
    /// Retries an attempt until it succeeds.
    pub(super) fn insist(&mut self, goal: &str, mut attempt: impl FnMut(&mut Self) -> bool) {
        let end = self.world.now + INSIST_FOR;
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
        self.world.heal();
        for node in 0..self.world.nodes.len() {
            let host = &mut self.world.nodes[node].host;
            if host.max_learners.take().is_some() {
                host.loss = Some(Loss::Members);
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
        world.is_hostile = true;
        world.clients.healed = None;
        world.net.quality = world.plan.net.clone();
        world.after(world.plan.weights.interval / 2, Action::Fault);
    }

    /// Removes the members that are stopped, or have lost data and do not recover. Re-adds those
    /// that are endpoints.
    pub(super) fn enlist(&mut self) {
        self.world.stop_strays();
        self.world.wait_for(RECOVERY_TIMEOUT, |world| {
            let mut places = world.nodes.iter().enumerate();
            places.all(|(node, it)| it.is_gone || it.host.loss.is_none() || world.is_in_order(node))
        });
        for node in 0..self.world.nodes.len() {
            let place = &self.world.nodes[node];
            if place.is_gone || place.host.loss.is_some() {
                self.insist("remove a member", |run| {
                    run.world.is_in_order(node) || run.world.try_removal(node)
                });
                if !self.world.is_in_order(node) {
                    self.world.switch_off(node);
                }
            }
        }
        for node in self.flags.endpoints.clone() {
            if self.world.nodes[node].is_gone {
                self.add_standby(node);
            }
        }
    }

    /// Moves the data directory of a stopped node away, and adds it. The leader is not asked
    /// whether all members accept another learner, as if it ran etcd.
    fn add_standby(&mut self, node: usize) {
        let world = &mut *self.world;
        world.trace.log(world.now, || format!("m{node} becomes a standby"));
        world.two_sites.barred.remove(&(world.cluster_id, node));
        let place = &mut world.nodes[node];
        let former = (place.identity.metadata.node_id, mem::take(&mut place.disk));
        place.identity.metadata = wal::Metadata { node_id: 0, cluster_id: world.cluster_id };
        place.identity.initial_members.clear();
        place.machine.says_existing = true;
        place.host.earlier = Some(former);
        place.host.loss = None;
        place.runs_etcd = false;
        place.host.bound = Some(Duration::from_secs(*self.rng.pick(&BOUNDS)));
        // A command may have barred its URL.
        let adds_itself = world.joins(node)
            && world.two_sites.told.is_none()
            && world.has_capacity_for_successor(node);
        let peer_urls = vec![url(node)];
        let id = member_id(&peer_urls, &world.now.to_string());
        let context =
            Bytes::from(Member { id, peer_urls, is_learner: true, ..Member::default() }.to_json());
        self.insist("add a standby", |run| match run.world.listed(node) {
            Some((_, listed)) if listed == Some(id) || (listed.is_none() && adds_itself) => true,
            Some((leader, None)) => {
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
        self.world.switch_on(node);
        self.insist("start a standby", |run| {
            let world = &mut *run.world;
            let is_named = |other: &usize| {
                *other == node || matches!(world.listed(*other), Some((_, Some(_))))
            };
            let named: Vec<usize> = (0..world.nodes.len()).filter(is_named).collect();
            if named.len() > 1 {
                world.nodes[node].machine.initial_nodes = Some(named);
            }
            world.is_in_order(node)
        });
    }

    /// Makes the endpoints the only voters, in the cluster in focus.
    pub(super) fn finish_move(&mut self) {
        self.end_faults();
        self.insist("move", |run| {
            run.enlist();
            let result = run.world.run_move(&run.flags, 20);
            run.follow_advice(result)
        });
    }

    /// Like [`Run::finish_move`], and then removes and stops all other members.
    pub(super) fn tidy_up(&mut self) {
        self.finish_move();
        for node in 0..self.world.nodes.len() {
            if !self.flags.endpoints.contains(&node) {
                self.insist("remove a member", |run| run.world.try_removal(node));
                self.world.switch_off(node);
            }
        }
    }

    /// Retries the failover, and follows the advice in its errors. The primary site must be
    /// unavailable.
    pub(super) fn finish_takeover(&mut self) {
        self.end_faults();
        self.insist("take over", |run| {
            run.world.wait_for(RECOVERY_TIMEOUT, |world| {
                run.flags.endpoints.iter().all(|it| world.serves_standby_endpoint(*it))
            });
            run.leave_out(|world, node| {
                let place = &world.nodes[node];
                let is_busy = place.role().is_some_and(|(role, _)| role.offer.is_some());
                place.host.loss.is_some()
                    && place.host.takeover.is_none()
                    && !is_busy
                    && !world.serves_standby_endpoint(node)
            });
            match run.world.run_takeover(&run.flags, 16) {
                Err(Refusal::HasQuorum) => {
                    run.leave_out(|world, node| {
                        world.nodes[node].host.loss.is_some() && !world.is_voter(node)
                    });
                    // The primary site cannot clear its alarms.
                    run.world.disarm();
                    let result = run.world.run_move(&run.flags, 20);
                    return run.follow_advice(result);
                }
                Err(refusal) if refusal.abandons_takeover() => {
                    run.world.record("abandoned takeover");
                    let source = run.world.two_sites.bootstrapped.last().map(|plan| plan.source);
                    run.leave_out(|world, node| {
                        source == Some(world.nodes[node].identity.metadata.node_id)
                    });
                }
                Err(
                    Refusal::InDoubt(names) | Refusal::NoMajority(names) | Refusal::Outdated(names),
                ) => {
                    run.leave_out(|world, node| {
                        let own = &world.nodes[node].identity;
                        names
                            .split(", ")
                            .any(|name| name == own.name || name == hex(own.metadata.node_id))
                    });
                }
                Err(Refusal::Superseded(..)) => run.start_last_source(),
                result => return run.follow_advice(result),
            }
            false
        });
    }

    /// Starts the source of the last failover again if it was left out, so that the others learn
    /// what has become of it.
    fn start_last_source(&mut self) {
        let world = &mut *self.world;
        let source =
            world.two_sites.bootstrapped.last().and_then(|plan| world.node_of_id(plan.source));
        if let Some(node) = source.filter(|node| world.nodes[*node].is_gone) {
            self.flags.without.retain(|name| *name != format!("m{node}"));
            self.flags.endpoints.push(node);
            world.record("abandoned source started");
            world.switch_on(node);
            world.run_until(world.now + RECOVERY_TIMEOUT);
        }
    }

    /// Corrects `--without` as a rejection says. Returns whether the command is complete.
    fn follow_advice(&mut self, result: Result<bool, Refusal>) -> bool {
        match &result {
            Err(Refusal::Forgotten(name)) => self.flags.without.push(name.clone()),
            Err(Refusal::Unknown(name)) => self.flags.without.retain(|it| it != name),
            _ => {}
        }
        result == Ok(true)
    }

    /// Stops some of the endpoints, and names them in `--without`.
    pub(super) fn leave_out(&mut self, is_lost: impl Fn(&World, usize) -> bool) {
        for node in self.flags.endpoints.clone() {
            if is_lost(self.world, node) {
                self.world.switch_off(node);
                self.flags.endpoints.retain(|it| *it != node);
                self.flags.without.push(format!("m{node}"));
            }
        }
    }
}
