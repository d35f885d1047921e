//! Small files in the `member` directory that persist the progress of periodic tasks across
//! restarts. etcd ignores them.
//!
//! They are not fsynced, and errors are not fatal: without its record, a task only restarts its
//! period.

use std::io::{ErrorKind, Write as _};
use std::path::PathBuf;
use std::time::Duration;

use datadir::StateFile;
use platform::CreateMode as _;
use platform::fs;
use tracing::{debug, warn};

use crate::Config;

/// The minimum interval between writes to one file.
pub(crate) const SAVE_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct ProgressFile {
    path: PathBuf,
    /// A description of the contents, for log messages.
    content: &'static str,
    /// What happens without it.
    consequence: &'static str,
}

impl ProgressFile {
    /// The bytes that count against `written=`. Only members with such a quota have this file.
    pub(crate) fn quota_usage(config: &Config) -> Self {
        Self {
            path: config.files().state_path(StateFile::QuotaUsage),
            content: "the written bytes of the quotas by prefix",
            consequence: "written= begins at zero on this member",
        }
    }

    /// Only members with `--auto-free-retention` have this file.
    pub(crate) fn revision_ages(config: &Config) -> Self {
        Self {
            path: config.files().state_path(StateFile::RevisionAges),
            content: "the ages of revisions",
            consequence: "--auto-free-retention counts from this start",
        }
    }

    /// This file exists only during a long pass of the scrub.
    pub(crate) fn scrub(config: &Config) -> Self {
        Self {
            path: config.files().state_path(StateFile::Scrub),
            content: "the position of the scrub",
            consequence: "its pass begins again",
        }
    }

    /// Gives the last record, if there is one, to `resume`, which returns false for a corrupted
    /// one.
    pub(crate) fn load(&self, resume: impl FnOnce(&[u8]) -> bool) {
        let error = match fs::read(&self.path).map(|record| resume(&record)) {
            Ok(true) => return,
            Ok(false) => "the file is damaged".to_owned(),
            Err(error) if error.kind() == ErrorKind::NotFound => return,
            Err(error) => error.to_string(),
        };
        warn!(path = %self.path.display(), %error, "failed to read {}, so {}", self.content, self.consequence);
    }

    pub(crate) fn remove(&self) {
        let _ = fs::remove_file(&self.path);
    }

    pub(crate) fn replace(&self, record: &[u8]) {
        let temp_path = self.path.with_extension("new");
        let file = fs::OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&temp_path);
        let write_result = file.and_then(|mut file| file.write_all(record));
        if let Err(error) = write_result.and_then(|()| fs::rename(&temp_path, &self.path)) {
            debug!(%error, "failed to save {}", self.content);
            let _ = fs::remove_file(&temp_path);
        }
    }
}
