//! The shadow's trial run: it catches up, and then comparisons alternate with pauses in which its
//! resource usage is measured.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use gotext::std_duration;
use tokio::time::{Instant, sleep, sleep_until};

use super::options::Options;
use super::ranges::{self, RangeComparison, ShadowAuth};
use super::report::{ComparisonResult, Report, ResourceUsage};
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
struct ReplicationProgress {
    commit_index: u64,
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
        let voters = self
            .voters
            .iter()
            .map(|voter| ResourceUsage::new(&voter.name(), &voter.status.version));
        report.members = voters.chain([ResourceUsage::new(SHADOW_NAME, "")]).collect();

        let mut deadline = None;
        for iteration in 0.. {
            let outcome = Box::pin(self.compare(iteration, timeout))
                .await
                .unwrap_or_else(ComparisonResult::failed);
            print_line(&outcome.to_line());
            report.add(outcome);
            if let Ok(metrics) = self.server.scrape_metrics().await {
                report.conditions = doctor::observed_conditions(&metrics);
            }
            // The time counts from the end of the first comparison, so that a slow one leaves a
            // pause to measure.
            if deadline.is_none() {
                deadline = self.options.duration.map(|duration| Instant::now() + duration);
            }
            if !report.differences.is_empty()
                || deadline.is_some_and(|deadline| Instant::now() >= deadline)
            {
                break;
            }
            let next_comparison_at = Instant::now() + self.options.interval;
            self.measure(
                deadline.map_or(next_comparison_at, |deadline| deadline.min(next_comparison_at)),
                &mut report.members,
            )
            .await?;
        }
        Ok(())
    }

    async fn progress(&self) -> Result<ReplicationProgress, String> {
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
        let commit_index = statuses.iter().map(|status| status.raft_index).max();
        let revision =
            statuses.iter().map(|status| status.header.unwrap_or_default().revision).min();
        let (Some(commit_index), Some(revision)) = (commit_index, revision) else {
            return Err("no voter answers".to_owned());
        };
        Ok(ReplicationProgress { commit_index, revision })
    }

    fn is_responsive(&self, voter: &Node) -> bool {
        !self.unresponsive.borrow().contains(&voter.member.id)
    }

    /// Waits until the shadow has applied all that is committed now.
    async fn catch_up(&self, max_wait: Duration) -> Result<ReplicationProgress, String> {
        let progress = self.progress().await?;
        let started_at = Instant::now();
        let mut next_report_at = started_at + SCRAPE_INTERVAL;
        loop {
            // A server that is still starting does not respond.
            let applied = self.server.applied_index().await.unwrap_or(0);
            if applied >= progress.commit_index {
                return Ok(progress);
            }
            let state = format!("has applied {applied} of {} entries", progress.commit_index);
            if started_at.elapsed() >= max_wait {
                return Err(format!("after {}, the shadow {state}", std_duration(max_wait)));
            }
            if Instant::now() >= next_report_at {
                next_report_at += SCRAPE_INTERVAL;
                print_line(&format!("Waiting for the shadow, which {state}."));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn compare(
        &self,
        iteration: usize,
        timeout: Duration,
    ) -> Result<ComparisonResult, String> {
        // A shadow that has stalled would otherwise be equal at an old revision forever.
        let progress = self.catch_up(self.options.interval.max(timeout)).await?;
        let mut outcome =
            ComparisonResult { revision: progress.revision, ..ComparisonResult::default() };
        let (voters, unresponsive): (Vec<_>, Vec<_>) =
            self.voters.iter().partition(|voter| self.is_responsive(voter));
        outcome
            .skip_reasons
            .extend(unresponsive.iter().map(|voter| format!("{} does not answer", voter.name())));
        let candidates = match &self.hash_skip_reason {
            Some(reason) => {
                outcome.skip_reasons.push(format!("hashes are left out: {reason}"));
                voters
            }
            None => self.compare_hashes(voters, timeout, &mut outcome).await?,
        };
        // Round robin over the voters.
        if !candidates.is_empty() {
            let voter = candidates[iteration % candidates.len()];
            match self.compare_ranges(voter, outcome.revision, timeout).await {
                Ok(RangeComparison::Equal(keys)) => outcome.equal_key_count = Some(keys),
                Ok(RangeComparison::Differs(text)) => outcome.differences.push(text),
                Err(reason) => outcome.skip_reasons.push(reason),
            }
        }
        Ok(outcome)
    }

    async fn compare_ranges(
        &self,
        voter: &Node,
        revision: i64,
        timeout: Duration,
    ) -> Result<RangeComparison, String> {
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
        outcome: &mut ComparisonResult,
    ) -> Result<Vec<&'v Node>, String> {
        let comparison = hashes::compare(self.server, &voters, timeout).await?;
        if comparison.revision < outcome.revision {
            outcome.differences.push(format!(
                "the shadow has applied the same log as the members, but lacks revision {}",
                outcome.revision
            ));
        }
        outcome.revision = comparison.revision;
        let mut equal = Vec::new();
        let mut differing = Vec::new();
        for (voter, result) in voters.into_iter().zip(comparison.results) {
            match result {
                HashResult::Equal => equal.push(voter),
                HashResult::Differs(text) => {
                    outcome.differences.push(text);
                    differing.push(voter);
                }
                other => outcome.skip_reasons.extend(other.failure_reason(&voter.name())),
            }
        }
        outcome.matching_voters = equal.iter().map(|voter| voter.name()).collect();
        Ok(if differing.is_empty() { equal } else { differing })
    }

    /// Reads the metrics of the voters and the shadow until `deadline`. The comparisons are left
    /// out, since their work is not part of the cluster's.
    async fn measure(&self, deadline: Instant, usages: &mut [ResourceUsage]) -> Result<(), Exit> {
        let Some((shadow, voters)) = usages.split_last_mut() else { return Ok(()) };
        let mut has_previous = false;
        loop {
            let is_last = Instant::now() >= deadline;
            if let Ok(ReplicationProgress { commit_index, .. }) = self.progress().await {
                // The shadow is read first, so that the order does not favour its lag.
                let metrics = self.server.scrape_metrics().await.unwrap_or_default();
                if metrics.value("etcd_server_is_learner") == Some(0.0) {
                    return Err(failure(
                        "another program has promoted the shadow; turn off what promotes learners before the next one",
                    ));
                }
                shadow.add(&metrics, commit_index, has_previous);
                for (voter, usage) in self.voters.iter().zip(&mut *voters) {
                    let metrics = if self.is_responsive(voter) {
                        voter.scrape_metrics().await.ok()
                    } else {
                        None
                    };
                    usage.add(&metrics.unwrap_or_default(), commit_index, has_previous);
                }
                has_previous = true;
            }
            if is_last {
                return Ok(());
            }
            sleep_until(deadline.min(Instant::now() + SCRAPE_INTERVAL)).await;
        }
    }
}
