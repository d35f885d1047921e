//! The order in which etcd stores the permissions of a role.
//!
//! etcd appends a new permission and sorts all by key with Go's `sort.Sort`. With 13 to 49
//! permissions, this may reorder those with the same key. The order shows in the stored bytes of
//! the role, and it decides which permission the next grant changes, so it must be the same here.
//! This module therefore has the same pattern-defeating quicksort, with the same pivots.

use api::authpb::Permission;

use crate::role::Role;

/// Up to this length, Go uses insertion sort, which keeps the order of equal elements.
const INSERTION_MAX: usize = 12;
/// From this length on, Go moves a single misplaced element by insertion, with the same effect.
const SHIFTING_MIN: usize = 50;

/// The role with one more permission, in the order of etcd.
pub(crate) fn insert(role: &Role, new: Permission) -> Role {
    let position = role.positions_of(&new.key).end;
    let len = role.len() + 1;
    if position + 1 == len || len <= INSERTION_MAX || len >= SHIFTING_MIN {
        return role.splice(position..position, &[new]);
    }
    let mut permissions: Vec<Permission> = role.all_permissions().chain([new]).collect();
    Quicksort(&mut permissions).sort(0, len);
    role.splice(0..role.len(), &permissions)
}

/// The result of [`Quicksort::partition`].
struct Partition {
    /// Where the second part begins.
    boundary: usize,
    /// Whether no element had to be moved.
    already_partitioned: bool,
}

/// The median of three sampled elements.
struct Pivot {
    position: usize,
    /// Whether the three were in order.
    is_likely_sorted: bool,
}

struct Quicksort<'a>(&'a mut [Permission]);

impl Quicksort<'_> {
    fn is_less(&self, one: usize, other: usize) -> bool {
        self.0[one].key < self.0[other].key
    }

    fn sort(&mut self, mut from: usize, mut to: usize) {
        let mut was_balanced = true;
        let mut was_partitioned = true;
        while to - from > INSERTION_MAX {
            if !was_balanced {
                self.break_patterns(from, to - from);
            }
            let Pivot { position: pivot, is_likely_sorted } = self.choose_pivot(from, to - from);
            if was_balanced
                && was_partitioned
                && is_likely_sorted
                && self.0[from..to].is_sorted_by_key(|permission| &permission.key)
            {
                return;
            }
            if from > 0 && !self.is_less(from - 1, pivot) {
                // No element here is less than the pivot.
                from = self
                    .partition(from, to, pivot, |sort, index| !sort.is_less(from, index))
                    .boundary;
                continue;
            }
            let Partition { boundary, already_partitioned } =
                self.partition(from, to, pivot, |sort, index| sort.is_less(index, from));
            let middle = boundary - 1;
            self.0.swap(middle, from);
            was_partitioned = already_partitioned;
            let left_len = middle - from;
            let right_len = to - middle;
            was_balanced = left_len.min(right_len) >= (to - from) / 8;
            if left_len < right_len {
                self.sort(from, middle);
                from = middle + 1;
            } else {
                self.sort(middle + 1, to);
                to = middle;
            }
        }
        self.0[from..to].sort_by(|one, other| one.key.cmp(&other.key));
    }

    /// Moves the pivot to the front, and all elements for which `is_before` holds before the
    /// others.
    fn partition(
        &mut self,
        from: usize,
        to: usize,
        pivot: usize,
        is_before: impl Fn(&Self, usize) -> bool,
    ) -> Partition {
        self.0.swap(from, pivot);
        let mut low = from + 1;
        let mut high = to;
        let mut already_partitioned = true;
        loop {
            while low < high && is_before(self, low) {
                low += 1;
            }
            while low < high && !is_before(self, high - 1) {
                high -= 1;
            }
            if low >= high {
                return Partition { boundary: low, already_partitioned };
            }
            self.0.swap(low, high - 1);
            low += 1;
            high -= 1;
            already_partitioned = false;
        }
    }

    fn choose_pivot(&self, from: usize, len: usize) -> Pivot {
        let mut samples = [1, 2, 3].map(|quarter| from + len / 4 * quarter);
        let mut is_likely_sorted = true;
        for index in [0, 1, 0] {
            if self.is_less(samples[index + 1], samples[index]) {
                samples.swap(index, index + 1);
                is_likely_sorted = false;
            }
        }
        Pivot { position: samples[1], is_likely_sorted }
    }

    /// Swaps some elements after a badly balanced split, to break the pattern that caused it.
    fn break_patterns(&mut self, from: usize, len: usize) {
        let mut random = len as u64;
        let modulus = 1 << (usize::BITS - len.leading_zeros());
        let middle = from + len / 4 * 2;
        for index in middle - 1..=middle + 1 {
            random ^= random << 13;
            random ^= random >> 7;
            random ^= random << 17;
            let other = random as usize & (modulus - 1);
            self.0.swap(index, from + if other >= len { other - len } else { other });
        }
    }
}
