//! The keys that roles may read or write, as intervals that are searched for each request.
//!
//! The intervals of one role are merged when it changes. etcd also merges those of all roles of a
//! user, which takes memory for each permission of each user. Here a check goes from the end of one
//! interval to the next, whichever role has it.

use api::authpb::Permission;
use bytes::Bytes;

use crate::shared_map::{SharedMap, Value};

/// The keys from `start` up to `end`, which is excluded.
#[derive(Clone, Debug, Default)]
pub(crate) struct Interval {
    pub(crate) start: Bytes,
    /// Empty if the interval has no end.
    pub(crate) end: Bytes,
}

/// Where an interval ends.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum End {
    Before(Bytes),
    Open,
}

impl End {
    pub(crate) fn is_after(&self, key: &[u8]) -> bool {
        !matches!(self, Self::Before(end) if end.as_ref() <= key)
    }

    /// Whether an interval with this end overlaps or touches a later one that begins at `key`.
    fn touches(&self, key: &[u8]) -> bool {
        !matches!(self, Self::Before(end) if end.as_ref() < key)
    }
}

impl Value for End {
    fn ranks_above(&self, other: &Self) -> bool {
        self > other
    }
}

/// The intervals of all roles for one kind of access. Those of one role neither overlap nor touch.
#[derive(Clone, Default)]
pub(crate) struct Intervals {
    /// By role and first key.
    by_role: SharedMap<(Bytes, Bytes), End>,
    /// The same by first key and role, so that a check need not look at each of many roles.
    by_key: SharedMap<(Bytes, Bytes), End>,
}

impl Intervals {
    /// Adds the keys of some permissions to a role.
    pub(crate) fn add(&mut self, role: &Bytes, permissions: impl Iterator<Item = Permission>) {
        let mut intervals =
            permissions.filter_map(|permission| nonempty_interval(&permission)).peekable();
        while let Some((start, mut end)) = intervals.next() {
            while let Some((_, next_end)) =
                intervals.next_if(|(next, _)| start <= *next && end.touches(next))
            {
                end = end.max(next_end);
            }
            // A slice would keep the role's record in memory after the next change.
            if let End::Before(end) = &mut end {
                *end = Bytes::copy_from_slice(end);
            }
            self.insert_merged(role, Bytes::copy_from_slice(&start), end);
        }
    }

    /// Adds an interval, which absorbs those of the role that it overlaps or touches.
    fn insert_merged(&mut self, role: &Bytes, mut start: Bytes, mut end: End) {
        while let Some((other_start, other_end)) = self.last(role, |other| end.touches(other))
            && other_end.touches(&start)
        {
            let other_start = other_start.clone();
            end = end.max(other_end.clone());
            self.remove(role, &other_start);
            start = start.min(other_start);
        }
        self.by_role.insert((role.clone(), start.clone()), end.clone());
        self.by_key.insert((start, role.clone()), end);
    }

    /// Removes and returns the role's interval that contains `key`.
    pub(crate) fn take(&mut self, role: &Bytes, key: &[u8]) -> Option<(Bytes, End)> {
        let (start, end) = self.containing(role, key)?;
        let start = start.clone();
        let end = end.clone();
        self.remove(role, &start);
        Some((start, end))
    }

    pub(crate) fn remove_role(&mut self, role: &Bytes) {
        while let Some((start, _)) = self.last(role, |_| true) {
            self.remove(role, &start.clone());
        }
    }

    fn remove(&mut self, role: &Bytes, start: &Bytes) {
        self.by_role.remove((role.clone(), start.clone()));
        self.by_key.remove((start.clone(), role.clone()));
    }

    /// The role's last interval whose first key `is_before_bound`.
    fn last(
        &self,
        role: &Bytes,
        is_before_bound: impl Fn(&[u8]) -> bool,
    ) -> Option<(&Bytes, &End)> {
        let ((owner, start), end) = self.by_role.last(|(owner, start)| {
            let order = owner.cmp(role);
            order.is_lt() || order.is_eq() && is_before_bound(start)
        })?;
        if owner == role { Some((start, end)) } else { None }
    }

    fn containing(&self, role: &Bytes, key: &[u8]) -> Option<(&Bytes, &End)> {
        self.last(role, |start| start <= key).filter(|(_, end)| end.is_after(key))
    }

    /// The end of an interval that contains `key` and belongs to one of `roles`, which are sorted.
    ///
    /// The search looks at the given roles or at the roles that have the key, whichever are fewer.
    pub(crate) fn end(&self, roles: &[Bytes], key: &[u8]) -> Option<&End> {
        if roles.len() > knobs::LINEAR_SEARCH_ROLES_MAX.get() {
            let mut containing =
                self.by_key.select(|(start, _)| start.as_ref() <= key, |end| end.is_after(key));
            for _ in roles {
                let ((_, role), end) = containing.next()?;
                if roles.binary_search(role).is_ok() {
                    return Some(end);
                }
            }
        }
        roles.iter().filter_map(|role| self.containing(role, key)).map(|(_, end)| end).max()
    }

    /// Whether these roles together have all keys of a requested range.
    pub(crate) fn cover(&self, roles: &[Bytes], key: &[u8], range_end: &[u8]) -> bool {
        let mut from = key;
        loop {
            match self.end(roles, from) {
                None => return false,
                Some(End::Before(end)) if range_end == [0] || end.as_ref() < range_end => {
                    from = end
                }
                Some(_) => return true,
            }
        }
    }
}

/// The interval of a permission, unless it has no keys. An old etcd accepts permissions for empty
/// ranges.
fn nonempty_interval(permission: &Permission) -> Option<(Bytes, End)> {
    let Interval { start, end } = interval(permission);
    let end = if end.is_empty() { End::Open } else { End::Before(end) };
    if !start.is_empty() && end.is_after(&start) { Some((start, end)) } else { None }
}

/// The interval of keys that a permission is for.
pub(crate) fn interval(permission: &Permission) -> Interval {
    let Permission { key, range_end, .. } = permission;
    let end = match range_end.as_ref() {
        [] => Bytes::from([key, &[0][..]].concat()),
        [0] => Bytes::new(),
        _ => range_end.clone(),
    };
    Interval { start: key.clone(), end }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shared_map::tests::steps;

    fn key(number: usize) -> Bytes {
        format!("{number:05}").into()
    }

    fn grant(intervals: &mut Intervals, role: usize, [start, end]: [usize; 2]) {
        let permission = Permission { perm_type: 0, key: key(start), range_end: key(end) };
        intervals.add(&key(role), [permission].into_iter());
    }

    #[test]
    fn ten_times_the_roles_or_permissions_take_less_than_twice_the_steps() {
        let measure = |size: usize| {
            let large = size;
            let shared = 3 * size;
            let mut intervals = Intervals::default();
            for number in 0..size {
                grant(&mut intervals, number, [2 * number, 2 * number + 1]);
                grant(&mut intervals, number, [shared, shared + 1]);
                grant(&mut intervals, large, [2 * number, 2 * number + 1]);
            }
            let all: Vec<Bytes> = (0..size).map(key).collect();
            let check = |roles: &[Bytes], first: usize, step: usize, expected: bool| {
                let mut keys =
                    (0..size).step_by(size / 50).map(|number| key(first + step * number));
                steps(|| assert!(keys.all(|key| intervals.cover(roles, &key, &[]) == expected)))
            };
            [
                check(&all, 0, 2, true),
                check(&all, 1, 2, false),
                check(&all, shared, 0, true),
                check(&all[size - 2 * knobs::LINEAR_SEARCH_ROLES_MAX.get()..], shared, 0, true),
                check(&[key(large)], 0, 2, true),
                steps(|| grant(&mut intervals, large, [size + 1, size + 2])),
            ]
        };
        let small = measure(300);
        let large = measure(3000);
        assert!(
            small.iter().zip(large).all(|(small, large)| large < 2 * small),
            "{small:?} {large:?}"
        );
    }
}
