//! A program that checks a configuration, launches a member with further options, and changes its settings.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::mpsc::{self, SyncSender};
use std::time::Duration;
use std::{io, thread};

use client::Client;
use replica::heal::{LastAudit, Replacement, Status, Verdict};
use server::settings::{
    ExtraSettings, Reconfigurer, Requester, SettingValue, SettingsAction, SettingsAnswer,
    SettingsCall, SettingsRefusal, SettingsReply, SettingsRights,
};
use server::{Config, DebugPages, LaunchOptions, Member, MemberNotice, StartError};
use tokio::sync::oneshot;

use crate::support::{PATIENCE, member_config, run};

methods! { Config {
    preflight: fn(&Self, &LaunchOptions) -> Vec<StartError>;
} }
methods! { StartError {
    advice: fn(&Self) -> Option<String>;
} }
methods! { Member {
    launch_with_options: fn(&Config, fn(MemberNotice), &LaunchOptions) -> Result<Self, StartError>;
} }
methods! { LaunchOptions {
    clone: fn(&Self) -> Self;
    with_extra_settings: fn(Self, ExtraSettings) -> Self;
    with_pages: fn(Self, DebugPages) -> Self;
    reporting_to_systemd: fn(Self, bool) -> Self;
    self_heal_dry_run: fn(Self, bool) -> Self;
} }
methods! { DebugPages {
    enabled: fn(Self, bool) -> Self;
    allowing_tls_path_changes: fn(Self, bool) -> Self;
    with_settings: fn(Self, SyncSender<SettingsCall>) -> Self;
} }
methods! { ExtraSettings {
    self_heal_dry_run: fn(&Self) -> bool;
    with_self_heal_dry_run: fn(Self, bool) -> Self;
    join: fn(&Self) -> bool;
    with_join: fn(Self, bool) -> Self;
    join_incarnation: fn(&Self) -> String;
    with_join_incarnation: fn(Self, String) -> Self;
    max_cluster_version: fn(&Self) -> String;
    with_max_cluster_version: fn(Self, String) -> Self;
    leader_priority: fn(&Self) -> u64;
    with_leader_priority: fn(Self, u64) -> Self;
    slow_leader_transfer: fn(&Self) -> bool;
    with_slow_leader_transfer: fn(Self, bool) -> Self;
} }
methods! { Reconfigurer {
    reconfigure_with: fn(&mut Self, &Config, &ExtraSettings) -> Result<(), String>;
    preview: fn(&Self, &Config) -> Result<Config, String>;
    config: fn(&Self) -> &Config;
    extra_settings: fn(&Self) -> &ExtraSettings;
    database_bytes: fn(&Self) -> u64;
} }
methods! { SettingsCall {
    signal: fn() -> Self;
} }
methods! { SettingsRights {
    default: fn() -> Self;
    check_change: fn(Self, &str) -> Result<(), SettingsRefusal>;
    check_lower_quota: fn(Self) -> Result<(), SettingsRefusal>;
} }
type Answerer = oneshot::Sender<Result<SettingsReply, SettingsRefusal>>;
const _: fn(SettingsCall) -> (SettingsAction, Requester, bool, SettingsRights, Option<Answerer>) =
    |it| (it.action, it.requester, it.force, it.rights, it.answer);
const _: fn(SettingsReply) -> (SettingsAnswer, Vec<String>) = |it| (it.answer, it.unknown_keys);
const _: fn(&SettingsReply) -> serde_json::Result<String> = serde_json::to_string;
const _: [fn(String) -> SettingsRefusal; 3] =
    [SettingsRefusal::Invalid, SettingsRefusal::Forbidden, SettingsRefusal::from];
const _: fn(SettingsRefusal) -> Box<dyn std::error::Error> = |it| Box::new(it);
const _: usize = Config::FRONT_DOOR_THREADS_MAX;
const _: fn() -> io::Result<()> = server::log::report_bus_errors;
const _: () = {
    const fn is_value<T: Clone + Eq>() {}
    is_value::<(ExtraSettings, SettingsRefusal, SettingsReply, SettingsRights)>();
};
shared!(
    DebugPages,
    ExtraSettings,
    LaunchOptions,
    SettingsCall,
    SettingsRefusal,
    SettingsReply,
    SettingsRights
);

// What `Member::state` tells about self-healing. These types have no path in a public crate, so programs only read them.
const _: fn(Status) -> (bool, Option<LastAudit>, BTreeMap<Verdict, u64>, Option<String>) =
    |it| (it.is_dry_run, it.last_audit, it.audits, it.alarm);
const _: fn(Status) -> (u64, Option<Replacement>) = |it| (it.replacements, it.last_replacement);
const _: fn(LastAudit) -> (Duration, i64, Verdict) = |it| (it.time, it.revision, it.verdict);
const _: fn(Replacement) -> (u64, u64, String, Option<Duration>) =
    |it| (it.old_id, it.new_id, it.reason, it.verified_at);
const _: fn(&Member, Status, usize) -> usize = |member, status, bytes| {
    member.state().set_self_heal(status);
    member.state().set_unwritten_bytes(bytes)
};

fn answer_settings(calls: mpsc::Receiver<SettingsCall>) {
    for call in calls {
        let settings = vec![SettingValue { name: "colour", value: "blue".to_owned() }];
        let list = SettingsAnswer::List { settings, need_restart: Vec::new() };
        let _ = call.answer.expect("a client waits").send(Ok(SettingsReply::from(list)));
    }
}

#[test]
fn a_member_is_launched_with_options() -> Result<(), Box<dyn std::error::Error>> {
    let folder = tempfile::tempdir()?;
    let config = member_config(folder.path());
    let joining = ExtraSettings::default().with_join(true);
    assert!(!config.preflight(&LaunchOptions::default().with_extra_settings(joining)).is_empty());

    let (queue, calls) = mpsc::sync_channel(1);
    thread::spawn(move || answer_settings(calls));
    let options = LaunchOptions::default()
        .with_extra_settings(ExtraSettings::default().with_leader_priority(1))
        .with_pages(DebugPages::default().enabled(true).with_settings(queue))
        .reporting_to_systemd(false);
    assert!(config.preflight(&options).is_empty());
    let (sender, notices) = mpsc::channel();
    let notify = move |notice| {
        let _ = sender.send(notice);
    };
    let member = Member::launch_with_options(&config, notify, &options)?;
    assert!(matches!(notices.recv_timeout(PATIENCE)?, MemberNotice::Ready));
    let state = member.state();
    let _: Option<Status> = state.self_heal();
    let _: (DebugPages, bool) = (state.debug_pages.clone(), state.range_memory.is_some());

    let mut reconfigurer = member.reconfigurer();
    let wanted = Config { quota_backend_bytes: 1 << 30, ..config.clone() };
    assert_eq!(reconfigurer.preview(&wanted)?.quota_backend_bytes, 1 << 30);
    let extra = reconfigurer.extra_settings().clone();
    assert_eq!(extra.leader_priority(), 1);
    reconfigurer.reconfigure_with(&wanted, &extra)?;
    assert_eq!(reconfigurer.config().quota_backend_bytes, 1 << 30);
    let requester = Requester::peer(None::<SocketAddr>, Some("peer"), None::<&str>, &state);
    reconfigurer.record(&requester, &["quota-backend-bytes".to_owned()], None);
    drop(reconfigurer);
    run(async {
        let endpoint = config.listen_client_urls[0].as_str();
        let client = Client::connect(client::Config::new([endpoint])).await.expect("a client");
        let page = client.http(endpoint, "/debug/settings", None).await.expect("a page");
        assert!(String::from_utf8_lossy(&page.body).contains("blue"), "{page:?}");
    });
    member.stop();

    let refusal = SettingsRights::default().check_change("cert-file");
    assert!(matches!(refusal, Err(SettingsRefusal::Forbidden(_))));
    Ok(())
}
