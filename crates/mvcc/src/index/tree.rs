//! A counted B-tree over the leaves. Each node stores the number of live keys in its subtree, so a
//! count skips whole nodes, and a walk skips those whose keys are all deleted.

use std::ops::{Bound, ControlFlow, Range};

use super::leaf::{Leaf, shared_len};

/// A branch is split beyond this many children, and two are merged if they have half as many
/// together.
const CHILDREN_MAX: usize = if cfg!(test) { 4 } else { 32 };

/// The live key count of a subtree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Tally {
    /// The number of live keys at the current revision.
    pub(super) live: usize,
    /// No key was created or deleted after this main revision, so `live` holds from here on.
    pub(super) since: i64,
}

/// The leaves in the order of their keys. Invariant: a leaf is empty only if it is the only one.
#[derive(Debug)]
pub(super) struct Tree {
    root: Node,
    leaves: usize,
}

#[derive(Debug)]
struct Node {
    /// The lower bound of this node's keys. It is ignored in a first child, which holds all keys
    /// before the second.
    from: Box<[u8]>,
    tally: Tally,
    below: Below,
}

#[derive(Debug)]
enum Below {
    Leaf(Leaf),
    /// The children of a branch are all leaves, or all branches.
    Branch(Vec<Node>),
}

/// A range of keys, and the direction in which it is visited.
#[derive(Clone, Copy)]
pub(super) struct Route<'a> {
    /// The lower bound; `None` if unbounded.
    pub(super) from: Option<&'a [u8]>,
    pub(super) end: Bound<&'a [u8]>,
    pub(super) is_backward: bool,
}

/// A part of a range of keys, as [`Tree::parts`] finds it.
pub(super) enum Part<'a> {
    /// The key count of a subtree that was not visited.
    Counted(usize),
    /// A non-empty range of positions in a leaf, with the live key count of the whole leaf.
    Leaf(&'a Leaf, Range<usize>, Tally),
}

impl Tally {
    /// The sum of two counts.
    pub(super) fn plus(self, other: Self) -> Self {
        Self { live: self.live + other.live, since: self.since.max(other.since) }
    }

    /// Whether the tally proves that no key exists at revision `at`.
    pub(super) fn is_empty_at(self, at: i64) -> bool {
        self.live == 0 && self.since <= at
    }
}

impl Route<'_> {
    fn positions_in(&self, leaf: &Leaf) -> Range<usize> {
        let end = match self.end {
            Bound::Included(last) => leaf.search(last).map_or_else(|at| at, |at| at + 1),
            Bound::Excluded(end) => leaf.keys_before(end),
            Bound::Unbounded => leaf.len(),
        };
        self.from.map_or(0, |from| leaf.keys_before(from))..end
    }
}

impl Default for Tree {
    fn default() -> Self {
        Self { root: Node::default(), leaves: 1 }
    }
}

impl Tree {
    pub(super) fn leaves(&self) -> usize {
        self.leaves
    }

    pub(super) fn tally(&self) -> Tally {
        self.root.tally
    }

    /// The leaf in which `key` belongs.
    pub(super) fn leaf_of(&self, key: &[u8]) -> &Leaf {
        let mut node = &self.root;
        loop {
            match &node.below {
                Below::Leaf(leaf) => return leaf,
                Below::Branch(children) => node = &children[position(children, key)],
            }
        }
    }

    /// Visits the keys of `route` in parts. A node that lies within the route is only counted if
    /// its tally `suffices`.
    pub(super) fn parts<'a>(
        &'a self,
        route: Route<'_>,
        suffices: impl Fn(Tally) -> bool,
        mut visit: impl FnMut(Part<'a>) -> ControlFlow<()>,
    ) {
        let _ = self.root.parts(route, &suffices, &mut visit);
    }

    /// Calls `edit` with the leaf in which `key` belongs. `edit` keeps the tally up to date, and
    /// may return a new right sibling.
    pub(super) fn change(
        &mut self,
        key: &[u8],
        edit: impl FnOnce(&mut Leaf, &mut Tally) -> Option<(Leaf, Tally)>,
    ) {
        let leaves = &mut self.leaves;
        let next = self.root.change(key, |leaf, tally| edit(leaf, tally).inspect(|_| *leaves += 1));
        if let Some(next) = next {
            self.root = Node::branch(vec![std::mem::take(&mut self.root), next]);
        }
    }

    /// Removes the leaf in which `key` belongs if it is empty, or if its keys can move to the leaf
    /// before it.
    pub(super) fn merge(&mut self, key: &[u8]) {
        self.root.merge(key, &mut self.leaves);
        while let Below::Branch(children) = &mut self.root.below
            && children.len() == 1
        {
            self.root = children.remove(0);
        }
    }
}

impl Default for Node {
    fn default() -> Self {
        Self { from: Box::default(), tally: Tally::default(), below: Below::Leaf(Leaf::default()) }
    }
}

impl Node {
    fn branch(mut children: Vec<Self>) -> Self {
        let from = std::mem::take(&mut children[0].from);
        Self { from, tally: sum(&children), below: Below::Branch(children) }
    }

    /// `route` has only the bounds that lie in this node.
    fn parts<'a>(
        &'a self,
        route: Route<'_>,
        suffices: &impl Fn(Tally) -> bool,
        visit: &mut impl FnMut(Part<'a>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        #[cfg(test)]
        crate::meter::step();
        let Route { from, end, is_backward } = route;
        if from.is_none() && end == Bound::Unbounded && suffices(self.tally) {
            return visit(Part::Counted(self.tally.live));
        }
        let children = match &self.below {
            Below::Leaf(leaf) => {
                let range = route.positions_in(leaf);
                if range.is_empty() {
                    return ControlFlow::Continue(());
                }
                return visit(Part::Leaf(leaf, range, self.tally));
            }
            Below::Branch(children) => children,
        };
        let first = from.map_or(0, |from| position(children, from));
        let last = match end {
            Bound::Included(end) | Bound::Excluded(end) => position(children, end),
            Bound::Unbounded => children.len() - 1,
        };
        in_direction(first..last + 1, is_backward).try_for_each(|number| {
            let from = if number == first { from } else { None };
            let end = if number == last { end } else { Bound::Unbounded };
            children[number].parts(Route { from, end, is_backward }, suffices, visit)
        })
    }

    /// Returns the new right sibling if this node was split.
    fn change(
        &mut self,
        key: &[u8],
        edit: impl FnOnce(&mut Leaf, &mut Tally) -> Option<(Leaf, Tally)>,
    ) -> Option<Self> {
        let children = match &mut self.below {
            Below::Leaf(leaf) => {
                let (next, tally) = edit(leaf, &mut self.tally)?;
                return Some(Self {
                    from: separator(leaf, &next),
                    tally,
                    below: Below::Leaf(next),
                });
            }
            Below::Branch(children) => children,
        };
        let at = position(children, key);
        let child = &mut children[at];
        self.tally.live -= child.tally.live;
        let next = child.change(key, edit);
        self.tally = self.tally.plus(child.tally);
        children.insert(at + 1, next?);
        let next = (children.len() > CHILDREN_MAX).then(|| {
            let half = children.split_off(children.len() / 2);
            children.shrink_to_fit();
            Self::branch(half)
        });
        self.tally = sum(children);
        next
    }

    /// Does [`Tree::merge`] on each level below this node, from the bottom up.
    fn merge(&mut self, key: &[u8], leaves: &mut usize) {
        let Below::Branch(children) = &mut self.below else { return };
        let at = position(children, key);
        children[at].merge(key, leaves);
        let (before, rest) = children.split_at_mut(at);
        let child = &mut rest[0];
        if child.is_empty() || before.last_mut().is_some_and(|previous| previous.take_over(child)) {
            *leaves -= usize::from(matches!(child.below, Below::Leaf(_)));
            children.remove(at);
        }
    }

    fn is_empty(&self) -> bool {
        match &self.below {
            Below::Leaf(leaf) => leaf.len() == 0,
            Below::Branch(children) => children.is_empty(),
        }
    }

    /// Merges the next sibling into this node if its keys fit with capacity to spare. Returns
    /// whether it did.
    fn take_over(&mut self, next: &mut Self) -> bool {
        match (&mut self.below, &mut next.below) {
            (Below::Leaf(leaf), Below::Leaf(more)) if leaf.fits_with(more) => leaf.append(more),
            (Below::Branch(children), Below::Branch(more))
                if children.len() + more.len() <= CHILDREN_MAX / 2 =>
            {
                more[0].from = std::mem::take(&mut next.from);
                children.append(more);
            }
            _ => return false,
        }
        self.tally = self.tally.plus(next.tally);
        true
    }
}

/// The numbers of `range`, ascending or descending.
pub(super) fn in_direction(
    mut range: Range<usize>,
    is_backward: bool,
) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || if is_backward { range.next_back() } else { range.next() })
}

/// The position of the child in which `key` belongs.
fn position(children: &[Node], key: &[u8]) -> usize {
    children[1..].partition_point(|child| *child.from <= *key)
}

fn sum(nodes: &[Node]) -> Tally {
    nodes.iter().fold(Tally::default(), |sum, node| sum.plus(node.tally))
}

/// The shortest key that is above all keys of `before`, and not above those of `after`.
fn separator(before: &Leaf, after: &Leaf) -> Box<[u8]> {
    let first = after.key(0);
    first[..=shared_len(&before.key(before.len() - 1), &first)].into()
}

#[cfg(test)]
impl Tree {
    /// The memory of all nodes and leaves.
    pub(super) fn heap_bytes(&self) -> usize {
        fn of(node: &Node) -> usize {
            let below = match &node.below {
                Below::Leaf(leaf) => leaf.heap_bytes(),
                Below::Branch(children) => {
                    children.capacity() * size_of::<Node>() + children.iter().map(of).sum::<usize>()
                }
            };
            node.from.len() + below
        }
        of(&self.root)
    }
}
