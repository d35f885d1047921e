//! A program that launches a member with quotas and a scrub, and acts on the cause of a failed start.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::mpsc;
use std::time::Duration;
use std::{fs, io};

use cluster::{PeerRelease, Version};
use replica::heal::Repairs;
use server::settings::ExtraSettings;
use server::{
    Config, LaunchError, LaunchOptions, Member, MemberNotice, RestartToTakeOver, StartError,
};
use tokio::sync::watch;

use crate::support::{PATIENCE, member_config};

methods! { Config {
    launch_errors: fn(&Self, &LaunchOptions) -> Vec<LaunchError>;
} }
methods! { Member {
    try_launch: fn(&Config, fn(MemberNotice), &LaunchOptions) -> Result<Self, LaunchError>;
} }
methods! { LaunchError {
    advice: fn(&Self) -> Option<String>;
    exit_code: fn(&Self) -> u8;
} }
methods! { ExtraSettings {
    auto_free_retention: fn(&Self) -> Duration;
    with_auto_free_retention: fn(Self, Duration) -> Self;
    prefix_quotas: fn(&Self) -> Vec<String>;
    with_prefix_quotas: fn(Self, Vec<String>) -> Self;
    scrub_interval: fn(&Self) -> Duration;
    with_scrub_interval: fn(Self, Duration) -> Self;
    standby: fn(&Self) -> bool;
    with_standby: fn(Self, bool) -> Self;
    standby_max_staleness: fn(&Self) -> Duration;
    with_standby_max_staleness: fn(Self, Duration) -> Self;
} }
const _: [fn(String) -> LaunchError; 12] = [
    LaunchError::Log,
    LaunchError::Database,
    LaunchError::ClusterUnreachable,
    LaunchError::OtherMembers,
    LaunchError::Join,
    LaunchError::Corrupt,
    LaunchError::Listen,
    LaunchError::Tls,
    LaunchError::Login,
    LaunchError::Resources,
    LaunchError::InvalidDowngrade,
    LaunchError::Unsupported,
];
const _: [fn(wal::Error) -> LaunchError; 2] = [LaunchError::Wal, LaunchError::from];
const _: [fn(backend::Error) -> LaunchError; 2] = [LaunchError::Backend, LaunchError::from];
const _: [fn(cluster::InitialError) -> LaunchError; 2] = [LaunchError::Initial, LaunchError::from];
const _: fn(u64) -> LaunchError = LaunchError::AlreadyBootstrapped;
const _: fn() -> LaunchError = || LaunchError::TooManyLearners;
const _: fn(LaunchError) = |error| match error {
    LaunchError::DataDir { operation, path, source, .. }
    | LaunchError::Disk { operation, path, source, .. } => {
        let _: (&'static str, PathBuf, io::Error) = (operation, path, source);
    }
    LaunchError::Boot { wal_dir, db, source, .. } => {
        let _: (PathBuf, PathBuf, replica::BootError) = (wal_dir, db, source);
    }
    LaunchError::Bind { kind, text, .. } => {
        let _: (Option<io::ErrorKind>, String) = (kind, text);
    }
    LaunchError::AccessLog { path, source, .. } => {
        let _: (PathBuf, io::Error) = (path, source);
    }
    _ => {}
};
const _: fn(LaunchError) -> StartError = StartError::from;
const _: fn(&(dyn std::any::Any + Send)) -> Option<RestartToTakeOver> =
    |payload| payload.downcast_ref().copied();
const _: fn(Version) -> bool = |target| server::VERSION.is_safe_downgrade(target);
shared!(LaunchError, RestartToTakeOver);

// What `Member::state` tells about repairs and the other members. These types have no path in a public crate, so programs only read them.
const _: fn(Repairs) -> (Repairs, u64, u64) = |it| (it, it.pages, it.databases);
const _: fn(&Member, Repairs) = |member, repairs| member.state().set_repairs(repairs);
const _: fn(PeerRelease) -> (Option<String>, Option<usize>, Option<Version>) = |it| match it {
    PeerRelease::Quorate { max_learners } => (it.warning(), Some(max_learners), None),
    PeerRelease::Other(version) => (it.warning(), None, Some(version)),
    PeerRelease::Unnamed => (it.warning(), None, None),
};
const _: fn(&Member) = |member| {
    let releases = member.state().peer_releases();
    let known: BTreeMap<u64, PeerRelease> = releases.known();
    let renewal: Option<u64> = releases.pending_renewal();
    releases.publish(known, renewal);
    releases.notify();
    let _ = async { releases.notified().await };
    let redundancy: &watch::Sender<_> = member.state().redundancy();
    let now = *redundancy.borrow();
    let _: (bool, String) = (now == *redundancy.borrow(), format!("{now:?}"));
};

#[test]
fn a_member_is_launched_with_a_scrub() -> Result<(), Box<dyn std::error::Error>> {
    let folder = tempfile::tempdir()?;
    let config = member_config(folder.path());
    let hour = Duration::from_secs(3600);
    let extra = ExtraSettings::default().with_scrub_interval(hour).with_auto_free_retention(hour);
    let options = LaunchOptions::default().with_extra_settings(extra);
    assert!(config.launch_errors(&options).is_empty());
    let (sender, notices) = mpsc::channel();
    let notify = move |notice| {
        let _ = sender.send(notice);
    };
    let member = Member::try_launch(&config, notify, &options)?;
    assert!(matches!(notices.recv_timeout(PATIENCE)?, MemberNotice::Ready));
    assert_eq!(member.reconfigurer().extra_settings().scrub_interval(), hour);
    assert_eq!(member.state().repairs(), Repairs::default());
    member.stop();
    Ok(())
}

#[test]
fn a_failed_start_has_a_cause() -> io::Result<()> {
    let folder = tempfile::tempdir()?;
    let config = member_config(folder.path());
    fs::write(&config.data_dir, "not a directory")?;
    let error = Member::try_launch(&config, |_| {}, &LaunchOptions::default()).err();
    let error = error.expect("a failure");
    assert!(matches!(error, LaunchError::DataDir { .. }), "{error:?}");
    assert_eq!(error.exit_code(), 1);
    Ok(())
}
