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
        if !process.is_some_and(|process| process.applier.defrag_state(now).asks_for_room) {
            return;
        }
        let reports = self.fetch_reports(node, |_, member| !member.is_learner);
        if let Some(process) = &mut self.nodes[node].process {
            process.report_peer_disks(reports);
        }
    }

    /// Runs one iteration of each member's defragmentation slot task.
    pub(super) fn poll_defrag_slots(&mut self) {
        for node in self.running() {
            let now = self.clock(node);
            if !self.nodes[node]
                .process
                .as_mut()
                .is_some_and(|process| process.wants_defrag_slot(now))
            {
                continue;
            }
            let reports = self.fetch_reports(node, DefragSlots::asks);
            if self.nodes[node]
                .process
                .as_mut()
                .is_some_and(|process| process.try_acquire_defrag_slot(now, &reports))
            {
                self.count_event("defragmentation slot");
                self.schedule(node);
            }
        }
    }

    fn fetch_reports(
        &mut self,
        node: usize,
        should_query: fn(&Cluster, &Member) -> bool,
    ) -> BTreeMap<u64, SlotAnswer> {
        let Some(process) = &self.nodes[node].process else { return BTreeMap::new() };
        let others = process.applier.cluster().members().filter(|member| member.id != process.id);
        let ids: Vec<u64> = others
            .filter(|member| should_query(process.applier.cluster(), member))
            .map(|member| member.id)
            .collect();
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
