//! The additional invariants of a run with self-healing.

use backend::Bucket;
use bytes::Bytes;
use cluster::{Member, hex};
use raft::{ConfChangeType, Message, SnapshotStatus};
use replica::Event;
use replica::heal::{Loss, Obstacle, Refusal, Verdict};

use super::limits::UNPROVEN;
use super::{corrupt_alarms, has_stray_row};
use crate::plan::SECOND;
use crate::world::{Action, Node, World};

/// How long the members may take to heal after the faults have ended. The pauses between
/// replacements count.
const HEAL_WITHIN: u64 = 120 * SECOND;
/// How long a tie of hashes lasts before an operator acts.
const TIE_MAX: u64 = 20 * SECOND;

impl World {
    /// Records that the member of a node has lost its WAL, so its ID must never take part in Raft
    /// again.
    pub(super) fn forget(&mut self, node: usize) {
        self.observer.forgetful.insert(self.nodes[node].identity.metadata.node_id);
        self.nodes[node].healer.is_log_hit = true;
    }

    /// Checks that a member that requests its own replacement could not have been repaired.
    pub(super) fn expect_lost_log(&mut self, node: usize) {
        let Node { healer, host, incarnation, .. } = &self.nodes[node];
        let is_intact = match self.has_scripted_losses() {
            true => *incarnation > 0 && host.loss.is_none() && !self.joins(node),
            false => healer.is_established && !healer.is_log_hit,
        };
        if is_intact {
            self.observer.violation(format!("m{node} gives up its id, although its log is intact"));
        }
    }

    /// Checks that a member discards its data only for a valid reason.
    pub(super) fn expect_corruption(&mut self, node: usize, name: &'static str) {
        self.count_fault(name);
        if !self.nodes[node].healer.is_hit {
            self.observer.violation(format!("m{node} gives up sound data: {name}"));
        }
    }

    pub(super) fn handle_refusal(&mut self, node: usize, refusal: &Refusal) {
        let is_expected = self.must_be_member(node);
        let healer = &mut self.nodes[node].healer;
        healer.is_refused = true;
        // An operator starts a new member without knowing whether it was added. With standbys, a
        // switchover removes the initial members.
        if is_expected && !healer.is_removed && !self.has_scripted_losses() {
            self.observer.violation(format!("m{node} is refused: {refusal}"));
        }
        self.kill(node);
        self.after(2 * SECOND, Action::Boot(node));
    }

    /// Sends a snapshot that the monitor has released. Corruption that no voter could contradict is
    /// a known limitation, so the network loses such a snapshot. Any other corruption spreads, and
    /// [`World::check_healer`] finds it.
    pub(super) fn release_snapshot(&mut self, node: usize, message: Message) {
        let Some((monitor, process)) = self.nodes[node].monitor() else { return };
        if has_stray_row(&process.reader) && monitor.verdict() == Some(Verdict::Unknown) {
            self.faults.insert(self.snapshot_limit(), 1);
            let status = SnapshotStatus::Failure;
            return self.send_event(node, Event::SnapshotSent { to: message.to, status });
        }
        if let Some(process) = &mut self.nodes[node].process {
            process.send_snapshot(message);
        }
        self.schedule(node);
    }

    /// Checks that corruption neither spreads nor passes a hash check, and records when a member is
    /// healed.
    pub(super) fn check_healer(&mut self, node: usize) {
        let place = &self.nodes[node];
        let Some((monitor, process)) = place.monitor() else { return };
        let is_confirmed = monitor.verdict() == Some(Verdict::Confirmed);
        if self.has_mistakes() {
            return self.note_successor(node, is_confirmed);
        }
        if has_stray_row(&process.reader) {
            if is_confirmed || !place.healer.is_hit {
                self.observer.violation(format!("m{node} has accepted damaged data"));
            }
        } else if (place.healer.is_hit || !place.healer.is_established)
            && !self.has_scripted_losses()
            && is_confirmed
            && place.serves()
            && self.is_stored(process.id, place.host.bound.is_some())
        {
            let event = if place.host.bound.is_some() { "standby healed" } else { "member healed" };
            let healer = &mut self.nodes[node].healer;
            healer.is_established = true;
            healer.is_log_hit = false;
            if std::mem::take(&mut healer.is_hit) {
                self.count_fault(event);
            }
        }
    }

    /// Whether the databases of all healthy initial members show `id` as a voter, or a standby,
    /// that has run. Until then a power failure can make them forget the promotion, so the cluster
    /// cannot tolerate the next loss yet.
    fn is_stored(&self, id: u64, is_standby: bool) -> bool {
        let stored = |place: &Node| {
            let file = place.process.as_ref()?.reader.backend().snapshot();
            Member::from_json(file.get(Bucket::Members.name(), hex(id).as_bytes()).ok()??).ok()
        };
        let mut sound = self.nodes[..self.plan.members].iter().filter(|place| !place.healer.is_hit);
        sound.all(|place| {
            stored(place).is_some_and(|it| it.is_published() && it.is_learner == is_standby)
        })
    }

    /// Runs until all initial members are healthy, every member but the standbys votes, and no
    /// alarm is left.
    pub(crate) fn await_healing(&mut self) {
        self.count_run_with_losses();
        let begin = self.now;
        self.step_until(begin + HEAL_WITHIN, "heal", |world| {
            world.is_healed() || (world.now > begin + TIE_MAX && world.known_limit().is_some())
        });
        if let Some(limit) = self.known_limit()
            && !self.is_healed()
        {
            self.count_fault(limit);
            self.wipe_corrupted();
        }
        self.step_until(self.now + HEAL_WITHIN, "heal", Self::is_healed);
    }

    /// Whether a node must end as a member. The addition of any other may have been lost.
    fn must_be_member(&self, node: usize) -> bool {
        node < self.plan.members || self.joins(node) || self.has_standbys()
    }

    pub(crate) fn is_healed(&self) -> bool {
        let members = self.members();
        let is_sound = |node: &usize| {
            let place = &self.nodes[*node];
            let is_calm = place.process.as_ref().is_some_and(|it| corrupt_alarms(it).is_empty());
            is_calm && !place.is_weak() && self.is_voter(*node) == place.host.bound.is_none()
        };
        (0..self.nodes.len())
            .filter(|node| self.must_be_member(*node))
            .all(|node| members.contains(&node))
            && members.iter().all(is_sound)
    }

    /// Whether the leader finds no majority for a hash, which happens if a deciding voter needs a
    /// snapshot.
    pub(crate) fn is_tied(&self) -> bool {
        let leader = self.leader().and_then(|leader| self.nodes[leader].monitor());
        leader.is_some_and(|(monitor, _)| monitor.verdict() == Some(Verdict::Disputed))
    }

    /// Why the members need an operator, if they do. An etcd member reports no history, so it
    /// cannot prove that it has all data of a corrupted member.
    fn known_limit(&self) -> Option<&'static str> {
        let is_unproven = |place: &Node| {
            let keeps_data = match place.monitor() {
                Some((monitor, _)) => monitor.verdict() == Some(Verdict::Diverged),
                None => place.obstacle() == Some(Obstacle::OtherHistory),
            };
            keeps_data && place.has_silent_corruption()
        };
        if self.has_etcd() && self.nodes.iter().any(is_unproven) {
            return Some(UNPROVEN);
        }
        self.is_tied().then_some(self.tie_limit())
    }

    /// Wipes the corrupted members, as the log message advises.
    fn wipe_corrupted(&mut self) {
        for node in 0..self.nodes.len() {
            if self.nodes[node].has_silent_corruption() {
                self.empty_disk(node);
                self.after(0, Action::Boot(node));
            }
        }
    }

    /// Ends some runs with a loss that must not be healed.
    pub(crate) fn inject_unrecoverable_loss(&mut self) {
        match self.rng.below(4) {
            0 => self.empty_majority(),
            1 => self.remove_and_empty(),
            _ => {}
        }
    }

    /// The wiped members must not start, whether or not they reach the survivor.
    fn empty_majority(&mut self) {
        self.count_fault("majority emptied");
        let emptied = 0..self.members().len().div_ceil(2).min(self.plan.members - 1);
        let is_majority = 2 * emptied.len() >= self.members().len();
        for node in self.running() {
            self.kill(node);
            let is_emptied = emptied.contains(&node);
            if is_emptied {
                self.empty_disk(node);
            }
            self.after(if is_emptied { 0 } else { 2 * SECOND }, Action::Boot(node));
        }
        self.run_until(self.now + 4 * SECOND);
        if is_majority && self.nodes[emptied].iter().any(|place| place.process.is_some()) {
            self.observer.violation("an emptied member has started without a quorum".to_owned());
        }
    }

    /// A member that an operator has removed must stay out, whether its data is gone or corrupted.
    fn remove_and_empty(&mut self) {
        let Some(leader) = self.leader() else { return };
        let node = (leader + 1) % self.plan.members;
        if !self.heals(node) {
            return;
        }
        let id = self.nodes[node].identity.metadata.node_id;
        self.kill(node);
        match self.rng.chance(500_000) {
            true => self.empty_disk(node),
            false => {
                self.nodes[node].files().record_loss(Loss::Entries, "").expect("the disk works")
            }
        }
        // No start that is still scheduled may come before the removal.
        self.nodes[node].healer.is_removed = true;
        self.nodes[node].is_gone = true;
        self.propose_change(leader, ConfChangeType::RemoveNode, id, Bytes::new());
        self.step_until(self.now + HEAL_WITHIN, "remove", |it| it.knows_as_removed(leader, node));
        self.nodes[node].is_gone = false;
        self.after(0, Action::Boot(node));
        let is_refused = |place: &Node| place.healer.is_refused;
        self.step_until(self.now + HEAL_WITHIN, "refuse", |it| is_refused(&it.nodes[node]));
        self.count_fault("removed member refused");
    }
}
