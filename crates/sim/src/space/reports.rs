//! Delivers the reports that members exchange about their defragmentation slots and disk space.

use std::collections::BTreeMap;

use apply::{DefragSlots, SlotAnswer};
use cluster::{Cluster, Member};

use crate::world::World;

impl World {
    /// Brings a member that is short of disk space the reports of the other voters.
    pub(crate) fn query_free_space(&mut self, site: usize) {
        let now = self.clock(site);
        let process = self.sites[site].process.as_ref();
        if !process.is_some_and(|it| it.applier.defrag_state(now).asks_for_room) {
            return;
        }
        let answers = self.ask_for_reports(site, |_, member| !member.is_learner);
        if let Some(process) = &mut self.sites[site].process {
            process.tell_other_disks(answers);
        }
    }

    /// Does one round of each member's task that takes slots.
    pub(super) fn take_slots(&mut self) {
        for site in self.running() {
            let now = self.clock(site);
            if !self.sites[site].process.as_mut().is_some_and(|it| it.wants_slot(now)) {
                continue;
            }
            let answers = self.ask_for_reports(site, DefragSlots::asks);
            if self.sites[site].process.as_mut().is_some_and(|it| it.take_slot(now, &answers)) {
                self.count_fault("turn to defragment");
                self.schedule(site);
            }
        }
    }

    fn ask_for_reports(
        &mut self,
        site: usize,
        is_asked: fn(&Cluster, &Member) -> bool,
    ) -> BTreeMap<u64, SlotAnswer> {
        let Some(process) = &self.sites[site].process else { return BTreeMap::new() };
        let others = process.applier.cluster().members().filter(|it| it.id != process.id);
        let ids: Vec<u64> =
            others.filter(|it| is_asked(process.applier.cluster(), it)).map(|it| it.id).collect();
        ids.into_iter().map(|id| (id, self.ask_for_report(site, id))).collect()
    }

    fn ask_for_report(&mut self, site: usize, id: u64) -> SlotAnswer {
        let Some(other) = self.site_of(site, id) else { return SlotAnswer::Down };
        if self.net.is_blocked(site, other) {
            return SlotAnswer::Silent;
        }
        let now = self.clock(other);
        let Some(process) = &mut self.sites[other].process else { return SlotAnswer::Down };
        process.slot_report(now).map_or(SlotAnswer::Absent, SlotAnswer::Report)
    }
}
