//! Checks that each periodic maintenance task keeps running throughout the test.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::time::Duration;

use harness::Outcome;

use crate::metrics::Metrics;
use crate::samples::Process;
use crate::trend::RUN_MIN;
use crate::{DAY, SURVIVOR};

/// A fault may make a task miss some runs, but it counts as stalled after this many periods.
const PERIODS_MAX: u32 = 6;
/// About the time in which the load fills a WAL segment.
const SEGMENT_TIME: Duration = Duration::from_secs(240);

/// The evidence that a maintenance task has run.
enum Evidence {
    /// A metric reaches a new maximum.
    Metric { port: u16, name: &'static str, highest: f64 },
    /// One of these logs gets a line with all these texts.
    Line { logs: Vec<BufReader<File>>, texts: &'static [&'static str] },
}

impl Evidence {
    fn metric(process: &Process, name: &'static str) -> Self {
        Self::Metric { port: process.metrics_port, name, highest: 0.0 }
    }

    fn line<'a>(
        processes: impl IntoIterator<Item = &'a Process>,
        texts: &'static [&'static str],
    ) -> io::Result<Self> {
        let logs =
            processes.into_iter().map(|process| File::open(process.log()).map(BufReader::new));
        Ok(Self::Line { logs: logs.collect::<io::Result<_>>()?, texts })
    }

    /// Whether it has appeared since the last call. `scrapes` keeps the metrics of each port for
    /// other tasks.
    fn has_appeared(&mut self, scrapes: &mut BTreeMap<u16, Option<Metrics>>) -> io::Result<bool> {
        let mut has_appeared = false;
        match self {
            Self::Metric { port, name, highest } => {
                let scrape = scrapes.entry(*port).or_insert_with(|| Metrics::read(*port).ok());
                if let Some(value) = scrape.as_ref().and_then(|scrape| scrape.get(name)) {
                    has_appeared = value > *highest;
                    *highest = highest.max(value);
                }
            }
            Self::Line { logs, texts } => {
                for line in logs.iter_mut().flat_map(|log| log.split(b'\n')) {
                    let line = line?;
                    let line = String::from_utf8_lossy(&line);
                    has_appeared |= texts.iter().all(|text| line.contains(text));
                }
            }
        }
        Ok(has_appeared)
    }
}

/// When a maintenance task has run.
#[derive(Default)]
struct RunStats {
    count: u32,
    last: Duration,
    longest_gap: Duration,
}

impl RunStats {
    fn record(&mut self, now: Duration, is_done: bool) {
        self.longest_gap = self.longest_gap.max(now - self.last);
        if is_done {
            self.count += 1;
            self.last = now;
        }
    }

    /// A task must never stall, and must have completed a third of its scheduled runs. Only a very
    /// short test may have none.
    fn check(&self, period: Duration, run: Duration) -> Result<(), String> {
        let Self { count, longest_gap, .. } = *self;
        let is_rare = 3 * (count + 1) * period < run || (count == 0 && run >= RUN_MIN);
        if is_rare || longest_gap > PERIODS_MAX * period {
            return Err(format!(
                "it is due every {period:?}, but has happened {count} times, with a gap of {longest_gap:.0?}"
            ));
        }
        Ok(())
    }
}

struct PeriodicTask {
    name: String,
    period: Duration,
    evidence: Evidence,
    runs: RunStats,
}

pub(crate) struct PeriodicTasks {
    periodic_tasks: Vec<PeriodicTask>,
    next_poll: Duration,
}

impl PeriodicTasks {
    pub(crate) fn new(members: &[Process], backup: &Process, has_chart: bool) -> io::Result<Self> {
        let survivor = &members[SURVIVOR];
        let mut periodic_tasks = Vec::new();
        let mut add = |name: &str, period, evidence| {
            periodic_tasks.push(PeriodicTask {
                name: name.to_owned(),
                period,
                evidence,
                runs: RunStats::default(),
            });
        };
        for member in members {
            // A replacement begins its periods anew.
            let period = if member.restarts { 2 * DAY } else { DAY };
            let mut add_metric = |task, metric| {
                add(
                    &format!("{task} of {}", member.name),
                    period,
                    Evidence::metric(member, metric),
                );
            };
            add_metric("compaction", "etcd_debugging_mvcc_compact_revision");
            add_metric("scrub", "etcd_server_scrub_last_pass_timestamp_seconds");
            if has_chart {
                add_metric("audit", "etcd_server_self_heal_last_audit_revision");
            }
        }
        if has_chart {
            add("hash check", DAY, Evidence::line(members, &["finished peer corruption check"])?);
            add(
                "compaction hash check",
                DAY,
                Evidence::line(members, &["finished compaction hash check"])?,
            );
        }
        add("raft snapshot", DAY, Evidence::line([survivor], &["saved snapshot to disk"])?);
        add("purge of snapshots", DAY, Evidence::line([survivor], &["purged", ".snap"])?);
        add("purge of the WAL", SEGMENT_TIME, Evidence::line([survivor], &["purged", ".wal"])?);
        // The survivor expires leases only while it leads.
        add(
            "expiry of leases",
            2 * DAY,
            Evidence::metric(survivor, "etcd_debugging_server_lease_expired_total"),
        );
        add("base of the backup", DAY, Evidence::metric(backup, "etcd_backup_base_revision"));
        add(
            "pruning of the backup",
            DAY,
            Evidence::metric(backup, "etcd_backup_pruned_objects_total"),
        );
        add("merging of the backup", DAY, Evidence::line([backup], &["merged segments"])?);
        Ok(Self { periodic_tasks, next_poll: Duration::ZERO })
    }

    pub(crate) fn observe(&mut self, now: Duration) -> io::Result<()> {
        if now < self.next_poll {
            return Ok(());
        }
        self.next_poll = now + DAY / 8;
        let mut scrapes = BTreeMap::new();
        for task in &mut self.periodic_tasks {
            task.runs.record(now, task.evidence.has_appeared(&mut scrapes)?);
        }
        Ok(())
    }

    pub(crate) fn check_all(&self, run: Duration, outcome: &mut Outcome) {
        println!("{:<40}      seen   longest gap", "housekeeping");
        for PeriodicTask { name, period, runs, .. } in &self.periodic_tasks {
            println!("{name:<40}{:>10}{:>14.0?}", runs.count, runs.longest_gap);
            let result = runs.check(*period, run);
            if runs.count == 0 && result.is_ok() {
                outcome.skipped.push(format!("{name}: the run is too short"));
            } else {
                outcome.case(name, result);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duty_may_miss_turns_but_must_not_stop_or_be_rare() {
        let passes = |is_done: fn(u32) -> bool| {
            let mut runs = RunStats::default();
            (1..=90).for_each(|day| runs.record(day * DAY, is_done(day)));
            runs.check(DAY, 90 * DAY).is_ok()
        };
        assert!(passes(|day| day % 10 > 1));
        assert!(!passes(|day| day < 80));
        assert!(!passes(|day| day > 10));
        assert!(!passes(|day| day % 4 == 0));
    }
}
