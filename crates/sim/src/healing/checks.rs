//! The additional invariants of a run with self-healing.

use std::path::Path;

use audit::Verdict;
use bytes::Bytes;
use heal::{Blocker, HealFiles, HealRejection, Loss};
use raft::{ConfChangeType, Message, SnapshotStatus};
use replica::Event;

use super::limits::{ETCD_MEMBER_LIMITATION, UNPROVEN_LIMITATION};
use super::{corrupt_alarms, has_corrupt_record};
use crate::plan::SECOND;
use crate::world::{Action, Node, World};

/// How long the members may take to heal after the faults have ended. The pauses between
/// replacements count.
const HEALING_TIMEOUT: u64 = 120 * SECOND;
/// How long a tie of hashes lasts before an operator acts.
const HASH_TIE_TIMEOUT: u64 = 20 * SECOND;

impl World {
    /// Records that the member of a node has lost its WAL, so its ID must never take part in Raft
    /// again.
    pub(super) fn mark_wal_lost(&mut self, node: usize) {
        self.observer.members_without_wal.insert(self.nodes[node].id());
        self.nodes[node].healing.has_lost_wal = true;
        self.nodes[node].healing.flipped_segments.clear();
    }

    /// Checks that a member that requests its own replacement could not have been repaired.
    pub(super) fn check_wal_is_lost(&mut self, node: usize) {
        let Node { healing, standby, incarnation, disk, .. } = &self.nodes[node];
        let files = disk.files(Path::new("/data/member/wal"));
        let has_flipped_segment =
            files.iter().any(|(path, _)| healing.flipped_segments.contains(path));
        let is_intact = match self.has_scripted_data_loss() {
            true => *incarnation > 0 && standby.loss.is_none() && !self.joins(node),
            false => healing.is_persisted_by_peers && !healing.has_lost_wal && !has_flipped_segment,
        };
        if is_intact {
            self.observer.violation(format!("m{node} gives up its id, although its log is intact"));
        }
    }

    /// Checks that a member discards its data only for a valid reason.
    pub(super) fn check_data_was_lost(&mut self, node: usize, name: &'static str) {
        self.count_event(name);
        if !self.nodes[node].healing.has_lost_data {
            self.observer.violation(format!("m{node} gives up sound data: {name}"));
        }
    }

    pub(super) fn handle_rejection(&mut self, node: usize, rejection: &HealRejection) {
        let is_expected = self.must_be_member(node);
        let healing = &mut self.nodes[node].healing;
        healing.is_rejected = true;
        // An operator starts a new member without knowing whether it was added. With standbys, a
        // switchover removes the initial members.
        if is_expected && !healing.is_removed && !self.has_scripted_data_loss() {
            self.observer.violation(format!("m{node} is refused: {rejection}"));
        }
        self.kill(node);
        self.after(2 * SECOND, Action::Boot(node));
    }

    /// Sends a snapshot that the auditor has released. With self-healing, corruption that no voter
    /// could contradict is a known limitation, so the network loses such a snapshot. Any other
    /// corruption spreads, and [`World::check_healer`] finds it.
    pub(crate) fn release_snapshot(&mut self, node: usize, message: Message) {
        if let Some((monitor, process)) = self.nodes[node].monitor()
            && has_corrupt_record(&process.reader)
            && monitor.last_verdict() == Some(Verdict::Unknown)
        {
            self.event_counts.mark(self.snapshot_limitation());
            let status = SnapshotStatus::Failure;
            return self.send_event(node, Event::SnapshotSent { to: message.to, status });
        }
        if let Some(process) = &mut self.nodes[node].process {
            process.send_snapshot(message);
        }
        self.schedule(node);
    }

    /// Checks that corruption neither spreads nor passes an audit, and records when a member is
    /// healed.
    pub(super) fn check_healer(&mut self, node: usize) {
        let host = &self.nodes[node];
        let Some((monitor, process)) = host.monitor() else { return };
        let is_confirmed = monitor.last_verdict() == Some(Verdict::Confirmed);
        if self.has_operator_errors() {
            return self.record_replacement_progress(node, is_confirmed);
        }
        if has_corrupt_record(&process.reader) {
            if is_confirmed || !host.healing.has_lost_data {
                self.observer.violation(format!("m{node} has accepted damaged data"));
            }
        } else if (host.healing.has_lost_data || !host.healing.is_persisted_by_peers)
            && !self.has_scripted_data_loss()
            && is_confirmed
            && host.serves()
            && self.is_member_persisted(process.id, host.standby.is_enabled())
        {
            let event = if host.standby.is_enabled() { "standby healed" } else { "member healed" };
            let healing = &mut self.nodes[node].healing;
            healing.is_persisted_by_peers = true;
            healing.has_lost_wal = false;
            if std::mem::take(&mut healing.has_lost_data) {
                self.count_event(event);
            }
        }
    }

    /// Whether the databases of all healthy initial members show `id` as a voter, or a standby,
    /// that has run. Until then a power failure can make them forget the promotion, so the cluster
    /// cannot tolerate the next loss yet.
    fn is_member_persisted(&self, id: u64, is_standby: bool) -> bool {
        let mut healthy =
            self.nodes[..self.plan.members].iter().filter(|host| !host.healing.has_lost_data);
        healthy.all(|host| {
            host.stored_member(id)
                .is_some_and(|member| member.is_published() && member.is_learner == is_standby)
        })
    }

    /// Runs until all initial members are healthy, every member but the standbys votes, and no
    /// alarm is left.
    pub(crate) fn await_healing(&mut self) {
        self.count_run_with_losses();
        let started_at = self.now;
        self.run_until_condition(started_at + HEALING_TIMEOUT, "heal", |world| {
            world.is_healed()
                || (world.now > started_at + HASH_TIE_TIMEOUT && world.known_limitation().is_some())
        });
        if let Some(limitation) = self.known_limitation()
            && !self.is_healed()
        {
            self.count_event(limitation);
            self.wipe_corrupted();
            // A learner may get its snapshot only now, and so join the tie.
            self.run_until_condition(self.now + HEALING_TIMEOUT, "heal", |world| {
                world.is_healed() || world.tied_learner_in_the_way().is_some()
            });
            if let Some(learner) = self.tied_learner_in_the_way() {
                self.make_room(learner);
            }
        }
        self.run_until_condition(self.now + HEALING_TIMEOUT, "heal", Self::is_healed);
    }

    fn is_tied_learner(&self, node: usize) -> bool {
        self.nodes[node].standing().is_tied() && !self.is_voter(node)
    }

    fn has_member_without_room(&self) -> bool {
        self.nodes.iter().any(|host| matches!(host.blocker(), Some(Blocker::NoRoom(_))))
    }

    /// The learner whose slot a replacement waits for, if a tie keeps it from being promoted.
    fn tied_learner_in_the_way(&self) -> Option<usize> {
        if !self.has_member_without_room() {
            return None;
        }
        (0..self.nodes.len()).find(|node| self.is_tied_learner(*node))
    }

    /// Removes a learner, as the log of a member that waits for its slot advises, and each other
    /// one that takes the slot first. They start again without data once that member has joined.
    fn make_room(&mut self, first: usize) {
        let mut removed = Vec::new();
        let mut next = Some(first);
        while let Some(learner) = next {
            removed.push(learner);
            let id = self.nodes[learner].id();
            self.kill(learner);
            self.wipe_disk(learner);
            self.nodes[learner].is_restart_disabled = true;
            let deadline = self.now + HEALING_TIMEOUT;
            self.run_until_condition(deadline, "elect a leader", |world| world.leader().is_some());
            if let Some(leader) = self.leader() {
                self.propose_change(leader, ConfChangeType::RemoveNode, id, Bytes::new());
            }
            let other = |world: &Self| {
                world.tied_learner_in_the_way().filter(|node| !removed.contains(node))
            };
            self.run_until_condition(deadline, "replace", |world| {
                let is_back = |node| removed.contains(&node) || world.is_voter(node);
                (0..world.plan.members).all(is_back) || other(world).is_some()
            });
            next = other(self);
        }
        for learner in removed {
            self.nodes[learner].is_restart_disabled = false;
            self.after(0, Action::Boot(learner));
        }
    }

    /// Whether a node must end as a member. The addition of any other may have been lost.
    fn must_be_member(&self, node: usize) -> bool {
        node < self.plan.members || self.joins(node) || self.has_standbys()
    }

    pub(crate) fn is_healed(&self) -> bool {
        let members = self.members();
        let is_healthy = |node: &usize| {
            let host = &self.nodes[*node];
            let has_no_alarm =
                host.process.as_ref().is_some_and(|process| corrupt_alarms(process).is_empty());
            has_no_alarm && !host.is_at_risk() && self.is_voter(*node) != host.standby.is_enabled()
        };
        (0..self.nodes.len())
            .filter(|node| self.must_be_member(*node))
            .all(|node| members.contains(&node))
            && members.iter().all(is_healthy)
    }

    /// Whether the leader finds no majority for a hash, which happens if a deciding voter needs a
    /// snapshot.
    pub(crate) fn is_tied(&self) -> bool {
        let Some(host) = self.leader().map(|leader| &self.nodes[leader]) else { return false };
        let result = host.monitor().and_then(|(monitor, _)| monitor.last_verdict());
        result == Some(Verdict::Disputed) || host.standing().is_tied()
    }

    /// Why the members need an operator, if they do. An etcd member reports no history, so it
    /// cannot prove that it has all data of a corrupted member.
    fn known_limitation(&self) -> Option<&'static str> {
        let lacks_proof = |host: &Node| {
            let keeps_data = match host.monitor() {
                Some((monitor, _)) => monitor.last_verdict() == Some(Verdict::Diverged),
                None => host.blocker() == Some(Blocker::OtherHistory),
            };
            keeps_data && host.has_silent_corruption()
        };
        if self.has_etcd() && self.nodes.iter().any(lacks_proof) {
            return Some(ETCD_MEMBER_LIMITATION);
        }
        if self.nodes.iter().any(|host| host.blocker() == Some(Blocker::Unproven)) {
            return Some(UNPROVEN_LIMITATION);
        }
        // A leader that runs etcd knows of no tie.
        let is_tied = self.is_tied() || self.nodes.iter().any(|host| host.standing().is_tied());
        is_tied.then(|| self.tie_limitation())
    }

    /// Wipes the corrupted members, as the log message advises. So it does with a learner in a tie,
    /// which cannot be promoted, and would keep the slot that a replacement needs.
    fn wipe_corrupted(&mut self) {
        for node in 0..self.nodes.len() {
            let host = &self.nodes[node];
            let is_unproven = host.blocker() == Some(Blocker::Unproven);
            if self.is_tied_learner(node) || host.has_silent_corruption() || is_unproven {
                self.wipe_disk(node);
                self.after(0, Action::Boot(node));
            }
        }
    }

    /// Ends some runs with a loss that must not be healed.
    pub(crate) fn inject_unrecoverable_loss(&mut self) {
        match self.rng.below(4) {
            0 => self.wipe_majority(),
            1 => self.remove_and_wipe(),
            _ => {}
        }
    }

    /// The wiped members must not start, whether or not they reach the survivor.
    fn wipe_majority(&mut self) {
        self.count_event("majority wiped");
        let wiped = 0..self.members().len().div_ceil(2).min(self.plan.members - 1);
        let is_majority = 2 * wiped.len() >= self.members().len();
        for node in self.running() {
            self.kill(node);
            let is_wiped = wiped.contains(&node);
            if is_wiped {
                self.wipe_disk(node);
            }
            self.after(if is_wiped { 0 } else { 2 * SECOND }, Action::Boot(node));
        }
        self.run_until(self.now + 4 * SECOND);
        if is_majority && self.nodes[wiped].iter().any(|host| host.process.is_some()) {
            self.observer.violation("an emptied member has started without a quorum".to_owned());
        }
    }

    /// A member that an operator has removed must stay out, whether its data is gone or corrupted.
    fn remove_and_wipe(&mut self) {
        let Some(leader) = self.leader() else { return };
        let node = (leader + 1) % self.plan.members;
        if !self.heals(node) {
            return;
        }
        let id = self.nodes[node].id();
        self.kill(node);
        match self.rng.chance(500_000) {
            true => self.wipe_disk(node),
            false => HealFiles(self.nodes[node].files())
                .record_loss(Loss::Entries, "")
                .expect("the disk works"),
        }
        // No start that is still scheduled may come before the removal.
        self.nodes[node].healing.is_removed = true;
        self.nodes[node].is_restart_disabled = true;
        self.propose_change(leader, ConfChangeType::RemoveNode, id, Bytes::new());
        self.run_until_condition(self.now + HEALING_TIMEOUT, "remove", |world| {
            world.knows_removed(leader, node)
        });
        self.nodes[node].is_restart_disabled = false;
        self.after(0, Action::Boot(node));
        let is_rejected = |host: &Node| host.healing.is_rejected;
        self.run_until_condition(self.now + HEALING_TIMEOUT, "refuse", |world| {
            is_rejected(&world.nodes[node])
        });
        self.count_event("removed member rejected");
    }
}
