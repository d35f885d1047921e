//! Rejects databases and clusters of releases that this one does not support.

use std::path::Path;

use backend::Reader;
use cluster::{Cluster, Version};
use tracing::{error, info};

use crate::{ETCD_VERSION, LaunchError, VERSION};

/// Rejects a database whose format this release does not know, as etcd does.
pub(crate) fn check_database(reader: &Reader, db: &Path) -> Result<(), LaunchError> {
    let to_launch_error = |err: cluster::RestoreError| LaunchError::database(db, &err);
    if let Some(storage_version) = cluster::load_storage_version(reader).map_err(to_launch_error)? {
        check_storage_version(storage_version.cluster()).inspect_err(|err| {
            error!(error = %err, path = %db.display(), "Failed to validate schema");
        })?;
    }
    Ok(())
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
    cluster.verify_server_version(VERSION).map_err(|text| {
        error!(
            level = "panic",
            "current-server-version" = VERSION.cluster().to_string(),
            "determined-cluster-version" = cluster.version().map(Version::major_minor),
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
