//! Members with `--join`, which add themselves.

use heal::Join;

use crate::features::Feature;
use crate::plan::SECOND;
use crate::world::{Action, World};

/// The time after which a supervisor gives all members another `--join-incarnation`.
const INCARNATION_INTERVAL: u64 = 3 * SECOND;
/// The maximum number of members that join in a run.
const JOINERS_MAX: usize = 2;

impl World {
    /// Whether a node has `--join`. An operator who removes a member for good drops the flag.
    pub(crate) fn joins(&self, node: usize) -> bool {
        self.plan.features.has(Feature::Join)
            && self.heals(node)
            && !self.nodes[node].healing.is_removed
    }

    pub(super) fn join_options(&self, node: usize) -> Option<Join> {
        if !self.joins(node) {
            return None;
        }
        Some(Join {
            incarnation: (self.now / INCARNATION_INTERVAL).to_string(),
            is_wanted: true,
            seed: self.now,
            token: None,
        })
    }

    /// Starts a new member without `member add`. Returns whether it did.
    pub(crate) fn start_joiner(&mut self) -> bool {
        let node = self.nodes.len();
        if node >= self.plan.members + JOINERS_MAX {
            return false;
        }
        self.add_spare_node();
        self.nodes[node].is_restart_disabled = false;
        self.after(0, Action::Boot(node));
        self.count_event("member joins");
        true
    }
}
