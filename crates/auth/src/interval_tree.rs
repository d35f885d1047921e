//! Reproduces etcd's permission check for a range that ends before it begins.
//!
//! Such a range has no keys, so the result reveals nothing to the user. But either all members of a
//! cluster must reject a transaction with such a range, or none, and etcd's result depends on how
//! its interval tree is balanced. So the same tree is built here, only for such requests.

use std::cmp::Ordering;

use crate::intervals::Interval;

/// A red-black tree of intervals, ordered by their beginning. Node 0 means "none" and is black.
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
pub(crate) enum Ties {
    /// As in etcd 3.5 and 3.6.
    ByArrival,
    /// As in etcd 3.7.
    ByEnd,
}

const LEFT: usize = 0;
const RIGHT: usize = 1;

/// Compares beginnings or ends of intervals. An empty one sorts last.
fn compare(one: &[u8], other: &[u8]) -> Ordering {
    one.is_empty().cmp(&other.is_empty()).then_with(|| one.cmp(other))
}

impl Tree {
    /// Builds the tree from intervals in the order in which etcd inserts them.
    pub(crate) fn new(intervals: impl Iterator<Item = Interval>, ties: Ties) -> Self {
        let mut tree = Self { nodes: vec![Node::default()], root: 0 };
        intervals.for_each(|interval| tree.insert(interval, ties));
        tree
    }

    /// Whether etcd's search for a range that ends before it begins meets an interval that contains
    /// `key`.
    pub(crate) fn meets(&self, key: &[u8], range_end: &[u8]) -> bool {
        let mut open = vec![self.root];
        while let Some(at) = open.pop() {
            let Node { interval: (begin, end), children, .. } = &self.nodes[at];
            if at == 0 {
                continue;
            }
            if compare(key, begin).is_lt() {
                open.push(children[LEFT]);
            } else if compare(key, end).is_lt() {
                return true;
            } else if compare(begin, range_end).is_lt() {
                open.extend(children);
            }
        }
        false
    }

    fn insert(&mut self, interval: Interval, ties: Ties) {
        let new = self.nodes.len();
        let mut parent = 0;
        let mut side = LEFT;
        let mut at = self.root;
        while at != 0 {
            let (begin, end) = &self.nodes[at].interval;
            let order = compare(&interval.0, begin).then_with(|| match ties {
                Ties::ByArrival => Ordering::Greater,
                Ties::ByEnd => compare(&interval.1, end),
            });
            side = if order.is_lt() { LEFT } else { RIGHT };
            parent = at;
            at = self.nodes[at].children[side];
        }
        self.nodes.push(Node { interval, children: [0; 2], parent, is_red: true });
        if parent == 0 {
            self.root = new;
        } else {
            self.nodes[parent].children[side] = new;
        }
        self.balance(new);
    }

    /// Restores the rule that no red node has a red parent.
    fn balance(&mut self, mut at: usize) {
        while self.nodes[self.nodes[at].parent].is_red {
            let mut parent = self.nodes[at].parent;
            let above = self.nodes[parent].parent;
            let side = self.side(parent);
            let uncle = self.nodes[above].children[1 - side];
            if self.nodes[uncle].is_red {
                self.nodes[uncle].is_red = false;
                self.nodes[parent].is_red = false;
                self.nodes[above].is_red = true;
                at = above;
                continue;
            }
            if self.side(at) != side {
                self.rotate(parent, side);
                (at, parent) = (parent, at);
            }
            self.nodes[parent].is_red = false;
            self.nodes[above].is_red = true;
            self.rotate(above, 1 - side);
        }
        self.nodes[self.root].is_red = false;
    }

    fn side(&self, at: usize) -> usize {
        usize::from(self.nodes[self.nodes[at].parent].children[RIGHT] == at)
    }

    /// Moves a node down to this side; its other child takes its place.
    fn rotate(&mut self, at: usize, side: usize) {
        let up = self.nodes[at].children[1 - side];
        let moved = self.nodes[up].children[side];
        let parent = self.nodes[at].parent;
        if parent == 0 {
            self.root = up;
        } else {
            let place = self.side(at);
            self.nodes[parent].children[place] = up;
        }
        self.nodes[at].children[1 - side] = moved;
        if moved != 0 {
            self.nodes[moved].parent = at;
        }
        self.nodes[up].children[side] = at;
        (self.nodes[up].parent, self.nodes[at].parent) = (parent, up);
    }
}
