//! The writes to one resource, against which its watches are checked.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included};
use std::time::{Duration, Instant};

/// A write or its event.
#[derive(Clone, Copy)]
pub(crate) struct Entry {
    pub(crate) revision: i64,
    /// The stamp of the value, or `None` for a deletion.
    pub(crate) stamp: Option<u64>,
    /// When the write was due, or when the event arrived.
    pub(crate) time: Instant,
}

#[derive(Default)]
pub(crate) struct WriteLog {
    acknowledged: BTreeMap<i64, Entry>,
    /// The number of writes that have failed. Each may have had an effect.
    pub(crate) indeterminate: usize,
}

impl WriteLog {
    pub(crate) fn acknowledge(&mut self, write: Entry) -> Result<(), String> {
        match self.acknowledged.insert(write.revision, write) {
            None => Ok(()),
            Some(_) => Err(format!("two writes have the revision {}", write.revision)),
        }
    }

    pub(crate) fn last_revision(&self) -> i64 {
        self.acknowledged.last_key_value().map_or(0, |(revision, _)| *revision)
    }

    /// The writes after the revision `after`, up to `last`.
    pub(crate) fn between(&self, after: i64, last: i64) -> Self {
        let part = self.acknowledged.range((Excluded(after), Included(last)));
        let acknowledged = part.map(|(revision, write)| (*revision, *write)).collect();
        Self { acknowledged, indeterminate: self.indeterminate }
    }

    /// Checks that a watch got each acknowledged write, once and in order, and nothing else. Adds
    /// their lags to `lags`.
    pub(crate) fn check(&self, events: &[Entry], lags: &mut Vec<Duration>) -> Result<(), String> {
        if !events.is_sorted_by(|earlier, later| earlier.revision < later.revision) {
            return Err("events are repeated or out of order".to_owned());
        }
        let mut matched = 0;
        for event in events {
            let Some(write) = self.acknowledged.get(&event.revision) else { continue };
            if write.stamp != event.stamp {
                return Err(format!("the event at revision {} has another value", event.revision));
            }
            lags.push(event.time.saturating_duration_since(write.time));
            matched += 1;
        }
        if matched < self.acknowledged.len() {
            return Err(format!("it got {matched} of {} writes", self.acknowledged.len()));
        }
        if events.len() - matched > self.indeterminate {
            return Err("it got events without a write".to_owned());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watch_must_get_exactly_the_writes() {
        let due = Instant::now();
        let lag = Duration::from_secs(3);
        let mut write_log = WriteLog::default();
        for revision in [5, 7] {
            write_log
                .acknowledge(Entry { revision, stamp: Some(1), time: due })
                .expect("it is new");
        }
        let check = |write_log: &WriteLog, revisions: &[i64], stamp| {
            let event = |&revision: &i64| Entry { revision, stamp, time: due + lag };
            let events: Vec<_> = revisions.iter().map(event).collect();
            let mut lags = Vec::new();
            write_log.check(&events, &mut lags).ok().map(|()| lags)
        };
        assert_eq!(check(&write_log, &[5, 7], Some(1)), Some(vec![lag; 2]));
        assert_eq!(check(&write_log, &[5, 7], Some(2)), None);
        for revisions in [&[][..], &[5], &[7, 5], &[5, 5, 7], &[5, 6, 7]] {
            assert_eq!(check(&write_log, revisions, Some(1)), None, "{revisions:?}");
        }
        write_log.indeterminate = 1;
        assert_eq!(check(&write_log, &[5, 6, 7], Some(1)), Some(vec![lag; 2]));
        assert_eq!(check(&write_log, &[5, 6], Some(1)), None);
    }
}
