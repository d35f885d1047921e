//! Process startup and exit in runs with operator mistakes. The flags and the disk determine the
//! member ID, and a supervisor restarts the process whenever it exits.

use cluster::{Cluster, Member};
use known_bugs::known_bug;
use replica::heal::Start;

use super::operator::member_at;
use super::volume;
use crate::healing::url;
use crate::plan::{MS, SECOND};
use crate::process::Exit;
use crate::world::{Action, World};

impl World {
    /// Whether an operator makes mistakes in this run.
    pub(crate) fn has_mistakes(&self) -> bool {
        self.plan.schedule.is_some()
    }

    /// The node that the URL of a member leads to, as the process of `from` knows it.
    pub(crate) fn address_of(&self, from: usize, id: u64) -> Option<usize> {
        self.operator.homes.get(&id).copied().or_else(|| {
            let member = self.nodes[from].process.as_ref()?.applier.cluster().member(id)?;
            (0..self.nodes.len()).find(|node| member.peer_urls.contains(&url(*node)))
        })
    }

    /// Whether the next startup has `--force-new-cluster`. A binary that restarts itself drops the
    /// flag.
    pub(crate) fn take_force_flag(&mut self, node: usize) -> bool {
        let machine = &mut self.nodes[node].machine;
        if known_bug!("heal-repeats-force-new-cluster") && machine.restarts_itself {
            return machine.runs_forced;
        }
        machine.runs_forced = machine.says_force && !machine.restarts_itself;
        machine.runs_forced
    }

    /// Processes the flags as the server does before it opens its files. Returns whether it forces
    /// a new cluster, or why it exits.
    pub(crate) fn read_flags(&mut self, node: usize, start: &Start) -> Result<bool, Exit> {
        let is_successor = matches!(start, Start::Successor(_));
        let initial = self.initial_cluster();
        let place = &mut self.nodes[node];
        let is_initial_member = !place.machine.says_existing && !is_successor;
        place.identity.initial_members =
            if is_initial_member { initial.members().cloned().collect() } else { Vec::new() };
        if volume::has_log(&place.disk) {
            let is_forced = matches!(start, Start::Forced);
            if is_forced {
                place.machine.logged_before_force = volume::logged(&place.disk);
            }
            return Ok(is_forced);
        }
        if is_successor {
            place.machine.facts.is_copied = true;
            place.machine.facts.is_restored = false;
            return Ok(false);
        }
        let home = place.copy_of.unwrap_or(node);
        let others = self.reachable(node).into_iter().filter(|other| *other != home);
        let lists = others.filter_map(|other| self.nodes[other].process.as_ref());
        let existing = lists.map(|process| process.applier.cluster()).next();
        let refuse = |why: &str| Exit::Refused(why.to_owned());
        let list = if is_initial_member { Some(&initial) } else { existing };
        let id = list.and_then(|it| member_at(it, home)).ok_or_else(|| refuse("not listed"))?.id;
        if is_initial_member
            && existing.and_then(|it| it.member(id)).is_some_and(Member::is_published)
        {
            return Err(refuse("already bootstrapped"));
        }
        if matches!(start, Start::First(admitted) if *admitted != id) {
            return Err(refuse("the cluster knows this member under another id"));
        }
        self.operator.has_forgetful_member |= home == node && self.operator.homes.contains_key(&id);
        self.nodes[node].identity.metadata.node_id = id;
        self.check_bootstrap(node, id, &initial);
        Ok(false)
    }

    /// Records the ID under which a process has started.
    pub(crate) fn record_start(&mut self, node: usize, is_forced: bool) {
        let place = &mut self.nodes[node];
        let Some(process) = &place.process else { return };
        place.identity.metadata.node_id = process.id;
        place.machine.facts.id = process.id;
        // The data that it held during startup recovery is now either quarantined or in use again.
        place.machine.facts.held.clear();
        let is_replaced = place.machine.replaced.contains(&process.id);
        if !is_replaced && !place.machine.facts.is_copied {
            place.machine.end_replacement();
        }
        self.operator.homes.insert(process.id, place.copy_of.unwrap_or(node));
        let restarts_itself = std::mem::take(&mut place.machine.restarts_itself);
        if is_forced {
            self.check_force_new_cluster(node, restarts_itself);
            self.record_loss(node);
            self.with_causes(|world| {
                let dropped = &world.operator.receipts.asked() - &world.served_by(node);
                world.operator.causes.taken.extend(dropped);
                world.operator.causes.has_forced = true;
            });
        }
    }

    /// Handles a process that exits by itself, although its disk works.
    pub(crate) fn supervise(&mut self, node: usize, exit: &Exit) {
        self.nodes[node].machine.struck_at = self.now;
        let restarts_itself = self.heals(node) && self.heal_after_exit(node, exit);
        self.kill(node);
        if restarts_itself {
            return self.restart_to_heal(node);
        }
        self.nodes[node].machine.restarts_itself = false;
        let delay = self.rng.between(SECOND, 2 * SECOND);
        self.after(delay, Action::Boot(node));
    }

    /// Restarts a process that re-executes itself for self-healing.
    pub(crate) fn restart_to_heal(&mut self, node: usize) {
        self.nodes[node].machine.restarts_itself = true;
        self.after(100 * MS, Action::Boot(node));
    }

    /// Stops a process that dials a member which knows of its removal. A learner finds out in no
    /// other way.
    pub(crate) fn dial_peers(&mut self, node: usize) {
        let Some(process) = &self.nodes[node].process else { return };
        let refuses = |other: usize| {
            let is_dialed = |cluster: &Cluster| member_at(cluster, other).is_some();
            self.knows_as_removed(other, node)
                && self.net.is_open(node, other)
                && is_dialed(process.applier.cluster())
        };
        if (0..self.nodes.len()).any(refuses) {
            self.handle_exit(node, &Exit::Removed);
        }
    }
}
