//! The B-tree above the leaves. Each node knows how many keys exist below it, so a count skips whole nodes.

use std::ops::ControlFlow;

use super::leaf::{Leaf, shared_len};

/// A branch is split beyond this many children, and two are merged if they have half as many together.
const CHILDREN_MAX: usize = if cfg!(test) { 4 } else { 32 };

/// The keys that exist in a part of the index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Tally {
    /// Their number at the current revision.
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
    /// The least key that belongs in this node. It means nothing in a first child, which takes all keys before the second.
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

/// A part of a range of keys, as [`Tree::parts`] finds it.
pub(super) enum Part<'a> {
    /// So many keys, which were not looked at.
    Counted(usize),
    /// A leaf that the range covers only partly, or whose tally is too new.
    Leaf(&'a Leaf, Tally),
}

impl Tally {
    /// The tally of the keys of both.
    pub(super) fn plus(self, other: Self) -> Self {
        Self { live: self.live + other.live, since: self.since.max(other.since) }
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

    /// Visits the leaf in which `from` belongs, and those after it.
    pub(super) fn leaves_from<'a>(
        &'a self,
        from: &[u8],
        mut visit: impl FnMut(&'a Leaf) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        self.root.leaves_from(Some(from), &mut visit)
    }

    /// Visits the keys from `from` on and before `end` in ascending order, in as few parts as the tallies allow at revision `at`.
    pub(super) fn parts<'a>(
        &'a self,
        from: &[u8],
        end: Option<&[u8]>,
        at: i64,
        mut visit: impl FnMut(Part<'a>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        self.root.parts(Some(from), end, at, &mut visit)
    }

    /// Calls `edit` with the leaf in which `key` belongs. `edit` keeps the tally true, and may return a leaf that is to follow.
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

    /// Removes the leaf in which `key` belongs if it is empty, or if its keys can move to the leaf before it.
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

    fn leaves_from<'a>(
        &'a self,
        mut from: Option<&[u8]>,
        visit: &mut impl FnMut(&'a Leaf) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        match &self.below {
            Below::Leaf(leaf) => visit(leaf),
            Below::Branch(children) => {
                let first = from.map_or(0, |from| position(children, from));
                children[first..].iter().try_for_each(|child| child.leaves_from(from.take(), visit))
            }
        }
    }

    /// A bound is `None` if it lies outside this node.
    fn parts<'a>(
        &'a self,
        from: Option<&[u8]>,
        end: Option<&[u8]>,
        at: i64,
        visit: &mut impl FnMut(Part<'a>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        if from.is_none() && end.is_none() && self.tally.since <= at {
            return visit(Part::Counted(self.tally.live));
        }
        let children = match &self.below {
            Below::Leaf(leaf) => return visit(Part::Leaf(leaf, self.tally)),
            Below::Branch(children) => children,
        };
        let first = from.map_or(0, |from| position(children, from));
        let last = end.map_or(children.len() - 1, |end| position(children, end));
        (first..=last).try_for_each(|number| {
            let from = from.filter(|_| number == first);
            let end = end.filter(|_| number == last);
            children[number].parts(from, end, at, visit)
        })
    }

    /// Returns the node that is to follow this one, if this one was split.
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

    /// Takes the keys of the node that follows, if they leave room in this one. Returns whether it did.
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
