//! An interval tree: a map from intervals of keys to values, which finds all intervals that contain
//! a key. It is an AVL tree ordered by start and end; each node knows the greatest end in its
//! subtree. The tree stays balanced whatever intervals clients choose.

use std::cmp::Ordering;

/// The end of an interval.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum End {
    /// The interval ends before this key.
    Before(Box<[u8]>),
    /// The interval has no end.
    Unbounded,
}

/// A map from intervals to `T`.
#[derive(Debug)]
pub(crate) struct IntervalMap<T> {
    nodes: Vec<Node<T>>,
    /// The positions of unused nodes.
    free: Vec<usize>,
    root: Option<usize>,
}

#[derive(Debug)]
struct Node<T> {
    start: Box<[u8]>,
    end: End,
    value: T,
    /// The node with the greatest end in the subtree of this node, including itself.
    max_end_node: usize,
    height: u8,
    left: Option<usize>,
    right: Option<usize>,
}

/// The result of removing the least node from a subtree.
struct RemovedMin {
    /// The new root of the subtree.
    rest: Option<usize>,
    /// The removed node.
    min: usize,
}

#[derive(Clone, Copy)]
enum Side {
    Left,
    Right,
}

impl<T> Default for IntervalMap<T> {
    fn default() -> Self {
        Self { nodes: Vec::new(), free: Vec::new(), root: None }
    }
}

impl End {
    fn is_after(&self, key: &[u8]) -> bool {
        match self {
            Self::Before(end) => key < &**end,
            Self::Unbounded => true,
        }
    }
}

impl<T: Default> IntervalMap<T> {
    /// The value of an interval. A new interval is inserted with a default value.
    pub(crate) fn entry(&mut self, start: &[u8], end: &End) -> &mut T {
        let index = match self.find(start, end) {
            Some(index) => index,
            None => {
                let node = self.new_node(start, end);
                self.root = Some(self.insert(self.root, node));
                node
            }
        };
        &mut self.nodes[index].value
    }

    /// The value of an interval.
    pub(crate) fn get_mut(&mut self, start: &[u8], end: &End) -> Option<&mut T> {
        let index = self.find(start, end)?;
        Some(&mut self.nodes[index].value)
    }

    /// Removes an interval if it is there.
    pub(crate) fn remove(&mut self, start: &[u8], end: &End) {
        if let Some(index) = self.find(start, end) {
            self.root = self.delete(self.root, index);
            let node = &mut self.nodes[index];
            node.start = Box::default();
            node.value = T::default();
            node.end = End::Unbounded;
            self.free.push(index);
        }
    }

    /// Calls `visit` with the value of each interval that contains `key`, ordered by start and end.
    pub(crate) fn stab(&self, key: &[u8], mut visit: impl FnMut(&T)) {
        self.stab_below(self.root, key, &mut visit);
    }

    fn stab_below(&self, index: Option<usize>, key: &[u8], visit: &mut impl FnMut(&T)) {
        let Some(node) = index.map(|index| &self.nodes[index]) else {
            return;
        };
        if !self.nodes[node.max_end_node].end.is_after(key) {
            return;
        }
        self.stab_below(node.left, key, visit);
        if *node.start <= *key {
            if node.end.is_after(key) {
                visit(&node.value);
            }
            self.stab_below(node.right, key, visit);
        }
    }

    fn find(&self, start: &[u8], end: &End) -> Option<usize> {
        let mut index = self.root;
        while let Some(node) = index.map(|index| &self.nodes[index]) {
            index = match (start, end).cmp(&(&*node.start, &node.end)) {
                Ordering::Less => node.left,
                Ordering::Greater => node.right,
                Ordering::Equal => return index,
            };
        }
        None
    }

    fn new_node(&mut self, start: &[u8], end: &End) -> usize {
        let index = self.free.pop().unwrap_or(self.nodes.len());
        let node = Node {
            start: start.into(),
            end: end.clone(),
            value: T::default(),
            max_end_node: index,
            height: 1,
            left: None,
            right: None,
        };
        if index == self.nodes.len() {
            self.nodes.push(node);
        } else {
            self.nodes[index] = node;
        }
        index
    }

    fn order(&self, a: usize, b: usize) -> Ordering {
        let a = &self.nodes[a];
        let b = &self.nodes[b];
        (&a.start, &a.end).cmp(&(&b.start, &b.end))
    }

    /// Inserts `node` into the subtree `index`; returns the new root of the subtree.
    fn insert(&mut self, index: Option<usize>, node: usize) -> usize {
        let Some(root) = index else {
            return node;
        };
        if self.order(node, root).is_lt() {
            self.nodes[root].left = Some(self.insert(self.nodes[root].left, node));
        } else {
            self.nodes[root].right = Some(self.insert(self.nodes[root].right, node));
        }
        self.balance(root)
    }

    /// Removes `node` from the subtree `index`; returns the new root of the subtree.
    fn delete(&mut self, index: Option<usize>, node: usize) -> Option<usize> {
        let root = index?;
        match self.order(node, root) {
            Ordering::Less => self.nodes[root].left = self.delete(self.nodes[root].left, node),
            Ordering::Greater => self.nodes[root].right = self.delete(self.nodes[root].right, node),
            Ordering::Equal => {
                let left = self.nodes[root].left;
                let right = self.nodes[root].right;
                let (Some(_), Some(right)) = (left, right) else {
                    return left.or(right);
                };
                let RemovedMin { rest, min } = self.remove_min(right);
                self.nodes[min].left = left;
                self.nodes[min].right = rest;
                return Some(self.balance(min));
            }
        }
        Some(self.balance(root))
    }

    /// Removes the least node from the subtree `root`.
    fn remove_min(&mut self, root: usize) -> RemovedMin {
        let Some(left) = self.nodes[root].left else {
            return RemovedMin { rest: self.nodes[root].right, min: root };
        };
        let RemovedMin { rest, min } = self.remove_min(left);
        self.nodes[root].left = rest;
        RemovedMin { rest: Some(self.balance(root)), min }
    }

    fn height(&self, index: Option<usize>) -> u8 {
        index.map_or(0, |index| self.nodes[index].height)
    }

    fn child(&self, index: usize, side: Side) -> Option<usize> {
        match side {
            Side::Left => self.nodes[index].left,
            Side::Right => self.nodes[index].right,
        }
    }

    fn set_child(&mut self, index: usize, side: Side, child: Option<usize>) {
        match side {
            Side::Left => self.nodes[index].left = child,
            Side::Right => self.nodes[index].right = child,
        }
    }

    /// Restores the balance at `root`, whose subtrees differ in height by no more than two. Returns
    /// the new root of the subtree.
    fn balance(&mut self, root: usize) -> usize {
        let left = self.height(self.nodes[root].left);
        let right = self.height(self.nodes[root].right);
        let (heavy, light) = match (left, right) {
            _ if left > right + 1 => (Side::Left, Side::Right),
            _ if right > left + 1 => (Side::Right, Side::Left),
            _ => {
                self.update(root);
                return root;
            }
        };
        let child = self.child(root, heavy).expect("the heavy side is not empty");
        if self.height(self.child(child, light)) > self.height(self.child(child, heavy)) {
            let rotated = self.rotate(child, light, heavy);
            self.set_child(root, heavy, Some(rotated));
        }
        self.rotate(root, heavy, light)
    }

    /// Rotates the child on side `up` above `root`; returns the child.
    fn rotate(&mut self, root: usize, up: Side, other: Side) -> usize {
        let child = self.child(root, up).expect("a rotation raises a child");
        self.set_child(root, up, self.child(child, other));
        self.update(root);
        self.set_child(child, other, Some(root));
        self.update(child);
        child
    }

    fn update(&mut self, index: usize) {
        let left = self.nodes[index].left;
        let right = self.nodes[index].right;
        let mut max_end_node = index;
        for child in [left, right].into_iter().flatten() {
            let candidate = self.nodes[child].max_end_node;
            if self.nodes[candidate].end > self.nodes[max_end_node].end {
                max_end_node = candidate;
            }
        }
        self.nodes[index].max_end_node = max_end_node;
        self.nodes[index].height = 1 + self.height(left).max(self.height(right));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::{End, IntervalMap};

    fn interval() -> impl Strategy<Value = (Box<[u8]>, End)> {
        let key = proptest::collection::vec(0u8..4, 1..3).prop_map(Vec::into_boxed_slice);
        let end = prop_oneof![
            1 => Just(End::Unbounded),
            5 => key.clone().prop_map(End::Before),
        ];
        (key, end)
    }

    impl<T: Default> IntervalMap<T> {
        /// Checks order, balance and greatest ends. Returns the height and the number of nodes.
        fn check(&self, index: Option<usize>) -> (u8, usize) {
            let Some(index) = index else {
                return (0, 0);
            };
            let node = &self.nodes[index];
            let (left, left_len) = self.check(node.left);
            let (right, right_len) = self.check(node.right);
            assert!(left.abs_diff(right) <= 1);
            assert_eq!(node.height, 1 + left.max(right));
            assert!(node.left.is_none_or(|left| self.order(left, index).is_lt()));
            assert!(node.right.is_none_or(|right| self.order(right, index).is_gt()));
            let below = [Some(index), node.left, node.right].into_iter().flatten();
            let ends = below.map(|child| match child == index {
                true => &node.end,
                false => &self.nodes[self.nodes[child].max_end_node].end,
            });
            assert_eq!(ends.max(), Some(&self.nodes[node.max_end_node].end));
            (node.height, 1 + left_len + right_len)
        }
    }

    proptest! {
        #[test]
        fn interval_tree_lookups_match_a_linear_scan(
            ops in proptest::collection::vec((any::<bool>(), interval()), 0..200),
            keys in proptest::collection::vec(proptest::collection::vec(0u8..4, 1..3), 1..20),
        ) {
            let mut map: IntervalMap<u32> = IntervalMap::default();
            let mut list: BTreeMap<(Box<[u8]>, End), u32> = BTreeMap::new();
            for (number, (add, (start, end))) in (1..).zip(ops) {
                if add {
                    *map.entry(&start, &end) = number;
                    list.insert((start, end), number);
                } else {
                    map.remove(&start, &end);
                    list.remove(&(start, end));
                }
                prop_assert_eq!(map.check(map.root).1, list.len());
            }
            for key in keys {
                let mut matches = Vec::new();
                map.stab(&key, |number| matches.push(*number));
                let expected: Vec<u32> = list
                    .iter()
                    .filter(|((start, end), _)| **start <= *key && end.is_after(&key))
                    .map(|(_, number)| *number)
                    .collect();
                prop_assert_eq!(matches, expected);
            }
        }
    }
}
