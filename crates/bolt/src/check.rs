//! Checks a whole database for damage.

use crate::bounds::Bounds;
use crate::bulk::{BulkRead, Order};
use crate::layout::{FREELIST_NONE, Page, Pointer, freelist_ids};
use crate::pages::Pages;
use crate::walk::{PageSet, bucket_root};
use crate::{Damage, Error, ReadTx};

/// The most problems that are reported, as a single damaged page can cause thousands.
const PROBLEMS_MAX: usize = 10_000;

/// The part of a database that is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// All buckets, and the list of free pages.
    File,
    /// All buckets, which is all that a reader needs.
    Buckets,
    /// This page and those below it.
    Subtree(u64),
}

/// A page that is still to be checked, and the range of keys that it may hold.
#[derive(Debug)]
struct Ahead<'a> {
    page: Pointer,
    bounds: Bounds<'a>,
    /// How many pages lie above it.
    depth: usize,
    /// The branch and the row that refer to it.
    parent: Option<(Page<'a>, usize)>,
}

#[derive(Debug)]
struct Checker<'a> {
    pages: &'a Pages,
    reached: PageSet,
    ahead: Vec<Ahead<'a>>,
    problems: Vec<Damage>,
}

/// Looks for damage in a database, as `bbolt check` does: wrong checksums, pages that are reached twice, out of
/// range or of the wrong kind, keys that are out of order or outside the range given by the
/// branch above, and, if the file has a list of free pages, pages that are both free and
/// reached, or neither.
///
/// Returns the problems found: an empty list for a sound database. Never fails,
/// whatever the bytes are.
#[must_use]
pub fn check(tx: &ReadTx) -> Vec<Damage> {
    check_scope(tx, Scope::File)
}

/// Like [`check`], for a part of the database.
#[must_use]
pub fn check_scope(tx: &ReadTx, scope: Scope) -> Vec<Damage> {
    check_with(tx, scope, || {})
}

/// Like [`check_scope`], and calls `before_page` for each page of the tree. A caller can bound its memory there, with
/// [`ReadTx::release_pages`].
#[must_use]
pub fn check_with(tx: &ReadTx, scope: Scope, mut before_page: impl FnMut()) -> Vec<Damage> {
    let pages = tx.pages();
    let meta = &pages.meta;
    let page = match scope {
        Scope::Subtree(id) => Pointer::unchecked(id),
        Scope::File | Scope::Buckets => meta.root.root,
    };
    let mut checker = Checker {
        pages,
        reached: PageSet::new(meta.high_water),
        ahead: vec![Ahead { page, bounds: Bounds::ALL, depth: 0, parent: None }],
        problems: Vec::new(),
    };
    let free =
        (meta.freelist != FREELIST_NONE && scope != Scope::Buckets).then(|| checker.free_pages());
    let mut bulk = BulkRead::new(pages, Order::Descending);
    while let Some(ahead) = checker.ahead.pop() {
        if checker.problems.len() >= PROBLEMS_MAX {
            break;
        }
        before_page();
        if let Some((bulk, (branch, index))) = bulk.as_mut().zip(ahead.parent) {
            bulk.before_child(branch, index, ahead.depth - 1);
        }
        let result = checker.page(&ahead);
        checker.note(result);
    }
    if let Some(free) = free {
        checker.compare(&free, scope);
    }
    checker.problems
}

impl<'a> Checker<'a> {
    fn note(&mut self, result: Result<(), Error>) {
        match result {
            Ok(()) => {}
            Err(Error::Damaged(damage)) => self.problems.push(*damage),
            Err(other) => self.problem(0, other.to_string()),
        }
    }

    fn problem(&mut self, page: u64, what: impl Into<String>) {
        if self.problems.len() < PROBLEMS_MAX {
            let path = self.pages.path.to_path_buf();
            self.problems.push(Damage { path, page, what: what.into() });
        }
    }

    fn page(&mut self, ahead: &Ahead<'a>) -> Result<(), Error> {
        let pages = self.pages;
        let (header, bytes) = pages.raw(ahead.page)?;
        for id in header.id..=header.id + u64::from(header.overflow) {
            if !self.reached.insert(id) {
                return Err(pages.damaged(id, "page is reached twice"));
            }
        }
        let page = Page::new(header.id, bytes).map_err(|what| pages.damaged(header.id, what))?;
        self.keys(page, ahead.bounds)?;
        let depth = ahead.depth + 1;
        for index in 0..page.count() {
            if page.is_leaf() {
                let row = pages.leaf_row(page, index)?;
                if !row.bucket {
                    continue;
                }
                match bucket_root(pages, page.id, row.value)? {
                    Some(root) => self.ahead.push(Ahead {
                        page: root,
                        bounds: Bounds::ALL,
                        depth,
                        parent: None,
                    }),
                    None => {
                        let inline = Page::inline(page.id, row.value)
                            .map_err(|what| pages.damaged(page.id, what))?;
                        self.keys(inline, Bounds::ALL)?;
                    }
                }
            } else {
                let (child, bounds) = ahead.bounds.child(pages, page, index)?;
                self.ahead.push(Ahead { page: child, bounds, depth, parent: Some((page, index)) });
            }
        }
        Ok(())
    }

    fn keys(&mut self, page: Page<'a>, bounds: Bounds<'_>) -> Result<(), Error> {
        bounds.check(self.pages, page, |what| {
            self.problem(page.id, what);
            Ok(())
        })
    }

    /// Reads the file's list of free pages, and marks the pages of the list itself as reached.
    fn free_pages(&mut self) -> PageSet {
        let mut free = PageSet::new(self.pages.meta.high_water);
        let result = self.read_free_pages(&mut free);
        self.note(result);
        free
    }

    fn read_free_pages(&mut self, free: &mut PageSet) -> Result<(), Error> {
        let pages = self.pages;
        let id = pages.meta.freelist;
        let (header, bytes) = pages.raw(Pointer::unchecked(id))?;
        let listed = freelist_ids(bytes).map_err(|what| pages.damaged(id, what))?;
        for id in id..=id + u64::from(header.overflow) {
            self.reached.insert(id);
        }
        for page in listed {
            if !(2..pages.meta.high_water).contains(&page) {
                self.problem(id, format!("free page {page} is out of range"));
            } else if !free.insert(page) {
                self.problem(page, "page is in the list of free pages twice");
            }
        }
        Ok(())
    }

    fn compare(&mut self, free: &PageSet, scope: Scope) {
        for id in 2..self.pages.meta.high_water {
            match (self.reached.contains(id), free.contains(id)) {
                (true, true) => self.problem(id, "page is free and reached"),
                (false, false) if scope == Scope::File => {
                    self.problem(id, "page is neither free nor reached")
                }
                _ => {}
            }
        }
    }
}
