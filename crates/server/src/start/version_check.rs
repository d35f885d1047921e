//! Rejects databases and clusters of releases that this one does not support.

use std::path::Path;

use backend::Reader;
use cluster::{Cluster, Version};
use platform::Disk;
use replica::data_dir::DataDir;
use replica::invariants::{Directory, NewerVersion};
use tracing::{error, info};

use crate::{ETCD_VERSION, LaunchError, VERSION};

/// Rejects the files of a newer release, before anything can take them for corrupted. A database
/// that another process has locked is left to [`check_database`] and [`check_cluster`].
pub(crate) fn check_files<D: Disk>(files: &DataDir<D>) -> Result<(), LaunchError> {
    let db = files.database_path();
    let file = match bolt::open_read_only(&files.disk, &db) {
        Err(bolt::Error::Locked(_)) => return Ok(()),
        file => file.ok(),
    };
    let snap_dir = files.snap_dir();
    let directory = Directory { disk: &files.disk, snap_dir: &snap_dir, wal_dir: &files.wal_dir };
    match NewerVersion::of_directory(&directory, file.as_ref()) {
        Some(NewerVersion::Storage(version)) => check_schema(version, &db),
        Some(NewerVersion::Cluster(version)) => check_cluster_version(version),
        None => Ok(()),
    }
}

/// Rejects a database whose format this release does not know, as etcd does.
pub(crate) fn check_database(reader: &Reader, db: &Path) -> Result<(), LaunchError> {
    let to_launch_error = |err: cluster::RestoreError| LaunchError::database(db, &err);
    let storage = cluster::load_storage_version(reader).map_err(to_launch_error)?;
    storage.map_or(Ok(()), |storage| check_schema(storage, db))
}

fn check_schema(storage: Version, db: &Path) -> Result<(), LaunchError> {
    check_storage_version(storage.cluster()).inspect_err(|err| {
        error!(error = %err, path = %db.display(), "Failed to validate schema");
    })
}

fn check_storage_version(storage: Version) -> Result<(), LaunchError> {
    storage.migration_steps(VERSION).map(drop).map_err(LaunchError::Unsupported)
}

/// Rejects a cluster whose version is higher than the server's. A downgrade lowers the cluster's
/// version first.
pub(crate) fn check_cluster(cluster: &Cluster) -> Result<(), LaunchError> {
    let downgrade = cluster.downgrade();
    if downgrade.enabled {
        info!(
            "target-cluster-version" = downgrade.target_version.as_str(),
            "current-server-version" = ETCD_VERSION,
            "cluster is downgrading to target version"
        );
    }
    cluster.version().map_or(Ok(()), check_cluster_version)
}

fn check_cluster_version(version: Version) -> Result<(), LaunchError> {
    version.verify_server(VERSION).map_err(|text| {
        error!(
            level = "panic",
            "current-server-version" = VERSION.cluster().to_string(),
            "determined-cluster-version" = version.major_minor(),
            "{text}"
        );
        LaunchError::InvalidDowngrade(text.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn storage_versions_are_those_of_etcd() {
        let check = |major, minor| {
            let checked = check_storage_version(Version::new(major, minor, 0));
            checked.map_err(|err| err.to_string())
        };
        for minor in 5..=7 {
            assert_eq!(check(3, minor), Ok(()), "3.{minor}");
        }
        for (minor, named) in [(8, "3.8.0"), (12, "3.12.0"), (4, "3.5.0"), (0, "3.1.0")] {
            let expected = format!("version \"{named}\" is not supported");
            assert_eq!(check(3, minor), Err(expected), "3.{minor}");
        }
        let expected = "changing major storage version is not supported";
        assert_eq!(check(4, 0), Err(expected.to_owned()));
    }
}
