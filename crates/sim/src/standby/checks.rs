//! The invariants of a run with standbys, besides the checks that each cluster gets. The checks
//! look at the members' stores and disks, and not at what the members report.

use std::time::Duration;

use backend::{Bucket, CONSISTENT_INDEX_KEY};
use cluster::lineage::succeeds;
use cluster::{Cluster, is_majority};
use gate::{Decision, Denial};
use standby::switchover::{Step, View};
use standby::takeover::{self, Failover, Plan};
use standby::{DetectorLimits, FailoverRejection, MemberEntry, Report, StandbyFiles};

use super::member::POLL_INTERVAL;
use super::{AnnouncedEndpoints, Loss, NodeInCluster, node_at, node_of_member};
use crate::operator_errors::member_at;
use crate::process::{Process, Stage};
use crate::world::World;

fn has_node(plan: &Plan, node: usize) -> bool {
    plan.members.iter().any(|member| node_of_member(member) == node)
}

fn voters_of(cluster: &Cluster) -> Vec<usize> {
    cluster.voters().map(|voter| node_at(&voter.peer_urls[0])).collect()
}

struct Position {
    index: u64,
    revision: i64,
}

/// The applied index and the revision of a database.
fn position(records: &backend::Reader) -> Option<Position> {
    let index = records.get(Bucket::Meta, CONSISTENT_INDEX_KEY).ok()??;
    let index = u64::from_be_bytes(*index.first_chunk()?);
    Some(Position { index, revision: mvcc::stored_revision(records).ok()?.max(1) })
}

impl World {
    fn require(&mut self, holds: bool, violation: impl FnOnce() -> String) {
        if !holds {
            self.observer.violation(violation());
        }
    }

    /// Whether a node runs, and has applied all that its cluster had committed before this time.
    fn has_applied_until(&self, node: usize, time: u64) -> bool {
        let committed = self.observer_of(self.cluster_of(node)).committed_before(time);
        self.nodes[node]
            .process
            .as_ref()
            .is_some_and(|process| process.applier.applied_index() >= committed)
    }

    /// Whether the keys, users and roles of a node are no older than this on its own clock, which
    /// may be slow by a twentieth.
    fn is_fresher_than(&self, node: usize, age: Duration) -> bool {
        self.has_applied_until(node, self.now.saturating_sub((age + age / 16).as_nanos() as u64))
    }

    /// Whether a node is neither in the cluster that the clients were last told to use, nor in one
    /// created by a failover from it.
    fn is_in_abandoned_cluster(&self, node: usize) -> bool {
        let local = self.cluster_of(node);
        let announced = self.disaster_recovery.announced_endpoints.as_ref();
        announced.is_some_and(|announced| {
            local != announced.cluster_id && !succeeds(local, announced.cluster_id)
        })
    }

    fn has_served(&self, plan: &Plan) -> bool {
        self.observer_of(plan.cluster_id).committed_index() > plan.members.len() as u64
    }

    /// Whether a standby is in an abandoned cluster, does not know that, and reaches no member that
    /// could tell it. No member can decide this case, so the partition then cuts the standby off
    /// from the old cluster, too.
    pub(super) fn cannot_learn_of_failover(&self, node: usize) -> bool {
        let Some((failover, process)) = self.nodes[node].failover() else { return false };
        let can_notify = |other: usize| {
            self.nodes[other].process.is_some()
                && !self.is_in_abandoned_cluster(other)
                && member_at(process.applier.cluster(), other).is_some()
        };
        self.is_in_abandoned_cluster(node)
            && failover.detector.successor().is_none()
            && !self.reachable(node).into_iter().any(can_notify)
    }

    /// Checks that a standby does not understate its lag, keep an unresponsive leader or raise
    /// NOSPACE, and that a removed voter has not come back by itself.
    pub(super) fn check_member(&mut self, node: usize) {
        let now = self.clock(node);
        let leader_timeout =
            DetectorLimits::new(self.plan.settings.timeouts()).silence.as_nanos() as u64;
        let Some((failover, process)) = self.nodes[node].failover_mut() else { return };
        let is_standby = failover.lag.is_some() && process.applier.cluster().is_local_learner();
        failover.polls_without_message +=
            u64::from(is_standby && !process.has_work(Stage::Consensus));
        let has_leader = process.leadership.leader != raft::NONE;
        let keeps_stale_leader = is_standby
            && has_leader
            && failover.polls_without_message * POLL_INTERVAL > 2 * leader_timeout;
        let age = match failover.lag {
            Some(lag) if failover.has_data(process) => lag.age(now - failover.local_start_time),
            _ => None,
        };
        let id = process.id;
        let holds_alarm = is_standby && process.space_alarms().contains(&id);
        self.require(!holds_alarm, || format!("the standby m{node} has raised NOSPACE"));
        self.require(!keeps_stale_leader, || {
            format!("m{node} names a leader after a long silence")
        });
        let is_lag_correct = age.is_none_or(|age| self.is_fresher_than(node, age));
        self.require(is_lag_correct, || {
            format!("m{node} lacks an entry that is older than its lag of {age:?}")
        });
        // A member that has removed itself first keeps its membership, and the switchover's
        // removal has then failed.
        let permanently_removed = self
            .disaster_recovery
            .permanently_removed
            .get(&NodeInCluster { cluster_id: self.cluster_of(node), node });
        let is_back = permanently_removed
            .is_some_and(|old| *old != id && !self.nodes[node].deployment.replaced.contains(old));
        let votes = is_back && self.is_voter(node);
        self.require(!votes, || format!("m{node} was removed for good, and votes again"));
    }

    /// Checks what a standby does with a request. The check of each response covers the
    /// authentication that its own users require.
    pub(super) fn check_gate_decision(
        &mut self,
        node: usize,
        max_staleness: Duration,
        decision: Decision,
    ) {
        if matches!(decision, Decision::Deny(_)) {
            return self.count_event("request rejected by a standby");
        }
        self.count_event("request served by a standby");
        let knows_of_failover = self.nodes[node].knows_of_failover();
        self.require(!knows_of_failover, || {
            format!("m{node} knows of a takeover, and serves a call")
        });
        let is_fresh_enough =
            decision == Decision::AfterRead || self.is_fresher_than(node, max_staleness);
        self.require(is_fresh_enough, || {
            format!("m{node} serves a call with keys or users beyond its bound")
        });
    }

    /// Checks that a voter serves no call once it has seen a majority of its successor, and that
    /// it serves all calls unless a failover has bootstrapped a cluster.
    pub(super) fn check_voter_decision(&mut self, node: usize, decision: Decision) {
        let Some((failover, _)) = self.nodes[node].failover() else { return };
        let has_seen_majority = failover.has_seen_successor;
        let local = self.cluster_of(node);
        if decision == Decision::Deny(Denial::Fenced) {
            self.count_event("request rejected by an old voter");
            let has_successor = (self.disaster_recovery.nodes_in_new_cluster.iter())
                .any(|moved| succeeds(moved.cluster_id, local));
            self.require(has_successor, || format!("m{node} is fenced without a failover"));
        } else {
            self.require(!has_seen_majority, || {
                format!("the voter m{node} has seen its successor, and serves a call")
            });
        }
    }

    /// Whether a voter is at the standby site while the primary site also has voters.
    fn is_promoted(&self, node: usize, mut voters: impl Iterator<Item = usize>) -> bool {
        node >= self.plan.members && voters.any(|voter| voter < self.plan.members)
    }

    /// Checks that the endpoints of the clients, and the standbys that start after a failover,
    /// acknowledge writes for one cluster only.
    pub(crate) fn check_write(&mut self, node: usize) {
        let (Some(announced), Some((failover, process))) =
            (&self.disaster_recovery.announced_endpoints, self.nodes[node].failover())
        else {
            return;
        };
        let voters = voters_of(process.applier.cluster());
        let acts_as_standby = !voters.contains(&node) || self.is_promoted(node, voters.into_iter());
        let is_standby =
            failover.lag.is_some() && acts_as_standby && failover.started_at > announced.at;
        let is_wrong = (is_standby || announced.endpoints.contains(&node))
            && self.is_in_abandoned_cluster(node);
        self.require(!is_wrong, || {
            format!("m{node} acknowledges a write for a cluster that was left")
        });
    }

    /// Checks that a client endpoint that has lost its disk does not start in another cluster.
    pub(super) fn check_restart_cluster(&mut self, node: usize) {
        let is_announced = self
            .disaster_recovery
            .announced_endpoints
            .as_ref()
            .is_some_and(|announced| announced.endpoints.contains(&node));
        let is_wrong = is_announced
            && self.nodes[node].standby.loss == Some(Loss::Wiped)
            && self.is_in_abandoned_cluster(node);
        self.require(!is_wrong, || {
            format!("m{node} has lost its disk, and returns to a cluster that was left")
        });
    }

    /// Whether some of these nodes vote, and another one does, too.
    pub(super) fn is_switchover_in_progress(&self, endpoints: &[usize]) -> bool {
        let nodes = (0..self.nodes.len())
            .filter(|peer| self.cluster_of(*peer) == self.cluster_of(endpoints[0]));
        let processes = nodes.filter_map(|node| self.nodes[node].process.as_ref());
        let newest = processes.max_by_key(|process| process.applier.applied_index());
        let voters = newest.map(|process| voters_of(process.applier.cluster())).unwrap_or_default();
        let promoted = voters.iter().filter(|voter| endpoints.contains(voter)).count();
        (1..voters.len()).contains(&promoted)
    }

    /// Checks that these nodes are in one cluster, and that those with the same entries list the
    /// same members.
    pub(super) fn check_member_lists(&mut self, when: &str, nodes: &[usize]) {
        let state = |node: usize| {
            let applier = &self.nodes[node].process.as_ref()?.applier;
            Some((self.cluster_of(node), applier.applied_index(), applier.cluster().conf_state()))
        };
        let states: Vec<_> = nodes.iter().filter_map(|node| state(*node)).collect();
        let agree = states.iter().all(|(cluster_id, index, member_list)| {
            states.iter().all(|(other_id, other_index, other_list)| {
                other_id == cluster_id && (other_index != index || other_list == member_list)
            })
        });
        self.require(agree, || format!("{when}, although the members differ: {states:x?}"));
    }

    /// Checks that a step of a switchover counts only on members that agree, and have all entries
    /// from before `started_at`.
    pub(super) fn check_switchover_step(&mut self, step: &Step, view: &View, started_at: u64) {
        let current: Vec<usize> =
            view.current.iter().filter_map(|listing| self.node_of_id(listing.id)).collect();
        self.check_member_lists("a move takes a step", &current);
        let is_caught_up =
            |member: &MemberEntry| self.has_applied_until(node_of_member(member), started_at);
        let leader = view.current.iter().filter(|listing| listing.id == view.leader);
        let voters = leader.flat_map(|listing| &listing.members).filter(|member| match step {
            Step::Promote(promoted) if promoted == *member => true,
            Step::Remove(removed) if removed == *member => false,
            _ => !member.is_learner,
        });
        let caught_up: Vec<bool> = voters.map(is_caught_up).collect();
        let is_safe = is_majority(
            caught_up.iter().filter(|is_caught_up| **is_caught_up).count(),
            caught_up.len(),
        ) && !matches!(step, Step::Promote(promoted) if !is_caught_up(promoted));
        self.require(is_safe, || {
            format!("a move counts on a member that is down or behind: {step:x?}")
        });
    }

    /// Checks that a command has reported all data that is lost if the member with this report
    /// accepts the plan.
    pub(super) fn check_reported_losses(
        &mut self,
        plan: &Plan,
        report: &Report,
        confirmed_losses: &[takeover::Loss],
    ) {
        use takeover::Loss::{After, Answers, LeftOut, Newer};
        let kept_revision = plan.kept_revision;
        let is_reported = confirmed_losses.contains(&After(kept_revision))
            && (report.revision <= kept_revision
                || confirmed_losses.iter().any(|loss| matches!(loss, Newer { .. })));
        self.require(is_reported, || {
            format!("a takeover has not named the revisions after {kept_revision}")
        });
        for member in report.members.iter().filter(|member| !has_node(plan, node_of_member(member)))
        {
            let is_old = self.cluster_of(node_of_member(member)) == plan.old_cluster_id;
            let responds = is_old
                && !member.client_urls.is_empty()
                && self.responds_to_operator(node_of_member(member));
            let is_reported =
                !responds || confirmed_losses.iter().any(|loss| matches!(loss, Answers(_)));
            self.require(is_reported, || {
                format!("a takeover goes on without a word about {member}, which answers")
            });
            let voters =
                report.members.iter().filter(|member| !member.is_learner).map(node_of_member);
            let acts_as_standby =
                member.is_learner || self.is_promoted(node_of_member(member), voters);
            let is_standby = acts_as_standby && report.id == plan.source;
            let is_reported =
                !is_standby || confirmed_losses.iter().any(|loss| matches!(loss, LeftOut(_)));
            self.require(is_reported, || format!("a takeover forgets the standby {member}"));
        }
        let mut members = plan
            .members
            .iter()
            .filter_map(|member| self.nodes[node_of_member(member)].process.as_ref());
        let is_most_recent = report.id != plan.source
            || members.all(|process| process.reader.current_revision() <= kept_revision);
        self.require(is_most_recent, || {
            format!("{} is not the most recent standby", plan.source_name())
        });
    }

    /// Checks that a source reaches no member that it leaves behind, and that a follower gives up
    /// newer data only for a cluster that has a majority without it.
    pub(super) fn check_plan_acceptance(&mut self, node: usize, plan: &Plan) {
        let Some(process) = &self.nodes[node].process else { return };
        if process.id == plan.source {
            let responder = self.reachable(node).into_iter().find(|other| {
                self.nodes[*other].process.is_some()
                    && !has_node(plan, *other)
                    && member_at(process.applier.cluster(), *other).is_some()
            });
            if let Some(other) = responder {
                self.observer.violation(format!("a takeover is accepted while m{other} answers"));
            }
        } else if process.reader.current_revision() > plan.kept_revision {
            let moved = self
                .disaster_recovery
                .nodes_in_new_cluster
                .iter()
                .filter(|moved| moved.cluster_id == plan.cluster_id)
                .count();
            self.require(is_majority(moved, plan.members.len()), || {
                format!("m{node} gives up newer data for a cluster that has never served")
            });
        }
    }

    /// Counts a rejection. If it advises abandoning a cluster, that cluster must never have served.
    pub(super) fn record_rejection(&mut self, actor: &str, rejection: &FailoverRejection) {
        self.trace.log(self.now, || format!("{actor} refuses: {rejection}"));
        self.count_event(match rejection {
            FailoverRejection::Answers(_) => "rejected: a member responds",
            FailoverRejection::Forgotten(_) => "rejected: a standby is omitted",
            FailoverRejection::Overtaken(_) => "rejected: another failover",
            FailoverRejection::Alarm => "rejected: an alarm is raised",
            _ if rejection.holds_move_up() => "switchover blocked",
            _ => "rejected for another reason",
        });
        let has_served = self
            .disaster_recovery
            .bootstrapped_plans
            .last()
            .is_some_and(|plan| self.has_served(plan));
        self.require(!has_served || !rejection.abandons_takeover(), || {
            format!("a cluster that has served is to be abandoned: {rejection}")
        });
    }

    /// Checks that a member which starts in a new cluster has kept its old files. If it is the
    /// source, the new cluster gets its records from those of the old one, and must begin with all
    /// that the plan has promised to keep.
    pub(super) fn check_failover(&mut self, node: usize, process: &Process, plan: &Plan) {
        let disk = &self.nodes[node].disk;
        let quarantine_dir = StandbyFiles(self.nodes[node].files()).aside(plan);
        let has_wal = wal::exists(disk, &quarantine_dir.join("wal")).unwrap_or(false);
        let records = bolt::open_read_only(disk, &quarantine_dir.join("snap/db"))
            .ok()
            .map(backend::Reader::of_file);
        let old = records.as_ref().and_then(position);
        let old = old.filter(|old| has_wal && old.index > 0 && old.revision < plan.new_revision);
        let (Some(records), Some(Position { index, revision })) = (records, old) else {
            return self.observer.violation(format!("m{node} has not kept its old files"));
        };
        if process.id != plan.source {
            return;
        }
        let has_duplicate = self.disaster_recovery.bootstrapped_plans.iter().any(|other_plan| {
            let has_source = plan.members.iter().any(|member| member.id == other_plan.source);
            other_plan.old_cluster_id == plan.old_cluster_id
                && (has_source || self.has_served(other_plan))
        });
        self.require(!has_duplicate, || "two takeovers have founded a cluster each".to_owned());
        self.select_cluster(plan.old_cluster_id);
        let observer = self.observer.successor(index, revision, plan.new_revision);
        let is_complete = revision >= plan.kept_revision && observer.has_same_keys(&process.reader);
        self.require(is_complete, || {
            format!("m{node} has not kept the keys of revision {}", plan.kept_revision)
        });
        let keeps = |id: i64| {
            records.get(Bucket::Lease, &id.to_be_bytes()).is_ok_and(|lease| lease.is_some())
        };
        let client_view = self.clients.view_after_failover(&observer, keeps);
        self.add_cluster(plan.cluster_id, observer, client_view);
        for member in plan.left_behind.iter().filter(|member| !member.is_learner) {
            self.disaster_recovery.permanently_removed.insert(
                NodeInCluster { cluster_id: plan.cluster_id, node: node_of_member(member) },
                member.id,
            );
        }
        self.disaster_recovery.bootstrapped_plans.push(plan.clone());
    }

    /// Records that a switchover or a failover has told the clients to use these nodes, and selects
    /// their cluster. After a switchover they must be its only voters. After a failover no
    /// watcher of the old cluster may resume there.
    pub(super) fn announce_endpoints(
        &mut self,
        endpoints: &[usize],
        failover_command: Option<&Failover>,
    ) {
        let plan = failover_command.map(Failover::plan);
        let cluster_id = plan.map_or(self.cluster_id, |plan| plan.cluster_id);
        self.trace.log(self.now, || {
            format!("the clients are told to use {endpoints:?} of {cluster_id:x}")
        });
        for &node in endpoints {
            let is_ready = self.nodes[node].process.as_ref().is_some_and(|process| match plan {
                Some(plan) => process.reader.compact_revision() >= plan.new_revision,
                None => process.applier.cluster().voters().count() == endpoints.len(),
            });
            let votes = self.cluster_of(node) == cluster_id
                && self.is_voter(node)
                && !self.is_in_abandoned_cluster(node);
            self.require(is_ready && votes, || {
                format!("a command is complete, but m{node} is not")
            });
        }
        let earlier = self
            .disaster_recovery
            .announced_endpoints
            .take()
            .filter(|announced| announced.cluster_id == cluster_id);
        self.disaster_recovery.announced_endpoints = Some(AnnouncedEndpoints {
            cluster_id,
            endpoints: endpoints.to_vec(),
            at: earlier.map_or(self.now, |announced| announced.at),
            origin: failover_command.map(|failover| failover.origin().clone()),
        });
        self.select_cluster(cluster_id);
    }
}
