//! Maps a corrupted page to the revisions that it held.

use std::ops::RangeInclusive;

use backend::{Bucket, CorruptedPage};

use crate::Rev;

/// The revisions that a corrupted page may have held; `None` if it is in another bucket. The range
/// ends at `i64::MAX` if no record follows.
fn revisions(page: &CorruptedPage) -> Option<RangeInclusive<i64>> {
    if page.bucket != [Bucket::Key.name()] {
        return None;
    }
    let first = Rev::from_key(&page.from).map_or(1, |(rev, _)| rev.main);
    let last = match page.to.as_deref().and_then(Rev::from_key) {
        // The next page begins with the first change of a revision, so this one has none of them.
        Some((next, _)) if next.sub == 0 => next.main.saturating_sub(1),
        Some((next, _)) => next.main,
        None => i64::MAX,
    };
    Some(first..=last)
}

/// Describes the contents of a corrupted page for an operator.
#[must_use]
pub fn describe_corrupted_page(page: &CorruptedPage) -> String {
    match (revisions(page).map(RangeInclusive::into_inner), page.bucket.first()) {
        (Some((first, i64::MAX)), _) => format!("the revisions from {first} on"),
        (Some((first, last)), _) if first == last => format!("revision {first}"),
        (Some((first, last)), _) => format!("the revisions {first} to {last}"),
        (None, Some(bucket)) => format!("rows of the bucket {}", bucket.escape_ascii()),
        (None, None) => "the list of buckets".to_owned(),
    }
}
