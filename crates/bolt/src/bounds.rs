//! The range of keys that the branches above a page allow it to hold.

use crate::Error;
use crate::layout::{Page, Pointer};
use crate::pages::Pages;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds<'a> {
    /// Inclusive.
    pub(crate) from: &'a [u8],
    /// Exclusive; `None` at the end of a bucket.
    pub(crate) to: Option<&'a [u8]>,
}

impl<'a> Bounds<'a> {
    /// The bounds of a bucket's root.
    pub(crate) const ALL: Self = Self { from: b"", to: None };

    /// The `index`-th child of a branch that has these bounds, and the child's bounds.
    pub(crate) fn child(
        self,
        pages: &Pages,
        branch: Page<'a>,
        index: usize,
    ) -> Result<(Pointer, Self), Error> {
        let (from, child) = pages.child(branch, index)?;
        let to = if index + 1 < branch.count() { branch.key(index + 1) } else { self.to };
        Ok((child, Self { from, to }))
    }

    /// Calls `report` for each key of a page that is out of order or out of bounds.
    pub(crate) fn check(
        self,
        pages: &Pages,
        page: Page<'_>,
        mut report: impl FnMut(String) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut previous: Option<&[u8]> = None;
        for index in 0..page.count() {
            let key = page.key(index).ok_or_else(|| pages.invalid_element(page.id, index))?;
            if page.is_leaf() && key.is_empty() {
                report(format!("key {index} is empty"))?;
            }
            if previous.is_some_and(|previous| previous >= key) {
                report(format!("key {index} is not above the one before it"))?;
            }
            if index == 0 && key < self.from {
                report("first key is below the key of the branch above".to_owned())?;
            }
            if index + 1 == page.count() && self.to.is_some_and(|to| key >= to) {
                report("last key reaches the next key of the branch above".to_owned())?;
            }
            previous = Some(key);
        }
        Ok(())
    }

    /// Fails at the first key that is out of order or out of bounds.
    pub(crate) fn validate(self, pages: &Pages, page: Page<'_>) -> Result<(), Error> {
        self.check(pages, page, |reason| Err(pages.corrupted(page.id, reason)))
    }
}
