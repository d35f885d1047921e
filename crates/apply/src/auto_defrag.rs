//! Decides when a database should be defragmented without a client's request. The member then waits for its slot
//! ([`crate::DefragSlots`]).

use std::str::FromStr;
use std::time::Duration;

/// Less free space than this is not worth a rewrite: the file grows in steps of this size.
const FREE_BYTES_MIN: u64 = 16 << 20;
/// The least time from the end of a defragmentation to the next automatic one.
const PAUSE: Duration = Duration::from_secs(60);
/// The same after a failure, which usually means that the disk is too full.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(600);

/// The share of free space in the database at which it is defragmented. The default is 0, which means never.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DefragRatio {
    millionths: u32,
}

impl FromStr for DefragRatio {
    type Err = String;

    /// Reads a fraction like `0.5` or a percentage like `50%`. An empty text means never.
    fn from_str(text: &str) -> Result<Self, String> {
        let ratio = match text.trim().strip_suffix('%') {
            Some(percent) => percent.trim_end().parse().map(|percent: f64| percent / 100.0),
            None if text.trim().is_empty() => Ok(0.0),
            None => text.trim().parse(),
        };
        match ratio {
            Ok(ratio @ 0.0..1.0) => Ok(Self { millionths: (ratio * 1e6).ceil() as u32 }),
            _ => Err(format!("{text:?} is not a share below 1, like 0.5 or 50%; 0 turns it off")),
        }
    }
}

/// Whether a database needs an automatic defragmentation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DefragNeed {
    /// Automatic defragmentation is off.
    #[default]
    Off,
    /// Too little space is free, or the last defragmentation is too recent.
    Nothing,
    /// A compaction is still freeing space.
    Compacting,
    /// The database should be defragmented.
    Due,
    /// A defragmentation is under way.
    Running,
}

/// What a member must know about its database to agree on slots with the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DefragState {
    /// Whether the database needs a defragmentation.
    pub need: DefragNeed,
    /// The revision of the last compaction that was applied.
    pub compact_revision: i64,
}

/// The schedule of automatic defragmentations.
#[derive(Debug)]
pub(crate) struct AutoDefrag {
    pub(crate) ratio: DefragRatio,
    /// The end of the pause after a defragmentation, until a tick has passed it.
    pause_end: Option<Duration>,
}

impl AutoDefrag {
    pub(crate) fn new(ratio: DefragRatio) -> Self {
        Self { ratio, pause_end: None }
    }

    /// Whether a database of `size` bytes should be defragmented now.
    pub(crate) fn is_due(&self, now: Duration, size: u64, size_in_use: u64) -> bool {
        let free = size.saturating_sub(size_in_use);
        let wanted = u128::from(size) * u128::from(self.ratio.millionths) / 1_000_000;
        let has_paused = self.pause_end.is_none_or(|end| now >= end);
        wanted > 0 && has_paused && free >= FREE_BYTES_MIN && u128::from(free) >= wanted
    }

    /// Handles the end of any defragmentation, also of one that a client has requested.
    pub(crate) fn handle_finished(&mut self, now: Duration, has_succeeded: bool) {
        self.pause_end = Some(now + if has_succeeded { PAUSE } else { PAUSE_AFTER_FAILURE });
    }

    /// When [`AutoDefrag::is_due`] can change although the database does not.
    pub(crate) fn pause_end(&self) -> Option<Duration> {
        self.pause_end
    }

    pub(crate) fn tick(&mut self, now: Duration) {
        self.pause_end.take_if(|end| now >= *end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_ratio_is_a_fraction_or_a_percentage() {
        let parse = |text: &str| text.parse::<DefragRatio>().map(|ratio| ratio.millionths);
        for text in ["0.5", ".5", "5e-1", "50%", " 50 % "] {
            assert_eq!(parse(text), Ok(500_000), "{text}");
        }
        for text in ["", "0", "0.0", "0%"] {
            assert_eq!(parse(text), Ok(0), "{text}");
        }
        for text in ["1", "50", "100%", "-0.1", "NaN", "inf", "0,5", "%"] {
            assert!(parse(text).is_err_and(|why| why.contains("like 0.5 or 50%")), "{text}");
        }
    }

    #[test]
    fn enough_free_space_makes_it_due_unless_one_has_just_ended() {
        let now = Duration::from_secs(1);
        assert!(!AutoDefrag::new(DefragRatio::default()).is_due(now, 100 * MIB, 0));
        let mut auto = AutoDefrag::new("0.5".parse().expect("a ratio"));
        assert!(auto.is_due(now, 100 * MIB, 50 * MIB));
        assert!(!auto.is_due(now, 100 * MIB, 51 * MIB));
        assert!(!auto.is_due(now, 15 * MIB, 0));
        for (has_succeeded, pause) in [(true, PAUSE), (false, PAUSE_AFTER_FAILURE)] {
            auto.handle_finished(now, has_succeeded);
            assert!(!auto.is_due(pause, 100 * MIB, 0));
            assert!(auto.is_due(now + pause, 100 * MIB, 0));
        }
    }
}
