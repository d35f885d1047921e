//! Suggests a replacement for a setting that is misspelt or was removed from etcd.
//!
//! DIFF(etcd): etcd only says that it does not know the name.

use settings::{Declaration, FileSection, Sources, table};

/// Where a user has written the name of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// On the command line. The name has no leading dashes.
    Flag,
    /// In the environment. The name begins with `ETCD_`.
    Variable,
    /// In the configuration file. The name is a dotted path that includes its sections.
    Key,
    /// In a runtime change.
    Change,
}

/// The replacement for a removed flag.
#[derive(Clone, Copy)]
enum Replacement {
    /// The feature gate of this name.
    Gate(&'static str),
    /// The flag of this name.
    Flag(&'static str),
    /// This value of `--log-level`.
    LogLevel(&'static str),
    /// Nothing, for this reason.
    None(&'static str),
}

const V2_API: Replacement =
    Replacement::None("the v2 API is gone, so its clients must use the v3 API");
const V2_PROXY: Replacement = Replacement::None(
    "the v2 proxy is gone, and `etcd grpc-proxy` or `etcd gateway` take its place",
);
const V2_DISCOVERY: Replacement = Replacement::None(
    "v2 discovery is gone; a member with data needs none, and a new cluster can use discovery-token and discovery-endpoints",
);

/// The flags of etcd 3.4 to 3.6 that are gone, except those that have only lost the prefix
/// `experimental-`.
#[rustfmt::skip]
const REMOVED_FLAGS: [(&str, Replacement); 20] = [
    ("debug", Replacement::LogLevel("debug")),
    ("discovery", V2_DISCOVERY),
    ("discovery-proxy", V2_DISCOVERY),
    ("enable-v2", V2_API),
    ("experimental-compact-hash-check-enabled", Replacement::Gate("CompactHashCheck")),
    ("experimental-enable-lease-checkpoint", Replacement::Gate("LeaseCheckpoint")),
    ("experimental-enable-lease-checkpoint-persist", Replacement::Gate("LeaseCheckpointPersist")),
    ("experimental-enable-v2v3", V2_API),
    ("experimental-initial-corrupt-check", Replacement::Gate("InitialCorruptCheck")),
    ("experimental-stop-grpc-service-on-defrag", Replacement::Gate("StopGRPCServiceOnDefrag")),
    ("experimental-txn-mode-write-with-shared-buffer", Replacement::Gate("TxnModeWriteWithSharedBuffer")),
    ("log-output", Replacement::Flag("log-outputs")),
    ("log-package-levels", Replacement::None("all parts have the same level, that of log-level")),
    ("next-cluster-version-compatible", Replacement::None("only etcd 3.4 needs it, for a downgrade from 3.5")),
    ("proxy", V2_PROXY),
    ("proxy-dial-timeout", V2_PROXY),
    ("proxy-failure-wait", V2_PROXY),
    ("proxy-read-timeout", V2_PROXY),
    ("proxy-refresh-interval", V2_PROXY),
    ("proxy-write-timeout", V2_PROXY),
];

/// Says what to do about a name that is not accepted from this origin; `None` if it resembles no
/// setting.
pub(crate) fn advice(name: &str, origin: Origin) -> Option<String> {
    let name = match origin {
        Origin::Variable => name.strip_prefix("ETCD_")?,
        Origin::Flag | Origin::Key | Origin::Change => name,
    };
    let name = name.to_ascii_lowercase().replace('_', "-");
    if let Some((_, replacement)) = REMOVED_FLAGS.iter().find(|(removed, _)| *removed == name) {
        return replacement.advice(origin);
    }
    if let Some(stable_name) = name.strip_prefix("experimental-") {
        return Some(origin.rename_hint(closest_setting(stable_name)?));
    }
    let setting = closest_setting(&name)?;
    Some(match origin.spelling(setting) {
        Some(spelling) => format!("did you mean {spelling}?"),
        None => wrong_origin_hint(setting),
    })
}

/// The setting whose name or key is closest to `name`.
fn closest_setting(name: &str) -> Option<&'static Declaration> {
    cobra::closest(name, spellings())
}

/// The names and keys of all settings. They include the names that CA bundles had up to etcd 3.3.
fn spellings() -> impl Iterator<Item = (String, &'static Declaration)> {
    let settings = || settings::all().filter(|setting| !setting.is_ignored());
    let names = settings().map(|setting| (setting.name.to_owned(), setting));
    let keys = settings().filter_map(|setting| Some((setting.file_key()?, setting)));
    let old_names = [
        ("ca-file", &*table::TRUSTED_CA_FILE),
        ("peer-ca-file", &*table::PEER_TRUSTED_CA_FILE),
        ("client-transport-security.ca-file", &*table::TRUSTED_CA_FILE),
        ("peer-transport-security.ca-file", &*table::PEER_TRUSTED_CA_FILE),
    ];
    names.chain(keys).chain(old_names.map(|(name, setting)| (name.to_owned(), setting)))
}

/// The setting that a variable stands for. Other programs have variables with the same prefix, such
/// as `ETCD_PEER_CERT_DIR`, so the name may differ by only one edit.
pub(crate) fn meant_by_variable(variable: &str) -> Option<&'static Declaration> {
    let name = variable.strip_prefix("ETCD_")?.to_ascii_lowercase().replace('_', "-");
    cobra::closest_within(1, &name, spellings())
}

/// The settings that an unknown key may stand for. `path` is in lower case, and includes the key's
/// sections.
pub(crate) fn meant_by_key(path: &str) -> Vec<&'static Declaration> {
    let path = path.replace('_', "-");
    let (parent, key) = path.rsplit_once('.').unwrap_or(("", &path));
    let section = cobra::closest(parent, FileSection::ALL.map(|section| (section.path(), section)));
    let in_section =
        section.and_then(|section| closest_setting(&format!("{}.{key}", section.path())));
    // An unknown section may hold an anchor, whose other keys are overridden on purpose.
    let is_placed = parent.is_empty() || section.is_some();
    match in_section.or_else(|| closest_setting(key).filter(|_| is_placed)) {
        Some(setting) => vec![setting],
        None => [FileSection::ClientTls, FileSection::PeerTls]
            .into_iter()
            .filter_map(|section| section.setting(key))
            .collect(),
    }
}

/// Says where to give a setting that not all origins accept.
fn wrong_origin_hint(setting: &Declaration) -> String {
    match setting.file_key() {
        Some(key) => format!("this is only a key of the configuration file: {key}"),
        None => format!("the configuration file cannot set --{}; remove the key", setting.name),
    }
}

impl Replacement {
    fn advice(self, origin: Origin) -> Option<String> {
        Some(match self {
            Self::Gate(gate) => {
                let gates =
                    origin.format_assignment(&table::FEATURE_GATES, &format!("{gate}=true"))?;
                format!("it is now a feature gate; turn it on with {gates}")
            }
            Self::Flag(name) => origin.rename_hint(settings::find(name)?),
            Self::LogLevel(level) => {
                format!(
                    "it was replaced by {}",
                    origin.format_assignment(&table::LOG_LEVEL, level)?
                )
            }
            Self::None(reason) => format!("remove it: {reason}"),
        })
    }
}

impl Origin {
    /// The name of a setting for this origin; `None` if it cannot be given here.
    fn spelling(self, setting: &Declaration) -> Option<String> {
        match self {
            Self::Flag | Self::Variable if setting.sources == Sources::FileOnly => None,
            Self::Flag => Some(format!("--{}", setting.name)),
            Self::Variable => Some(setting.variable()),
            Self::Key => setting.file_key(),
            Self::Change => Some(setting.name.to_owned()),
        }
    }

    /// A setting with a value, as it is written for this origin.
    fn format_assignment(self, setting: &Declaration, value: &str) -> Option<String> {
        let separator = if self == Self::Key { ": " } else { "=" };
        Some(format!("{}{separator}{value}", self.spelling(setting)?))
    }

    fn rename_hint(self, setting: &Declaration) -> String {
        match self.spelling(setting) {
            Some(spelling) => format!("it is now called {spelling}"),
            None => wrong_origin_hint(setting),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The flags that the last releases of etcd 3.4, 3.5 and 3.6 have with the prefix
    /// `experimental-`, and 3.7 without it.
    const STABILISED: &str = "backend-bbolt-freelist-type bootstrap-defrag-threshold-megabytes compact-hash-check-time \
        compaction-batch-limit compaction-sleep-interval corrupt-check-time distributed-tracing-address \
        distributed-tracing-instance-id distributed-tracing-sampling-rate distributed-tracing-service-name \
        downgrade-check-time enable-distributed-tracing memory-mlock peer-skip-client-san-verification \
        snapshot-catchup-entries warning-apply-duration warning-unary-request-duration watch-progress-notify-interval";

    #[test]
    fn every_flag_of_an_earlier_release_has_a_successor_that_works() {
        for name in STABILISED.split_whitespace() {
            let hint = advice(&format!("experimental-{name}"), Origin::Flag);
            assert_eq!(hint, Some(format!("it is now called --{name}")));
        }
        for (name, _) in REMOVED_FLAGS {
            assert!(settings::find(name).is_none(), "{name} exists");
            let hint = advice(name, Origin::Flag).expect(name);
            if let Some(flag) = hint.split(' ').find(|word| word.starts_with("--")) {
                let line = [flag.to_owned(), "value".to_owned()];
                crate::commandline::parse(&line).expect(name);
            }
        }
    }

    #[test]
    fn advice_is_spelt_as_its_origin_needs_it() {
        #[rustfmt::skip]
        let table = [
            (Origin::Flag, "data-dri", Some("did you mean --data-dir?")),
            (Origin::Flag, "Data_Dir", Some("did you mean --data-dir?")),
            (Origin::Flag, "peer-server-name", Some("this is only a key of the configuration file: PeerTLSInfo.ServerName")),
            (Origin::Flag, "experimental-nope", None),
            (Origin::Flag, "nope", None),
            (Origin::Variable, "ETCD_DATADIR", Some("did you mean ETCD_DATA_DIR?")),
            (Origin::Variable, "ETCD_DEBUG", Some("it was replaced by ETCD_LOG_LEVEL=debug")),
            (Origin::Variable, "ETCD_EXPERIMENTAL_MEMORY_MLOCK", Some("it is now called ETCD_MEMORY_MLOCK")),
            // Kubernetes sets these for a service with the name etcd.
            (Origin::Variable, "ETCD_PORT", None),
            (Origin::Variable, "ETCD_SERVICE_HOST", None),
            (Origin::Key, "cert-file", Some("did you mean client-transport-security.cert-file?")),
            (Origin::Key, "peer-transport-security.keyfile", Some("did you mean peer-transport-security.key-file?")),
            (Origin::Key, "config-file", Some("the configuration file cannot set --config-file; remove the key")),
            (Origin::Key, "experimental-snapshot-catch-up-entries", Some("it is now called snapshot-catchup-entries")),
            (Origin::Key, "experimental-initial-corrupt-check", Some("it is now a feature gate; turn it on with feature-gates: InitialCorruptCheck=true")),
            (Origin::Change, "log-levle", Some("did you mean log-level?")),
        ];
        for (origin, name, expected) in table {
            assert_eq!(advice(name, origin).as_deref(), expected, "{name}");
        }
    }
}
