//! Checks a range with a sort order, a limit or only keys against the rows at its revision.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use api::etcdserverpb::range_request::{SortOrder, SortTarget};

use crate::calls;
use crate::history::Change;
use crate::history::leases::OTHER_KEYS;
use crate::history::lists::List;

/// Checks the rows, the count and the flag `more` of a response. `stored` has all rows of the
/// range. Rows that are equal in the sort target may come in any order.
pub(super) fn check(
    list: &List,
    mut stored: Vec<&Change>,
    rows: &[Change],
    count: usize,
    has_more: bool,
) -> Result<(), String> {
    let length = if list.limit == 0 { stored.len() } else { stored.len().min(list.limit) };
    if (rows.len(), count, has_more) != (length, stored.len(), length < stored.len()) {
        return Err(format!("the range has {} keys", stored.len()));
    }
    stored.sort_by(|one, other| compare(list, one, other));
    let mut keys = BTreeSet::new();
    for (row, expected) in rows.iter().zip(&stored) {
        let original = stored.iter().find(|stored| as_listed(list, stored) == *row);
        let original = original.ok_or_else(|| format!("the range has no row {row}"))?;
        if !keys.insert(&row.key) || compare(list, original, expected).is_ne() {
            return Err(format!("{expected} belongs in the place of {row}"));
        }
    }
    Ok(())
}

fn compare(list: &List, one: &Change, other: &Change) -> Ordering {
    let bytes = |row: &Change| row.value.map(|value| calls::text(value, 0));
    let ascending = match list.target {
        SortTarget::Key => one.key.cmp(&other.key),
        SortTarget::Version => one.version.cmp(&other.version),
        SortTarget::Create => one.created.cmp(&other.created),
        SortTarget::Mod => one.revision.cmp(&other.revision),
        SortTarget::Value => bytes(one).cmp(&bytes(other)),
    };
    if list.order == SortOrder::Descend { ascending.reverse() } else { ascending }
}

/// A list of only keys omits a value, but not a lease.
fn as_listed(list: &List, row: &Change) -> Change {
    let is_kept = !list.is_keys_only || row.key.starts_with(OTHER_KEYS);
    Change { value: row.value.filter(|_| is_kept), ..row.clone() }
}
