//! Why a startup has failed, and how that is reported in etcd's words.

use std::path::Path;

use cluster::Version;
use datadir::boot::{self, ForceError};
use datadir::survey::{Cause, Mismatch, NewerVersion, Refusal};
use replica::BootError;
use tracing::error;

use crate::{Config, LaunchError, VERSION};

/// Why a startup has failed. A refusal stays typed, so that the caller can act on it.
#[derive(Debug)]
pub(crate) enum StartFailure {
    /// No member starts on the data directory.
    Refused(Refusal),
    Other(Box<LaunchError>),
}

impl StartFailure {
    /// Converts the failure, and logs the line that etcd has for it.
    pub(crate) fn report(self, config: &Config) -> LaunchError {
        let refusal = match self {
            Self::Refused(refusal) => refusal,
            Self::Other(error) => return *error,
        };
        let dir = config.files();
        let db = dir.database_path();
        let advise = |advice| LaunchError::Log(format!("{}: {refusal}. {advice}", db.display()));
        match refusal {
            Refusal::InUse(cause) | Refusal::Disk(cause) | Refusal::Corrupted(cause) => match cause
            {
                Cause::Wal(error) => LaunchError::Wal(*error),
                Cause::Database(error) => backend::Error::Bolt(error).into(),
                Cause::Backend(error) => error.into(),
                Cause::Record(error) => LaunchError::database(&db, &error),
            },
            Refusal::Newer(NewerVersion::Storage(version)) | Refusal::Older(version) => {
                unsupported_schema(version, &db)
            }
            Refusal::Newer(NewerVersion::Cluster(version)) => invalid_downgrade(version),
            Refusal::Foreign(Mismatch::Restored) => advise(
                "Move that WAL and the restored data directory away, and restore again with this member's --wal-dir",
            ),
            Refusal::Foreign(_) | Refusal::CommitBeyondWal { .. } | Refusal::NoMemberId => {
                advise("Check --data-dir and --wal-dir, or put this member's own files back")
            }
            Refusal::NeedsEtcd { .. } => advise(
                "Start etcd 3.5 on it, wait until `etcdctl endpoint health` succeeds for this member, stop it, and start this server again",
            ),
            Refusal::LostWal { .. } => LaunchError::Log(format!(
                "{refusal}. Check --wal-dir, and that its volume is mounted"
            )),
            Refusal::Behind { .. } => {
                let missing = wal::Error::NoDbSnapshot;
                let text = format!("failed to find database snapshot file ({missing}): {refusal}");
                LaunchError::database(&db, &text)
            }
            Refusal::Ahead { applied, last } => {
                let source = BootError::LogBehindBackend { applied, last };
                LaunchError::Boot { wal_dir: dir.wal_dir, db, source }
            }
        }
    }
}

fn unsupported_schema(version: Version, db: &Path) -> LaunchError {
    let error = version.migration_steps(VERSION).expect_err("the version is refused");
    error!(error, path = %db.display(), "Failed to validate schema");
    LaunchError::Unsupported(error)
}

fn invalid_downgrade(version: Version) -> LaunchError {
    let text = version.verify_server(VERSION).expect_err("the version is refused");
    error!(
        level = "panic",
        "current-server-version" = VERSION.cluster().to_string(),
        "determined-cluster-version" = version.major_minor(),
        "{text}"
    );
    LaunchError::InvalidDowngrade(text.to_owned())
}

impl From<LaunchError> for StartFailure {
    fn from(error: LaunchError) -> Self {
        Self::Other(Box::new(error))
    }
}

impl From<Refusal> for StartFailure {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<backend::Error> for StartFailure {
    fn from(error: backend::Error) -> Self {
        Self::Refused(error.into())
    }
}

impl From<boot::Error> for StartFailure {
    fn from(err: boot::Error) -> Self {
        use boot::Error as E;
        if let E::Force(ForceError::CommitBeyondLog { commit, last }) = err {
            error!(
                "adjusted-commit-index" = commit,
                "last-wal-entry-index" = last,
                "adjusted commit index is ahead of the last WAL entry"
            );
        }
        Self::from(match err {
            E::Refused(refusal) => return Self::Refused(refusal),
            E::Folder { operation, path, source } => {
                LaunchError::data_dir(operation, &path, source)
            }
            E::OtherLog { ref wal_dir, .. } => LaunchError::Log(format!(
                "{err}. Start with the flags of that first start. Or, since this WAL has no data yet, move it away with `mv {0} {0}.old`, and start again",
                shell::path(wal_dir.components().as_path())
            )),
            E::Force(_) => LaunchError::Log(format!(
                "{err}. Start without --force-new-cluster, or force another voter"
            )),
            E::OtherId(..) => LaunchError::Join(err.to_string()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unsupported_storage_version_has_the_message_of_etcd() {
        let message = |major, minor| {
            unsupported_schema(Version::new(major, minor, 0), Path::new("db")).to_string()
        };
        for (minor, named) in [(8, "3.8.0"), (12, "3.12.0"), (4, "3.5.0"), (0, "3.1.0")] {
            assert_eq!(message(3, minor), format!("version \"{named}\" is not supported"));
        }
        assert_eq!(message(4, 0), "changing major storage version is not supported");
    }
}
