//! Converts flags into the options of [`replica::boot`].

use platform::OsDisk;
use replica::boot::Start;
use replica::data_dir::DataDir;

use super::Config;

impl Config {
    pub(crate) fn files(&self) -> DataDir<OsDisk> {
        DataDir::new(OsDisk, &self.data_dir(), self.wal_dir.as_deref())
    }

    /// How the member starts if only the flags decide.
    pub(crate) fn default_start_mode(&self) -> Start {
        if self.force_new_cluster { Start::Forced } else { Start::Ordinary }
    }
}
