//! Tests that each changeable setting of the table reaches a running member.

use std::time::Duration;

use apply::AutoCompaction;
use platform::Resources;
use settings::{Declaration, Destination, Given, Kind, Source, Values};

use super::*;

/// All that [`Reconfigurer::reconfigure_with`] hands to the threads, and the files that it loads.
fn effective_settings(config: &Config) -> String {
    let resources = Resources::new(1, None);
    let limits = options::client_limits(config, resources);
    let apply = options::apply_settings(config).expect("valid settings");
    let tls_options = files::tls_options(config);
    format!("{limits:?} {apply:?} {:?}", tls_options.each_ref().map(files::paths))
}

/// The defaults, but with another value for this setting.
fn with_other_value(setting: &'static Declaration) -> Config {
    let text = match setting.kind {
        Kind::Bool if setting.default == "true" => "false",
        Kind::Bool => "true",
        Kind::Duration => "77s",
        Kind::Urls => "http://127.0.0.1:77",
        _ if setting.name == "prefix-quotas" => "/a/ keys=77",
        _ => "77",
    };
    let values =
        Values(vec![Given { setting, text: text.to_owned(), source: Source::CommandLine }]);
    let mut config = Config::from_values(&values).with_defaults();
    // The `etcd` binary sets these fields.
    match setting.destination {
        Destination::Derived("auto_compaction") => {
            config.auto_compaction = Some(AutoCompaction::Periodic(Duration::from_secs(77)));
        }
        Destination::Derived("auto_defrag_ratio") => {
            config.auto_defrag_ratio = "0.77".parse().expect("a ratio");
        }
        _ => {}
    }
    config
}

#[test]
fn a_change_reaches_the_member_if_and_only_if_the_setting_is_changeable() {
    let before = effective_settings(&Config::default());
    for setting in settings::all() {
        if matches!(setting.destination, Destination::Program(_)) {
            continue;
        }
        let requested_config = with_other_value(setting);
        let mut config = Config::default();
        config.take_changeable(&requested_config);
        config.extra.take_changeable(&requested_config.extra);
        let is_reached = effective_settings(&config) != before;
        assert_eq!(is_reached, setting.is_changeable(), "{}", setting.name);
    }
}
