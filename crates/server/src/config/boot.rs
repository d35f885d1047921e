//! Converts flags into the options of [`replica::boot`].

use platform::OsDisk;
use replica::boot::{Files, Start};

use super::Config;

impl Config {
    pub(crate) fn files(&self) -> Files<OsDisk> {
        Files { disk: OsDisk, member_dir: self.data_dir().join("member"), wal_dir: self.wal_dir() }
    }

    /// How the member starts if only the flags decide.
    pub(crate) fn default_start_mode(&self) -> Start {
        if self.force_new_cluster { Start::Forced } else { Start::Ordinary }
    }
}
