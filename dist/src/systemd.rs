//! The units and the settings for production in `contrib/systemd`, for the package and the archive.

use std::path::Path;

use crate::{Result, files};

const UNITS: [&str; 4] = [
    "etcd.service",
    "etcd-backup.service",
    "etcd-backup-verify.service",
    "etcd-backup-verify.timer",
];
const SETTINGS: &str = "production.env";

/// Writes the files. The units start the programs in `programs_dir`.
pub(crate) fn add(units_dir: &Path, settings_dir: &Path, programs_dir: &str) -> Result {
    let source = harness::root().join("contrib/systemd");
    for name in UNITS {
        let unit = files::read(&source.join(name))?;
        let unit = unit.replace("ExecStart=/usr/bin", &format!("ExecStart={programs_dir}"));
        files::write(&units_dir.join(name), &unit)?;
    }
    files::copy_content(&source.join(SETTINGS), &settings_dir.join(SETTINGS))
}
