//! Scenarios before the cluster leaves the primary site, in which the faults of the other features
//! hit the standbys.

use std::mem;

use super::scenarios::ScenarioRun;
use crate::features::Feature;
use crate::nemesis::Fault;
use crate::plan::SECOND;
use crate::space::{QUOTA, RECLAIM_TIMEOUT};

impl ScenarioRun<'_> {
    /// Whether a standby has a lower `--max-learners`. The end of any faults would correct that
    /// before a command has met it.
    fn has_low_max_learners(&self) -> bool {
        self.world.nodes.iter().any(|node| node.standby.max_learners.is_some())
    }

    /// Lets voters and standbys lose data among the other faults. They must heal without the
    /// operator.
    pub(super) fn run_healing_phase(&mut self) {
        let plan = &self.world.plan;
        if plan.heals()
            && plan.members > 1
            && !self.has_low_max_learners()
            && self.rng.chance(600_000)
        {
            self.world.disaster_recovery.has_random_losses = true;
            self.retry_until("see all members audited", |run| run.world.is_healed());
            let interval = mem::replace(&mut self.world.plan.weights.interval, SECOND);
            self.resume_faults();
            self.world.run_until(self.world.now + self.world.plan.fault_phase_duration);
            self.end_faults();
            self.world.await_healing();
            self.world.plan.weights.interval = interval;
            self.world.disaster_recovery.has_random_losses = false;
        }
        self.world.plan.set_weight(0, |fault| fault == Fault::Wipe);
    }

    /// Leaves a standby above its quota and without space for a defragmentation, and sometimes
    /// stops it then. The voters must take writes.
    pub(super) fn fill_standby(&mut self) {
        if !self.world.plan.features.has(Feature::AutoFree)
            || self.has_low_max_learners()
            || self.rng.chance(500_000)
        {
            return;
        }
        let node = self.random_endpoint();
        let Some(defaults) = self.world.nodes[node].space.clone() else { return };
        let small = apply::Settings { quota: Some(QUOTA / 16), ..defaults.clone() };
        self.world.set_space(node, small.clone(), true);
        self.resume_faults();
        self.world.run_until(self.world.now + 2 * SECOND);
        let is_down = self.rng.chance(500_000);
        if is_down {
            self.world.power_off(node);
        }
        self.end_faults();

        let world = &mut *self.world;
        world.set_space(node, small, true);
        let started_at = world.now;
        world.run_until_condition(
            started_at + RECLAIM_TIMEOUT,
            "take writes beside a full standby",
            |world| {
                !world.has_space_alarm()
                    && (0..world.plan.members)
                        .any(|voter| world.clients.last_put_at.get(&voter) > Some(&started_at))
            },
        );
        world.record(if is_down {
            "served beside a full standby that is down"
        } else {
            "served beside a full standby"
        });
        world.set_space(node, defaults, false);
        world.power_on(node);
        self.retry_until("see a standby catch up", |run| run.world.is_healthy(node));
    }
}
