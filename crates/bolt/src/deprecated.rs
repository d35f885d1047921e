//! The former names of methods that released programs can reach.

use crate::{CorruptedPage, Error, ReadTx, Readahead};

impl ReadTx {
    /// The former name of [`Self::has_checksums`].
    #[deprecated(note = "renamed to `has_checksums`")]
    #[must_use]
    pub fn is_sealed(&self) -> bool {
        self.has_checksums()
    }

    /// The former name of [`Self::has_met_corruption`].
    #[deprecated(note = "renamed to `has_met_corruption`")]
    #[must_use]
    pub fn has_met_damage(&self) -> bool {
        self.has_met_corruption()
    }

    /// The former name of [`Self::forget_corruption`].
    #[deprecated(note = "renamed to `forget_corruption`")]
    pub fn forget_damage(&self) {
        self.forget_corruption();
    }

    /// The former name of [`Self::corrupted_pages`].
    #[deprecated(note = "renamed to `corrupted_pages`")]
    #[must_use]
    pub fn holes(&self) -> Vec<CorruptedPage> {
        self.corrupted_pages()
    }

    /// The former name of [`Self::repair_from_cache`].
    ///
    /// # Errors
    /// As there.
    #[deprecated(note = "renamed to `repair_from_cache`")]
    pub fn mend_from_cache(&self, page: &CorruptedPage) -> Result<bool, Error> {
        self.repair_from_cache(page)
    }

    /// The former name of [`Self::repair`].
    ///
    /// # Errors
    /// As there.
    #[deprecated(note = "renamed to `repair`")]
    pub fn mend(&self, page: &CorruptedPage, elements: &[(&[u8], &[u8])]) -> Result<bool, Error> {
        self.repair(page, elements)
    }

    /// The former name of [`Self::sync_repairs`].
    ///
    /// # Errors
    /// As there.
    #[deprecated(note = "renamed to `sync_repairs`")]
    pub fn sync_mended(&self) -> Result<(), Error> {
        self.sync_repairs()
    }
}

impl Readahead<'_> {
    /// The former name of [`Self::next_element`].
    #[deprecated(note = "renamed to `next_element`")]
    pub fn next_row(&mut self) {
        self.next_element();
    }
}
