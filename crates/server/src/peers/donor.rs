//! Gives rows and the database to damaged members.

use std::io;

use bytes::Bytes;
use transport::{Donor, SnapshotDb};

/// The data of a member at one moment.
pub(crate) struct Data {
    pub(crate) cluster_id: u64,
    pub(crate) rows: backend::Reader,
}

impl Donor for Data {
    fn cluster_id(&self) -> u64 {
        self.cluster_id
    }

    fn rows(&self, question: &[u8]) -> Bytes {
        self.rows.rows_for(question)
    }

    fn database(&self) -> Option<(Box<dyn SnapshotDb>, i64)> {
        let file = self.rows.snapshot();
        let revision = replica::heal::revision_to_compare(&file)?;
        Some((Box::new(Database(file.image())), revision))
    }
}

struct Database(bolt::Image);

impl SnapshotDb for Database {
    fn size(&self) -> u64 {
        self.0.size()
    }

    fn read_at(&mut self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.read_at(offset, into).map_err(io::Error::other)
    }
}
