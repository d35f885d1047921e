//! Advice for the operator after a failed startup. It is separate from the error message, which is
//! etcd's. [`crate::Config::advice_for`] builds its commands with the member's own values.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::path::Path;

use cluster::InitialError;
use replica::BootError;
use rustix::io::Errno;
use shell::MemberWords;

use super::LaunchError;

const ADDRESS_IN_USE: &str = "another process listens at this address, perhaps another member; `ss -lp` shows which. Stop it, or choose another address in --listen-client-urls, --listen-peer-urls or --listen-metrics-urls";
const ADDRESS_NOT_AVAILABLE: &str = "this machine does not have this address. Listen at one that `ip address` shows, or at 0.0.0.0; the address that others use belongs in --advertise-client-urls and --initial-advertise-peer-urls";
const BIND_PERMISSION_DENIED: &str = "choose a port from 1024 on, or for a Unix socket a directory that this user may write to; `ls -ld DIRECTORY` shows who may";
const TOO_MANY_LEARNERS: &str = "start this member with the same --max-learners as the others. Standbys count as learners; `etcdctl member list` shows them all";
const CORRECT_SETTING: &str = "correct the setting that the error names. `etcd --help` describes it, and `etcd check-config FLAGS` checks the result without starting";
const NEWER_RELEASE: &str = "keep the data, which is not corrupted, and start the release that last ran on this directory. To go back from a newer one, run `etcdctl downgrade enable VERSION` on it, and wait until `etcdctl endpoint status -w table` shows that storage version";

fn membership_mismatch(MemberWords { peer_urls, name, id, .. }: &MemberWords) -> String {
    format!(
        "add a new member with `etcdctl member add --learner --peer-urls={peer_urls} -- {name}` before its first start, and run `etcdctl member promote {id}` after it unless it is a standby. --initial-cluster must list exactly the members that `etcdctl member list` shows, each under a name of its own"
    )
}

fn cluster_unreachable(MemberWords { other_peer, .. }: &MemberWords) -> String {
    format!(
        "--initial-cluster-state=existing needs a running member at one of the other peer URLs in --initial-cluster: check these URLs with `curl {other_peer}/members`, the firewall and the peers' certificates. The founders of a cluster need --initial-cluster-state=new"
    )
}

fn already_bootstrapped(MemberWords { id, peer_urls, name, .. }: &MemberWords) -> String {
    format!(
        "the member {name} has run before, and its data is gone. Correct --data-dir and --wal-dir, or mount their volumes, if the data is elsewhere. If it is lost, replace the member: `etcdctl member remove {id}`, `etcdctl member add --learner --peer-urls={peer_urls} -- {name}`, start it with an empty data directory and the flags that are printed, then `etcdctl member promote {id}` unless it is a standby"
    )
}

pub(crate) fn disk_full(MemberWords { path, .. }: &MemberWords) -> String {
    format!(
        "the disk, or the quota of its volume, is full, as `df -h {path}` shows. The log alone reserves two files of 64 MB, so a smaller volume cannot hold a member. Enlarge the volume, or delete other files from it, but none of the member's"
    )
}

fn failing_disk(MemberWords { path, .. }: &MemberWords) -> String {
    format!(
        "check --data-dir and --wal-dir with `ls -ld {path}`, that the volume is mounted and writable with `findmnt -T {path}`, and the disk with `dmesg`. Then start again"
    )
}

fn file_locked(MemberWords { path, .. }: &MemberWords) -> String {
    format!(
        "another process uses this file; `fuser {path}` shows which. Stop it, or give this member its own --data-dir and --wal-dir"
    )
}

fn verify_data_dir(MemberWords { dir_args, .. }: &MemberWords) -> String {
    format!(
        "run `etcdutl verify {dir_args}`. It changes nothing, and prints the commands that repair the directory"
    )
}

fn stale_database(MemberWords { dir_args, .. }: &MemberWords) -> String {
    format!(
        "put the current member/snap/db back, or rebuild it from a backup store with `etcdutl backup repair STORE --data-dir {dir_args}`"
    )
}

fn replace_member(MemberWords { id, peer_urls, name, .. }: &MemberWords) -> String {
    format!(
        "If the other members have a quorum, replace this one: `etcdctl member remove {id}`, `etcdctl member add --learner --peer-urls={peer_urls} -- {name}`, start it with an empty data directory and the flags that are printed, then `etcdctl member promote {id}` unless it is a standby"
    )
}

fn restore_snapshot(
    MemberWords { data_dir, name, initial_cluster, peer_urls, .. }: &MemberWords,
) -> String {
    format!(
        "Otherwise make a new cluster of one member with `etcdutl snapshot restore FILE --data-dir {data_dir}.restored --name {name} --initial-cluster {initial_cluster} --initial-advertise-peer-urls {peer_urls} --initial-cluster-token restored-$(date +%s)`, start it on that directory and without --wal-dir, and add the others. FILE is a snapshot, or with --skip-hash-check a member/snap/db that has the data. Later writes are lost"
    )
}

impl LaunchError {
    /// What the operator does next, with a command.
    pub(crate) fn advice(&self, words: &MemberWords) -> String {
        launch_advice(self, words)
    }

    /// The file or directory that `PATH` stands for in the advice, if the error has one.
    pub(crate) fn path(&self) -> Option<&Path> {
        match self {
            Self::DataDir { path, .. }
            | Self::Disk { path, .. }
            | Self::AccessLog { path, .. }
            | Self::Wal(wal::Error::Io { path, .. } | wal::Error::Locked(path))
            | Self::Backend(backend::Error::Bolt(bolt::Error::Locked(path))) => Some(path),
            _ => None,
        }
    }
}

/// The matches in this file list every case, so that a new error does not compile without its
/// advice.
fn launch_advice(error: &LaunchError, words: &MemberWords) -> String {
    use LaunchError as E;
    let advice = match error {
        E::DataDir { .. } | E::Disk { .. } => return disk_advice(error, words),
        E::Wal(cause) => return wal_advice(cause, error, words),
        E::Backend(cause) => return backend_advice(cause, error, words),
        E::Boot { source, .. } => return boot_advice(source, words),
        E::Log(_) => {
            return recovery_advice(
                "first try the step in the error. The rest applies only if the member's own files are lost",
                words,
            );
        }
        E::Corrupt(_) => {
            return format!(
                "compare the other members with `etcdctl endpoint hashkv --cluster`, and go on only if they agree. {}",
                replace_member(words)
            );
        }
        E::Database(_) => {
            return recovery_advice(
                &format!(
                    "{}. If the database is missing or older than the WAL, {}",
                    verify_data_dir(words),
                    stale_database(words)
                ),
                words,
            );
        }
        E::Initial(cause) => return initial_cluster_advice(cause, words),
        E::OtherMembers(_) => return membership_mismatch(words),
        E::ClusterUnreachable(_) => return cluster_unreachable(words),
        E::AlreadyBootstrapped(_) => return already_bootstrapped(words),
        E::NestedDataDir { outer, .. } => {
            return format!(
                "--data-dir names the directory that contains `member`: start with `--data-dir {}`. A new member needs a directory outside of it",
                shell::path(outer)
            );
        }
        E::TooManyLearners => TOO_MANY_LEARNERS,
        E::Join(_) => {
            "follow the steps in the error, or in the log line before it. If other members run, `etcdctl member list -w table` shows the names and peer URLs that they expect"
        }
        E::InvalidDowngrade(_) => NEWER_RELEASE,
        E::Bind { kind: Some(ErrorKind::AddrInUse), .. } => ADDRESS_IN_USE,
        E::Bind { kind: Some(ErrorKind::AddrNotAvailable), .. } => ADDRESS_NOT_AVAILABLE,
        E::Bind { kind: Some(ErrorKind::PermissionDenied), .. } => BIND_PERMISSION_DENIED,
        E::Bind { .. } | E::Listen(_) => {
            "give each of the --listen-*-urls its own port at an address that `ip address` shows, or a Unix socket in a directory that exists"
        }
        E::Tls(_) => {
            "https client URLs need both --cert-file and --key-file, and https peer URLs both --peer-cert-file and --peer-key-file. Check that this user can read those files, and those of --trusted-ca-file and --peer-trusted-ca-file, and inspect them with `openssl x509 -noout -text -in FILE`. `etcd check-config FLAGS` checks the result without starting"
        }
        E::Unenforced(_) => CORRECT_SETTING,
        E::Login(_) => {
            "correct --auth-token, or the key files that it names. `etcd check-config FLAGS` checks the result without starting"
        }
        E::AccessLog { .. } => {
            return format!(
                "set --access-log to a file that this user may write to; `ls -ld {}` shows who may",
                words.path
            );
        }
        E::Resources(_) => {
            "raise the limits on open files, threads or memory that `ulimit -a` shows. Under systemd, set LimitNOFILE, TasksMax or MemoryMax with `systemctl edit etcd`"
        }
        E::Unsupported(_) => {
            return format!(
                "if the error names a version, {NEWER_RELEASE}. Otherwise {CORRECT_SETTING}"
            );
        }
    };
    advice.to_owned()
}

/// The advice for data that needs recovery before the member can start.
fn recovery_advice(first_step: &str, words: &MemberWords) -> String {
    format!("{first_step}. {}. {}", replace_member(words), restore_snapshot(words))
}

fn stale_database_advice(words: &MemberWords) -> String {
    recovery_advice(
        &format!("the database is missing or older than the WAL, so {}", stale_database(words)),
        words,
    )
}

fn boot_advice(cause: &BootError, words: &MemberWords) -> String {
    match cause {
        BootError::Config(_) | BootError::Bootstrap(_) => CORRECT_SETTING.to_owned(),
        BootError::Storage(_) => verify_data_dir(words),
        BootError::BackendBehindLog { .. } => stale_database_advice(words),
        BootError::LogBehindBackend { .. } => recovery_advice(
            "the WAL is older than the database, or they are from different clusters. Check --wal-dir, or copy both again from the stopped member",
            words,
        ),
    }
}

fn wal_advice(cause: &wal::Error, error: &LaunchError, words: &MemberWords) -> String {
    use wal::Error as E;
    match cause {
        E::Io { .. } | E::Poisoned => disk_advice(error, words),
        E::Locked(_) | E::Exists(_) => file_locked(words),
        E::NoDbSnapshot => stale_database_advice(words),
        E::FileNotFound
        | E::NoSegment { .. }
        | E::SequenceGap { .. }
        | E::Corrupt { .. }
        | E::SnapshotNotFound
        | E::MissingConfState(_)
        | E::NoSnapshot => recovery_advice(
            &format!(
                "the WAL is damaged or incomplete; `etcdutl dump-logs {}` shows what is left of it",
                words.dir_args
            ),
            words,
        ),
    }
}

fn backend_advice(cause: &backend::Error, error: &LaunchError, words: &MemberWords) -> String {
    use backend::Error::{Bolt, Disk, NoSpace};
    use bolt::Error as E;
    match cause {
        Disk { .. } | Bolt(E::Disk { .. } | E::Failed(_)) => disk_advice(error, words),
        NoSpace { .. } => format!(
            "start without --bootstrap-defrag-threshold-megabytes, or make room; `df -h {}` shows how much is free",
            words.path
        ),
        Bolt(E::Locked(_)) => file_locked(words),
        Bolt(
            E::Corrupted(_)
            | E::IncompatibleValue
            | E::KeyRequired
            | E::KeyTooLarge
            | E::ValueTooLarge,
        ) => verify_data_dir(words),
    }
}

fn disk_advice(error: &LaunchError, words: &MemberWords) -> String {
    if os_errors(error).any(platform::is_disk_full) {
        disk_full(words)
    } else if is_access_denied(error) {
        ownership_advice(words)
    } else {
        failing_disk(words)
    }
}

fn initial_cluster_advice(error: &InitialError, words: &MemberWords) -> String {
    use InitialError as E;
    let advice = match error {
        E::LocalName(_) => {
            "--initial-cluster lists the members as NAME=PEER-URL. Set --name to this member's name there, or add this member to the list. `etcd check-config FLAGS` checks the result"
        }
        E::NotAdvertised { .. } | E::NotInCluster { .. } => {
            "write the same URLs in --initial-advertise-peer-urls as after this member's --name in --initial-cluster. `etcd check-config FLAGS` checks the result"
        }
        E::Unresolved { .. } => {
            "check the host names with `getent hosts HOST`, or write the same URLs in --initial-advertise-peer-urls as in --initial-cluster"
        }
        E::NoUrls | E::Url(_) | E::DuplicateUrl(_) | E::IdenticalId(_) | E::NoId => {
            "list each member in --initial-cluster as NAME=SCHEME://HOST:PORT, with a peer URL of its own. `etcd check-config FLAGS` checks the result"
        }
        E::UnequalCount | E::NoMatch { .. } | E::Ambiguous { .. } => {
            return membership_mismatch(words);
        }
    };
    advice.to_owned()
}

/// Whether the permissions of a file are the cause. [`ErrorKind::PermissionDenied`] also stands for
/// `EPERM`, which a change of ownership does not fix.
fn is_access_denied(error: &LaunchError) -> bool {
    os_errors(error).any(|error| Errno::from_io_error(error) == Some(Errno::ACCESS))
}

fn os_errors(error: &LaunchError) -> impl Iterator<Item = &io::Error> {
    let causes = std::iter::successors(error.source(), |&cause| cause.source());
    causes.filter_map(|cause| cause.downcast_ref::<io::Error>())
}

fn ownership_advice(MemberWords { dirs, .. }: &MemberWords) -> String {
    let user = rustix::process::geteuid().as_raw();
    format!(
        "the member runs as user {user}, who may not use this path. Start it as the owner of the data directory, or give the directory and all its files to this user: as root, run `mkdir -p {dirs}` and `chown -R {user} {dirs}`"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rejection_names_its_command() {
        use LaunchError as E;
        let text = String::new;
        let bind = |kind| E::Bind { kind, text: text() };
        let disk = |errno: Errno| E::data_dir("open", "data".as_ref(), errno.into());
        let source = BootError::LogBehindBackend { applied: 2, last: 1 };
        for (error, command) in [
            (disk(Errno::ROFS), "findmnt"),
            (disk(Errno::NOSPC), "df"),
            (disk(Errno::ACCESS), "chown"),
            (wal::Error::Locked("wal".into()).into(), "fuser"),
            (wal::Error::SnapshotNotFound.into(), "etcdctl member remove"),
            (backend::Error::Bolt(bolt::Error::IncompatibleValue).into(), "etcdutl verify"),
            (
                E::Boot { wal_dir: "wal".into(), db: "db".into(), source },
                "etcdutl snapshot restore",
            ),
            (E::Log(text()), "etcdutl snapshot restore"),
            (E::Database(text()), "etcdutl backup repair"),
            (E::Database(text()), "etcdutl verify"),
            (E::Corrupt(text()), "etcdctl endpoint hashkv"),
            (InitialError::NoId.into(), "etcd check-config"),
            (E::OtherMembers(text()), "etcdctl member add"),
            (E::ClusterUnreachable(text()), "curl"),
            (E::AlreadyBootstrapped(1), "etcdctl member remove"),
            (E::TooManyLearners, "etcdctl member list"),
            (E::Join(text()), "etcdctl member list"),
            (E::InvalidDowngrade(text()), "etcdctl downgrade"),
            (E::Unsupported(text()), "etcdctl downgrade"),
            (bind(Some(ErrorKind::AddrInUse)), "ss"),
            (bind(Some(ErrorKind::AddrNotAvailable)), "ip address"),
            (bind(Some(ErrorKind::PermissionDenied)), "ls"),
            (bind(None), "ip address"),
            (E::Tls(text()), "openssl"),
            (E::Login(text()), "etcd check-config"),
            (E::Resources(text()), "ulimit"),
            (E::Unsupported(text()), "etcd check-config"),
        ] {
            let advice = launch_advice(&error, &MemberWords::default());
            assert!(advice.contains(&format!("`{command}")), "{error:?}: {advice}");
        }
    }
}
