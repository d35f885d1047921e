//! Checks a whole database for corruption.

use crate::layout::{FREELIST_NONE, Page, Pointer, freelist_ids};
use crate::page_set::PageSet;
use crate::pages::Pages;
use crate::walk::{Visit, Walk};
use crate::{Corruption, Error, ReadTx};

/// The most problems that are reported, as a single corrupted page can cause thousands.
const PROBLEMS_MAX: usize = 10_000;

/// The part of a database that is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// All buckets, and the freelist.
    File,
    /// All buckets, which is all that a reader needs.
    Buckets,
    /// This page and those below it.
    Subtree(u64),
}

/// What a check comes to, in the order of the tree. A caller that needs the records too reads them
/// here, which spares it a second pass over the file. They count only if the check finds no
/// problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Checked<'a> {
    /// A page, before it is read. A caller can bound its memory here, with
    /// [`ReadTx::release_pages`].
    Page,
    /// The top-level bucket of this name, before its records.
    Bucket(&'a [u8]),
    /// An element of a top-level bucket.
    Record {
        /// The name of that bucket.
        bucket: &'a [u8],
        /// The key, or the name of a nested bucket.
        key: &'a [u8],
        /// The value; empty for a nested bucket.
        value: &'a [u8],
    },
}

#[derive(Debug)]
struct Checker<'a> {
    pages: &'a Pages,
    walk: Walk<'a>,
    /// The leaf level of each enclosing bucket, once one of its leaves has been read.
    leaf_levels: Vec<Option<usize>>,
    problems: Vec<Corruption>,
}

/// Looks for corruption in a database, as `bbolt check` does: wrong checksums, pages that are
/// reached twice, out of range or of the wrong kind, keys that are out of order or outside the
/// range given by the branch above, and, if the file has a freelist, pages that are both free and
/// reached, or neither. Unlike bbolt, it also finds leaves at different depths, and values among
/// the top-level buckets.
///
/// Returns the problems found: an empty list for an intact database. Never fails, whatever the
/// bytes are.
#[must_use]
pub fn check(tx: &ReadTx) -> Vec<Corruption> {
    check_scope(tx, Scope::File, |_| ())
}

/// Like [`check`], for a part of the database. It calls `observe` with all that it comes to.
#[must_use]
pub fn check_scope<'a>(
    tx: &'a ReadTx,
    scope: Scope,
    mut observe: impl FnMut(Checked<'a>),
) -> Vec<Corruption> {
    let pages = tx.pages();
    let meta = &pages.meta;
    let page = match scope {
        Scope::Subtree(id) => Pointer::unchecked(id),
        Scope::File | Scope::Buckets => meta.root.root,
    };
    let walk = Walk::new(pages, page);
    let mut checker = Checker { pages, walk, leaf_levels: Vec::new(), problems: Vec::new() };
    let checks_freelist = meta.freelist != FREELIST_NONE && scope != Scope::Buckets;
    let free_set = if checks_freelist { Some(checker.free_pages()) } else { None };
    while let Some(visit) = checker.walk.next() {
        if checker.problems.len() >= PROBLEMS_MAX {
            break;
        }
        observe(Checked::Page);
        let result = checker.check_page(&visit, scope).map(|page| {
            if let [bucket] = *checker.walk.bucket() {
                observe_records(&visit, bucket, page, &mut observe);
            }
        });
        checker.record_error(result);
    }
    if let Some(free_set) = free_set {
        checker.check_freelist(&free_set, scope);
    }
    checker.problems
}

/// Passes on what a page of the top-level bucket `bucket` has.
fn observe_records<'a>(
    visit: &Visit<'a>,
    bucket: &'a [u8],
    page: Page<'a>,
    observe: &mut impl FnMut(Checked<'a>),
) {
    if visit.name().is_some() {
        observe(Checked::Bucket(bucket));
    }
    if !page.is_leaf() {
        return;
    }
    for element in (0..page.count()).filter_map(|index| page.leaf_element(index)) {
        let value = if element.bucket { &[] } else { element.value };
        observe(Checked::Record { bucket, key: element.key, value });
    }
}

impl<'a> Checker<'a> {
    fn record_error(&mut self, result: Result<(), Error>) {
        self.problems.extend(result.err().map(|error| error.into_corruption(&self.pages.path, 0)));
    }

    fn report(&mut self, page: u64, reason: impl Into<String>) {
        if self.problems.len() < PROBLEMS_MAX {
            let path = self.pages.path.to_path_buf();
            self.problems.push(Corruption { path, page, what: reason.into() });
        }
    }

    fn check_page(&mut self, visit: &Visit<'a>, scope: Scope) -> Result<Page<'a>, Error> {
        self.leaf_levels.truncate(visit.nesting + usize::from(visit.level > 0));
        self.leaf_levels.resize(visit.nesting + 1, None);
        let page = self.walk.read(visit)?;
        visit.bounds.check(self.pages, page, |reason| {
            self.report(page.id, reason);
            Ok(())
        })?;
        self.walk.descend(visit, page)?;
        if !page.is_leaf() || page.count() == 0 {
            return Ok(page);
        }
        if *self.leaf_levels[visit.nesting].get_or_insert(visit.level) != visit.level {
            self.report(page.id, "leaf lies at another depth than the first leaf of its bucket");
        }
        let is_value = |index| page.leaf_element(index).is_some_and(|element| !element.bucket);
        let is_top_level = visit.nesting == 0 && !matches!(scope, Scope::Subtree(_));
        if is_top_level && (0..page.count()).any(is_value) {
            self.report(page.id, "a value among the top-level buckets");
        }
        Ok(page)
    }

    /// Reads the file's freelist, and marks the pages of the list itself as reached.
    fn free_pages(&mut self) -> PageSet {
        let mut free_set = PageSet::new(self.pages.meta.high_water);
        let result = self.read_free_pages(&mut free_set);
        self.record_error(result);
        free_set
    }

    fn read_free_pages(&mut self, free_set: &mut PageSet) -> Result<(), Error> {
        let pages = self.pages;
        let id = pages.meta.freelist;
        let (header, bytes) = pages.raw(Pointer::unchecked(id))?;
        let free_ids = freelist_ids(bytes).map_err(|reason| pages.corrupted(id, reason))?;
        for id in id..=id + u64::from(header.overflow) {
            self.walk.reachable_pages.insert(id);
        }
        for page in free_ids {
            if !(2..pages.meta.high_water).contains(&page) {
                self.report(id, format!("free page {page} is out of range"));
            } else if !free_set.insert(page) {
                self.report(page, "page is in the list of free pages twice");
            }
        }
        Ok(())
    }

    fn check_freelist(&mut self, free_set: &PageSet, scope: Scope) {
        for id in 2..self.pages.meta.high_water {
            match (self.walk.reachable_pages.contains(id), free_set.contains(id)) {
                (true, true) => self.report(id, "page is free and reached"),
                (false, false) if scope == Scope::File => {
                    self.report(id, "page is neither free nor reached")
                }
                _ => {}
            }
        }
    }
}
