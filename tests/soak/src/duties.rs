//! Checks that each periodic maintenance task keeps running throughout the test.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::time::Duration;

use harness::Outcome;

use crate::DAY;
use crate::members::SURVIVOR;
use crate::metrics::Metrics;
use crate::samples::Subject;
use crate::trend::RUN_MIN;

/// A fault may make a task miss some runs, but it counts as stalled after this many periods.
const PERIODS_MAX: u32 = 6;
/// About the time in which the load fills a WAL segment.
const SEGMENT_TIME: Duration = Duration::from_secs(240);

/// The evidence that a maintenance task has run.
enum Sign {
    /// A metric reaches a new maximum.
    Metric { port: u16, name: &'static str, highest: f64 },
    /// One of these logs gets a line with all these texts.
    Line { logs: Vec<BufReader<File>>, texts: &'static [&'static str] },
}

impl Sign {
    fn metric(subject: &Subject, name: &'static str) -> Self {
        Self::Metric { port: subject.metrics_port, name, highest: 0.0 }
    }

    fn line<'a>(
        subjects: impl IntoIterator<Item = &'a Subject>,
        texts: &'static [&'static str],
    ) -> io::Result<Self> {
        let logs = subjects.into_iter().map(|it| File::open(it.log()).map(BufReader::new));
        Ok(Self::Line { logs: logs.collect::<io::Result<_>>()?, texts })
    }

    /// Whether it has appeared since the last call. `pages` keeps the metrics of each port for
    /// other signs.
    fn has_appeared(&mut self, pages: &mut BTreeMap<u16, Option<Metrics>>) -> io::Result<bool> {
        let mut has_appeared = false;
        match self {
            Self::Metric { port, name, highest } => {
                let page = pages.entry(*port).or_insert_with(|| Metrics::read(*port).ok());
                if let Some(value) = page.as_ref().and_then(|page| page.get(name)) {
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
struct Turns {
    count: u32,
    last: Duration,
    longest_gap: Duration,
}

impl Turns {
    fn note(&mut self, now: Duration, is_done: bool) {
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

struct Duty {
    name: String,
    period: Duration,
    sign: Sign,
    turns: Turns,
}

pub(crate) struct Duties {
    duties: Vec<Duty>,
    next_look: Duration,
}

impl Duties {
    pub(crate) fn new(members: &[Subject], backup: &Subject, has_chart: bool) -> io::Result<Self> {
        let survivor = &members[SURVIVOR];
        let mut duties = Vec::new();
        let mut add = |name: &str, period, sign| {
            duties.push(Duty { name: name.to_owned(), period, sign, turns: Turns::default() });
        };
        for member in members {
            // A replacement begins its periods anew.
            let period = if member.restarts { 2 * DAY } else { DAY };
            let mut add_metric = |duty, metric| {
                add(&format!("{duty} of {}", member.name), period, Sign::metric(member, metric));
            };
            add_metric("compaction", "etcd_debugging_mvcc_compact_revision");
            add_metric("scrub", "etcd_server_scrub_last_pass_timestamp_seconds");
            if has_chart {
                add_metric("audit", "etcd_server_self_heal_last_audit_revision");
            }
        }
        if has_chart {
            add("hash check", DAY, Sign::line(members, &["finished peer corruption check"])?);
            add(
                "compaction hash check",
                DAY,
                Sign::line(members, &["finished compaction hash check"])?,
            );
        }
        add("raft snapshot", DAY, Sign::line([survivor], &["saved snapshot to disk"])?);
        add("purge of snapshots", DAY, Sign::line([survivor], &["purged", ".snap"])?);
        add("purge of the WAL", SEGMENT_TIME, Sign::line([survivor], &["purged", ".wal"])?);
        // The survivor expires leases only while it leads.
        add(
            "expiry of leases",
            2 * DAY,
            Sign::metric(survivor, "etcd_debugging_server_lease_expired_total"),
        );
        add("base of the backup", DAY, Sign::metric(backup, "etcd_backup_base_revision"));
        add("pruning of the backup", DAY, Sign::metric(backup, "etcd_backup_pruned_objects_total"));
        add("merging of the backup", DAY, Sign::line([backup], &["merged segments"])?);
        Ok(Self { duties, next_look: Duration::ZERO })
    }

    pub(crate) fn observe(&mut self, now: Duration) -> io::Result<()> {
        if now < self.next_look {
            return Ok(());
        }
        self.next_look = now + DAY / 8;
        let mut pages = BTreeMap::new();
        for duty in &mut self.duties {
            duty.turns.note(now, duty.sign.has_appeared(&mut pages)?);
        }
        Ok(())
    }

    pub(crate) fn judge(&self, run: Duration, outcome: &mut Outcome) {
        println!("{:<40}      seen   longest gap", "housekeeping");
        for Duty { name, period, turns, .. } in &self.duties {
            println!("{name:<40}{:>10}{:>14.0?}", turns.count, turns.longest_gap);
            let verdict = turns.check(*period, run);
            if turns.count == 0 && verdict.is_ok() {
                outcome.skipped.push(format!("{name}: the run is too short"));
            } else {
                outcome.case(name, verdict);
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
            let mut turns = Turns::default();
            (1..=90).for_each(|day| turns.note(day * DAY, is_done(day)));
            turns.check(DAY, 90 * DAY).is_ok()
        };
        assert!(passes(|day| day % 10 > 1));
        assert!(!passes(|day| day < 80));
        assert!(!passes(|day| day > 10));
        assert!(!passes(|day| day % 4 == 0));
    }
}
