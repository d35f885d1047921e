//! Runs in which both sites have a quota by prefix, and free their space while disks fill up.

use std::time::Duration;

use api::etcdserverpb as pb;
use api::internal::OpRef;
use mvcc::RangeArgs;
use mvcc::quota::Rules;
use prost::Message as _;

use super::Verdict;
use super::checks::require;
use super::machine::Running;
use super::sites::Sites;
use crate::rng::Rng;

/// The key that a request writes.
pub(super) fn key_of(id: u64) -> Vec<u8> {
    format!("t/{id:x}").into_bytes()
}

/// The settings about space, in half of the runs.
pub(super) fn draw_settings(rng: &mut Rng) -> Option<apply::Settings> {
    let rule = format!("t/ {}", rng.pick(&["keys=8", "keys=1000", "written=50/1s"]));
    rng.chance(500_000).then(|| apply::Settings {
        auto_free_retention: Some(Duration::from_secs(1)),
        prefix_quotas: Rules::parse(&[rule]).expect("a valid rule"),
        ..apply::Settings::default()
    })
}

impl Running {
    pub(super) fn has_alarm(&self) -> bool {
        !self.process.applier.alarms().is_empty()
    }
}

impl Sites {
    /// Gives a process its settings and the state of its disk.
    pub(super) fn tell_space(&mut self, number: usize) {
        let machine = &mut self.machines[number];
        let (Some(settings), Some(running)) = (&self.space, &mut machine.running) else { return };
        running.process.tell_space(settings, machine.is_disk_full);
    }

    pub(super) fn set_disk_full(&mut self, number: usize, is_full: bool) {
        if std::mem::replace(&mut self.machines[number].is_disk_full, is_full) != is_full {
            self.say(|| format!("the disk of m{number} is full: {is_full}"));
            self.tell_space(number);
        }
    }

    /// Disarms the alarms of members in the lost site, which cannot clear them. All other alarms must end by themselves.
    pub(super) fn disarm_lost_site(&mut self, number: usize) {
        let Some(running) = self.running(number) else { return };
        let mut alarms = running.process.applier.alarms().get(pb::AlarmType::Nospace.into());
        alarms.retain(|&(id, _)| {
            self.first.contains(&self.number_of(id)) && !running.cluster().is_removed(id)
        });
        for (member_id, alarm) in alarms {
            let action = pb::alarm_request::AlarmAction::Deactivate.into();
            let request = pb::AlarmRequest { action, member_id, alarm };
            let id = self.next_id();
            self.propose(number, id, OpRef::Alarm(&request.encode_to_vec()));
        }
    }

    /// Whether a member has no alarm, and has counted its keys. Checks the count.
    pub(super) fn is_space_in_order(&self, number: usize) -> Verdict<bool> {
        let Some(running) = self.running(number) else { return Ok(false) };
        let Some(report) = running.process.reader.quotas() else { return Ok(self.space.is_none()) };
        let mut stored = 0;
        let all = RangeArgs { key: b"t/", range_end: b"t0", ..RangeArgs::default() };
        running.process.reader.range(&all, |_| stored += 1).map_err(|err| err.to_string())?;
        let counted: u64 = report.usages.iter().map(|usage| usage.keys).sum();
        require(report.is_counting || counted == stored, || {
            format!("m{number} counts {counted} keys, but stores {stored}")
        })?;
        Ok(!report.is_counting && !running.has_alarm())
    }
}
