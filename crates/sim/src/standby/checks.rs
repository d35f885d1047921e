//! The invariants of a run with standbys, besides the checks that each cluster gets. The checks
//! look at the members' stores and disks, and not at what the members report.

use std::time::Duration;

use backend::{Bucket, CONSISTENT_INDEX_KEY};
use cluster::standby::relocation::{Step, View};
use cluster::standby::succession::succeeds;
use cluster::standby::takeover::{self, Plan, Takeover};
use cluster::standby::{Passage, Refusal, Report, Seat};
use cluster::{Cluster, is_majority};
use replica::standby::StandbyFiles;

use super::member::TURN;
use super::{AnnouncedEndpoints, Loss, home, node_at};
use crate::mistakes::member_at;
use crate::process::{Process, Stage};
use crate::world::World;

fn has_node(plan: &Plan, node: usize) -> bool {
    plan.members.iter().any(|seat| home(seat) == node)
}

fn voters_of(cluster: &Cluster) -> Vec<usize> {
    cluster.voters().map(|voter| node_at(&voter.peer_urls[0])).collect()
}

/// The applied index and the revision of a database.
fn position(rows: &backend::Reader) -> Option<(u64, i64)> {
    let index = rows.get(Bucket::Meta, CONSISTENT_INDEX_KEY).ok()??;
    let index = u64::from_be_bytes(*index.first_chunk()?);
    Some((index, mvcc::stored_revision(rows).ok()?.max(1)))
}

impl World {
    fn require(&mut self, holds: bool, violation: impl FnOnce() -> String) {
        if !holds {
            self.observer.violation(violation());
        }
    }

    /// Whether a node runs, and has applied all that its cluster had committed before this time.
    fn has_all_before(&self, node: usize, time: u64) -> bool {
        let committed = self.observer_of(self.cluster_of(node)).committed_before(time);
        self.nodes[node].process.as_ref().is_some_and(|it| it.applier.applied_index() >= committed)
    }

    /// Whether the keys, users and roles of a node are no older than this on its own clock, which
    /// may be slow by a twentieth.
    fn is_within(&self, node: usize, age: Duration) -> bool {
        self.has_all_before(node, self.now.saturating_sub((age + age / 16).as_nanos() as u64))
    }

    /// Whether a node is neither in the cluster that the clients were last told to use, nor in one
    /// created by a failover from it.
    fn is_astray(&self, node: usize) -> bool {
        let own = self.cluster_of(node);
        let told = self.two_sites.told.as_ref();
        told.is_some_and(|told| own != told.cluster_id && !succeeds(own, told.cluster_id))
    }

    fn has_served(&self, plan: &Plan) -> bool {
        self.observer_of(plan.cluster_id).committed_index() > plan.members.len() as u64
    }

    /// Whether a standby is in an abandoned cluster, does not know that, and reaches no member that
    /// could tell it. No member can decide this case, so the partition then cuts the standby off
    /// from the old cluster, too.
    pub(super) fn cannot_learn_of_takeover(&self, node: usize) -> bool {
        let Some((role, process)) = self.nodes[node].role() else { return false };
        let can_tell = |other: usize| {
            self.nodes[other].process.is_some()
                && !self.is_astray(other)
                && member_at(process.applier.cluster(), other).is_some()
        };
        self.is_astray(node)
            && role.lookout.successor().is_none()
            && !self.reachable(node).into_iter().any(can_tell)
    }

    /// Checks that a standby does not understate its lag, keep a silent leader or raise NOSPACE,
    /// and that a removed voter has not come back by itself.
    pub(super) fn check_member(&mut self, node: usize) {
        let now = self.clock(node);
        let silence = self.plan.settings.timeouts().lookout().silence.as_nanos() as u64;
        let Some((role, process)) = self.nodes[node].role_mut() else { return };
        let is_standby = role.lag.is_some() && process.applier.cluster().is_local_learner();
        role.silent_turns += u64::from(is_standby && !process.has_work(Stage::Consensus));
        let has_leader = process.leadership.leader != raft::NONE;
        let is_deaf = is_standby && has_leader && role.silent_turns * TURN > 2 * silence;
        let age = match role.lag {
            Some(lag) if role.has_data(process) => lag.age(now - role.launched),
            _ => None,
        };
        let id = process.id;
        let holds_alarm = is_standby && process.space_alarms().contains(&id);
        self.require(!holds_alarm, || format!("the standby m{node} has raised NOSPACE"));
        self.require(!is_deaf, || format!("m{node} names a leader after a long silence"));
        let is_honest = age.is_none_or(|age| self.is_within(node, age));
        self.require(is_honest, || {
            format!("m{node} lacks an entry that is older than its lag of {age:?}")
        });
        // A member that has removed itself first keeps its place, and the switchover's removal has
        // then failed.
        let barred = self.two_sites.barred.get(&(self.cluster_of(node), node));
        let is_back = barred
            .is_some_and(|old| *old != id && !self.nodes[node].machine.replaced.contains(old));
        let votes = is_back && self.is_voter(node);
        self.require(!votes, || format!("m{node} was removed for good, and votes again"));
    }

    /// Checks what a standby does with a request. The check of each response covers the
    /// authentication that its own users require.
    pub(super) fn check_passage(&mut self, node: usize, bound: Duration, passage: Passage) {
        if matches!(passage, Passage::Denied(_)) {
            return self.count_fault("call refused by a standby");
        }
        self.count_fault("call served by a standby");
        let knows = self.nodes[node].knows_successor();
        self.require(!knows, || format!("m{node} knows of a takeover, and serves a call"));
        let can_vouch = passage == Passage::AfterRead || self.is_within(node, bound);
        self.require(can_vouch, || {
            format!("m{node} serves a call with keys or users beyond its bound")
        });
    }

    /// Whether a voter is at the standby site while the primary site also has voters.
    fn is_promoted(&self, node: usize, mut voters: impl Iterator<Item = usize>) -> bool {
        node >= self.plan.members && voters.any(|voter| voter < self.plan.members)
    }

    /// Checks that the endpoints of the clients, and the standbys that start after a failover,
    /// acknowledge writes for one cluster only.
    pub(crate) fn check_write(&mut self, node: usize) {
        let (Some(told), Some((role, process))) = (&self.two_sites.told, self.nodes[node].role())
        else {
            return;
        };
        let voters = voters_of(process.applier.cluster());
        let stands_by = !voters.contains(&node) || self.is_promoted(node, voters.into_iter());
        let is_standby = role.lag.is_some() && stands_by && role.launched_at > told.at;
        let is_wrong = (is_standby || told.endpoints.contains(&node)) && self.is_astray(node);
        self.require(!is_wrong, || {
            format!("m{node} acknowledges a write for a cluster that was left")
        });
    }

    /// Checks that a client endpoint that has lost its disk does not start in another cluster.
    pub(super) fn check_return(&mut self, node: usize) {
        let is_told = self.two_sites.told.as_ref().is_some_and(|it| it.endpoints.contains(&node));
        let is_wrong =
            is_told && self.nodes[node].host.loss == Some(Loss::Emptied) && self.is_astray(node);
        self.require(!is_wrong, || {
            format!("m{node} has lost its disk, and returns to a cluster that was left")
        });
    }

    /// Whether some of these nodes vote, and another one does, too.
    pub(super) fn is_moving(&self, endpoints: &[usize]) -> bool {
        let nodes = (0..self.nodes.len())
            .filter(|it| self.cluster_of(*it) == self.cluster_of(endpoints[0]));
        let processes = nodes.filter_map(|node| self.nodes[node].process.as_ref());
        let newest = processes.max_by_key(|process| process.applier.applied_index());
        let voters = newest.map(|it| voters_of(it.applier.cluster())).unwrap_or_default();
        let given = voters.iter().filter(|voter| endpoints.contains(voter)).count();
        (1..voters.len()).contains(&given)
    }

    /// Checks that these nodes are in one cluster, and that those with the same entries list the
    /// same members.
    pub(super) fn check_lists(&mut self, when: &str, nodes: &[usize]) {
        let state = |node: usize| {
            let applier = &self.nodes[node].process.as_ref()?.applier;
            Some((self.cluster_of(node), applier.applied_index(), applier.cluster().conf_state()))
        };
        let states: Vec<_> = nodes.iter().filter_map(|node| state(*node)).collect();
        let agree = states.iter().all(|(cluster_id, index, list)| {
            states.iter().all(|it| it.0 == *cluster_id && (it.1 != *index || it.2 == *list))
        });
        self.require(agree, || format!("{when}, although the members differ: {states:x?}"));
    }

    /// Checks that a step of a switchover counts only on members that agree, and have all entries
    /// from before `since`.
    pub(super) fn check_step(&mut self, step: &Step, view: &View, since: u64) {
        let current: Vec<usize> =
            view.current.iter().filter_map(|it| self.node_of_id(it.id)).collect();
        self.check_lists("a move takes a step", &current);
        let is_fit = |seat: &Seat| self.has_all_before(home(seat), since);
        let leader = view.current.iter().filter(|listing| listing.id == view.leader);
        let voters = leader.flat_map(|listing| &listing.members).filter(|seat| match step {
            Step::Promote(promoted) if promoted == *seat => true,
            Step::Remove(removed) if removed == *seat => false,
            _ => !seat.is_learner,
        });
        let fit: Vec<bool> = voters.map(is_fit).collect();
        let is_safe = is_majority(fit.iter().filter(|is_fit| **is_fit).count(), fit.len())
            && !matches!(step, Step::Promote(promoted) if !is_fit(promoted));
        self.require(is_safe, || {
            format!("a move counts on a member that is down or behind: {step:x?}")
        });
    }

    /// Checks that a command has reported all data that is lost if the member with this report
    /// accepts the plan.
    pub(super) fn check_offer(&mut self, plan: &Plan, report: &Report, named: &[takeover::Loss]) {
        use takeover::Loss::{After, Answers, LeftOut, Newer};
        let kept = plan.kept_revision;
        let is_named = named.contains(&After(kept))
            && (report.revision <= kept || named.iter().any(|loss| matches!(loss, Newer { .. })));
        self.require(is_named, || format!("a takeover has not named the revisions after {kept}"));
        for seat in report.members.iter().filter(|seat| !has_node(plan, home(seat))) {
            let is_old = self.cluster_of(home(seat)) == plan.old_cluster_id;
            let answers =
                is_old && !seat.client_urls.is_empty() && self.responds_to_operator(home(seat));
            let is_named = !answers || named.iter().any(|loss| matches!(loss, Answers(_)));
            self.require(is_named, || {
                format!("a takeover goes on without a word about {seat}, which answers")
            });
            let voters = report.members.iter().filter(|it| !it.is_learner).map(home);
            let stands_by = seat.is_learner || self.is_promoted(home(seat), voters);
            let is_standby = stands_by && report.id == plan.source;
            let is_named = !is_standby || named.iter().any(|loss| matches!(loss, LeftOut(_)));
            self.require(is_named, || format!("a takeover forgets the standby {seat}"));
        }
        let mut members =
            plan.members.iter().filter_map(|it| self.nodes[home(it)].process.as_ref());
        let is_best =
            report.id != plan.source || members.all(|it| it.reader.current_revision() <= kept);
        self.require(is_best, || format!("{} is not the most recent standby", plan.source_name()));
    }

    /// Checks that a source reaches no member that it leaves behind, and that a follower gives up
    /// newer data only for a cluster that has a majority without it.
    pub(super) fn check_acceptance(&mut self, node: usize, plan: &Plan) {
        let Some(process) = &self.nodes[node].process else { return };
        if process.id == plan.source {
            let answering = self.reachable(node).into_iter().find(|other| {
                self.nodes[*other].process.is_some()
                    && !has_node(plan, *other)
                    && member_at(process.applier.cluster(), *other).is_some()
            });
            if let Some(other) = answering {
                self.observer.violation(format!("a takeover is accepted while m{other} answers"));
            }
        } else if process.reader.current_revision() > plan.kept_revision {
            let moved =
                self.two_sites.moved.iter().filter(|(id, _)| *id == plan.cluster_id).count();
            self.require(is_majority(moved, plan.members.len()), || {
                format!("m{node} gives up newer data for a cluster that has never served")
            });
        }
    }

    /// Counts a rejection. If it advises abandoning a cluster, that cluster must never have served.
    pub(super) fn note_refusal(&mut self, who: &str, refusal: &Refusal) {
        self.trace.log(self.now, || format!("{who} refuses: {refusal}"));
        self.count_fault(match refusal {
            Refusal::Answers(_) => "refused: a member answers",
            Refusal::Forgotten(_) => "refused: a standby is forgotten",
            Refusal::Overtaken(_) => "refused: another takeover",
            Refusal::Alarm => "refused: an alarm is raised",
            _ if refusal.holds_move_up() => "move held up",
            _ => "refused for another reason",
        });
        let has_served =
            self.two_sites.bootstrapped.last().is_some_and(|plan| self.has_served(plan));
        self.require(!has_served || !refusal.abandons_takeover(), || {
            format!("a cluster that has served is to be abandoned: {refusal}")
        });
    }

    /// Checks that a member which starts in a new cluster has kept its old files. If it is the
    /// source, the new cluster gets its records from those of the old one, and must begin with all
    /// that the plan has promised to keep.
    pub(super) fn check_takeover(&mut self, node: usize, process: &Process, plan: &Plan) {
        let disk = &self.nodes[node].disk;
        let aside = StandbyFiles(self.nodes[node].files()).aside(plan);
        let has_log = wal::exists(disk, &aside.join("wal")).unwrap_or(false);
        let rows =
            bolt::open_read_only(disk, &aside.join("snap/db")).ok().map(backend::Reader::of_file);
        let old = rows.as_ref().and_then(position);
        let old =
            old.filter(|(index, revision)| has_log && *index > 0 && *revision < plan.new_revision);
        let (Some(rows), Some((index, revision))) = (rows, old) else {
            return self.observer.violation(format!("m{node} has not kept its old files"));
        };
        if process.id != plan.source {
            return;
        }
        let has_rival = self.two_sites.bootstrapped.iter().any(|it| {
            let has_source = plan.members.iter().any(|seat| seat.id == it.source);
            it.old_cluster_id == plan.old_cluster_id && (has_source || self.has_served(it))
        });
        self.require(!has_rival, || "two takeovers have founded a cluster each".to_owned());
        self.focus(plan.old_cluster_id);
        let observer = self.observer.successor(index, revision, plan.new_revision);
        let is_whole = revision >= plan.kept_revision && observer.has_same_keys(&process.reader);
        self.require(is_whole, || {
            format!("m{node} has not kept the keys of revision {}", plan.kept_revision)
        });
        let keeps =
            |id: i64| rows.get(Bucket::Lease, &id.to_be_bytes()).is_ok_and(|it| it.is_some());
        let knowledge = self.clients.expect_of(&observer, keeps);
        self.add_cluster(plan.cluster_id, observer, knowledge);
        for seat in plan.left_behind.iter().filter(|seat| !seat.is_learner) {
            self.two_sites.barred.insert((plan.cluster_id, home(seat)), seat.id);
        }
        self.two_sites.bootstrapped.push(plan.clone());
    }

    /// Records that a switchover or a failover has told the clients to use these nodes, and puts
    /// their cluster in focus. After a switchover they must be its only voters. After a failover no
    /// watcher of the old cluster may resume there.
    pub(super) fn announce_endpoints(&mut self, endpoints: &[usize], takeover: Option<&Takeover>) {
        let plan = takeover.map(Takeover::plan);
        let cluster_id = plan.map_or(self.cluster_id, |plan| plan.cluster_id);
        self.trace.log(self.now, || {
            format!("the clients are told to use {endpoints:?} of {cluster_id:x}")
        });
        for &node in endpoints {
            let is_ready = self.nodes[node].process.as_ref().is_some_and(|it| match plan {
                Some(plan) => it.reader.compact_revision() >= plan.new_revision,
                None => it.applier.cluster().voters().count() == endpoints.len(),
            });
            let votes =
                self.cluster_of(node) == cluster_id && self.is_voter(node) && !self.is_astray(node);
            self.require(is_ready && votes, || {
                format!("a command is complete, but m{node} is not")
            });
        }
        let earlier = self.two_sites.told.take().filter(|told| told.cluster_id == cluster_id);
        self.two_sites.told = Some(AnnouncedEndpoints {
            cluster_id,
            endpoints: endpoints.to_vec(),
            at: earlier.map_or(self.now, |told| told.at),
            origin: takeover.map(|it| it.origin().clone()),
        });
        self.focus(cluster_id);
    }
}
