//! The last report about each backup store. They are kept only in memory, since a running backup
//! process repeats its report every few seconds. The server stores only that there has been one.

use std::time::{Duration, Instant};

use metrics::backups::{BackupReport, KnownBackups, ReceivedReport};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Beyond this many stores, the one with the oldest report is forgotten.
const STORES_MAX: usize = 8;
/// How long a report of the active process takes precedence over those of the spares.
const PRECEDENCE: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(crate) struct BackupReports {
    /// See [`KnownBackups::had_backup`].
    pub(super) had_backup: bool,
    /// Notified of each report of a backup that records this cluster.
    pub(super) arrival: Notify,
    /// The reports with the times of their arrival, oldest first.
    reports: Mutex<Vec<(Instant, BackupReport)>>,
}

impl BackupReports {
    pub(crate) fn add(&self, report: BackupReport, now: Instant) {
        if !report.is_waiting {
            self.arrival.notify_one();
        }
        let mut reports = self.reports.lock();
        if let Some(index) = reports.iter().position(|(_, old)| old.store == report.store) {
            let (received_at, old) = &reports[index];
            if report.is_spare && !old.is_spare && now - *received_at < PRECEDENCE {
                return;
            }
            reports.remove(index);
        } else if reports.len() == STORES_MAX {
            reports.remove(0);
        }
        reports.push((now, report));
    }

    pub(crate) fn list(&self, now: Instant) -> KnownBackups {
        let received = |(received_at, report): &(Instant, BackupReport)| ReceivedReport {
            received_seconds_ago: (now - *received_at).as_secs(),
            report: report.clone(),
        };
        let reports = self.reports.lock().iter().map(received).collect();
        KnownBackups { had_backup: self.had_backup, reports }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(store: usize, is_spare: bool) -> BackupReport {
        BackupReport { store: store.to_string(), is_spare, ..BackupReport::default() }
    }

    #[test]
    fn a_spare_is_heard_only_after_the_active_process_has_fallen_silent() {
        let reports = BackupReports::default();
        let start = Instant::now();
        for (seconds, is_spare, expected) in [
            (0, false, (0, false)),
            (29, true, (29, false)),
            (30, true, (0, true)),
            (31, false, (0, false)),
        ] {
            let now = start + Duration::from_secs(seconds);
            reports.add(report(0, is_spare), now);
            let [kept] = &reports.list(now).reports[..] else { panic!("one store") };
            assert_eq!((kept.received_seconds_ago, kept.report.is_spare), expected);
        }
    }

    #[test]
    fn the_store_with_the_oldest_report_makes_room() {
        let reports = BackupReports::default();
        let now = Instant::now();
        for store in (0..STORES_MAX).chain([0, STORES_MAX]) {
            reports.add(report(store, false), now);
        }
        let kept = reports.list(now).reports;
        let stores = Vec::from_iter(kept.into_iter().map(|kept| kept.report.store));
        assert_eq!(stores, ["2", "3", "4", "5", "6", "7", "0", "8"]);
    }
}
