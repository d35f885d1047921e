//! Executes the operator's scheduled actions.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use cluster::{Cluster, Member, member_id, promote_context};
use platform::MemDisk;
use raft::ConfChangeType;

use super::rule::Causes;
use super::writes::{Receipts, Writes};
use super::{Act, volume};
use crate::healing::url;
use crate::plan::MS;
use crate::world::{Action, Site, World};

/// How often, and at which interval, the operator asks for a membership change.
const TRIES: u64 = 12;
const TRY_INTERVAL: u64 = 400 * MS;

/// What the operator keeps outside of the machines, and what the simulator knows of the run.
#[derive(Debug, Default)]
pub struct Operator {
    pub(super) receipts: Receipts,
    /// The databases of the snapshots by number, each with the writes whose values were wrong in its source.
    backups: BTreeMap<usize, (Vec<u8>, Writes)>,
    /// The member that each removal was meant for, by the number of the act.
    targets: BTreeMap<usize, u64>,
    /// The numbers of the membership changes that have taken effect.
    pub(super) changes: BTreeSet<usize>,
    pub(super) causes: Causes,
    /// What is wrong with the state that a site has served.
    pub(super) unreal: BTreeMap<usize, String>,
    /// The maximum time that a start takes beyond the usual.
    pub(super) start_delay: u64,
    /// When the operator next asks for a membership change.
    pub(super) busy_until: u64,
    /// The site of each ID that has run.
    pub(super) homes: BTreeMap<u64, usize>,
    /// Whether a member has started empty under an ID that had run before.
    pub(super) has_forgetful_member: bool,
}

/// The flags and the volumes of a site.
#[derive(Debug, Default)]
pub struct Machine {
    /// `--initial-cluster-state=existing`.
    pub(crate) says_existing: bool,
    /// The sites in `--initial-cluster`, if they are not the initial members.
    pub(crate) initial_sites: Option<Vec<usize>>,
    /// Whether `--force-new-cluster` is in the configuration, and whether the process was started with it.
    pub(crate) says_force: bool,
    pub(super) runs_forced: bool,
    /// The writes that the WAL had before the last forced start.
    pub(super) logged_before_force: Writes,
    /// Whether the next start is a restart by self-healing, and not by the supervisor.
    pub(super) restarts_itself: bool,
    /// No process starts before this time.
    pub(crate) ready_at: u64,
    pub(super) is_cut: bool,
    /// When something other than self-healing last took the process away from the others.
    pub(super) struck_at: u64,
    /// Whether self-healing has stopped the member or proposed to remove it, and no member votes in its place yet.
    pub(super) is_being_replaced: bool,
    /// Whether another member was lost for good during that time.
    pub(super) is_hit_in_replacement: bool,
    /// Whether the operator has put the data of a replaced ID in the place of its successor's.
    pub(super) has_old_data: bool,
    /// Whether its volume was exchanged during its replacement.
    pub(super) has_lost_journal: bool,
    /// The IDs that self-healing has proposed to remove.
    pub(crate) replaced: BTreeSet<u64>,
    /// What the simulator knows of the mounted volume.
    pub(super) facts: VolumeFacts,
    pub(super) unmounted: Option<(MemDisk, VolumeFacts)>,
    image: Option<(MemDisk, VolumeFacts)>,
}

impl Machine {
    pub(super) fn end_replacement(&mut self) {
        self.is_being_replaced = false;
        self.is_hit_in_replacement = false;
    }
}

/// What the simulator knows of a volume. It travels with the volume.
#[derive(Clone, Debug, Default)]
pub(super) struct VolumeFacts {
    /// The ID under which it has last run; 0 if it has not.
    pub(super) id: u64,
    /// The writes in its files when startup recovery began.
    pub(super) held: Writes,
    /// The writes that were quarantined, as long as no verified successor has them.
    pub(super) owed: Writes,
    /// The writes that a corrupted page has taken.
    pub(super) erased: Writes,
    /// The writes whose values the hardware has changed, here or where no voter could contradict them.
    pub(super) rotten: Writes,
    /// Whether its data is a successor's copy, or a restored backup, that no majority has confirmed yet.
    pub(super) is_copied: bool,
    pub(super) is_restored: bool,
}

impl World {
    /// Makes a spare site and one for copies, and queues all acts.
    pub(super) fn prepare_schedule(&mut self) {
        (0..2).for_each(|_| self.add_spare_site());
        self.observer.is_blind = true;
        let acts = self.plan.schedule.as_ref().map(|it| it.acts.clone()).unwrap_or_default();
        for (number, (at, act)) in acts.into_iter().enumerate() {
            let (takes_place, list) = match act {
                Act::Write(_) | Act::Compact(_) => {
                    (self.mask.has_call(number as u64), &mut self.clients.made)
                }
                _ => (self.mask.has_fault(number as u64), &mut self.faults_struck),
            };
            if takes_place {
                list.push(number as u64);
                self.after(at, Action::Scheduled(number, TRIES));
            }
        }
    }

    /// Executes a scheduled action. A membership change is tried up to `tries` times.
    pub(crate) fn perform_act(&mut self, number: usize, tries: u64) {
        let Some((_, act)) = self.plan.schedule.as_ref().map(|it| it.acts[number]) else { return };
        if tries == TRIES && !matches!(act, Act::Write(_)) {
            self.trace.say(self.now, || format!("ACT {number}: {act:?}"));
        }
        match act {
            Act::Write(_) | Act::Compact(_) | Act::Cut(_) | Act::Reconnect | Act::Start(_) => {
                self.carry_out(number, act, tries);
            }
            _ => self.with_causes(|world| world.carry_out(number, act, tries)),
        }
    }

    fn carry_out(&mut self, number: usize, act: Act, tries: u64) {
        // The same act must hit the same write in all runs of a seed.
        let choice = || member_id(&[], &number.to_string());
        match act {
            Act::Write(wanted) => {
                self.endpoint(wanted).into_iter().for_each(|it| self.write(it, number as u64));
            }
            Act::Compact(wanted) => {
                self.endpoint(wanted).into_iter().for_each(|it| self.compact(it, number as u64));
            }
            Act::Stop(site) => self.stop(site),
            Act::Start(site) => self.start(site),
            Act::Crash(site) => {
                self.count_fault("power failure");
                self.crash(site);
                self.restart(site);
            }
            Act::Cut(site) => self.cut_off(site),
            Act::Reconnect => self.reconnect(),
            Act::Unmount(site) if self.sites[site].machine.unmounted.is_none() => {
                let volume = self.swap_volume(site, Default::default());
                self.sites[site].machine.unmounted = Some(volume);
            }
            Act::Unmount(_) => {}
            Act::Mount(site) => {
                let volume = self.sites[site].machine.unmounted.take();
                self.replace_volume(site, volume);
            }
            Act::Wipe(site) => self.replace_volume(site, Some(Default::default())),
            Act::SayExisting(site) => self.sites[site].machine.says_existing = true,
            Act::Image(site) => {
                self.operator.causes.compactions.extend(self.sites[site].compaction());
                self.sites[site].machine.image = Some(self.copy_volume(site));
            }
            Act::RollBack(site) => {
                let volume = self.sites[site].machine.image.take();
                self.replace_volume(site, volume);
            }
            Act::Backup(wanted, slot) => self.back_up(wanted, slot),
            Act::Restore(site, slot) => self.restore(site, slot),
            Act::Force(site, forces) => self.sites[site].machine.says_force = forces,
            Act::Copy(original, has_data) => self.start_copy(original, has_data),
            Act::EndCopy => self.stop(self.sites.len() - 1),
            Act::Remove(_) | Act::Add(..) | Act::Promote(_) => {
                if self.try_change(number, act, tries) == Some(true) {
                    self.operator.changes.insert(number);
                } else if tries > 0 {
                    self.operator.busy_until = self.now + TRY_INTERVAL;
                    self.after(TRY_INTERVAL, Action::Scheduled(number, tries - 1));
                }
            }
            Act::DamageValue(site) => {
                if let Ok(Some(write)) = volume::damage_value(&self.sites[site].disk, choice()) {
                    self.count_fault("damaged value");
                    self.sites[site].machine.facts.rotten.insert(write);
                    self.operator.causes.taken.insert(write);
                    self.note_loss(site);
                }
            }
            Act::DamagePage(site) => self.damage_page(site, choice()),
        }
    }

    pub(super) fn stop(&mut self, site: usize) {
        self.kill(site);
        let place = &mut self.sites[site];
        place.machine.struck_at = self.now;
        place.machine.restarts_itself = false;
        place.is_gone = true;
    }

    pub(super) fn start(&mut self, site: usize) {
        self.sites[site].is_gone = false;
        self.boot_soon(site);
    }

    /// Has the supervisor start a process that the operator or the hardware has ended.
    fn restart(&mut self, site: usize) {
        let machine = &mut self.sites[site].machine;
        machine.struck_at = self.now;
        machine.restarts_itself = false;
        self.boot_soon(site);
    }

    fn boot_soon(&mut self, site: usize) {
        let is_slow = self.rng.chance(500_000);
        let delay =
            self.rng.between(20 * MS, 100 * MS + u64::from(is_slow) * self.operator.start_delay);
        self.sites[site].machine.ready_at = self.now + delay;
        self.after(delay, Action::Boot(site));
    }

    fn cut_off(&mut self, site: usize) {
        self.count_fault("partition");
        for other in (0..self.sites.len()).filter(|other| *other != site) {
            self.net.block(site, other);
            self.net.block(other, site);
        }
        let machine = &mut self.sites[site].machine;
        machine.is_cut = true;
        machine.struck_at = self.now;
    }

    pub(super) fn reconnect(&mut self) {
        self.net.unblock();
        self.sites.iter_mut().for_each(|site| site.machine.is_cut = false);
    }

    fn copy_volume(&self, site: usize) -> (MemDisk, VolumeFacts) {
        (volume::copy(&self.sites[site].disk), self.sites[site].machine.facts.clone())
    }

    /// Restarts a site with another volume, and returns the one that it had.
    fn swap_volume(&mut self, site: usize, new: (MemDisk, VolumeFacts)) -> (MemDisk, VolumeFacts) {
        self.kill(site);
        self.mend_disk(site);
        self.restart(site);
        let Site { disk, machine, .. } = &mut self.sites[site];
        machine.has_lost_journal |= machine.is_being_replaced;
        machine.has_old_data = machine.replaced.contains(&new.1.id);
        self.operator.causes.taken.extend(&volume::anywhere(disk) - &volume::committed(&new.0));
        (std::mem::replace(disk, new.0), std::mem::replace(&mut machine.facts, new.1))
    }

    /// Like [`World::swap_volume`], but the old one is gone for good.
    fn replace_volume(&mut self, site: usize, new: Option<(MemDisk, VolumeFacts)>) {
        if let Some(new) = new {
            self.swap_volume(site, new);
            self.note_loss(site);
        }
    }

    /// Those of `writes` that no member has, not even in quarantine or on a volume that is not
    /// mounted.
    pub(super) fn on_no_disk(&self, mut writes: Writes) -> Writes {
        for place in self.sites.iter().filter(|place| place.copy_of.is_none()) {
            let unmounted = place.machine.unmounted.iter().map(|(disk, _)| disk);
            for disk in unmounted.chain([&place.disk]) {
                if !writes.is_empty() {
                    writes = &writes - &volume::anywhere(disk);
                }
            }
        }
        writes
    }

    /// Records that the member of a site may be lost for good.
    pub(super) fn note_loss(&mut self, site: usize) {
        for (_, other) in self.sites.iter_mut().enumerate().filter(|(other, _)| *other != site) {
            other.machine.is_hit_in_replacement |= other.machine.is_being_replaced;
        }
    }

    fn back_up(&mut self, wanted: usize, slot: usize) {
        let source = self.endpoint(wanted).map(|site| &self.sites[site]);
        let Some(Site { process: Some(process), machine, .. }) = source else { return };
        let view = process.reader.backend().snapshot();
        let mut database = vec![0; view.size() as usize];
        if view.image().read_at(0, &mut database).is_ok() {
            self.operator.backups.insert(slot, (database, machine.facts.rotten.clone()));
        }
    }

    fn restore(&mut self, site: usize, slot: usize) {
        let Some((database, rotten)) = self.operator.backups.get(&slot) else { return };
        let mut cluster = self.initial_cluster();
        let id = cluster.member_by_name(&format!("m{site}")).expect("a founder").id;
        cluster.set_ids(id, cluster.id());
        let disk = volume::restore(database, &cluster, self.plan.settings.segment_bytes);
        let disk = disk.expect("a snapshot can be restored");
        let facts = VolumeFacts { is_restored: true, rotten: rotten.clone(), ..Default::default() };
        self.replace_volume(site, Some((disk, facts)));
    }

    fn start_copy(&mut self, original: usize, has_data: bool) {
        let site = self.sites.len() - 1;
        let volume = if has_data { self.copy_volume(original) } else { Default::default() };
        self.swap_volume(site, volume);
        self.sites[site].identity = self.sites[original].identity.clone();
        self.sites[site].machine.says_existing = self.sites[original].machine.says_existing;
        self.sites[site].copy_of = Some(original);
        self.start(site);
    }

    fn damage_page(&mut self, site: usize, choice: u64) {
        let Site { process: Some(process), disk, machine, .. } = &mut self.sites[site] else {
            return;
        };
        let erased = volume::damage_page(disk, &process.reader.backend().snapshot(), choice);
        if let Some(erased) = erased.ok().filter(|erased| !erased.is_empty()) {
            self.operator.causes.taken.extend(&erased);
            machine.facts.erased.extend(erased);
            self.count_fault("damaged page");
            self.note_loss(site);
        }
    }

    /// Asks the leader for a change, as `etcdctl` would. Returns whether it has taken effect.
    fn try_change(&mut self, number: usize, act: Act, tries: u64) -> Option<bool> {
        let leader = self.leader()?;
        let cluster = self.sites[leader].process.as_ref()?.applier.cluster();
        let (change_type, id, context) = match act {
            Act::Remove(site) => {
                let listed = member_at(cluster, site).map(|member| member.id);
                let id = self.operator.targets.get(&number).copied().or(listed)?;
                self.operator.targets.insert(number, id);
                if cluster.is_removed(id) {
                    self.count_fault("removal done");
                    return Some(true);
                }
                self.note_loss(site);
                (ConfChangeType::RemoveNode, id, Bytes::new())
            }
            Act::Add(site, is_learner) => {
                let peer_urls = vec![url(site)];
                let id = member_id(&peer_urls, &number.to_string());
                if cluster.member(id).is_some() || cluster.is_removed(id) {
                    self.count_fault("addition done");
                    return Some(true);
                }
                let listed = (0..self.sites.len()).filter(|it| member_at(cluster, *it).is_some());
                self.sites[site].machine.initial_sites = Some(listed.collect());
                let member = Member { id, peer_urls, is_learner, ..Member::default() };
                let types = [ConfChangeType::AddNode, ConfChangeType::AddLearnerNode];
                (types[usize::from(is_learner)], id, member.to_json().into())
            }
            Act::Promote(site) => {
                let member = member_at(cluster, site)?;
                if !member.is_learner {
                    return Some(true);
                }
                (ConfChangeType::AddNode, member.id, promote_context(member.id))
            }
            _ => return None,
        };
        // The last tries only look for the effect.
        if tries > 2 {
            self.propose_change(leader, change_type, id, context);
        }
        Some(false)
    }
}

/// The member with the URL of a site.
pub(crate) fn member_at(cluster: &Cluster, site: usize) -> Option<&Member> {
    let url = url(site);
    cluster.members().find(|member| member.peer_urls.contains(&url))
}
