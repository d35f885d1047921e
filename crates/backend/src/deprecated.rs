//! The former names of methods that released programs can reach.

use platform::Disk;

use crate::{Backend, Committer, Error, Reader};

impl<D: Disk> Committer<D> {
    /// The former name of [`Self::add_checksums`].
    ///
    /// # Errors
    /// As there.
    #[deprecated(note = "renamed to `add_checksums`")]
    pub fn seal(&mut self, backend: &mut Backend, progress: impl FnMut(u64)) -> Result<(), Error> {
        self.add_checksums(backend, progress)
    }
}

impl Reader {
    /// The former name of [`Self::has_met_corruption`].
    #[deprecated(note = "renamed to `has_met_corruption`")]
    #[must_use]
    pub fn has_met_damage(&self) -> bool {
        self.has_met_corruption()
    }
}
