//! Gives [`AutoFree`] its facts, and carries out its decisions.

use std::time::Duration;

use api::etcdserverpb as pb;
use api::internal::OpRef;
use pb::alarm_request::AlarmAction;
use prost::Message as _;

use super::Applier;
use crate::auto_free::{AlarmChange, AutoFree, Facts, Remedies};
use crate::execute::{CORRUPT, NOSPACE};
use crate::{Output, Room, SpaceEvent};

/// The state of `--auto-free-retention` while it is on.
#[derive(Debug, Default)]
pub(super) struct Space {
    pub(super) auto_free: AutoFree,
    pub(super) census: Option<mvcc::Census>,
    pub(super) disk_free: Option<u64>,
    check_at: Duration,
}

impl Space {
    pub(super) fn next_tick(&self) -> Duration {
        if self.census.is_some() { Duration::ZERO } else { self.check_at }
    }
}

impl Applier {
    /// Follows the settings about space.
    pub(super) fn configure_space(&mut self, now: Duration) {
        self.store.set_quotas(&self.options.settings.prefix_quotas, now);
        self.store.count_writes(!self.is_catching_up);
        match self.options.settings.auto_free_retention {
            Some(time) => self.space.get_or_insert_default().auto_free.set_retention(time),
            None => self.space = None,
        }
    }

    /// Whether the next tick looks at the space, and so should follow an [`Input::DiskFree`](crate::Input::DiskFree).
    #[must_use]
    pub fn is_space_check_due(&self, now: Duration) -> bool {
        self.space.as_ref().is_some_and(|space| now >= space.check_at)
    }

    /// The size of the database beside its limits.
    #[must_use]
    pub fn room(&self) -> Room {
        Room {
            size: self.backend.size(),
            in_use: self.backend.size_in_use(),
            quota: self.options.settings.quota,
            disk_free: self.space.as_ref().and_then(|space| space.disk_free),
        }
    }

    pub(super) fn tick_space(&mut self, now: Duration, out: &mut Output) {
        if self.is_space_check_due(now) {
            self.check_space(now, out);
        }
        let Some(space) = &mut self.space else { return };
        let step = space.census.as_mut().and_then(|census| census.step(&self.store).transpose());
        if let Some(result) = step {
            space.census = None;
            // Reads and the scrub report damage.
            out.space_events.extend(result.map(SpaceEvent::Census));
        }
    }

    fn check_space(&mut self, now: Duration, out: &mut Output) {
        let alarmed: Vec<u64> = self.alarms.get(NOSPACE).into_iter().map(|(id, _)| id).collect();
        let facts = self.space_facts(&alarmed);
        let Some(space) = &mut self.space else { return };
        space.check_at = now + space.auto_free.check_interval();
        let Remedies { compaction, alarm } = space.auto_free.check(now, &facts);
        if space.census.is_none() {
            space.census = space.auto_free.census(now, &facts);
        }
        if space.auto_free.take_reminder(now, &facts) {
            out.space_events.push(SpaceEvent::Waiting(alarmed.clone()));
        }
        // An operator may need the history to compare members, and etcd 3.5 forgets CORRUPT when NOSPACE changes.
        if !self.has_leader || self.alarms.is_raised(CORRUPT) {
            return;
        }
        if let Some(revision) = compaction {
            let request = pb::CompactionRequest { revision, physical: false };
            self.propose(OpRef::Compaction(&request.encode_to_vec()), out);
            out.space_events.push(SpaceEvent::Compaction(revision));
        }
        let own = self.options.member_id;
        if alarm == Some(AlarmChange::Raise) {
            self.propose_no_space(AlarmAction::Activate, own, out);
            out.space_events.push(SpaceEvent::Raise);
        }
        for id in alarmed {
            if (id == own && alarm == Some(AlarmChange::Clear)) || self.cluster.is_removed(id) {
                self.propose_no_space(AlarmAction::Deactivate, id, out);
                out.space_events.push(SpaceEvent::Clear(id));
            }
        }
    }

    fn space_facts(&self, alarmed: &[u64]) -> Facts {
        let own = self.options.member_id;
        let is_learner = |id: u64| self.cluster.member(id).map(|member| member.is_learner);
        Facts {
            room: self.room(),
            revision: self.store.revision(),
            compact_revision: self.store.compact_revision(),
            is_leader: self.leads.is_some(),
            is_voter: is_learner(own) == Some(false),
            is_compacting: self.is_busy(),
            is_defragmenting: self.commits.has_defragment(),
            has_any_alarm: !alarmed.is_empty(),
            has_own_alarm: alarmed.contains(&own),
            has_learner_alarm: alarmed.iter().any(|id| is_learner(*id) == Some(true)),
        }
    }

    /// Proposes to raise or to clear a member's alarm NOSPACE.
    pub(crate) fn propose_no_space(
        &mut self,
        action: AlarmAction,
        member_id: u64,
        out: &mut Output,
    ) {
        let request = pb::AlarmRequest { action: action.into(), member_id, alarm: NOSPACE };
        self.propose(OpRef::Alarm(&request.encode_to_vec()), out);
    }
}
