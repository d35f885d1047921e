//! The file that takes the bytes which count against `written=` over a restart. Only members with such a quota have it.
//!
//! The file is not synced, and no error stops the member: without the record, a tenant only gets one period's bytes anew.

use std::fs;
use std::io::{ErrorKind, Write as _};
use std::path::PathBuf;
use std::time::Duration;

use platform::CreateMode as _;
use tracing::{debug, warn};

use crate::Config;

/// The shortest time between two records.
pub(crate) const SAVE_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct WrittenFile(PathBuf);

impl WrittenFile {
    pub(crate) fn new(config: &Config) -> Self {
        Self(config.data_dir().join("member/prefix-quotas"))
    }

    /// Gives the last record, if there is one, to `resume`, which returns false for a damaged one.
    pub(crate) fn load(&self, resume: impl FnOnce(&[u8]) -> bool) {
        let error = match fs::read(&self.0).map(|record| resume(&record)) {
            Ok(true) => return,
            Ok(false) => "the file is damaged".to_owned(),
            Err(error) if error.kind() == ErrorKind::NotFound => return,
            Err(error) => error.to_string(),
        };
        warn!(
            path = %self.0.display(),
            %error,
            "failed to read the written bytes of the quotas by prefix, so written= begins at zero on this member"
        );
    }

    pub(crate) fn replace(&self, record: &[u8]) {
        let new = self.0.with_extension("new");
        let file =
            fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&new);
        let written = file.and_then(|mut file| file.write_all(record));
        if let Err(error) = written.and_then(|()| fs::rename(&new, &self.0)) {
            debug!(%error, "failed to save the written bytes of the quotas by prefix");
            let _ = fs::remove_file(&new);
        }
    }
}
