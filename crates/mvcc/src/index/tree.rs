//! A counted B-tree over the leaves. Each node stores the number of live keys in its subtree, so a
//! count skips whole nodes, and a walk skips those whose keys are all deleted. A compaction skips
//! the nodes in which no key was replaced or deleted.

use std::ops::{Bound, ControlFlow, Range};

use super::leaf::{Leaf, common_prefix_len};

/// A branch is split beyond this many children, and two are merged if they have half as many
/// together.
fn children_max() -> usize {
    if cfg!(test) { 4 } else { knobs::BRANCH_CHILDREN_MAX.get() }
}

/// The live key count of a subtree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct LiveCount {
    /// The number of live keys at the current revision.
    pub(super) live: usize,
    /// No key was created or deleted after this main revision, so `live` holds from here on.
    pub(super) changed_at_rev: i64,
    /// Whether a key may have a revision that some compaction removes.
    pub(super) is_compactable: bool,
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
    live_count: LiveCount,
    kind: NodeKind,
}

#[derive(Debug)]
enum NodeKind {
    Leaf(Leaf),
    /// The children of a branch are all leaves, or all branches.
    Branch(Vec<Node>),
}

/// A range of keys, and the direction in which it is visited.
#[derive(Clone, Copy)]
pub(super) struct ScanRange<'a> {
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
    Leaf(&'a Leaf, Range<usize>, LiveCount),
}

impl LiveCount {
    /// The sum of two counts.
    pub(super) fn plus(self, other: Self) -> Self {
        Self {
            live: self.live + other.live,
            changed_at_rev: self.changed_at_rev.max(other.changed_at_rev),
            is_compactable: self.is_compactable || other.is_compactable,
        }
    }

    /// Whether the count proves that no key exists at revision `at_rev`.
    pub(super) fn is_empty_at(self, at_rev: i64) -> bool {
        self.live == 0 && self.changed_at_rev <= at_rev
    }
}

impl ScanRange<'_> {
    fn positions_in(&self, leaf: &Leaf) -> Range<usize> {
        let end = match self.end {
            Bound::Included(last) => leaf.search(last).map_or_else(|pos| pos, |pos| pos + 1),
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

    pub(super) fn live_count(&self) -> LiveCount {
        self.root.live_count
    }

    /// The leaf in which `key` belongs.
    pub(super) fn leaf_of(&self, key: &[u8]) -> &Leaf {
        let mut node = &self.root;
        loop {
            match &node.kind {
                NodeKind::Leaf(leaf) => return leaf,
                NodeKind::Branch(children) => node = &children[position(children, key)],
            }
        }
    }

    /// Visits the keys of `scan_range` in parts. A node that lies within the range is only counted,
    /// and not visited, if `can_use_count` returns true for its live count.
    pub(super) fn parts<'a>(
        &'a self,
        scan_range: ScanRange<'_>,
        can_use_count: impl Fn(LiveCount) -> bool,
        mut visit: impl FnMut(Part<'a>) -> ControlFlow<()>,
    ) {
        let _ = self.root.parts(scan_range, &can_use_count, &mut visit);
    }

    /// Calls `edit` with the leaf in which `key` belongs. `edit` keeps the count up to date, and
    /// may return a new right sibling.
    pub(super) fn change(
        &mut self,
        key: &[u8],
        edit: impl FnOnce(&mut Leaf, &mut LiveCount) -> Option<(Leaf, LiveCount)>,
    ) {
        let leaves = &mut self.leaves;
        let right_sibling = self
            .root
            .change(key, |leaf, live_count| edit(leaf, live_count).inspect(|_| *leaves += 1));
        if let Some(right_sibling) = right_sibling {
            self.root = Node::branch(vec![std::mem::take(&mut self.root), right_sibling]);
        }
    }

    /// Removes the leaf in which `key` belongs if it is empty, or if its keys can move to the leaf
    /// before it. The nodes above it learn whether they are still compactable.
    pub(super) fn merge(&mut self, key: &[u8]) {
        self.root.merge(key, &mut self.leaves);
        while let NodeKind::Branch(children) = &mut self.root.kind
            && children.len() == 1
        {
            self.root = children.remove(0);
        }
    }
}

impl Default for Node {
    fn default() -> Self {
        Self {
            from: Box::default(),
            live_count: LiveCount::default(),
            kind: NodeKind::Leaf(Leaf::default()),
        }
    }
}

impl Node {
    fn branch(mut children: Vec<Self>) -> Self {
        let from = std::mem::take(&mut children[0].from);
        Self { from, live_count: sum(&children), kind: NodeKind::Branch(children) }
    }

    /// `scan_range` has only the bounds that lie in this node.
    fn parts<'a>(
        &'a self,
        scan_range: ScanRange<'_>,
        can_use_count: &impl Fn(LiveCount) -> bool,
        visit: &mut impl FnMut(Part<'a>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        #[cfg(test)]
        crate::meter::step();
        let ScanRange { from, end, is_backward } = scan_range;
        if from.is_none() && end == Bound::Unbounded && can_use_count(self.live_count) {
            return visit(Part::Counted(self.live_count.live));
        }
        let children = match &self.kind {
            NodeKind::Leaf(leaf) => {
                let range = scan_range.positions_in(leaf);
                if range.is_empty() {
                    return ControlFlow::Continue(());
                }
                return visit(Part::Leaf(leaf, range, self.live_count));
            }
            NodeKind::Branch(children) => children,
        };
        let first = from.map_or(0, |from| position(children, from));
        let last = match end {
            Bound::Included(end) | Bound::Excluded(end) => position(children, end),
            Bound::Unbounded => children.len() - 1,
        };
        in_direction(first..last + 1, is_backward).try_for_each(|index| {
            let from = if index == first { from } else { None };
            let end = if index == last { end } else { Bound::Unbounded };
            children[index].parts(ScanRange { from, end, is_backward }, can_use_count, visit)
        })
    }

    /// Returns the new right sibling if this node was split.
    fn change(
        &mut self,
        key: &[u8],
        edit: impl FnOnce(&mut Leaf, &mut LiveCount) -> Option<(Leaf, LiveCount)>,
    ) -> Option<Self> {
        let children = match &mut self.kind {
            NodeKind::Leaf(leaf) => {
                let (right_sibling, live_count) = edit(leaf, &mut self.live_count)?;
                return Some(Self {
                    from: separator(leaf, &right_sibling),
                    live_count,
                    kind: NodeKind::Leaf(right_sibling),
                });
            }
            NodeKind::Branch(children) => children,
        };
        let pos = position(children, key);
        let child = &mut children[pos];
        self.live_count.live -= child.live_count.live;
        let right_sibling = child.change(key, edit);
        self.live_count = self.live_count.plus(child.live_count);
        children.insert(pos + 1, right_sibling?);
        let right_sibling = if children.len() > children_max() {
            let half = children.split_off(children.len() / 2);
            children.shrink_to_fit();
            Some(Self::branch(half))
        } else {
            None
        };
        self.live_count = sum(children);
        right_sibling
    }

    /// Does [`Tree::merge`] on each level below this node, from the bottom up.
    fn merge(&mut self, key: &[u8], leaves: &mut usize) {
        let NodeKind::Branch(children) = &mut self.kind else { return };
        let pos = position(children, key);
        children[pos].merge(key, leaves);
        let (before, rest) = children.split_at_mut(pos);
        let child = &mut rest[0];
        if child.is_empty()
            || before.last_mut().is_some_and(|previous| previous.merge_sibling(child))
        {
            *leaves -= usize::from(matches!(child.kind, NodeKind::Leaf(_)));
            children.remove(pos);
        }
        self.live_count.is_compactable = sum(children).is_compactable;
    }

    fn is_empty(&self) -> bool {
        match &self.kind {
            NodeKind::Leaf(leaf) => leaf.len() == 0,
            NodeKind::Branch(children) => children.is_empty(),
        }
    }

    /// Merges the next sibling into this node if its keys fit with capacity to spare. Returns
    /// whether it did.
    fn merge_sibling(&mut self, next: &mut Self) -> bool {
        match (&mut self.kind, &mut next.kind) {
            (NodeKind::Leaf(leaf), NodeKind::Leaf(sibling)) if leaf.fits_with(sibling) => {
                leaf.append(sibling)
            }
            (NodeKind::Branch(children), NodeKind::Branch(sibling))
                if children.len() + sibling.len() <= children_max() / 2 =>
            {
                sibling[0].from = std::mem::take(&mut next.from);
                children.append(sibling);
            }
            _ => return false,
        }
        self.live_count = self.live_count.plus(next.live_count);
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

fn sum(nodes: &[Node]) -> LiveCount {
    nodes.iter().fold(LiveCount::default(), |sum, node| sum.plus(node.live_count))
}

/// The shortest key that is above all keys of `before`, and not above those of `after`.
fn separator(before: &Leaf, after: &Leaf) -> Box<[u8]> {
    let first = after.key(0);
    first[..=common_prefix_len(&before.key(before.len() - 1), &first)].into()
}

#[cfg(test)]
impl Tree {
    /// The memory of all nodes and leaves.
    pub(super) fn heap_bytes(&self) -> usize {
        fn of(node: &Node) -> usize {
            let kind = match &node.kind {
                NodeKind::Leaf(leaf) => leaf.heap_bytes(),
                NodeKind::Branch(children) => {
                    children.capacity() * size_of::<Node>() + children.iter().map(of).sum::<usize>()
                }
            };
            node.from.len() + kind
        }
        of(&self.root)
    }
}
