//! Converts flags into the options of [`datadir::boot`].

use datadir::DataDir;
use platform::OsDisk;

use super::Config;

impl Config {
    pub(crate) fn files(&self) -> DataDir<OsDisk> {
        DataDir::new(OsDisk, &self.data_dir(), self.wal_dir.as_deref())
    }
}
