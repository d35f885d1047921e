//! What the operator does to machines and members. Without faults, the advice of the commands must lead to a working cluster.

use std::mem;
use std::time::Duration;

use bytes::Bytes;
use cluster::standby::Refusal;
use cluster::{Member, hex, member_id};
use raft::ConfChangeType;

use super::Loss;
use super::stories::Run;
use crate::healing::url;
use crate::mistakes::member_at;
use crate::plan::{MS, SECOND};
use crate::world::{Action, World};

/// How long something is tried without faults before the run counts as stuck. A stage that was stalled may take half a minute to go on.
const INSIST_FOR: u64 = 90 * SECOND;
/// How long a member that has lost data may take to recover before the operator gives it up.
const RECOVERY_TIMEOUT: u64 = 3 * SECOND;
/// The values of `--standby-max-staleness`, in seconds.
const BOUNDS: [u64; 3] = [1, 2, 60];

impl World {
    /// The site of the leader, and the ID that it lists at the URL of a site.
    fn listed(&self, site: usize) -> Option<(usize, Option<u64>)> {
        let leader = self.leader()?;
        let cluster = self.sites[leader].process.as_ref()?.applier.cluster();
        Some((leader, member_at(cluster, site).map(|member| member.id)))
    }

    /// Whether the member at a site has started in the cluster in focus, has caught up once, and has the leader's members.
    pub(super) fn is_in_order(&self, site: usize) -> bool {
        let leader = self.leader().and_then(|leader| self.sites[leader].process.as_ref());
        let (Some(leader), Some((role, process))) = (leader, self.sites[site].role()) else {
            return false;
        };
        let own = process.applier.cluster();
        let right = leader.applier.cluster();
        role.has_started
            && role.lag.is_none_or(|lag| lag.has_been_current())
            && own.id() == right.id()
            && own.member(process.id).is_some()
            && own.conf_state() == right.conf_state()
            && own.removed().eq(right.removed())
    }

    /// Returns whether the leader lists no member at a site. Otherwise asks it to remove that member.
    fn try_removal(&mut self, site: usize) -> bool {
        let Some((leader, listed)) = self.listed(site) else { return false };
        if let Some(id) = listed {
            // This removal is not for good, and may overtake that of a switchover.
            self.two_sites.barred.remove(&(self.cluster_id, site));
            self.propose_change(leader, ConfChangeType::RemoveNode, id, Bytes::new());
        }
        listed.is_none()
    }

    /// Lets the power of a site fail until [`World::switch_on`].
    pub(super) fn switch_off(&mut self, site: usize) {
        if !mem::replace(&mut self.sites[site].is_gone, true) {
            self.trace.say(self.now, || format!("m{site} is switched off"));
            self.crash(site);
        }
    }

    /// Starts a site with the flags that it has had.
    pub(super) fn switch_on(&mut self, site: usize) {
        self.sites[site].is_gone = false;
        let delay = self.rng.between(10 * MS, 100 * MS);
        self.after(delay, Action::Boot(site));
    }

    /// Stops the sites that are not in the cluster in focus.
    pub(super) fn stop_strays(&mut self) {
        for site in 0..self.sites.len() {
            if self.cluster_of(site) != self.cluster_id {
                self.switch_off(site);
            }
        }
    }
}

impl Run<'_> {
    /// Retries an attempt until it succeeds.
    pub(super) fn insist(&mut self, goal: &str, mut attempt: impl FnMut(&mut Self) -> bool) {
        let end = self.world.now + INSIST_FOR;
        while self.world.observer.violations.is_empty() && !attempt(self) {
            if self.world.now > end {
                let state = self.world.describe();
                self.world.observer.violation(format!("the operator cannot {goal}: {state}"));
            }
            self.world.run_until(self.world.now + 150 * MS);
        }
    }

    /// Ends the faults, and corrects `--max-learners`.
    pub(super) fn end_faults(&mut self) {
        self.world.trace.say(self.world.now, || "the faults end".to_owned());
        self.world.heal();
        for site in 0..self.world.sites.len() {
            let host = &mut self.world.sites[site].host;
            if host.max_learners.take().is_some() {
                host.loss = Some(Loss::Members);
                self.world.kill(site);
            }
        }
        // All members have started by then.
        self.world.run_until(self.world.now + 600 * MS);
    }

    /// Lets the faults begin again, once the databases have what was done without them.
    pub(super) fn resume_faults(&mut self) {
        let world = &mut *self.world;
        world.run_until(world.now + 300 * MS);
        world.trace.say(world.now, || "the faults begin".to_owned());
        world.is_hostile = true;
        world.clients.healed = None;
        world.net.quality = world.plan.net.clone();
        world.after(world.plan.weights.interval / 2, Action::Fault);
    }

    /// Removes the members that are stopped, or have lost data and do not recover. Adds those of them anew that are endpoints.
    pub(super) fn enlist(&mut self) {
        self.world.stop_strays();
        self.world.wait_for(RECOVERY_TIMEOUT, |world| {
            let mut places = world.sites.iter().enumerate();
            places.all(|(site, it)| it.is_gone || it.host.loss.is_none() || world.is_in_order(site))
        });
        for site in 0..self.world.sites.len() {
            let place = &self.world.sites[site];
            if place.is_gone || place.host.loss.is_some() {
                self.insist("remove a member", |run| {
                    run.world.is_in_order(site) || run.world.try_removal(site)
                });
                if !self.world.is_in_order(site) {
                    self.world.switch_off(site);
                }
            }
        }
        for site in self.flags.endpoints.clone() {
            if self.world.sites[site].is_gone {
                self.add_standby(site);
            }
        }
    }

    /// Moves the data directory of a stopped site away, and adds it. The leader is not asked
    /// whether all members accept another learner, as if it ran etcd.
    fn add_standby(&mut self, site: usize) {
        let world = &mut *self.world;
        world.trace.say(world.now, || format!("m{site} becomes a standby"));
        world.two_sites.barred.remove(&(world.cluster_id, site));
        let place = &mut world.sites[site];
        let former = (place.identity.metadata.node_id, mem::take(&mut place.disk));
        place.identity.metadata = wal::Metadata { node_id: 0, cluster_id: world.cluster_id };
        place.identity.founders.clear();
        place.machine.says_existing = true;
        place.host.earlier = Some(former);
        place.host.loss = None;
        place.runs_etcd = false;
        place.host.bound = Some(Duration::from_secs(*self.rng.pick(&BOUNDS)));
        // A command may have barred its URL.
        let adds_itself = world.joins(site)
            && world.two_sites.told.is_none()
            && world.has_room_for_successor(site);
        let peer_urls = vec![url(site)];
        let id = member_id(&peer_urls, &world.now.to_string());
        let context =
            Bytes::from(Member { id, peer_urls, is_learner: true, ..Member::default() }.to_json());
        self.insist("add a standby", |run| match run.world.listed(site) {
            Some((_, listed)) if listed == Some(id) || (listed.is_none() && adds_itself) => true,
            Some((leader, None)) => {
                run.world.propose_change(
                    leader,
                    ConfChangeType::AddLearnerNode,
                    id,
                    context.clone(),
                );
                false
            }
            _ => {
                run.world.try_removal(site);
                false
            }
        });
        self.world.switch_on(site);
        self.insist("start a standby", |run| {
            let world = &mut *run.world;
            let is_named = |other: &usize| {
                *other == site || matches!(world.listed(*other), Some((_, Some(_))))
            };
            let named: Vec<usize> = (0..world.sites.len()).filter(is_named).collect();
            if named.len() > 1 {
                world.sites[site].machine.initial_sites = Some(named);
            }
            world.is_in_order(site)
        });
    }

    /// Makes the endpoints the only voters, in the cluster in focus.
    pub(super) fn finish_move(&mut self) {
        self.end_faults();
        self.insist("move", |run| {
            run.enlist();
            let result = run.world.run_move(&run.flags, 20);
            run.follow_advice(result)
        });
    }

    /// Like [`Run::finish_move`], and then removes and stops all other members.
    pub(super) fn tidy_up(&mut self) {
        self.finish_move();
        for site in 0..self.world.sites.len() {
            if !self.flags.endpoints.contains(&site) {
                self.insist("remove a member", |run| run.world.try_removal(site));
                self.world.switch_off(site);
            }
        }
    }

    /// Retries the failover, and follows the advice in its errors. The primary site must be
    /// unavailable.
    pub(super) fn finish_takeover(&mut self) {
        self.end_faults();
        self.insist("take over", |run| {
            run.world.wait_for(RECOVERY_TIMEOUT, |world| {
                run.flags.endpoints.iter().all(|it| world.has_page(*it))
            });
            run.leave_out(|world, site| {
                let place = &world.sites[site];
                let is_busy = place.role().is_some_and(|(role, _)| role.offer.is_some());
                place.host.loss.is_some()
                    && place.host.takeover.is_none()
                    && !is_busy
                    && !world.has_page(site)
            });
            match run.world.run_takeover(&run.flags, 16) {
                Err(Refusal::HasQuorum) => {
                    run.leave_out(|world, site| {
                        world.sites[site].host.loss.is_some() && !world.is_voter(site)
                    });
                    // The primary site cannot clear its alarms.
                    run.world.disarm();
                    let result = run.world.run_move(&run.flags, 20);
                    return run.follow_advice(result);
                }
                Err(refusal) if refusal.abandons_takeover() => {
                    run.world.record("abandoned takeover");
                    let source = run.world.two_sites.founded.last().map(|plan| plan.source);
                    run.leave_out(|world, site| {
                        source == Some(world.sites[site].identity.metadata.node_id)
                    });
                }
                Err(
                    Refusal::InDoubt(names) | Refusal::NoMajority(names) | Refusal::Outdated(names),
                ) => {
                    run.leave_out(|world, site| {
                        let own = &world.sites[site].identity;
                        names
                            .split(", ")
                            .any(|name| name == own.name || name == hex(own.metadata.node_id))
                    });
                }
                Err(Refusal::Superseded(..)) => run.start_last_source(),
                result => return run.follow_advice(result),
            }
            false
        });
    }

    /// Starts the source of the last failover again if it was left out, so that the others learn
    /// what has become of it.
    fn start_last_source(&mut self) {
        let world = &mut *self.world;
        let source = world.two_sites.founded.last().and_then(|plan| world.site_of_id(plan.source));
        if let Some(site) = source.filter(|site| world.sites[*site].is_gone) {
            self.flags.without.retain(|name| *name != format!("m{site}"));
            self.flags.endpoints.push(site);
            world.record("abandoned source started");
            world.switch_on(site);
            world.run_until(world.now + RECOVERY_TIMEOUT);
        }
    }

    /// Corrects `--without` as a rejection says. Returns whether the command is complete.
    fn follow_advice(&mut self, result: Result<bool, Refusal>) -> bool {
        match &result {
            Err(Refusal::Forgotten(name)) => self.flags.without.push(name.clone()),
            Err(Refusal::Unknown(name)) => self.flags.without.retain(|it| it != name),
            _ => {}
        }
        result == Ok(true)
    }

    /// Stops some of the endpoints, and names them in `--without`.
    pub(super) fn leave_out(&mut self, is_lost: impl Fn(&World, usize) -> bool) {
        for site in self.flags.endpoints.clone() {
            if is_lost(self.world, site) {
                self.world.switch_off(site);
                self.flags.endpoints.retain(|it| *it != site);
                self.flags.without.push(format!("m{site}"));
            }
        }
    }
}
