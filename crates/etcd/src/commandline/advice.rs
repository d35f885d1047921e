//! Suggests a replacement for a setting that is misspelt or was removed from etcd.
//!
//! DIFF(etcd): etcd only says that it does not know the name.

use settings::former::{self, Successor};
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

/// The flags of etcd 3.4 that 3.5 has removed. Later ones are in [`former`].
#[rustfmt::skip]
const REMOVED_FLAGS: [(&str, Replacement); 4] = [
    ("debug", Replacement::LogLevel("debug")),
    ("log-output", Replacement::Flag("log-outputs")),
    ("log-package-levels", Replacement::None("all parts have the same level, that of log-level")),
    ("next-cluster-version-compatible", Replacement::None("only etcd 3.4 needs it, for a downgrade from 3.5")),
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
    if let Some(former) = former::find(&name) {
        return Replacement::from(former.successor).advice(origin);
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

impl From<Successor> for Replacement {
    fn from(successor: Successor) -> Self {
        match successor {
            Successor::Setting(setting) => Self::Flag(setting.name),
            Successor::Gate(gate) => Self::Gate(gate),
            Successor::Gone { cause, .. } | Successor::Unused { cause } => Self::None(cause),
        }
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

    #[test]
    fn every_flag_of_an_earlier_release_has_a_successor_that_works() {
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
            (Origin::Flag, "experimental-backend-bbolt-freelist-type", Some("it is now called --backend-bbolt-freelist-type")),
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
