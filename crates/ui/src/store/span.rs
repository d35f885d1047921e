//! Intervals of keys.

use bytes::Bytes;
use client::prefix_end;

/// The smallest key. As the end of a range, it means that the range has no end.
const ZERO: Bytes = Bytes::from_static(b"\0");

/// The keys from `start` up to `end`, which is excluded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeySpan {
    pub(crate) start: Bytes,
    /// `None` if the span has no upper bound.
    pub(crate) end: Option<Bytes>,
}

impl KeySpan {
    pub(crate) fn of_prefix(prefix: &Bytes) -> Self {
        Self::of_range(prefix.clone(), prefix_end(prefix))
    }

    pub(crate) fn of_key(key: &Bytes) -> Self {
        Self::of_range(key.clone(), Bytes::new())
    }

    /// The span of a key and a range end in the sense of etcd's API.
    pub(crate) fn of_range(key: Bytes, range_end: Bytes) -> Self {
        let end = match &range_end[..] {
            [] => Some(Self::after(&key)),
            [0] => None,
            _ => Some(range_end),
        };
        Self { start: key.max(ZERO), end }
    }

    /// The smallest key that is greater than `key`.
    pub(crate) fn after(key: &[u8]) -> Bytes {
        [key, &[0]].concat().into()
    }

    /// The end, encoded as a request's `range_end`.
    pub(crate) fn range_end(&self) -> Bytes {
        self.end.clone().unwrap_or(ZERO)
    }

    pub(crate) fn ends_after(&self, key: &[u8]) -> bool {
        self.end.as_ref().is_none_or(|end| key < &end[..])
    }

    /// The keys that are in both spans; `None` if there are none.
    pub(crate) fn intersection(&self, other: &Self) -> Option<Self> {
        let start = (&self.start).max(&other.start).clone();
        let span = Self { start, end: self.end.iter().chain(&other.end).min().cloned() };
        if span.ends_after(&span.start) { Some(span) } else { None }
    }

    /// Sorts spans, and joins those that overlap or touch.
    pub(super) fn merge(mut spans: Vec<Self>) -> Vec<Self> {
        spans.sort_by(|a, b| a.start.cmp(&b.start));
        spans.dedup_by(|next, previous| {
            let overlaps = previous.end.as_ref().is_none_or(|end| next.start <= end);
            if overlaps {
                previous.end = match (previous.end.take(), next.end.take()) {
                    (Some(a), Some(b)) => Some(a.max(b)),
                    // A span without an end stays unbounded.
                    _ => None,
                };
            }
            overlaps
        });
        spans
    }
}

#[cfg(test)]
mod tests {
    use super::KeySpan;

    fn span(key: &'static str, range_end: &'static str) -> KeySpan {
        KeySpan::of_range(key.into(), range_end.into())
    }

    #[test]
    fn spans_merge_and_intersect() {
        let spans =
            vec![span("x", "\0"), span("c", "d"), span("a", "c"), span("y", ""), span("f", "")];
        assert_eq!(KeySpan::merge(spans), [span("a", "d"), span("f", "f\0"), span("x", "\0")]);
        assert_eq!(span("a", "\0").intersection(&span("", "c")), Some(span("a", "c")));
        assert_eq!(span("a", "c").intersection(&span("c", "\0")), None);
    }
}
