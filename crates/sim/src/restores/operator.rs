//! The operator, who restores and forces the cluster, follows its advice, and checks the result.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::rc::Rc;
use std::time::Duration;

use cluster::remedy::Remedy;
use cluster::{Cluster, Member};
use platform::{Fault, MemDisk};
use raft::{ConfChange, ConfChangeType};
use replica::{ConfProposal, Event};

use super::machine::Clock;
use super::network::revision_of;
use super::{
    BESIDE_ETCD, CHECKED_REVISION, Checked, FORCED, IN_DOUBT, Lineage, MISSED, REPLACED_ON_ADVICE,
    RESTORED_ALONE, RESTORED_BESIDE_MAJORITY, RESTORED_ON_ADVICE, RESTORED_TOGETHER, START_TIME,
    Site, WRONG_CLOCK, cluster_of,
};
use crate::healing::url;
use crate::process::Process;
use crate::request_id::{self, OPERATOR_REACTOR};

/// How long a majority may take to serve once the faults have ended.
const SERVING_TIMEOUT: Duration = Duration::from_secs(90);
/// How long the operator reads the logs before acting on them.
const READING_TIME: Duration = Duration::from_secs(4);

/// The arguments of a restore.
#[derive(Clone, Debug)]
struct Restore {
    snapshot: Rc<Vec<u8>>,
    requested: Option<u64>,
}

impl Site {
    pub(super) fn run_incidents(&mut self) -> Checked {
        self.serve_with(&self.all())?;
        self.converge()?;
        let mut snapshots = Vec::new();
        // Whether all machines are in one cluster, and have seen each other run.
        let mut is_settled = true;
        for _ in 0..self.rng.between(2, 5) {
            if is_settled && (snapshots.is_empty() || self.rng.chance(400_000)) {
                let index = self.pick(&self.all());
                snapshots
                    .push(Rc::new(self.machines[index].snapshot().map_err(|err| err.to_string())?));
                self.serve_with(&self.all())?;
            }
            let requested =
                *self.rng.pick(&[None, None, None, Some(0), Some(1000), Some(1_000_000_000)]);
            let restore = Restore { snapshot: Rc::clone(self.rng.pick(&snapshots)), requested };
            self.set_clocks();
            is_settled = match self.rng.below(10) {
                0 => self.restore_alone(&restore).map(|()| true)?,
                1 | 2 => self.force_one().map(|()| true)?,
                3 if is_settled => self.restore_beside_majority(&restore).map(|()| true)?,
                4 | 5 => self.restore_beside_etcd(&restore).map(|()| false)?,
                _ => self.restore_together(&restore, &snapshots, is_settled)?,
            };
        }
        Ok(())
    }

    fn all(&self) -> BTreeSet<usize> {
        (0..self.machines.len()).collect()
    }

    fn pick(&mut self, machines: &BTreeSet<usize>) -> usize {
        *self.rng.pick(&Vec::from_iter(machines.iter().copied()))
    }

    /// Removes machines from the set until it is the smallest majority of all.
    fn pick_majority(&mut self, machines: &BTreeSet<usize>) -> BTreeSet<usize> {
        let mut majority = machines.clone();
        while cluster::is_majority(majority.len() - 1, self.machines.len()) {
            majority.remove(&self.pick(&majority.clone()));
        }
        majority
    }

    fn set_clocks(&mut self) {
        self.machines.iter_mut().for_each(|machine| machine.clock = Clock::Right);
        if self.rng.chance(150_000) {
            let index = self.pick(&self.all());
            self.machines[index].clock = *self.rng.pick(&[Clock::Ahead, Clock::Unset]);
            self.count(WRONG_CLOCK);
        }
    }

    /// Begins a lineage whose revisions must exceed `floor`. With `uses_clock`, they must exceed
    /// all earlier ones, unless a clock is wrong or an earlier bump has gone beyond the clocks.
    fn begin_lineage(
        &mut self,
        machines: BTreeSet<usize>,
        mut floor: i64,
        uses_clock: bool,
    ) -> Checked {
        // Packets of the former cluster arrive, and the clock passes its last revision.
        self.lineage.machines.clear();
        self.pass(Duration::from_secs(1))?;
        let are_clocks_right = self.machines.iter().all(|machine| machine.clock == Clock::Right);
        let clock_revision =
            mvcc::fresh_revision(0, START_TIME + self.now - Duration::from_secs(1));
        if uses_clock && are_clocks_right && self.highest_seen < clock_revision {
            floor = floor.max(self.highest_seen);
            self.count(CHECKED_REVISION);
        }
        let earlier_cluster_ids = self.cluster_ids.clone();
        self.lineage = Lineage { machines, floor, earlier_cluster_ids, ..Lineage::default() };
        Ok(())
    }

    /// Restores these machines, and returns the revision that the cluster must exceed.
    fn restore_each(
        &mut self,
        machines: &BTreeSet<usize>,
        cluster: &Cluster,
        restore: &Restore,
    ) -> Checked<i64> {
        self.lineage.machines.clear();
        self.pass(Duration::from_millis(100))?;
        let sets_aside = self.rng.chance(400_000);
        let mut latest = 0;
        for &index in machines {
            latest =
                self.restore(index, &restore.snapshot, cluster, restore.requested, sets_aside)?;
        }
        Ok(latest + restore.requested.unwrap_or(0).cast_signed())
    }

    /// Restores a majority or all. The others keep their data, or get another snapshot. Returns
    /// whether the operator has completed the restore.
    fn restore_together(
        &mut self,
        restore: &Restore,
        snapshots: &[Rc<Vec<u8>>],
        is_settled: bool,
    ) -> Checked<bool> {
        self.count(RESTORED_TOGETHER);
        let all = self.all();
        let restored =
            if self.rng.chance(500_000) { self.pick_majority(&all) } else { all.clone() };
        let cluster = self.initial.clone();
        let floor = self.restore_each(&restored, &cluster, restore)?;
        let mut has_ignorant_member = false;
        for &index in all.difference(&restored) {
            self.count(MISSED);
            let other = Rc::clone(self.rng.pick(snapshots));
            if self.rng.chance(300_000) {
                self.restore(index, &other, &cluster, restore.requested, false)?;
            } else {
                has_ignorant_member |= !is_settled;
            }
        }
        self.begin_lineage(restored.clone(), floor, restore.requested != Some(0))?;
        self.lineage.has_ignorant_member = has_ignorant_member;
        if self.rng.chance(700_000) {
            self.cause_faults(false)?;
        }
        if self.rng.chance(250_000) {
            return Ok(false);
        }
        let result = self.complete_restore(&restored, restore);
        if self.lineage.is_in_doubt() {
            self.count(IN_DOUBT);
            return Ok(false);
        }
        result.map(|()| true)
    }

    fn complete_restore(&mut self, restored: &BTreeSet<usize>, restore: &Restore) -> Checked {
        for _ in 0..self.rng.between(1, 3) {
            let majority = self.pick_majority(restored);
            self.serve_with(&majority)?;
        }
        self.follow_advice(Some(restore))
    }

    /// Each start is by either release, so members are rolled back and upgraded at any moment.
    fn restore_beside_etcd(&mut self, restore: &Restore) -> Checked {
        self.count(BESIDE_ETCD);
        let floor = self.restore_each(&self.all(), &self.initial.clone(), restore)?;
        self.begin_lineage(self.all(), floor, false)?;
        self.cause_faults(true)?;
        for index in self.all() {
            self.start(index)?;
        }
        self.pass(READING_TIME)?;
        for index in self.all() {
            self.crash(index);
            self.machines[index].is_etcd = false;
        }
        Ok(())
    }

    /// The former members may go on running until they are added again.
    fn restore_alone(&mut self, restore: &Restore) -> Checked {
        self.count(RESTORED_ALONE);
        let index = self.pick(&self.all());
        let alone = BTreeSet::from([index]);
        // Without a bump, a second restore would give the cluster ID of the former members.
        let restore =
            Restore { requested: restore.requested.filter(|bump| *bump > 0), ..restore.clone() };
        self.pass(Duration::from_secs(1))?;
        let floor = self.restore_each(&alone, &cluster_of([index]), &restore)?;
        self.begin_lineage(alone, floor, true)?;
        self.grow(index)
    }

    fn force_one(&mut self) -> Checked {
        self.count(FORCED);
        let index = self.pick(&self.all());
        self.all().into_iter().for_each(|index| self.crash(index));
        self.begin_lineage(BTreeSet::from([index]), 0, true)?;
        self.lineage.is_forced = true;
        loop {
            if self.rng.chance(400_000) {
                self.fail_disk_soon(index);
            }
            if self.force(index)? {
                self.machines[index].disk.set_fault(None);
                return self.grow(index);
            }
            self.pass(Duration::from_secs(1))?;
        }
    }

    /// Starts a cluster of one, and adds the other machines.
    fn grow(&mut self, first: usize) -> Checked {
        self.start(first)?;
        self.await_write()?;
        for index in self.all().into_iter().filter(|index| *index != first) {
            self.replace(index)?;
        }
        self.converge()
    }

    /// The operator means to repair one member, and the cluster must lose nothing.
    fn restore_beside_majority(&mut self, restore: &Restore) -> Checked {
        self.count(RESTORED_BESIDE_MAJORITY);
        let index = self.pick(&self.all());
        self.lineage.machines.remove(&index);
        self.restore(index, &restore.snapshot, &self.initial.clone(), restore.requested, false)?;
        self.follow_advice(None)
    }

    fn fail_disk_soon(&mut self, index: usize) {
        let fault = Fault { after: self.rng.below(90), error: ErrorKind::Other };
        self.machines[index].disk.set_fault(Some(fault));
    }

    /// Starts and crashes machines, and cuts links, for a while.
    fn cause_faults(&mut self, has_etcd: bool) -> Checked {
        for _ in 0..self.rng.between(1, 25) {
            let index = self.pick(&self.all());
            match self.rng.below(8) {
                0 => self.crash(index),
                1 => {
                    let other = self.pick(&self.all());
                    self.cuts.insert((index, other));
                    if self.rng.chance(600_000) {
                        self.cuts.insert((other, index));
                    }
                }
                2 => self.cuts.clear(),
                _ if self.machines[index].is_down() => {
                    self.machines[index].is_etcd = has_etcd && self.rng.chance(350_000);
                    if self.rng.chance(400_000) {
                        self.fail_disk_soon(index);
                    }
                    self.start(index)?;
                }
                _ => {}
            }
            let millis = *self.rng.pick(&[0, 50, 200, 600, 3500]);
            self.pass(Duration::from_millis(millis))?;
        }
        self.cuts.clear();
        self.machines.iter().for_each(|machine| machine.disk.set_fault(None));
        Ok(())
    }

    /// Lets only these machines run, and requires that they serve.
    fn serve_with(&mut self, machines: &BTreeSet<usize>) -> Checked {
        self.all().difference(machines).for_each(|index| self.crash(*index));
        for &index in machines {
            self.start(index)?;
        }
        self.await_write().map_err(|problem| format!("{problem}, with the machines {machines:?}"))
    }

    fn await_write(&mut self) -> Checked {
        let first_key = self.next_number();
        let is_written = |site: &Self| site.lineage.writes.range(first_key..).next().is_some();
        match self.pass_until(SERVING_TIMEOUT, is_written)? {
            true => Ok(()),
            false => Err("a majority does not serve".to_owned()),
        }
    }

    /// The processes of the lineage that run.
    fn processes(&self) -> impl Iterator<Item = &Process> {
        self.lineage.machines.iter().filter_map(|index| self.machines[*index].process())
    }

    /// The advice that the members give, each with the machine that it is about. A running member
    /// reaches only some of its peers.
    fn advice(&mut self) -> Vec<(usize, Remedy)> {
        let mut remedies = Vec::new();
        for (index, machine) in self.machines.iter().enumerate() {
            remedies.extend(machine.remedies.iter().map(|(peer, remedy)| (index, *peer, *remedy)));
            let Some(own) = machine.list() else { continue };
            let peers = own.members().filter(|member| member.id != own.local_id());
            let list_of = |id| Some((id, self.machines[self.addresses[&id]].list()?.clone()));
            let lists = peers.filter_map(|member| list_of(member.id));
            let lists: BTreeMap<_, _> = lists.filter(|_| self.rng.chance(850_000)).collect();
            for (&peer, _) in lists.iter().filter(|(_, list)| list.id() != own.id()) {
                remedies.push((
                    index,
                    peer,
                    Remedy::between(own.local_id(), own.id(), peer, &lists),
                ));
            }
        }
        let with_target = |(index, peer, remedy)| match remedy {
            Remedy::RestoreLocal | Remedy::ReplaceLocal => Some((index, remedy)),
            Remedy::RestorePeer | Remedy::ReplacePeer => Some((self.addresses[&peer], remedy)),
            Remedy::FindMajority => None,
        };
        remedies.into_iter().filter_map(with_target).collect()
    }

    /// Starts all machines, and follows one piece of advice after another until they are one
    /// cluster. `restore` is how the majority was restored, if it was.
    fn follow_advice(&mut self, restore: Option<&Restore>) -> Checked {
        for _ in 0..4 * self.machines.len() {
            for index in self.all() {
                self.start(index)?;
            }
            self.await_write()?;
            self.pass(READING_TIME)?;
            let cluster_id =
                self.processes().next().ok_or("no member runs")?.applier.cluster().id();
            let has_joined = |index: &usize| {
                self.machines[*index].list().is_some_and(|list| list.id() == cluster_id)
            };
            let joined: BTreeSet<usize> = self.all().into_iter().filter(has_joined).collect();
            self.lineage.machines.extend(joined);
            if self.lineage.machines == self.all() {
                return self.converge();
            }
            let advice = self.advice();
            if let Some((index, remedy)) =
                advice.iter().find(|(it, _)| self.lineage.machines.contains(it))
            {
                return Err(format!("{remedy:?} would take m{index} from a healthy majority"));
            }
            if advice.is_empty() {
                continue;
            }
            let (index, remedy) = *self.rng.pick(&advice);
            match restore.filter(|_| matches!(remedy, Remedy::RestoreLocal | Remedy::RestorePeer)) {
                Some(Restore { snapshot, requested }) => {
                    self.count(RESTORED_ON_ADVICE);
                    self.restore(index, snapshot, &self.initial.clone(), *requested, false)?;
                }
                None => {
                    self.count(REPLACED_ON_ADVICE);
                    self.replace(index)?;
                }
            }
        }
        Err("the advice does not bring all members into the cluster".to_owned())
    }

    /// Removes the member of a machine if it has one, and adds the machine with an empty disk.
    fn replace(&mut self, index: usize) -> Checked {
        self.crash(index);
        let list = self.processes().next().ok_or("no member runs")?.applier.cluster().clone();
        let peer_urls = vec![url(index)];
        for old in list.members().filter(|member| member.peer_urls == peer_urls) {
            self.change_members(ConfChangeType::RemoveNode, old)?;
        }
        let id = cluster::member_id(&peer_urls, &self.next_number().to_string());
        self.addresses.insert(id, index);
        self.change_members(
            ConfChangeType::AddNode,
            &Member { id, peer_urls, ..Member::default() },
        )?;
        let machine = &mut self.machines[index];
        machine.disk = MemDisk::new();
        machine.identity.metadata = wal::Metadata { node_id: id, cluster_id: list.id() };
        machine.identity.initial_members.clear();
        self.lineage.machines.insert(index);
        self.start(index)?;
        self.await_write()
    }

    fn change_members(&mut self, change_type: ConfChangeType, member: &Member) -> Checked {
        let is_added = change_type == ConfChangeType::AddNode;
        let is_done = |site: &Self| {
            site.processes()
                .all(|process| process.applier.cluster().member(member.id).is_some() == is_added)
        };
        for _ in 0..20 {
            let index = self.pick(&self.lineage.machines.clone());
            let id = request_id::new(0, OPERATOR_REACTOR, self.next_number());
            let change = ConfChange {
                change_type,
                node_id: member.id,
                context: member.to_json().into(),
                id,
            };
            self.send_event(
                index,
                Event::ProposeConfChange(ConfProposal { change, needs_ready_learner: false }),
            );
            if self.pass_until(READING_TIME, is_done)? {
                return Ok(());
            }
        }
        Err(format!("{change_type:?} of {:x} does not succeed", member.id))
    }

    /// Waits until all machines have all acknowledged writes, and have stored that all have run.
    fn converge(&mut self) -> Checked {
        let writes = self.lineage.writes.clone();
        let is_complete = |process: &Process| {
            let mut members = process.applier.cluster().members();
            members.len() > 1
                && members.all(Member::is_published)
                && writes
                    .iter()
                    .all(|(key, revision)| revision_of(process, *key) == Some(*revision))
        };
        let has_converged = |site: &Self| {
            site.processes().filter(|it| is_complete(it)).count() == site.machines.len()
        };
        if !self.pass_until(SERVING_TIMEOUT, has_converged)? {
            return Err("a member does not serve, or lacks an acknowledged write".to_owned());
        }
        self.pass(Duration::from_millis(500))
    }
}
