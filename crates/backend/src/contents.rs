//! A whole backend at one moment, for a client's snapshot or hash.

use std::sync::Arc;

use crate::overlay::Overlay;
use crate::{Bucket, Error};

/// A committed state of the database file, and the records that were buffered on top of it.
#[derive(Clone, Debug)]
pub struct Contents {
    pub(crate) file: Arc<bolt::ReadTx>,
    pub(crate) buffered: Arc<Overlay>,
}

impl From<Arc<bolt::ReadTx>> for Contents {
    fn from(file: Arc<bolt::ReadTx>) -> Self {
        Self { file, buffered: Arc::default() }
    }
}

impl Contents {
    /// A database with all records. It writes nothing to the disk.
    pub fn image(&self) -> Result<bolt::Image, bolt::Error> {
        let mut amendment = bolt::Amendment::new(&self.file);
        for bucket in Bucket::ALL {
            if !self.buffered.bucket(bucket).is_empty() {
                let file_bucket = amendment.create_bucket_if_missing(bucket.name())?;
                self.buffered.write(bucket, file_bucket, |_| true, || ())?;
            }
        }
        amendment.into_image()
    }

    /// The result of etcd's Hash RPC. The file must have all buckets.
    pub fn hash(&self) -> Result<u32, Error> {
        crate::hash::hash_with(&self.file, &self.buffered, crate::skip_local)
    }
}
