//! Converts flags into the options of [`replica::boot`].

use platform::OsDisk;
use replica::data_dir::DataDir;

use super::Config;

impl Config {
    pub(crate) fn files(&self) -> DataDir<OsDisk> {
        DataDir::new(OsDisk, &self.data_dir(), self.wal_dir.as_deref())
    }
}
