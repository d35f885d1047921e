//! A program that prints advice after a failed start, warns about settings, and monitors its
//! member.

use std::fs;
use std::time::Duration;

use client::Client;
use cluster::{Cluster, Connected, Partner, ReconfigurationError};
use raft::ConfChange;
use server::settings::{ExtraSettings, SettingsAnswer, SettingsReply};
use server::{Config, LaunchError, LaunchOptions, Member};

use crate::support::{PATIENCE, member_config, run};

type Checked = Result<(), ReconfigurationError>;

methods! { Config {
    advice_for: fn(&Self, &LaunchError) -> String;
} }
methods! { SettingsReply {
    with_warnings: fn(Self, Vec<String>) -> Self;
} }
methods! { Cluster {
    is_ready_for_restart_without_vote: fn(&Self, &[Partner]) -> bool;
    check_reconfiguration: fn(&Self, &ConfChange, fn(u64) -> Connected) -> Checked;
    check_change: fn(&Self, &ConfChange, fn(u64) -> Connected, Duration) -> Checked;
} }
const _: fn() = server::log::flush;

#[test]
fn a_failed_start_has_advice() -> Result<(), Box<dyn std::error::Error>> {
    let folder = tempfile::tempdir()?;
    let config = member_config(folder.path());
    fs::write(&config.data_dir, "not a directory")?;
    let error = Member::try_launch(&config, |_| {}, &LaunchOptions::default()).err();
    let advice = config.advice_for(&error.expect("a failure"));
    assert!(!advice.is_empty() && !advice.contains("DATA-DIR"), "{advice}");
    server::log::flush();
    Ok(())
}

#[test]
fn a_reply_has_warnings() -> Result<(), Box<dyn std::error::Error>> {
    let list = SettingsAnswer::List { settings: Vec::new(), need_restart: Vec::new() };
    let reply = SettingsReply::from(list).with_warnings(["a typo".to_owned()]);
    assert_eq!(serde_json::to_value(reply)?["warnings"], serde_json::json!(["a typo"]));
    Ok(())
}

#[test]
fn a_member_reports_dropped_log_lines_and_a_full_disk() -> Result<(), Box<dyn std::error::Error>> {
    let folder = tempfile::tempdir()?;
    let config = member_config(folder.path());
    let extra = ExtraSettings::default().with_auto_free_retention(Duration::from_secs(3600));
    let options = LaunchOptions::default().with_extra_settings(extra);
    let member = Member::try_launch(&config, |_| {}, &options)?;
    let endpoint = config.listen_client_urls[0].to_string();
    run(async {
        let client = Client::connect(client::Config::new([&endpoint])).await.expect("a client");
        client.put("key", "value").await.expect("a put");
        for name in ["etcd_log_dropped_lines_total", "etcd_server_auto_free_disk_full"] {
            // A gauge appears when the member has first measured it.
            let exported = async {
                loop {
                    let page = client.http(&endpoint, "/metrics", None).await.expect("the metrics");
                    if String::from_utf8_lossy(&page.body).contains(&format!("\n{name} ")) {
                        break;
                    }
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            };
            tokio::time::timeout(PATIENCE / 2, exported).await.expect(name);
        }
    });
    member.stop();
    Ok(())
}
