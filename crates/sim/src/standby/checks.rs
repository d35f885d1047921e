//! The rules of runs with standbys. They look at the members' stores and disks, and not at what the members report.

use std::time::Duration;

use cluster::standby::relocation::{Step, View};
use cluster::standby::takeover::Plan;

use super::Verdict;
use super::machine::Running;
use super::sites::Sites;

/// The id and the TTL of a lease that outlasts each run.
pub(super) const LEASE: i64 = 3600;

/// An acknowledged write. Each has a key of its own.
#[derive(Clone, Copy, Debug)]
pub(super) struct Write {
    pub(super) key: u64,
    pub(super) revision: i64,
    pub(super) cluster_id: u64,
    pub(super) at: Duration,
}

pub(super) fn require(holds: bool, violation: impl FnOnce() -> String) -> Verdict {
    if holds { Ok(()) } else { Err(violation()) }
}

impl Sites {
    /// Checks that the members of each cluster agree, that no standby understates its lag, and that only one cluster is founded.
    pub(super) fn check_always(&mut self) -> Verdict {
        if let Some(violation) = self.observers.values().find_map(|it| it.violations.first()) {
            return Err(violation.clone());
        }
        for number in self.second.clone() {
            let Some(running) = &self.machines[number].running else { continue };
            let age = running.lag.age(self.now).unwrap_or(self.now);
            require(self.has_writes_before(running, self.now - age), || {
                format!("m{number} lacks a write that is older than its lag of {age:?}")
            })?;
            if let Some(plan) = &running.takeover {
                let first = self.founded.get_or_insert_with(|| plan.clone());
                require(first == plan, || "two takeovers have founded a cluster each".to_owned())?;
            }
        }
        Ok(())
    }

    pub(super) fn has_writes_before(&self, running: &Running, time: Duration) -> bool {
        let revision = running.revision();
        let own = self.writes.iter().filter(|write| write.cluster_id == running.cluster().id());
        own.take_while(|write| write.at < time).all(|write| write.revision <= revision)
    }

    /// Checks that a step of a move counts only on members that have all writes from before `since`.
    pub(super) fn check_step(&self, step: &Step, view: &View, since: Duration) -> Verdict {
        let is_fit = |id| {
            self.running(self.number_of(id)).is_some_and(|it| self.has_writes_before(it, since))
        };
        let voters = view.members.iter().filter(|seat| match step {
            Step::Promote(promoted) if promoted == *seat => true,
            Step::Remove(removed) if removed == *seat => false,
            _ => !seat.is_learner,
        });
        let fit = voters.clone().filter(|seat| is_fit(seat.id)).count();
        require(fit > voters.count() / 2, || {
            format!("the quorum needs a member that is down or behind after {step:x?}")
        })
    }

    /// Checks that a new plan keeps all that any of its members has.
    pub(super) fn check_plan(&self, plan: &Plan) -> Verdict {
        let mut members = plan.members.iter().filter_map(|it| self.running(self.number_of(it.id)));
        require(members.all(|member| member.revision() <= plan.kept_revision), || {
            format!("{} is not the most recent standby", plan.source_name())
        })
    }

    /// Checks that the source reaches none of the members that it leaves behind.
    pub(super) fn check_silence(&self, plan: &Plan, source: &Running) -> Verdict {
        let left = source
            .cluster()
            .members()
            .filter(|it| plan.members.iter().all(|seat| seat.id != it.id));
        left.map(|member| self.number_of(member.id)).try_for_each(|number| {
            require(self.running(number).is_none() || !self.reaches(number), || {
                format!("a takeover is accepted while m{number} answers")
            })
        })
    }

    /// Checks that a follower gives up newer data only for a cluster that has a majority without it.
    pub(super) fn check_follower(&self, plan: &Plan, follower: &Running) -> Verdict {
        let running = self.second.clone().filter_map(|number| self.running(number));
        let moved = running.filter(|it| it.cluster().id() == plan.cluster_id).count();
        require(follower.revision() <= plan.kept_revision || moved > plan.members.len() / 2, || {
            "a follower gives up newer data for a cluster that has never served".to_owned()
        })
    }

    /// Checks that these members are the only voters, and have each write from before `since` that no takeover has named.
    pub(super) fn check_end(&self, numbers: &[usize], since: Duration) -> Verdict {
        for &number in numbers {
            let running = self.running(number).ok_or_else(|| format!("m{number} is down"))?;
            let mut voters: Vec<_> =
                running.cluster().voters().map(|it| self.number_of(it.id)).collect();
            voters.sort_unstable();
            require(voters == numbers, || format!("m{number} has the voters {voters:?}"))?;
            for write in self.writes.iter().filter(|it| it.at < since && !self.is_named(it)) {
                require(running.revision_of(write.key) == Some(write.revision), || {
                    format!("m{number} has lost {write:?}")
                })?;
            }
            require(has_lease(running), || format!("m{number} has lost the lease"))?;
            if let Some(plan) = &self.founded {
                self.check_takeover(number, running, plan)?;
            }
        }
        Ok(())
    }

    /// Whether a takeover has said that this write may be lost.
    pub(super) fn is_named(&self, write: &Write) -> bool {
        let founded = self.founded.as_ref();
        founded.is_some_and(|it| {
            write.cluster_id == it.old_cluster_id && write.revision > it.kept_revision
        })
    }

    fn check_takeover(&self, number: usize, running: &Running, plan: &Plan) -> Verdict {
        let compacted = running.process.reader.compact_revision();
        let mut old = self.writes.iter().filter(|write| write.cluster_id != plan.cluster_id);
        require(old.all(|write| write.revision < compacted), || {
            format!("a watcher of the old cluster could resume at m{number}")
        })?;
        let machine = &self.machines[number];
        let aside = machine.files().aside(plan);
        let file = bolt::open_read_only(&machine.disk, &aside.join("snap/db")).ok();
        let revision =
            file.and_then(|it| mvcc::stored_revision(&backend::Reader::of_file(it)).ok());
        let has_log = wal::exists(&machine.disk, &aside.join("wal")).unwrap_or(false);
        require(has_log && revision.is_some_and(|it| (2..compacted).contains(&it)), || {
            format!("m{number} has not kept its old files")
        })
    }

    /// Checks that no write since this time has reached a member of another cluster.
    pub(super) fn check_apart(&self, since: Duration) -> Verdict {
        for write in self.writes.iter().filter(|write| write.at >= since) {
            let running = self.machines.iter().filter_map(|machine| machine.running.as_ref());
            let mut others = running.filter(|it| it.cluster().id() != write.cluster_id);
            require(others.all(|it| it.revision_of(write.key).is_none()), || {
                format!("both clusters have {write:?}")
            })?;
        }
        Ok(())
    }
}

pub(super) fn has_lease(running: &Running) -> bool {
    running.process.applier.leases().table().get(LEASE).is_some_and(|lease| lease.ttl == LEASE)
}
