//! Computes lower and upper bounds for the commit time of each revision.
//!
//! A *probe* is a linearizable read. If it returns revision R, then R + 1 did not exist when it was
//! sent, and R existed when the response arrived. Probes continue while the store is slow, so
//! revisions that are read late still get tight bounds.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use client::Client;
use tracing::warn;

use super::members::{self, Probe};
use super::status::Failure;
use super::{Context, is_fatal, other_cluster};
use crate::time::between;
use crate::{Discontinuity, Error, Nanos, RestorePoint, Result, now};

/// How many probes may wait for their revisions. Beyond that, the bounds get wider.
const OBSERVATIONS_MAX: usize = 1 << 20;
/// How far the wall clock may go back within a timeline. The recorded time then stands still until
/// it has caught up.
const STEP_BACK_MAX: Duration = Duration::from_secs(1);
/// The extra time, compared with the responsive members, that a member gets for a probe after
/// failing one.
const RETRY_GRACE: Duration = Duration::from_secs(1);

impl Probe {
    /// Fails unless this probe can follow `earlier` in one timeline.
    pub(super) fn check_follows(self, earlier: Self) -> Result {
        let old = earlier.observed;
        let new = self.observed;
        let step_back = between(new.first_seen_at, old.first_seen_at.max(old.current_until));
        let cause = if self.cluster != earlier.cluster {
            Discontinuity::ClusterIdChanged { old: earlier.cluster, new: self.cluster }
        } else if new.revision < old.revision {
            Discontinuity::EarlierRevision { old: old.revision, new: new.revision }
        } else if step_back > STEP_BACK_MAX {
            Discontinuity::ClockSetBack(step_back)
        } else {
            return Ok(());
        };
        Err(cause.into())
    }
}

pub(super) struct Clock {
    /// One observation for each probed revision, from the last that the recorder has passed. Never
    /// empty.
    observations: RefCell<VecDeque<RestorePoint>>,
    newest: Cell<Probe>,
    /// Whether the last probe got a response.
    has_response: Cell<bool>,
}

impl Clock {
    pub(super) fn new(start: RestorePoint, probe: Probe) -> Self {
        let clock = Self {
            observations: RefCell::new([start].into()),
            newest: Cell::new(probe),
            has_response: Cell::new(true),
        };
        clock.add(probe.observed);
        clock
    }

    /// Probes a member until it fails while another one responds.
    pub(super) async fn run(
        &self,
        Context { options, status, .. }: Context<'_>,
        client: &Client,
    ) -> Result<Infallible> {
        let cluster = self.newest.get().cluster;
        loop {
            tokio::time::sleep(options.probe_interval).await;
            let probe = match Probe::send(client).await {
                Ok(probe) => probe,
                Err(error) if is_fatal(&error) => return Err(error),
                Err(error) => {
                    status.count(Failure::Cluster);
                    let was_responsive = self.has_response.replace(false);
                    if was_responsive {
                        warn!(%error, "the member does not answer; times will be imprecise");
                    }
                    match Box::pin(members::probe_endpoints(options, cluster)).await {
                        Ok(members) => {
                            let observations = members.iter().map(|member| member.probe.observed);
                            let slowest = observations
                                .map(|observed| {
                                    between(observed.current_until, observed.first_seen_at)
                                })
                                .max();
                            let limit = slowest.unwrap_or_default() + RETRY_GRACE;
                            Probe::send(&client.with_timeout(limit)).await?
                        }
                        Err(Error::OtherCluster(_)) => return Err(other_cluster()),
                        Err(_) => continue,
                    }
                }
            };
            if probe.cluster != cluster {
                return Err(other_cluster());
            }
            let earlier = self.newest.replace(probe);
            probe.check_follows(earlier)?;
            self.has_response.set(true);
            self.add(probe.observed);
            status.record_probe(probe.observed);
        }
    }

    /// Whether the last probe succeeded, and found no revision after this one.
    pub(super) fn is_confirmed_current(&self, revision: i64) -> bool {
        self.has_response.get() && self.cluster_revision() <= revision
    }

    /// The last probe, unless it has failed.
    pub(super) fn last_probe(&self) -> Option<Probe> {
        self.has_response.get().then(|| self.newest.get())
    }

    fn add(&self, observed: RestorePoint) {
        let mut observations = self.observations.borrow_mut();
        let has_capacity = observations.len() < OBSERVATIONS_MAX;
        match observations.back_mut() {
            Some(last) if last.revision == observed.revision => {
                last.current_until = last.current_until.max(observed.current_until)
            }
            _ if has_capacity => observations.push_back(observed),
            _ => {}
        }
    }

    /// The cluster's revision at the last probe.
    pub(super) fn cluster_revision(&self) -> i64 {
        self.newest.get().observed.revision
    }

    /// The last time at which no revision after this one existed. Earlier revisions are forgotten.
    pub(super) fn current_until(&self, revision: i64) -> Nanos {
        self.forget_before(revision);
        self.observations.borrow()[0].current_until
    }

    pub(super) fn forget_before(&self, revision: i64) {
        let mut observations = self.observations.borrow_mut();
        while observations.get(1).is_some_and(|next| next.revision <= revision) {
            observations.pop_front();
        }
    }

    /// The first time at which a revision is known to have existed, given that it has arrived by
    /// now.
    pub(super) fn first_seen_at(&self, revision: i64) -> Nanos {
        let observations = self.observations.borrow();
        observations
            .iter()
            .find(|observed| observed.revision >= revision)
            .map_or_else(now, |observed| observed.first_seen_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn probe(revision: i64, sent: Nanos) -> Probe {
        Probe {
            cluster: 1,
            member: 1,
            observed: RestorePoint { revision, first_seen_at: sent + 1, current_until: sent },
        }
    }

    #[test]
    fn revisions_that_are_read_late_get_the_times_of_the_probes() {
        let clock = Clock::new(probe(5, 10).observed, probe(5, 20));
        for (revision, sent) in [(7, 30), (7, 40), (8, 50)] {
            clock.add(probe(revision, sent).observed);
        }
        let bounds = [6, 7, 8]
            .map(|revision| (clock.current_until(revision - 1), clock.first_seen_at(revision)));
        assert_eq!(bounds, [(20, 31), (20, 31), (40, 51)]);
    }

    #[test]
    fn another_cluster_or_a_step_back_ends_the_timeline() {
        let earlier = probe(5, 9_000_000_000);
        assert!(probe(5, 8_500_000_000).check_follows(earlier).is_ok());
        for later in [probe(4, 9_000_000_000), probe(6, 0), Probe { cluster: 2, ..earlier }] {
            assert!(matches!(later.check_follows(earlier), Err(Error::Discontinuity(_))));
        }
    }
}
