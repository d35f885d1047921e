//! Reproduces etcd's permission check for a range that ends before it begins.
//!
//! Such a range has no keys, so the result reveals nothing to the user. But either all members of a
//! cluster must reject a transaction with such a range, or none, and etcd's result depends on how
//! its interval tree is balanced. So the same tree is built here, only for such requests.

use std::cmp::Ordering;

use crate::intervals::Interval;

/// A red-black tree of intervals, ordered by their beginning. The [`NIL`] node is black.
#[derive(Debug)]
pub(crate) struct Tree {
    nodes: Vec<Node>,
    root: usize,
}

#[derive(Clone, Debug, Default)]
struct Node {
    interval: Interval,
    /// Left and right.
    children: [usize; 2],
    parent: usize,
    is_red: bool,
}

/// The order of intervals that begin at the same key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TieBreak {
    /// As in etcd 3.5 and 3.6.
    ByInsertion,
    /// As in etcd 3.7.
    ByEnd,
}

/// The index of the sentinel node, which stands for a missing child or parent.
const NIL: usize = 0;
const LEFT: usize = 0;
const RIGHT: usize = 1;

/// Compares beginnings or ends of intervals. An empty one sorts last.
fn compare(one: &[u8], other: &[u8]) -> Ordering {
    one.is_empty().cmp(&other.is_empty()).then_with(|| one.cmp(other))
}

impl Tree {
    /// Builds the tree from intervals in the order in which etcd inserts them.
    pub(crate) fn new(intervals: impl Iterator<Item = Interval>, tie_break: TieBreak) -> Self {
        let mut tree = Self { nodes: vec![Node::default()], root: NIL };
        intervals.for_each(|interval| tree.insert(interval, tie_break));
        tree
    }

    /// Whether etcd's search for a range that ends before it begins meets an interval that contains
    /// `key`.
    pub(crate) fn intersects(&self, key: &[u8], range_end: &[u8]) -> bool {
        let mut stack = vec![self.root];
        while let Some(node) = stack.pop() {
            let Node { interval: Interval { start, end }, children, .. } = &self.nodes[node];
            if node == NIL {
                continue;
            }
            if compare(key, start).is_lt() {
                stack.push(children[LEFT]);
            } else if compare(key, end).is_lt() {
                return true;
            } else if compare(start, range_end).is_lt() {
                stack.extend(children);
            }
        }
        false
    }

    fn insert(&mut self, interval: Interval, tie_break: TieBreak) {
        let new = self.nodes.len();
        let mut parent = NIL;
        let mut side = LEFT;
        let mut node = self.root;
        let Interval { start: new_start, end: new_end } = &interval;
        while node != NIL {
            let Interval { start, end } = &self.nodes[node].interval;
            let order = compare(new_start, start).then_with(|| match tie_break {
                TieBreak::ByInsertion => Ordering::Greater,
                TieBreak::ByEnd => compare(new_end, end),
            });
            side = if order.is_lt() { LEFT } else { RIGHT };
            parent = node;
            node = self.nodes[node].children[side];
        }
        self.nodes.push(Node { interval, children: [NIL; 2], parent, is_red: true });
        if parent == NIL {
            self.root = new;
        } else {
            self.nodes[parent].children[side] = new;
        }
        self.balance(new);
    }

    /// Restores the rule that no red node has a red parent.
    fn balance(&mut self, mut node: usize) {
        while self.nodes[self.nodes[node].parent].is_red {
            let mut parent = self.nodes[node].parent;
            let grandparent = self.nodes[parent].parent;
            let side = self.side(parent);
            let uncle = self.nodes[grandparent].children[1 - side];
            if self.nodes[uncle].is_red {
                self.nodes[uncle].is_red = false;
                self.nodes[parent].is_red = false;
                self.nodes[grandparent].is_red = true;
                node = grandparent;
                continue;
            }
            if self.side(node) != side {
                self.rotate(parent, side);
                (node, parent) = (parent, node);
            }
            self.nodes[parent].is_red = false;
            self.nodes[grandparent].is_red = true;
            self.rotate(grandparent, 1 - side);
        }
        self.nodes[self.root].is_red = false;
    }

    fn side(&self, node: usize) -> usize {
        usize::from(self.nodes[self.nodes[node].parent].children[RIGHT] == node)
    }

    /// Moves a node down to this side; its other child takes its place.
    fn rotate(&mut self, node: usize, side: usize) {
        let pivot = self.nodes[node].children[1 - side];
        let inner_child = self.nodes[pivot].children[side];
        let parent = self.nodes[node].parent;
        if parent == NIL {
            self.root = pivot;
        } else {
            let position = self.side(node);
            self.nodes[parent].children[position] = pivot;
        }
        self.nodes[node].children[1 - side] = inner_child;
        if inner_child != NIL {
            self.nodes[inner_child].parent = node;
        }
        self.nodes[pivot].children[side] = node;
        (self.nodes[pivot].parent, self.nodes[node].parent) = (parent, pivot);
    }
}
