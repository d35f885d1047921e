//! Delivers the reports that members exchange about their defragmentation slots and disk space.

use std::collections::BTreeMap;

use apply::{DefragSlots, SlotAnswer};
use cluster::{Cluster, Member};

use crate::world::World;

impl World {
    /// Delivers the other voters' reports to a member that is low on disk space.
    pub(crate) fn query_free_space(&mut self, node: usize) {
        let now = self.clock(node);
        let process = self.nodes[node].process.as_ref();
        if !process.is_some_and(|it| it.applier.defrag_state(now).asks_for_room) {
            return;
        }
        let answers = self.fetch_reports(node, |_, member| !member.is_learner);
        if let Some(process) = &mut self.nodes[node].process {
            process.report_peer_disks(answers);
        }
    }

    /// Runs one iteration of each member's defragmentation slot task.
    pub(super) fn take_slots(&mut self) {
        for node in self.running() {
            let now = self.clock(node);
            if !self.nodes[node].process.as_mut().is_some_and(|it| it.wants_slot(now)) {
                continue;
            }
            let answers = self.fetch_reports(node, DefragSlots::asks);
            if self.nodes[node].process.as_mut().is_some_and(|it| it.take_slot(now, &answers)) {
                self.count_fault("turn to defragment");
                self.schedule(node);
            }
        }
    }

    fn fetch_reports(
        &mut self,
        node: usize,
        is_asked: fn(&Cluster, &Member) -> bool,
    ) -> BTreeMap<u64, SlotAnswer> {
        let Some(process) = &self.nodes[node].process else { return BTreeMap::new() };
        let others = process.applier.cluster().members().filter(|it| it.id != process.id);
        let ids: Vec<u64> =
            others.filter(|it| is_asked(process.applier.cluster(), it)).map(|it| it.id).collect();
        ids.into_iter().map(|id| (id, self.fetch_report(node, id))).collect()
    }

    fn fetch_report(&mut self, node: usize, id: u64) -> SlotAnswer {
        let Some(other) = self.node_of(node, id) else { return SlotAnswer::Down };
        if self.net.is_blocked(node, other) {
            return SlotAnswer::Silent;
        }
        let now = self.clock(other);
        let Some(process) = &mut self.nodes[other].process else { return SlotAnswer::Down };
        process.slot_report(now).map_or(SlotAnswer::Absent, SlotAnswer::Report)
    }
}
