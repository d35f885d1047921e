//! The shadow's trial run: it catches up, and then comparisons alternate with pauses in which its
//! resource usage is measured.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use gotext::std_duration;
use tokio::time::{Instant, sleep, sleep_until};

use super::options::Options;
use super::ranges::{self, Sample, ShadowAuth};
use super::report::{Report, Round, Usage};
use super::server::Server;
use super::{failure, print_line};
use crate::command::migrate::POLL_INTERVAL;
use crate::command::migrate::hashes::{self, HashResult, Replica as _};
use crate::command::migrate::members::{Node, SHADOW_NAME};
use crate::exit::Exit;

/// The interval between metrics scrapes, and between progress messages.
const SCRAPE_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct ShadowRun<'a> {
    pub(super) options: &'a Options,
    pub(super) server: &'a Server,
    pub(super) voters: &'a [Node],
    pub(super) auth: &'a ShadowAuth,
    /// Why only ranges are compared, if so.
    pub(super) hash_skip_reason: Option<String>,
    /// The IDs of the voters that did not respond to the last request.
    pub(super) unresponsive: RefCell<BTreeSet<u64>>,
}

/// The cluster's replication progress.
#[derive(Clone, Copy, Default)]
struct Progress {
    committed: u64,
    /// The revision of the voter that is furthest behind. All entries up to it are among the
    /// committed ones.
    revision: i64,
}

impl ShadowRun<'_> {
    /// Runs until the time is over or a difference is found. The report is up to date whenever this
    /// waits, so that the future can be dropped. `timeout` applies to each RPC.
    pub(super) async fn run(&self, timeout: Duration, report: &mut Report) -> Result<(), Exit> {
        let started_at = Instant::now();
        self.catch_up(self.options.catch_up_timeout).await.map_err(|reason| {
            failure(format!(
                "{reason}. Check that the members can connect to {} and accept its certificate, or raise --catch-up-timeout{}",
                self.options.peer_url,
                self.server.log_summary()
            ))
        })?;
        report.catch_up_seconds = started_at.elapsed().as_secs_f64();
        print_line(&format!("The shadow has caught up after {:.1} s.", report.catch_up_seconds));
        let voters =
            self.voters.iter().map(|voter| Usage::new(&voter.name(), &voter.status.version));
        report.members = voters.chain([Usage::new(SHADOW_NAME, "")]).collect();

        let mut end = None;
        for number in 0.. {
            let round = Box::pin(self.compare(number, timeout)).await.unwrap_or_else(Round::failed);
            print_line(&round.to_line());
            report.add(round);
            if let Ok(readings) = self.server.readings().await {
                report.conditions = doctor::observed_conditions(&readings);
            }
            // The time counts from the end of the first comparison, so that a slow one leaves a
            // pause to measure.
            end = end.or(self.options.duration.map(|duration| Instant::now() + duration));
            if !report.differences.is_empty() || end.is_some_and(|end| Instant::now() >= end) {
                break;
            }
            let next = Instant::now() + self.options.interval;
            self.measure(end.map_or(next, |end| end.min(next)), &mut report.members).await?;
        }
        Ok(())
    }

    async fn progress(&self) -> Result<Progress, String> {
        let mut statuses = Vec::new();
        for voter in self.voters {
            let status = voter.current_status().await;
            let id = voter.member.id;
            let name = voter.name();
            match &status {
                Ok(_) if self.unresponsive.borrow_mut().remove(&id) => {
                    print_line(&format!("{name} answers again."))
                }
                Err(reason) if self.unresponsive.borrow_mut().insert(id) => {
                    print_line(&format!(
                        "{name} does not answer: {reason}. The shadow goes on without it."
                    ));
                }
                _ => {}
            }
            statuses.extend(status);
        }
        let committed = statuses.iter().map(|status| status.raft_index).max();
        let revision =
            statuses.iter().map(|status| status.header.unwrap_or_default().revision).min();
        let (Some(committed), Some(revision)) = (committed, revision) else {
            return Err("no voter answers".to_owned());
        };
        Ok(Progress { committed, revision })
    }

    fn is_responsive(&self, voter: &Node) -> bool {
        !self.unresponsive.borrow().contains(&voter.member.id)
    }

    /// Waits until the shadow has applied all that is committed now.
    async fn catch_up(&self, max_wait: Duration) -> Result<Progress, String> {
        let progress = self.progress().await?;
        let started_at = Instant::now();
        let mut next_line = started_at + SCRAPE_INTERVAL;
        loop {
            // A server that is still starting does not respond.
            let applied = self.server.applied_index().await.unwrap_or(0);
            if applied >= progress.committed {
                return Ok(progress);
            }
            let state = format!("has applied {applied} of {} entries", progress.committed);
            if started_at.elapsed() >= max_wait {
                return Err(format!("after {}, the shadow {state}", std_duration(max_wait)));
            }
            if Instant::now() >= next_line {
                next_line += SCRAPE_INTERVAL;
                print_line(&format!("Waiting for the shadow, which {state}."));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn compare(&self, number: usize, timeout: Duration) -> Result<Round, String> {
        // A shadow that has stalled would otherwise be equal at an old revision forever.
        let progress = self.catch_up(self.options.interval.max(timeout)).await?;
        let mut round = Round { revision: progress.revision, ..Round::default() };
        let (voters, unresponsive): (Vec<_>, Vec<_>) =
            self.voters.iter().partition(|voter| self.is_responsive(voter));
        round
            .skip_reasons
            .extend(unresponsive.iter().map(|voter| format!("{} does not answer", voter.name())));
        let candidates = match &self.hash_skip_reason {
            Some(reason) => {
                round.skip_reasons.push(format!("hashes are left out: {reason}"));
                voters
            }
            None => self.compare_hashes(voters, timeout, &mut round).await?,
        };
        // Round robin over the voters.
        if let Some(voter) = number.checked_rem(candidates.len()).map(|index| candidates[index]) {
            match self.compare_ranges(voter, round.revision, timeout).await {
                Ok(Sample::Equal(keys)) => round.keys = Some(keys),
                Ok(Sample::Differs(text)) => round.differences.push(text),
                Err(reason) => round.skip_reasons.push(reason),
            }
        }
        Ok(round)
    }

    async fn compare_ranges(
        &self,
        voter: &Node,
        revision: i64,
        timeout: Duration,
    ) -> Result<Sample, String> {
        let shadow = self.auth.connect(&self.server.client_url, voter, timeout).await;
        let shadow = shadow.map_err(|error| format!("cannot log in for the ranges: {error}"))?;
        // The shadow learns of a token from the Raft log.
        self.catch_up(timeout).await?;
        ranges::compare(&shadow, voter, revision).await
    }

    /// Returns the voters whose ranges are worth comparing: those that differ, where a range may
    /// name a key, or else those that are equal.
    async fn compare_hashes<'v>(
        &self,
        voters: Vec<&'v Node>,
        timeout: Duration,
        round: &mut Round,
    ) -> Result<Vec<&'v Node>, String> {
        let comparison = hashes::compare(self.server, &voters, timeout).await?;
        if comparison.revision < round.revision {
            round.differences.push(format!(
                "the shadow has applied the same log as the members, but lacks revision {}",
                round.revision
            ));
        }
        round.revision = comparison.revision;
        let mut equal = Vec::new();
        let mut differing = Vec::new();
        for (voter, result) in voters.into_iter().zip(comparison.results) {
            match result {
                HashResult::Equal => equal.push(voter),
                HashResult::Differs(text) => {
                    round.differences.push(text);
                    differing.push(voter);
                }
                other => round.skip_reasons.extend(other.failure_reason(&voter.name())),
            }
        }
        round.equal = equal.iter().map(|voter| voter.name()).collect();
        Ok(if differing.is_empty() { equal } else { differing })
    }

    /// Reads the metrics of the voters and the shadow until `end`. The comparisons are left out,
    /// since their work is not part of the cluster's.
    async fn measure(&self, end: Instant, usages: &mut [Usage]) -> Result<(), Exit> {
        let Some((shadow, voters)) = usages.split_last_mut() else { return Ok(()) };
        let mut has_previous = false;
        loop {
            let is_last = Instant::now() >= end;
            if let Ok(Progress { committed, .. }) = self.progress().await {
                // The shadow is read first, so that the order does not favour its lag.
                let readings = self.server.readings().await.unwrap_or_default();
                if readings.value("etcd_server_is_learner") == Some(0.0) {
                    return Err(failure(
                        "another program has promoted the shadow; turn off what promotes learners before the next one",
                    ));
                }
                shadow.add(&readings, committed, has_previous);
                for (voter, usage) in self.voters.iter().zip(&mut *voters) {
                    let readings =
                        if self.is_responsive(voter) { voter.readings().await.ok() } else { None };
                    usage.add(&readings.unwrap_or_default(), committed, has_previous);
                }
                has_previous = true;
            }
            if is_last {
                return Ok(());
            }
            sleep_until(end.min(Instant::now() + SCRAPE_INTERVAL)).await;
        }
    }
}
