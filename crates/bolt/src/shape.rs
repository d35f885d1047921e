//! Finds pages that bbolt can read, but on which it panics or loses elements when it changes them.
//!
//! Such a page is *misshapen*, and not corrupted: its elements are all there. Old files of quorate
//! can have branches with a single child, and a surgery can leave the other flaws. The first
//! commit after [`Db::open`](crate::Db::open) rewrites them all.

use crate::layout::{FREELIST_NONE, Page, PageHeader, Pointer};
use crate::page_set::PageSet;
use crate::pages::Pages;
use crate::walk::{Origin, Visit, Walk};
use crate::{Error, Leaves, ReadTx};

/// A page that bbolt cannot modify safely.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("page {page}: {defect}")]
pub struct MalformedPage {
    page: u64,
    defect: Defect,
    /// The page's bucket path, and a key that leads to the page.
    pub(crate) bucket: Vec<Vec<u8>>,
    pub(crate) key: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum Defect {
    /// bbolt merges a small page with a neighbour, and asserts that there is one.
    #[error("the branch has a single child")]
    SingleChild,
    /// bbolt finds the element of a page in its parent by the page's first key. Without a match, it
    /// leaves that element in place when it frees the page.
    #[error("the leaf is empty, but is not the root of its bucket")]
    EmptyLeaf,
    #[error("its first key is above the key of the branch that leads to it")]
    FirstKey,
    /// bbolt frees the page of that ID when the bucket outgrows its element.
    #[error("an inline bucket on it has the id of a page")]
    InlineId,
}

/// The misshapen pages of a database. Fails at the first corrupted page.
pub fn malformed_pages(tx: &ReadTx) -> Result<Vec<MalformedPage>, Error> {
    let (_, malformed) = scan_tree(tx.pages(), None)?;
    Ok(malformed)
}

/// Finds the pages that are in use, and the misshapen ones among them. The leaves in
/// `verified_leaves` are not read.
pub(crate) fn scan_tree(
    pages: &Pages,
    verified_leaves: Option<&Leaves>,
) -> Result<(PageSet, Vec<MalformedPage>), Error> {
    let mut walk = Walk::new(pages, pages.meta.root.root);
    walk.verified_leaves = verified_leaves;
    if pages.meta.freelist != FREELIST_NONE {
        // Until the first commit is durable, the old meta page refers to this list.
        let (header, _) = pages.raw(Pointer::unchecked(pages.meta.freelist))?;
        walk.mark_reached(header.id, u64::from(header.overflow) + 1)?;
    }
    let mut malformed = Vec::new();
    while let Some(visit) = walk.next() {
        let page = walk.enter(&visit)?;
        if let Some(defect) = defect(&visit, page) {
            let key = visit.bounds.from.to_vec();
            malformed.push(MalformedPage { page: page.id, defect, bucket: walk.path(), key });
        }
    }
    Ok((walk.reachable_pages, malformed))
}

fn defect(visit: &Visit<'_>, page: Page<'_>) -> Option<Defect> {
    match visit.origin {
        _ if !page.is_leaf() && page.count() == 1 => Some(Defect::SingleChild),
        Origin::Branch { .. } if page.count() == 0 => Some(Defect::EmptyLeaf),
        Origin::Branch { .. } if page.key(0)? > visit.bounds.from => Some(Defect::FirstKey),
        Origin::Inline { .. } if PageHeader::decode(page.bytes())?.id != 0 => {
            Some(Defect::InlineId)
        }
        _ => None,
    }
}
