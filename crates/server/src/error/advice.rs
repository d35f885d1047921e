//! The next step after a start that has failed. It is apart from the error's text, which is etcd's.

use std::error::Error;
use std::io::{self, ErrorKind};

use cluster::InitialError;
use rustix::io::Errno;

use super::LaunchError;

pub(super) const ADDRESS_IN_USE: &str = "another process listens at this address, perhaps another member; `ss -lp` shows which. Stop it, or choose another address in --listen-client-urls, --listen-peer-urls or --listen-metrics-urls";
pub(super) const FOREIGN_ADDRESS: &str = "this machine does not have this address. Listen at one that it has, or at 0.0.0.0; the address that others use belongs in --advertise-client-urls and --initial-advertise-peer-urls";
pub(super) const FORBIDDEN_ADDRESS: &str =
    "choose a port from 1024 on, or for a Unix socket a directory that this user may write to";
pub(super) const OTHER_MEMBERS: &str = "add a new member with `etcdctl member add NAME --peer-urls=URL` before its first start. --initial-cluster must then list exactly the members that `etcdctl member list` shows";
pub(super) const CLUSTER_UNREACHABLE: &str = "--initial-cluster-state=existing needs a running member at one of the other peer URLs in --initial-cluster: check these URLs, the firewall and the peers' certificates. The founders of a cluster need --initial-cluster-state=new";
pub(super) const ALREADY_BOOTSTRAPPED: &str = "this member has run before, and its data directory is empty now. Correct --data-dir if the data is elsewhere. If it is lost, replace the member: `etcdctl member remove`, `etcdctl member add`, then start it with --initial-cluster-state=existing";
pub(crate) const DISK_FULL: &str = "the disk, or the quota of its volume, is full. The log alone reserves two files of 64 MB, so a smaller volume cannot hold a member. Enlarge the volume, or delete other files from it, but none of the member's";
pub(super) const TOO_MANY_LEARNERS: &str =
    "start this member with the same --max-learners as the others. Standbys count as learners";

impl LaunchError {
    /// What the operator can do about a common mistake; `None` for other errors.
    #[must_use]
    pub fn advice(&self) -> Option<String> {
        let advice = match self {
            Self::Bind { kind: Some(ErrorKind::AddrInUse), .. } => ADDRESS_IN_USE,
            Self::Bind { kind: Some(ErrorKind::AddrNotAvailable), .. } => FOREIGN_ADDRESS,
            Self::Bind { kind: Some(ErrorKind::PermissionDenied), .. } => FORBIDDEN_ADDRESS,
            Self::OtherMembers(_) => OTHER_MEMBERS,
            Self::ClusterUnreachable(_) => CLUSTER_UNREACHABLE,
            Self::AlreadyBootstrapped(_) => ALREADY_BOOTSTRAPPED,
            Self::TooManyLearners => TOO_MANY_LEARNERS,
            Self::Initial(error) => about_initial_cluster(error)?,
            Self::DataDir { .. } | Self::Disk { .. } | Self::Wal(_) | Self::Backend(_) => {
                if !os_errors(self).any(platform::is_disk_full) {
                    return is_access_denied(self).then(about_owner);
                }
                DISK_FULL
            }
            _ => return None,
        };
        Some(advice.to_owned())
    }
}

pub(super) fn about_initial_cluster(error: &InitialError) -> Option<&'static str> {
    match error {
        InitialError::LocalName(_) => Some(
            "--initial-cluster lists the members as NAME=PEER-URL. Set --name to this member's name there, or add this member to the list",
        ),
        InitialError::NotAdvertised { .. } | InitialError::NotInCluster { .. } => Some(
            "write the same URLs in --initial-advertise-peer-urls as after this member's --name in --initial-cluster",
        ),
        _ => None,
    }
}

/// Whether the permissions of a file are the cause. [`ErrorKind::PermissionDenied`] also stands for `EPERM`, against which
/// another owner does not help.
fn is_access_denied(error: &LaunchError) -> bool {
    os_errors(error).any(|error| Errno::from_io_error(error) == Some(Errno::ACCESS))
}

fn os_errors(error: &LaunchError) -> impl Iterator<Item = &io::Error> {
    let causes = std::iter::successors(error.source(), |&cause| cause.source());
    causes.filter_map(|cause| cause.downcast_ref::<io::Error>())
}

pub(super) fn about_owner() -> String {
    let user = rustix::process::geteuid().as_raw();
    format!(
        "the member runs as user {user}, who may not use this path. Start it as the owner of the data directory, or give the directory and all its files to this user: `chown -R {user} DIRECTORY`"
    )
}
