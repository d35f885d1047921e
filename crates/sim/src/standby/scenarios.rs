//! The disaster recovery scenarios. Each phase starts with faults and operator errors, and is
//! completed without them.

use std::ops::Range;

use cluster::Member;
use platform::{MemDisk, Survival};

use super::Loss;
use super::commands::{CommandFlags, FailoverCommand};
use crate::nemesis::FaultEnd;
use crate::plan::{MS, SECOND};
use crate::rng::Rng;
use crate::world::{Action, World};

/// The state of the primary site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PrimarySite {
    Up,
    /// It has no power.
    Down,
    /// Nothing passes between the sites.
    Cut,
    /// The members do not reach those of the other site, but the operator does.
    PeersCut,
}

const OUTAGES: [PrimarySite; 2] = [PrimarySite::Down, PrimarySite::Cut];

pub(super) struct ScenarioRun<'a> {
    pub(super) world: &'a mut World,
    /// The generator for the scenario, so that leaving out a fault changes little of it.
    pub(super) rng: Rng,
    /// The right flags for the commands.
    pub(super) flags: CommandFlags,
}

impl World {
    /// Runs a plan with standbys, until only the endpoints of the clients are left.
    pub(crate) fn run_disaster_recovery(&mut self) {
        let rng = self.rng.fork();
        let flags = CommandFlags { endpoints: self.standby_site().collect(), without: Vec::new() };
        let mut run = ScenarioRun { world: self, rng, flags };
        for part in [
            ScenarioRun::set_up,
            ScenarioRun::run_healing_phase,
            ScenarioRun::fill_standby,
            ScenarioRun::leave_primary_site,
            ScenarioRun::restart_all_nodes,
            ScenarioRun::fail_back,
        ] {
            if run.world.observer.violations.is_empty() {
                part(&mut run);
            }
        }
    }

    fn standby_site(&self) -> Range<usize> {
        self.plan.members..self.plan.members + self.plan.standbys
    }
}

impl ScenarioRun<'_> {
    fn set_up(&mut self) {
        let world = &mut *self.world;
        world.standby_site().for_each(|_| world.add_spare_node());
        self.end_faults();
        if self.flags.endpoints.len() > 1 && self.rng.chance(120_000) {
            self.world.nodes[self.flags.endpoints[0]].standby.max_learners = Some(1);
        }
        self.reconcile_members();
        self.retry_until("see all members start", |run| {
            let mut processes = run.world.nodes.iter().map(|node| node.process.as_ref());
            processes.all(|running| {
                running.is_some_and(|process| {
                    process.applier.cluster().members().all(Member::is_published)
                })
            })
        });
    }

    /// Records the data directories with which the standbys may return.
    fn snapshot_standby_disks(&mut self) {
        for &node in &self.flags.endpoints {
            let host = &mut self.world.nodes[node];
            let image = host.disk.crashed_with(Survival::All, |_| 0);
            host.standby.old_data_dir = Some((host.identity.metadata.node_id, image));
        }
    }

    /// Lets up to this much time pass, and then writes through each member.
    fn advance_and_write(&mut self, max_duration: u64) {
        let world = &mut *self.world;
        world.run_until(world.now + self.rng.between(max_duration / 2, max_duration));
        for node in 0..world.nodes.len() {
            if world.nodes[node].serves() {
                world.put_through(node);
            }
        }
        self.world.run_until(self.world.now + 100 * MS);
    }

    pub(super) fn random_endpoint(&mut self) -> usize {
        *self.rng.pick(&self.flags.endpoints)
    }

    /// Restarts a node with its earlier data directory, if it has one and `rolls_back` is set,
    /// or else with an empty one.
    fn lose_data_dir(&mut self, node: usize, rolls_back: bool) {
        let world = &mut *self.world;
        let loss = match world.nodes[node].standby.old_data_dir.take() {
            Some((_, disk)) if rolls_back => {
                world.kill(node);
                world.nodes[node].disk = disk;
                Loss::RolledBack
            }
            _ => {
                world.with_cluster(world.cluster_of(node), |world| world.wipe_disk(node));
                Loss::Wiped
            }
        };
        world.trace.log(world.now, || format!("m{node} loses its directory: {loss:?}"));
        world.count_event(if loss == Loss::RolledBack {
            "rolled-back data directory"
        } else {
            "wiped data directory"
        });
        world.nodes[node].standby.loss = Some(loss);
        // Its messages that are still in flight in an earlier cluster were not sent with the
        // history of a later one.
        world.nodes[node].healing.handshake.clear();
        world.repair_disk(node);
        world.power_on(node);
    }

    /// Whether an initial member may lose its disk. Without self-healing or other initial members,
    /// it would bootstrap an empty cluster.
    fn may_wipe_initial_member(&self, node: usize) -> bool {
        self.world.heals(node) && self.world.plan.members > 1
    }

    fn leave_primary_site(&mut self) {
        self.resume_faults();
        self.snapshot_standby_disks();
        self.advance_and_write(SECOND);
        let last = self.world.nodes.len() - 1;
        let has_other_standby = self.flags.endpoints.len() > 1;
        // A member with a low --max-learners would skip a replacement, too, even once it votes.
        let may_lose = self.world.nodes.iter().all(|node| node.standby.max_learners.is_none());
        match self.rng.below(10) {
            0 | 1 if has_other_standby => self.exclude_endpoints(|_, node| node == last),
            2 | 3 if has_other_standby && may_lose => {
                let node = self.random_endpoint();
                let rolls_back = self.rng.chance(500_000);
                self.lose_data_dir(node, rolls_back);
            }
            4 if may_lose && self.may_wipe_initial_member(0) => self.lose_data_dir(0, false),
            _ => {}
        }
        self.advance_and_write(SECOND);
        self.world.run_status_command(&self.flags.endpoints);
        let scenario = self.rng.below(20);
        if scenario < 8 {
            self.interrupt_switchovers();
        }
        if scenario < 5 {
            self.finish_switchover();
            return self.world.record("completed switchover");
        }
        if scenario < 8 {
            self.world.record("failover during a switchover");
            let node = self.random_endpoint();
            if self.flags.endpoints.len() > 1
                && self.world.is_voter(node)
                && self.rng.chance(600_000)
            {
                self.world.record("promoted standby lost");
                self.exclude_endpoints(|_, peer| peer == node);
                if self.rng.chance(500_000) {
                    // The operator takes it for a voter of the primary site, which needs no flag.
                    self.flags.without.pop();
                }
            }
        }
        self.lose_primary_site();
    }

    fn interrupt_switchovers(&mut self) {
        for _ in 0..self.rng.between(1, 2) {
            if self.rng.chance(300_000) {
                let node = self.random_endpoint();
                self.drop_messages_to(node, SECOND);
                self.advance_and_write(200 * MS);
            }
            let _ = self.world.run_switchover(&self.flags, self.rng.between(2, 7));
            self.world.run_status_command(&self.flags.endpoints);
        }
    }

    /// Drops all messages from the other site to a node for a while.
    fn drop_messages_to(&mut self, node: usize, time: u64) {
        let world = &mut *self.world;
        world.trace.log(world.now, || format!("m{node} is held back for {} ms", time / MS));
        for other in (0..world.nodes.len()).filter(|other| !self.flags.endpoints.contains(other)) {
            world.net.set_broken(other, node, true);
            world.after(time, Action::EndFault(FaultEnd::Break { from: other, to: node }));
        }
    }

    fn set_primary_site(&mut self, states: &[PrimarySite]) {
        let state = *self.rng.pick(states);
        let world = &mut *self.world;
        world.trace.log(world.now, || format!("the first site is {state:?}"));
        world.disaster_recovery.is_partitioned = state == PrimarySite::Cut;
        for node in 0..world.plan.members {
            for other in world.standby_site() {
                world.net.set_severed(
                    node,
                    other,
                    matches!(state, PrimarySite::Cut | PrimarySite::PeersCut),
                );
            }
            if state == PrimarySite::Down { world.power_off(node) } else { world.power_on(node) }
        }
    }

    fn lose_primary_site(&mut self) {
        if self.rng.chance(150_000) {
            // The operator does not wait for the outage.
            let _ = self.world.run_failover(&self.flags, 4);
        }
        if self.rng.chance(500_000) {
            let node = self.random_endpoint();
            self.drop_messages_to(node, SECOND);
            self.advance_and_write(200 * MS);
        }
        self.set_primary_site(&OUTAGES);
        self.advance_and_write(1500 * MS);
        if self.flags.endpoints.len() > 1 && self.rng.chance(200_000) {
            self.omit_standby();
        }
        if self.rng.chance(250_000) {
            self.fail_over_twice();
        } else {
            // After two steps, only the source has the plan.
            let _ = self.world.run_failover(&self.flags, *self.rng.pick(&[2, 2, 2, 5, 8, 16]));
        }
        if self.rng.chance(500_000) {
            self.advance_and_write(SECOND);
            self.set_primary_site(&[PrimarySite::Up, PrimarySite::Up, PrimarySite::PeersCut]);
            self.advance_and_write(2500 * MS);
            if self.rng.chance(500_000) {
                self.world.run_status_command(&self.flags.endpoints);
                let _ = self.world.run_failover(&self.flags, 6);
            }
            self.set_primary_site(&OUTAGES);
        }
        self.finish_failover();
        if self
            .world
            .disaster_recovery
            .announced_endpoints
            .as_ref()
            .is_some_and(|announced| announced.origin.is_some())
        {
            self.world.record("completed failover");
        }
    }

    /// Starts a failover without the last standby, and interrupts it before any member has the
    /// plan.
    fn omit_standby(&mut self) {
        let mut flags = self.flags.clone();
        if let Some(node) = flags.endpoints.pop()
            && self.rng.chance(500_000)
        {
            flags.without.push(format!("m{node}"));
        }
        let _ = self.world.run_failover(&flags, 1);
    }

    /// Suspends a command that has chosen its source. The primary site returns for a moment, so
    /// that a second command chooses another.
    fn fail_over_twice(&mut self) {
        let mut first = FailoverCommand::new(&self.flags);
        let _ = self.world.step_failover(&mut first);
        if let Some(source) = first.next_recipient {
            self.drop_messages_to(source.node, 3 * SECOND);
            self.set_primary_site(&[PrimarySite::Up]);
            self.advance_and_write(2500 * MS);
            self.set_primary_site(&OUTAGES);
        }
        let mut second = FailoverCommand::new(&self.flags);
        let _ = self.world.step_failover(&mut second);
        let mut commands = vec![first, second];
        commands.rotate_left(self.rng.below(2) as usize);
        for _ in 0..self.rng.between(1, 6) {
            commands.retain_mut(|command| {
                let delay = *self.rng.pick(&[0, 0, 300 * MS, SECOND]);
                self.world.run_until(self.world.now + delay);
                self.world.step_failover(command) == Ok(false)
            });
        }
    }

    /// Lets all nodes return with the flags that they have had. One may have lost its directory,
    /// unless the quorum needs it.
    fn restart_all_nodes(&mut self) {
        self.resume_faults();
        let victim = self.rng.below(self.world.nodes.len() as u64) as usize;
        let may_wipe = self.may_wipe_initial_member(victim)
            || self.world.nodes[victim].deployment.state_is_existing;
        if may_wipe && !self.flags.endpoints.contains(&victim) && self.rng.chance(400_000) {
            self.lose_data_dir(victim, false);
        }
        self.set_primary_site(&[PrimarySite::Up]);
        self.world.standby_site().for_each(|node| self.world.power_on(node));
        self.advance_and_write(1500 * MS);
        if self.flags.endpoints.len() > 2 && self.rng.chance(700_000) {
            let node = self.random_endpoint();
            let rolls_back = self.rng.chance(500_000);
            self.lose_data_dir(node, rolls_back);
        }
        let has_failed_over = self
            .world
            .disaster_recovery
            .announced_endpoints
            .as_ref()
            .is_some_and(|announced| announced.origin.is_some());
        for _ in 0..3 {
            self.advance_and_write(SECOND);
            match self.rng.below(3) {
                0 => self.world.run_lost_command(),
                1 if has_failed_over => drop(self.world.run_failover(&self.flags, 3)),
                _ => self.world.run_status_command(&self.flags.endpoints),
            }
        }
        if has_failed_over
            && self.world.cluster_of(0) != self.world.cluster_id
            && self.rng.chance(200_000)
        {
            self.force_old_member();
        }
        self.remove_other_members();
    }

    /// Runs `standby lost` at an old member that was started with `--force-new-cluster`, and then
    /// wipes it. The flag starts another history, so the old cluster is not checked any further.
    fn force_old_member(&mut self) {
        self.end_faults();
        let world = &mut *self.world;
        world.stop_other_clusters();
        world.with_cluster(world.cluster_of(0), |world| world.observer.checks_disabled = true);
        world.nodes[0].deployment.force_in_config = true;
        world.power_on(0);
        world.run_until(world.now + SECOND);
        world.run_lost_command();
        world.power_off(0);
        world.nodes[0].deployment.force_in_config = false;
        world.nodes[0].disk = MemDisk::new();
    }

    /// Sometimes adds the machines of the primary site as standbys, and fails back to them.
    fn fail_back(&mut self) {
        if !self.rng.chance(200_000) || self.world.plan.members > self.world.plan.learner_limit() {
            return;
        }
        self.flags =
            CommandFlags { endpoints: (0..self.world.plan.members).collect(), without: Vec::new() };
        self.reconcile_members();
        self.resume_faults();
        if self.rng.chance(400_000) {
            let node = self.random_endpoint();
            self.lose_data_dir(node, true);
            self.advance_and_write(SECOND);
        }
        self.interrupt_switchovers();
        self.finish_switchover();
        self.world.record("failback");
        self.restart_all_nodes();
    }
}

/// Scenarios that few seeds draw.
#[cfg(test)]
mod tests {
    use super::*;
    use crate::features::Features;
    use crate::plan::Plan;
    use crate::trace::Trace;

    /// Runs a scenario with the voters 0 to 2 and the standbys 3 to 5, without random faults.
    fn run_scenario(features: &str, scenario: impl FnOnce(&mut ScenarioRun<'_>)) {
        let mut rng = Rng::new(1);
        let features = Features::parse(features).expect("a list of features");
        let plan = Plan { members: 3, standbys: 3, ..Plan::mixed(&mut rng, features, false) };
        let mut world = World::new(plan, rng.fork(), Trace::default());
        let flags = CommandFlags { endpoints: world.standby_site().collect(), without: Vec::new() };
        let mut run = ScenarioRun { world: &mut world, rng, flags };
        run.set_up();
        run.advance_and_write(SECOND);
        scenario(&mut run);
        assert!(world.observer.violations.is_empty(), "{:?}", world.observer.violations);
    }

    #[test]
    fn an_old_message_is_not_checked_against_the_history_of_a_later_cluster() {
        run_scenario("standbys,self-heal", |run| {
            run.snapshot_standby_disks();
            run.set_primary_site(&[PrimarySite::Cut]);
            run.advance_and_write(4 * SECOND);
            run.finish_failover();
            run.advance_and_write(SECOND);
            let voter = run.world.nodes[0].process.as_ref().expect("the first site runs");
            let history = voter.history.as_ref().expect("it has self-healing");
            assert!(!history.admits(&run.world.nodes[3].healing.handshake));

            run.lose_data_dir(3, true);
            assert!(!run.world.rejects_history(3, 0));
        });
    }

    #[test]
    fn the_operator_restarts_an_abandoned_source_known_only_indirectly() {
        run_scenario("standbys", |run| {
            run.exclude_endpoints(|_, node| node == 5);
            run.set_primary_site(&[PrimarySite::Down]);
            run.advance_and_write(4 * SECOND);
            assert_eq!(run.world.run_failover(&run.flags, 2), Ok(false));
            for _ in 0..5_000 {
                if run.world.disaster_recovery.bootstrapped_plans.is_empty() {
                    run.world.run_until(run.world.now + MS);
                }
            }
            run.world.net.set_severed(3, 4, true);
            let source =
                run.world.node_of_id(run.world.disaster_recovery.bootstrapped_plans[0].source);
            let last = if source == Some(3) { 4 } else { 3 };
            run.set_primary_site(&[PrimarySite::Up]);
            run.retry_until("spread the news", |run| run.world.nodes[last].knows_of_failover());
            run.set_primary_site(&[PrimarySite::Down]);
            run.exclude_endpoints(|_, node| node != last);
            run.world.net.set_severed(3, 4, false);

            run.finish_failover();
            assert!(run.world.event_counts.get("abandoned source started") > 0);
        });
    }
}
