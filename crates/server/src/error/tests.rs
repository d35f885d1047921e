use std::net::TcpListener;

use cluster::{Cluster, InitialCluster, Version};
use rustix::io::Errno;

use super::*;
use crate::{AccessLogFile, Config, LaunchOptions, Member, Url};

/// Checks the advice and the exit code, and that the conversion to [`StartError`] keeps them and the text.
#[track_caller]
fn check(error: LaunchError, advice: Option<&str>, exit_code: u8) -> StartError {
    let text = error.to_string();
    let given = error.advice();
    assert_eq!(given.is_some(), advice.is_some(), "{text}: {given:?}");
    assert!(given.as_deref().unwrap_or("").contains(advice.unwrap_or("")), "{text}: {given:?}");
    assert_eq!(error.exit_code(), exit_code, "{text}");
    let released = StartError::from(error);
    assert_eq!(released.to_string(), text);
    assert_eq!(released.advice(), given, "{text}");
    assert_eq!(released.exit_code(), exit_code, "{text}");
    released
}

#[test]
fn failures_to_join_have_their_advice() {
    for (error, advice) in [
        (LaunchError::ClusterUnreachable("timeout".into()), Some("needs a running member")),
        (LaunchError::OtherMembers("{}: unequal".into()), Some("before its first start")),
        (LaunchError::AlreadyBootstrapped(0xab), Some("has run before")),
        (LaunchError::Join("too many learners".into()), None),
    ] {
        assert!(matches!(check(error, advice, 1), StartError::Join(_)));
    }
    let initial = InitialCluster::parse("a=http://127.0.0.1:1").expect("a member");
    check(initial.verify_join("b").expect_err("not listed").into(), Some("Set --name"), 1);
}

#[test]
fn only_a_denied_access_leads_to_the_owner_of_the_files() {
    let path = Path::new("/data");
    for (errno, advice) in [(Errno::ACCESS, Some("chown")), (Errno::PERM, None), (Errno::IO, None)]
    {
        let wal = wal::Error::Io { action: "open", path: path.into(), source: errno.into() };
        let bolt = bolt::Error::Disk { operation: "open", path: path.into(), source: errno.into() };
        check(LaunchError::data_dir("mkdir", path, errno.into()), advice, 1);
        check(LaunchError::disk("remove", path, errno.into()), advice, 1);
        check(wal.into(), advice, 1);
        check(backend::Error::Bolt(bolt).into(), advice, 1);
        check(LaunchError::AccessLog { path: path.into(), source: errno.into() }, None, 1);
    }
}

#[test]
fn only_a_cluster_of_a_later_release_exits_like_a_panic() {
    let mut cluster = Cluster::from_members(1, []);
    let opened =
        backend::Backend::open(platform::MemDisk::new(), "db".as_ref(), Default::default());
    let (mut backend, _) = opened.expect("a file in memory");
    cluster.set_version(Version::new(3, 99, 0), &mut backend);
    let text = cluster.verify_server_version(crate::VERSION).expect_err("too high");
    let released = check(LaunchError::InvalidDowngrade(text.to_owned()), None, 2);
    assert!(matches!(released, StartError::Unsupported(_)));
    check(LaunchError::Unsupported("version 3.8".into()), None, 1);
}

#[test]
fn a_text_that_resembles_another_cause_decides_nothing() {
    let text = "invalid downgrade; has already been bootstrapped: bind: permission denied";
    for variant in
        [LaunchError::Unsupported, LaunchError::Join, LaunchError::Tls, LaunchError::Database]
    {
        let error = variant(text.to_owned());
        assert_eq!((error.advice(), error.exit_code()), (None, 1), "{error:?}");
    }
}

#[test]
fn a_launch_tells_apart_what_the_released_error_calls_listen() {
    let folder = tempfile::tempdir().expect("a folder");
    let urls = |text: &str| vec![Url::parse(text).expect("a URL")];
    let sound = || Config {
        data_dir: folder.path().join("data"),
        listen_client_urls: urls("http://127.0.0.1:0"),
        listen_peer_urls: urls("http://127.0.0.1:0"),
        ..Config::default()
    };
    let launch = |config: Config| {
        Member::try_launch(&config, drop, &LaunchOptions::default()).expect_err("a refusal")
    };
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let taken_url = format!("http://{}", taken.local_addr().expect("an address"));
    let bind = launch(Config { listen_peer_urls: urls(&taken_url), ..sound() });
    assert!(matches!(bind, LaunchError::Bind { kind: Some(io::ErrorKind::AddrInUse), .. }));
    assert!(matches!(check(bind, Some("another process listens"), 1), StartError::Listen(_)));

    let tls = launch(Config { listen_peer_urls: urls("https://127.0.0.1:0"), ..sound() });
    assert!(matches!(tls, LaunchError::Tls(_)), "{tls:?}");
    let login = launch(Config { auth_token: "other".to_owned(), ..sound() });
    assert!(matches!(login, LaunchError::Login(_)), "{login:?}");
    let file = AccessLogFile { path: folder.path().into(), rotation: Default::default() };
    let access_log = launch(Config { access_log: Some(file), ..sound() });
    assert!(matches!(access_log, LaunchError::AccessLog { .. }), "{access_log:?}");
    for error in [tls, login, access_log] {
        assert!(matches!(check(error, None, 1), StartError::Listen(_)));
    }
}
