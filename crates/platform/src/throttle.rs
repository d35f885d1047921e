//! Limits how often a message is repeated.

use std::ops::Add;
use std::time::Duration;

/// Lets a message through at most once per interval, or at once if its subject `S` has changed.
///
/// It reads no clock. The time `T` is an `Instant`, or the `Duration` of a [`Clock`](crate::Clock).
#[derive(Clone, Debug)]
pub struct Throttle<T, S = ()> {
    interval: Duration,
    /// The subject of the last message, and when it may be repeated.
    last: Option<(S, T)>,
}

impl<T: Copy + Ord + Add<Duration, Output = T>, S: PartialEq> Throttle<T, S> {
    /// A throttle whose first message is due at once.
    #[must_use]
    pub const fn new(interval: Duration) -> Self {
        Self { interval, last: None }
    }

    /// Whether a message about `subject` is due. If so, a new interval begins.
    pub fn is_due_for(&mut self, subject: S, now: T) -> bool {
        let is_due = self.last.as_ref().is_none_or(|(last, at)| *last != subject || now >= *at);
        if is_due {
            self.last = Some((subject, now + self.interval));
        }
        is_due
    }

    /// When the last message may be repeated; `None` if there was none.
    pub fn due_at(&self) -> Option<T> {
        self.last.as_ref().map(|(_, at)| *at)
    }

    /// Makes the next message due at once. Returns the subject of the last one, if there was one.
    pub fn reset(&mut self) -> Option<S> {
        self.last.take().map(|(subject, _)| subject)
    }
}

impl<T: Copy + Ord + Add<Duration, Output = T>> Throttle<T> {
    /// A throttle whose first message is due one interval after `start`, as for progress reports.
    pub fn starting_at(start: T, interval: Duration) -> Self {
        Self { interval, last: Some(((), start + interval)) }
    }

    /// Whether the message is due. If so, a new interval begins.
    pub fn is_due(&mut self, now: T) -> bool {
        self.is_due_for((), now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_due_after_the_interval_or_a_reset_or_with_a_new_subject() {
        let at = Duration::from_secs;
        let mut throttle = Throttle::new(at(10));
        let calls = [('a', 5), ('a', 14), ('a', 15), ('b', 16), ('b', 25), ('a', 25)];
        let due = calls.map(|(subject, now)| throttle.is_due_for(subject, at(now)));
        assert_eq!(due, [true, false, true, true, false, true]);
        assert_eq!(throttle.reset(), Some('a'));
        assert!(throttle.is_due_for('a', at(25)));

        let mut progress = Throttle::starting_at(at(5), at(10));
        assert_eq!([5, 15, 24].map(|now| progress.is_due(at(now))), [false, true, false]);
    }
}
