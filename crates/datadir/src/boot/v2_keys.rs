//! Finds keys of the v2 API in a data directory that is taken over from etcd 3.5 or older.

use apply::legacy::V2Keys;
use backend::Backend;
use cluster::LoggedMembers;
use platform::Disk;

use super::error::Error;
use super::prepare::Prepared;
use super::state::snapshot_file;
use crate::pairing::is_written_by_etcd;
use crate::survey::{Continuation, Refusal};

impl<D: Disk> Prepared<D> {
    /// The keys of the v2 API that the member's next snapshot would drop. There are none once this
    /// server has run on the directory, since it never had the keys that other members put into its
    /// WAL.
    ///
    /// # Errors
    /// If the database or the snapshot cannot be read.
    pub fn v2_keys(&self) -> Result<Vec<String>, Error> {
        self.read_v2_keys().map_err(Error::Refused)
    }

    fn read_v2_keys(&self) -> Result<Vec<String>, Refusal> {
        let Some(Continuation { wal, database: Some(file), .. }) = &self.accepted.continuation
        else {
            return Ok(Vec::new());
        };
        if !is_written_by_etcd(file) {
            return Ok(Vec::new());
        }
        let backend = Backend::of_file(file.clone(), backend::Options::default())?;
        if !LoggedMembers::count_in(&backend.reader())? {
            return Ok(Vec::new());
        }
        let snapshot = snapshot_file(&self.locked.dir, &wal.snapshot)?;
        let mut keys = V2Keys::new(snapshot.iter().flat_map(|file| cluster::v2_keys(&file.data)));
        wal.replay().entries.iter().for_each(|entry| keys.apply(&entry.data));
        Ok(keys.into_names())
    }
}
