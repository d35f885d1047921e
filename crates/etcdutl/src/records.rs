//! Iterates over a bucket whose pages have not been checked.

use bolt::{Bucket, Item};

use crate::failure::{Failure, Result};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Direction {
    Forward,
    Backward,
}

/// The records from one end of a bucket on. The caller stops at the first error.
pub(crate) fn iter(
    bucket: Bucket<'_>,
    direction: Direction,
) -> impl Iterator<Item = Result<Item<'_>>> {
    let mut cursor = bucket.cursor();
    let mut last_key = None;
    let mut next = move || {
        let record = match (direction, last_key) {
            (Direction::Forward, _) => cursor.next()?,
            (Direction::Backward, None) => cursor.last()?,
            (Direction::Backward, Some(_)) => cursor.prev()?,
        };
        let Some(Item { key, .. }) = record else { return Ok(None) };
        // A key out of order is corruption, too. This also ends the walk if the tree leads to a
        // page twice.
        let is_in_order = last_key.replace(key).is_none_or(|last| match direction {
            Direction::Forward => last < key,
            Direction::Backward => last > key,
        });
        if !is_in_order {
            return Err(Failure::new(format!("key {} is out of order", gotext::quote(key))));
        }
        Ok(record)
    };
    std::iter::from_fn(move || next().transpose())
}
