//! Guesses a nearby range end for a scan's next `Range`. A bad guess costs time, but never loses a
//! key.
//!
//! After the folders `d08/` and `d09/`, the ends are `d0;` (the next name in the series), `d1` (the
//! rest of `d0`), `d2` (the start of the next series), and then the end of `d`.

use bytes::Bytes;
use client::prefix_end;

use super::KeySpan;

#[derive(Debug, Default)]
pub(super) struct EndEstimator {
    /// The end to try next. Without one, it is the end of the prefix that the position shares with
    /// `previous_start`.
    estimated_end: Option<Bytes>,
    previous_start: Bytes,
    last_skip: Option<Skip>,
}

#[derive(Debug)]
struct Skip {
    target: Bytes,
    /// The number of bytes that the target shared with that of the skip before.
    common_len: usize,
}

impl EndEstimator {
    /// The first part of `span`, or all of it if nothing is known.
    pub(super) fn narrow(&self, span: &KeySpan) -> KeySpan {
        let common_len = common_prefix_len(&self.previous_start, &span.start);
        let end =
            self.estimated_end.clone().unwrap_or_else(|| prefix_end(&span.start[..common_len]));
        span.intersection(&KeySpan::of_range(Bytes::new(), end)).unwrap_or_else(|| span.clone())
    }

    /// Records a skip to the end of a folder.
    pub(super) fn record_skip(&mut self, key: Bytes) {
        // The last byte stands for the folder's slash.
        let last_of_name = key.len().saturating_sub(2);
        let (common_len, previous_common_len) = match &self.last_skip {
            Some(last) => (common_prefix_len(&last.target, &key), last.common_len),
            None => (last_of_name, 0),
        };
        let varying_index = common_len.max(previous_common_len).min(last_of_name);
        let next_name = key.get(..=varying_index).map(prefix_end);
        self.estimated_end = next_name.map(|name| prefix_end(&name));
        self.last_skip = Some(Skip { target: key, common_len });
    }

    /// Records a range that began at `first`, and its end if it ran out.
    pub(super) fn record_range(&mut self, first: Bytes, exhausted_end: Option<Bytes>) {
        let was_guessed = self.estimated_end.is_some();
        self.estimated_end =
            if was_guessed { None } else { exhausted_end.map(|end| prefix_end(&end)) };
        self.previous_start = first;
    }
}

fn common_prefix_len(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

#[cfg(test)]
mod tests {
    use super::{EndEstimator, KeySpan};

    #[test]
    fn ends_move_away_while_ranges_run_out() {
        let mut end_estimator = EndEstimator::default();
        end_estimator.record_skip("d080".into());
        end_estimator.record_skip("d090".into());
        let mut span = KeySpan::of_range("d090".into(), "\0".into());
        let mut tried = Vec::new();
        while let Some(end) = end_estimator.narrow(&span).end {
            end_estimator
                .record_range(std::mem::replace(&mut span.start, end.clone()), Some(end.clone()));
            tried.push(end);
            assert!(tried.len() < 100, "the ends never reach that of the span: {tried:?}");
        }
        assert_eq!(tried, ["d0;", "d1", "d2", "e", "f"]);
    }
}
