//! Recognizes databases of a newer release. They can be backed up and exported, but only the tools
//! of that release can restore them.

use cluster::Version;
use tracing::warn;

/// Whether a storage version, such as `3.8.0`, is newer than any that this release restores.
#[must_use]
pub fn is_newer(storage_version: &str) -> bool {
    Version::parse(storage_version).is_some_and(Version::is_newer_release)
}

pub(crate) fn warn_newer(storage_version: &str) {
    warn!(
        storage_version,
        "this etcdutl cannot restore the snapshots of the cluster, which runs a newer release. The backup goes on; \
         `etcdutl backup export STORE FILE` writes a snapshot that the etcdutl of that release restores"
    );
}
