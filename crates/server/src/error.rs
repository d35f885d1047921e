//! Startup errors.

mod advice;

use std::io;
use std::path::{Path, PathBuf};

use daemon::bind::BindError;

pub(crate) use advice::disk_full;

/// The exit code of a Go program that panicked.
const EXIT_PANIC: u8 = 2;

/// Why a member could not start. The messages go into the log line `failed to start`.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LaunchError {
    /// The data directory can't be used.
    #[error("cannot access data directory: {}", go_error_message(operation, path, source))]
    #[non_exhaustive]
    DataDir {
        /// What was attempted.
        operation: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// A disk operation failed.
    #[error("{operation} {}: {source}", path.display())]
    #[non_exhaustive]
    Disk {
        /// What was attempted.
        operation: &'static str,
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The WAL or a snapshot file can't be used.
    #[error(transparent)]
    Wal(#[from] wal::Error),
    /// The WAL has contents that no member writes, or does not belong to this member.
    #[error("{0}")]
    Log(String),
    /// The database can't be used.
    #[error(transparent)]
    Backend(#[from] backend::Error),
    /// The database's contents can't be used.
    #[error("{0}")]
    Database(String),
    /// The flags about the initial cluster contradict each other.
    #[error(transparent)]
    Initial(#[from] cluster::InitialError),
    /// The WAL and the database do not match.
    #[error("log {} and database {}: {source}", wal_dir.display(), db.display())]
    #[non_exhaustive]
    Boot {
        /// The WAL directory.
        wal_dir: PathBuf,
        /// The database.
        db: PathBuf,
        /// Why they don't belong together.
        source: replica::BootError,
    },
    /// No member of the running cluster responds.
    #[error("cannot fetch cluster info from peer urls: {0}")]
    ClusterUnreachable(String),
    /// The running cluster's membership differs from the initial cluster.
    #[error("error validating peerURLs {0}")]
    OtherMembers(String),
    /// The member with this ID has run before, but its data directory is empty.
    #[error("member {0:x} has already been bootstrapped")]
    AlreadyBootstrapped(u64),
    /// The data directory is a part of another one, whose data the member would not find.
    #[error("{} has no data of its own, and is inside the data directory {}", dir.display(), outer.display())]
    NestedDataDir {
        /// `--data-dir`.
        dir: PathBuf,
        /// The directory around it.
        outer: PathBuf,
    },
    /// The member can't find or join its cluster for another reason.
    #[error("{0}")]
    Join(String),
    /// The member's data differs from that of the other members.
    #[error("{0}")]
    Corrupt(String),
    /// An address can't be bound.
    #[error("{text}")]
    #[non_exhaustive]
    Bind {
        /// The operating system's reason; `None` if the address is invalid or can't be resolved.
        kind: Option<io::ErrorKind>,
        /// Go's error message, which names the address.
        text: String,
    },
    /// The listen URLs conflict.
    #[error("{0}")]
    Listen(String),
    /// A certificate, a key or another file for TLS is missing or can't be used.
    #[error("{0}")]
    Tls(String),
    /// An option or a key for tokens can't be used.
    #[error("{0}")]
    Login(String),
    /// A security setting would be ignored.
    #[error("{0}")]
    Unenforced(String),
    /// The access log can't be opened.
    #[error("cannot open the access log {}: {source}", path.display())]
    #[non_exhaustive]
    AccessLog {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The process can't get a thread, enough file descriptors, or another resource.
    #[error("{0}")]
    Resources(String),
    /// The cluster's version is higher than that of this release.
    #[error("{0}")]
    InvalidDowngrade(String),
    /// This release does not support a setting, or a combination of settings.
    #[error("{0}")]
    Unsupported(String),
    /// The cluster has more learners than `--max-learners` permits.
    #[error("{}", cluster::ConfChangeError::TooManyLearners)]
    TooManyLearners,
}

impl LaunchError {
    /// The exit code of a process that could not start a member. It is 2 where etcd panics, which
    /// is for [`LaunchError::InvalidDowngrade`], and 1 otherwise.
    #[must_use]
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::InvalidDowngrade(_) => EXIT_PANIC,
            _ => 1,
        }
    }

    /// An error of the database. The path is added if the message does not name it yet.
    pub(crate) fn database(path: &Path, err: &dyn std::fmt::Display) -> Self {
        let path = path.display().to_string();
        let text = err.to_string();
        Self::Database(if text.contains(&path) { text } else { format!("{path}: {text}") })
    }

    pub(crate) fn bind(err: BindError) -> Self {
        Self::Bind { kind: err.kind(), text: err.to_string() }
    }

    pub(crate) fn resources(err: impl ToString) -> Self {
        Self::Resources(err.to_string())
    }

    pub(crate) fn disk(operation: &'static str, path: &Path, source: io::Error) -> Self {
        Self::Disk { operation, path: path.to_owned(), source }
    }

    pub(crate) fn data_dir(operation: &'static str, path: &Path, source: io::Error) -> Self {
        Self::DataDir { operation, path: path.to_owned(), source }
    }
}

/// A failed operation on a file, as Go's `os.PathError` describes it.
fn go_error_message(operation: &str, path: &Path, source: &io::Error) -> String {
    format!("{operation} {}: {}", path.display(), gotext::os_error(source))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use cluster::{InitialCluster, Version};
    use rustix::io::Errno;
    use shell::MemberWords;

    use super::*;
    use crate::{AccessLogFile, Config, LaunchOptions, Member, Url};

    /// Checks the advice and the exit code. Without `advice`, any command will do.
    #[track_caller]
    fn check(error: LaunchError, advice: Option<&str>, exit_code: u8) {
        let actual = error.advice(&MemberWords::default());
        assert!(actual.contains(advice.unwrap_or("`")), "{error}: {actual}");
        assert_eq!(actual.contains("chown"), advice == Some("chown"), "{error}: {actual}");
        assert_eq!(error.exit_code(), exit_code, "{error}");
    }

    #[test]
    fn failures_to_join_have_their_advice() {
        for (error, advice) in [
            (LaunchError::ClusterUnreachable("timeout".into()), Some("needs a running member")),
            (LaunchError::OtherMembers("{}: unequal".into()), Some("before its first start")),
            (LaunchError::AlreadyBootstrapped(0xab), Some("has run before")),
            (LaunchError::TooManyLearners, Some("--max-learners")),
            (LaunchError::Join("too many learners".into()), None),
        ] {
            check(error, advice, 1);
        }
        let initial = InitialCluster::parse("a=http://127.0.0.1:1").expect("a member");
        check(initial.verify_join("b").expect_err("not listed").into(), Some("Set --name"), 1);
    }

    #[test]
    fn only_a_denied_access_leads_to_the_owner_of_the_files() {
        let path = Path::new("/data");
        for (errno, advice) in
            [(Errno::ACCESS, Some("chown")), (Errno::PERM, None), (Errno::IO, None)]
        {
            let wal = wal::Error::Io { action: "open", path: path.into(), source: errno.into() };
            let bolt =
                bolt::Error::Disk { operation: "open", path: path.into(), source: errno.into() };
            check(LaunchError::data_dir("mkdir", path, errno.into()), advice, 1);
            check(LaunchError::disk("remove", path, errno.into()), advice, 1);
            check(wal.into(), advice, 1);
            check(backend::Error::Bolt(bolt).into(), advice, 1);
            check(LaunchError::AccessLog { path: path.into(), source: errno.into() }, None, 1);
        }
    }

    #[test]
    fn only_a_cluster_of_a_later_release_exits_like_a_panic() {
        let text = Version::new(3, 99, 0).verify_server(crate::VERSION).expect_err("too high");
        check(LaunchError::InvalidDowngrade(text.to_owned()), None, 2);
        check(LaunchError::Unsupported("version 3.8".into()), None, 1);
    }

    #[test]
    fn a_text_that_resembles_another_cause_decides_nothing() {
        let text = "invalid downgrade; has already been bootstrapped: bind: permission denied";
        let words = MemberWords::default();
        for variant in
            [LaunchError::Unsupported, LaunchError::Join, LaunchError::Tls, LaunchError::Database]
        {
            let error = variant(text.to_owned());
            assert_eq!(
                (error.advice(&words), error.exit_code()),
                (variant(String::new()).advice(&words), 1),
                "{error:?}"
            );
        }
    }

    #[test]
    fn a_launch_tells_failures_of_ports_tls_tokens_and_the_access_log_apart() {
        let dir = tempfile::tempdir().expect("a directory");
        let urls = |text: &str| vec![Url::parse(text).expect("a URL")];
        let valid_config = || Config {
            data_dir: dir.path().join("data"),
            listen_client_urls: urls("http://127.0.0.1:0"),
            listen_peer_urls: urls("http://127.0.0.1:0"),
            ..Config::default()
        };
        let launch = |config: Config| {
            Member::try_launch(&config, drop, &LaunchOptions::default()).expect_err("a refusal")
        };
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let used_url = format!("http://{}", listener.local_addr().expect("an address"));
        let bind = launch(Config { listen_peer_urls: urls(&used_url), ..valid_config() });
        assert!(matches!(bind, LaunchError::Bind { kind: Some(io::ErrorKind::AddrInUse), .. }));
        check(bind, Some("another process listens"), 1);

        let tls =
            launch(Config { listen_peer_urls: urls("https://127.0.0.1:0"), ..valid_config() });
        assert!(matches!(tls, LaunchError::Tls(_)), "{tls:?}");
        let login = launch(Config { auth_token: "other".to_owned(), ..valid_config() });
        assert!(matches!(login, LaunchError::Login(_)), "{login:?}");
        let file = AccessLogFile { path: dir.path().into(), rotation: Default::default() };
        let access_log = launch(Config { access_log: Some(file), ..valid_config() });
        assert!(matches!(access_log, LaunchError::AccessLog { .. }), "{access_log:?}");
        for error in [tls, login, access_log] {
            check(error, None, 1);
        }
    }
}
