//! The settings that are normally the same on all members.
//!
//! Numbers, switches, durations and lists are shared unless they are named here. A text may be a
//! path, an address or a secret, so it is shared only if it is named here.

use rpc::SharedSetting;
use server::{AutoCompaction, Config};
use settings::{Declaration, Kind, Values, table};

use crate::spelling;

/// These describe one member or one start.
fn is_local(setting: &Declaration) -> bool {
    let local: [&Declaration; 10] = [
        &table::CONFIG_FILE,
        &table::VERSION,
        &table::FRONT_DOOR_THREADS,
        &table::INITIAL_CLUSTER_STATE,
        &table::JOIN,
        &table::FORCE_NEW_CLUSTER,
        &table::STANDBY,
        &table::STANDBY_MAX_STALENESS,
        &table::LEADER_PRIORITY,
        &table::LOG_OUTPUTS,
    ];
    local.contains(&setting) || setting.name.starts_with("discovery-")
}

/// The doctor compares these by their metrics, and so also with members of etcd.
fn has_metric(setting: &Declaration) -> bool {
    let settings: [&Declaration; 3] =
        [&table::QUOTA_BACKEND_BYTES, &table::PREFIX_QUOTAS, &table::AUTO_FREE_RETENTION];
    settings.contains(&setting)
}

fn is_plain_text(setting: &Declaration) -> bool {
    let texts: [&Declaration; 5] = [
        &table::MAX_CLUSTER_VERSION,
        &table::TLS_MIN_VERSION,
        &table::TLS_MAX_VERSION,
        &table::AUTO_DEFRAG_RATIO,
        &table::METRICS,
    ];
    texts.contains(&setting)
}

/// For these, it matters only whether they are given.
fn is_switched_on_by_value(setting: &Declaration) -> bool {
    let paths: [&Declaration; 7] = [
        &table::ACCESS_LOG,
        &table::CERT_FILE,
        &table::TRUSTED_CA_FILE,
        &table::CLIENT_CRL_FILE,
        &table::PEER_CERT_FILE,
        &table::PEER_TRUSTED_CA_FILE,
        &table::PEER_CRL_FILE,
    ];
    // A list of allowed names may leave out the member's own.
    paths.contains(&setting) || setting.kind == Kind::Names
}

fn must_agree(setting: &Declaration) -> bool {
    let settings: [&Declaration; 13] = [
        &table::SELF_HEAL,
        &table::SELF_HEAL_DRY_RUN,
        &table::UNSAFE_NO_FSYNC,
        &table::HEARTBEAT_INTERVAL,
        &table::ELECTION_TIMEOUT,
        &table::PRE_VOTE,
        &table::STRICT_RECONFIG_CHECK,
        &table::MAX_LEARNERS,
        &table::MAX_CLUSTER_VERSION,
        &table::MAX_TXN_OPS,
        &table::MAX_REQUEST_BYTES,
        &table::AUTO_COMPACTION_RETENTION,
        &table::FEATURE_GATES,
    ];
    settings.contains(&setting) || setting.is_critical()
}

pub(super) fn list(values: &Values, config: &Config) -> Vec<SharedSetting> {
    let shared = |setting: &'static Declaration| {
        let value = value(setting, values, config)?;
        Some(SharedSetting { name: setting.name, value, must_agree: must_agree(setting) })
    };
    settings::all().filter_map(shared).collect()
}

fn value(setting: &Declaration, values: &Values, config: &Config) -> Option<String> {
    if is_local(setting) || has_metric(setting) {
        None
    } else if is_switched_on_by_value(setting) {
        Some(if values.non_empty(setting).is_some() { "set" } else { "" }.to_owned())
    } else if setting.is(&table::AUTH_TOKEN) {
        // The options after the type have the paths of keys.
        config.auth_token.split(',').next().map(str::to_owned)
    } else if setting.is(&table::FEATURE_GATES) {
        let enabled = config.feature_gates.reported().filter(|(.., is_enabled)| *is_enabled);
        Some(enabled.map(|(name, ..)| name).collect::<Vec<_>>().join(","))
    } else if setting.is(&table::AUTO_COMPACTION_RETENTION) {
        // This includes the mode.
        Some(match config.auto_compaction {
            None => String::new(),
            Some(AutoCompaction::Periodic(period)) => gotext::std_duration(period),
            Some(AutoCompaction::Revision(count)) => format!("{count} revisions"),
        })
    } else if matches!(setting.kind, Kind::Text | Kind::Urls) && !is_plain_text(setting) {
        None
    } else {
        Some(spelling::comparable(setting, values))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::{self, Action};

    fn shared(line: &str) -> Vec<SharedSetting> {
        let flags: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let Ok(Action::Run(options)) = options::read(&flags, &[]) else { panic!("{line}") };
        assert_eq!(options.validation_error, None, "{line}");
        list(&options.values, &options.config)
    }

    #[test]
    fn members_differ_only_in_what_their_settings_mean() {
        #[rustfmt::skip]
        let cases = [
            ("", "--name=b --data-dir=b --standby --leader-priority=2 --initial-cluster-token=t --log-outputs=b", None),
            ("", "--self-heal=F --max-txn-ops=0x80 --scrub-interval=1440m --feature-gates=LeaseCheckpoint=false", None),
            ("--access-log=a --host-whitelist=a,b", "--access-log=b --host-whitelist=b,a", None),
            ("--auto-compaction-retention=1", "--auto-compaction-retention=60m", None),
            ("--auth-token=jwt,priv-key=a", "--auth-token=jwt,priv-key=b", None),
            ("", "--auth-token=jwt,priv-key=b", Some(("auth-token", true))),
            ("", "--self-heal", Some(("self-heal", true))),
            ("", "--access-log=a", Some(("access-log", true))),
            ("", "--peer-crl-file=a", Some(("peer-crl-file", true))),
            ("", "--election-timeout=2000", Some(("election-timeout", true))),
            ("", "--feature-gates=AutoPromoteLearners=true", Some(("feature-gates", true))),
            ("--auto-compaction-retention=1", "--auto-compaction-retention=1 --auto-compaction-mode=revision", Some(("auto-compaction-retention", true))),
            ("", "--log-level=debug", Some(("log-level", false))),
        ];
        for (left, right, expected) in cases {
            let pairs = shared(left).into_iter().zip(shared(right));
            let different = pairs.filter(|(left, right)| left != right);
            let different = different.map(|(setting, _)| (setting.name, setting.must_agree));
            assert_eq!(Vec::from_iter(different), Vec::from_iter(expected), "{right}");
        }
    }

    #[test]
    fn no_password_is_shared() {
        let line = "--discovery-token=marker --discovery-endpoints=http://marker:1 \
            --discovery-user=marker --discovery-password=marker --initial-cluster-token=marker";
        assert!(!format!("{:?}", shared(line)).contains("marker"));
    }
}
