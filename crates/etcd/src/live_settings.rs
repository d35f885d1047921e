//! Changes settings at runtime, at the request of a client or after SIGHUP. New values pass the
//! same checks as at startup.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::thread;

use rpc::{
    SettingChange, SettingValue, SettingsAction, SettingsCall, SettingsRefusal, SettingsReply,
    SettingsRights,
};
use server::Config;
use server::settings::{Reconfigurer, Reconnection};
use settings::types::Optional;
use settings::{Declaration, Given, Setting, Source, Values, table};
use tracing::{info, warn};

use crate::commandline::{self, Origin};
use crate::diagnostic::Diagnostic;
use crate::options;
use crate::restart::Restarter;
use crate::review::{self, Startup};
use crate::spelling::{self, normalize};
use crate::{file, size};

/// The capacity of the request queue. Further clients are told to retry.
pub(crate) const REQUESTS_MAX: usize = 16;

/// The maximum number of unknown keys in a reload response. The log has more.
const UNKNOWN_KEYS_MAX: usize = 100;

static CRL_SETTINGS: [&Setting<Optional<PathBuf>>; 2] =
    [&table::CLIENT_CRL_FILE, &table::PEER_CRL_FILE];

/// The settings that the member runs with.
pub(crate) struct LiveSettings {
    pub(crate) values: Values,
    /// The configuration file, if the settings came from one.
    pub(crate) config_file: Option<String>,
    pub(crate) startup: Startup,
    pub(crate) member: Reconfigurer,
    pub(crate) peers: Reconnection,
    /// Set if the process may re-exec itself.
    pub(crate) restarter: Option<Arc<Restarter>>,
}

/// The names of settings and their new values, neither of which has been checked.
type RequestedValues = BTreeMap<String, String>;

/// What a change may do.
#[derive(Clone, Copy)]
struct ChangePermissions {
    /// The permissions of the client that has chosen the values; `None` if they are from the
    /// configuration file.
    rights: Option<SettingsRights>,
    /// Whether the quota may be below the size of the database.
    force: bool,
}

impl LiveSettings {
    /// Serves requests on a dedicated thread until the process exits.
    pub(crate) fn serve(mut self, requests: Receiver<SettingsCall>) -> io::Result<()> {
        let serve = move || requests.into_iter().for_each(|request| self.handle_request(request));
        thread::Builder::new().name("settings".to_owned()).spawn(serve).map(drop)
    }

    fn handle_request(&mut self, call: SettingsCall) {
        let SettingsCall { action, requester, force, rights, answer: responder } = call;
        let result = match &action {
            SettingsAction::List => Ok(self.list()),
            SettingsAction::Set(requested) => {
                let permissions = ChangePermissions { rights: Some(rights), force };
                self.change(requested, permissions, Vec::new())
            }
            SettingsAction::Reload => self.reload(force),
            SettingsAction::Review => {
                let file = self.config_file.as_deref();
                Ok(review::review(
                    &self.startup,
                    file,
                    &self.values,
                    self.member.config(),
                    &self.peers,
                ))
            }
        };
        match &result {
            Ok(SettingsReply::List { .. } | SettingsReply::Review { .. }) => {}
            Ok(SettingsReply::Changed { changed, .. }) => {
                let changed = changed.iter().map(|change| format!("{}={}", change.name, change.to));
                self.member.record(&requester, &changed.collect::<Vec<_>>(), None);
            }
            Err(rejection) => {
                let error = rejection.to_string();
                warn!(error, "refused to change settings; all stay as they were");
                // A rejected value may be a password.
                let names = match action {
                    SettingsAction::Set(requested) => requested.into_keys().collect(),
                    SettingsAction::List | SettingsAction::Reload | SettingsAction::Review => {
                        Vec::new()
                    }
                };
                self.member.record(&requester, &names, Some(&error));
            }
        }
        if let Some(responder) = responder {
            // The client may have disconnected.
            let _ = responder.send(result);
        }
    }

    fn list(&self) -> SettingsReply {
        let value = |setting: &Declaration| {
            let value = match self.member.config().quota() {
                // The setting's value 0 stands for the default.
                Some(quota) if setting.is(&table::QUOTA_BACKEND_BYTES) => quota.to_string(),
                _ => normalize(setting, self.values.text(setting)),
            };
            SettingValue { name: setting.name, value }
        };
        SettingsReply::List {
            settings: settings::changeable().into_iter().map(value).collect(),
            need_restart: settings_needing_restart().map(|setting| setting.name).collect(),
        }
    }

    /// Applies the changeable settings from the configuration file. Reports other settings that
    /// differ, and unknown keys.
    fn reload(&mut self, force: bool) -> Result<SettingsReply, SettingsRefusal> {
        let no_file_error = || "this member was started without --config-file".to_owned();
        let path = self.config_file.as_ref().ok_or_else(no_file_error)?;
        info!(path, "reading the configuration file again");
        // Opening a pipe would block this thread until a writer comes.
        if file::is_irregular(path) {
            return Err(format!("{path} is not a regular file, so it cannot be read again").into());
        }
        let contents = file::read(path)?;
        contents.diagnostics.iter().for_each(Diagnostic::log);
        let unknown_keys = contents.diagnostics.iter().filter_map(|diagnostic| match diagnostic {
            Diagnostic::UnknownKey { key, .. } => Some(key.clone()),
            _ => None,
        });
        let unknown_keys: Vec<String> = unknown_keys.take(UNKNOWN_KEYS_MAX).collect();
        let mut file_values = contents.values;
        // A setting that the file does not override keeps its value.
        let version_pin_from_flags = self.values.0.iter().filter(|assignment| {
            assignment.setting.is(&table::MAX_CLUSTER_VERSION)
                && !matches!(assignment.source, Source::File { .. })
        });
        file_values.0.splice(..0, version_pin_from_flags.cloned());
        let removed_crl = CRL_SETTINGS
            .into_iter()
            .find(|list| file_values.get(list).is_none() && self.values.get(list).is_some());
        if let Some(name) = removed_crl.map(|list| list.name)
            && !unknown_keys.is_empty()
            && !force
        {
            return Err(format!(
                "the file no longer sets {name}, which would let revoked certificates in, and has the unknown keys {unknown_keys:?}; correct them, or repeat the command with --force (\"force\": true in JSON)"
            )
            .into());
        }
        let differs =
            |setting: &&Declaration| spelling::differs(setting, &file_values, &self.values);
        let need_restart =
            settings_needing_restart().filter(differs).map(|setting| setting.name).collect();
        let requested = settings::changeable()
            .into_iter()
            .map(|setting| (setting.name.to_owned(), file_values.text(setting).to_owned()))
            .collect();
        match self.change(&requested, ChangePermissions { rights: None, force }, need_restart) {
            Ok(mut reply) => {
                if let SettingsReply::Changed { unknown_keys: keys, warnings, .. } = &mut reply {
                    *keys = unknown_keys;
                    for diagnostic in contents.diagnostics {
                        if let Diagnostic::Warning(text) = diagnostic {
                            warnings.push(text);
                        }
                    }
                }
                Ok(reply)
            }
            Err(reason) if unknown_keys.is_empty() => {
                Err(file::shorten(&reason.to_string()).into())
            }
            // A mistyped key leaves its setting at the default, which may be the cause.
            Err(reason) => {
                let reason = file::shorten(&reason.to_string());
                Err(format!("{reason}; the file has the unknown keys {unknown_keys:?}").into())
            }
        }
    }

    /// Applies these settings atomically.
    fn change(
        &mut self,
        requested: &RequestedValues,
        permissions: ChangePermissions,
        need_restart: Vec<&'static str>,
    ) -> Result<SettingsReply, SettingsRefusal> {
        let mut values = self.values.clone();
        let mut changed = Vec::new();
        for (name, value) in requested {
            let assignment = check(name, value)?;
            let from = normalize(assignment.setting, self.values.text(assignment.setting));
            if from != assignment.text {
                let name = assignment.setting.name;
                changed.push(SettingChange { name, from, to: assignment.text.clone() });
                values.replace(assignment);
            }
        }
        let (requested, log_options) = options::convert(&values)?;
        // A reload accepts what a start accepts, but a command can be corrected at once.
        if permissions.rights.is_some() {
            let known = options::likely_mistakes(&self.values);
            let mut mistakes = options::likely_mistakes(&values).into_iter();
            if let Some(mistake) = mistakes.find(|mistake| !known.contains(mistake)) {
                return Err(mistake.into());
            }
        }
        let config = self.member.preview(&requested)?;
        // This comes before any file is opened, so that an unauthorised client learns nothing about
        // files.
        if let Some(rights) = permissions.rights {
            changed.iter().try_for_each(|change| rights.check_change(change.name))?;
        }
        self.check_quota(&config, permissions)?;
        self.member.reconfigure_with(&config, &requested.extra)?;
        if let Some(restarter) = &self.restarter {
            restarter.record_values(values.clone());
        }
        self.values = values;
        // The change is logged at the more verbose of the old and new levels.
        daemon::log::set_level(log_options.level.max(daemon::log::level()));
        for SettingChange { name, from, to } in &changed {
            info!(name, from, to, "changed a setting");
            if to.is_empty() && CRL_SETTINGS.iter().any(|setting| setting.name == *name) {
                warn!(
                    name,
                    "there is no revocation list any more, so revoked certificates are let in"
                );
            }
        }
        for name in &need_restart {
            warn!(name, "a setting in the configuration file has changed, and needs a restart");
        }
        let quota_changes =
            changed.iter().filter(|change| change.name == table::PREFIX_QUOTAS.name);
        let warnings: Vec<_> =
            quota_changes.flat_map(|change| options::prefix_quota_warnings(&change.to)).collect();
        for warning in &warnings {
            warn!("{warning}");
        }
        daemon::log::set_level(log_options.level);
        Ok(SettingsReply::Changed { changed, need_restart, unknown_keys: Vec::new(), warnings })
    }

    /// Validates a new quota. A quota that the database has already reached stops writes across the
    /// cluster.
    fn check_quota(
        &self,
        config: &Config,
        permissions: ChangePermissions,
    ) -> Result<(), SettingsRefusal> {
        let current_quota = self.member.config().quota();
        let Some(quota) = config.quota().filter(|quota| Some(*quota) != current_quota) else {
            return Ok(());
        };
        let is_lowered = match current_quota {
            Some(current_quota) => quota < current_quota,
            None => true,
        };
        if is_lowered && let Some(rights) = permissions.rights {
            rights.check_lower_quota()?;
        }
        let db_size = self.member.database_bytes();
        if quota > db_size || permissions.force {
            return Ok(());
        }
        Err(SettingsRefusal::Invalid(format!(
            "a quota of {quota} bytes leaves no room, since the database has {db_size} bytes, and would stop all writes; choose a larger quota, or repeat the command with --force (\"force\": true in JSON)"
        )))
    }
}

/// The settings that a running member cannot change.
fn settings_needing_restart() -> impl Iterator<Item = &'static Declaration> {
    settings::all().filter(|setting| {
        !setting.is_changeable() && !setting.is_ignored() && !setting.is(&table::VERSION)
    })
}

/// Checks that a setting exists and can change, and that the value is of its kind. A size with a
/// unit becomes bytes, and days become hours, so that the response shows a value that also works as
/// a flag.
fn check(name: &str, value: &str) -> Result<Given, String> {
    let advice = "`etcdctl settings list` shows the settings that can change";
    let setting = settings::find(name).ok_or_else(|| {
        if matches!(name, "bytes" | "keys" | "written") {
            return format!("unknown setting {name:?}; put quotes around 'prefix-quotas=...'");
        }
        let suggestion = commandline::advice(name, Origin::Change);
        format!("unknown setting {name:?}; {}", suggestion.as_deref().unwrap_or(advice))
    })?;
    if !setting.is_changeable() {
        return Err(format!("changing {name} needs a restart; {advice}"));
    }
    let is_size = setting.is_size();
    let text = match commandline::check(setting, value) {
        Ok(()) if setting.is(&table::AUTO_COMPACTION_RETENTION) => {
            commandline::days_as_hours(value).unwrap_or_else(|| value.to_owned())
        }
        Ok(()) => normalize(setting, value),
        Err(reason) => {
            let bytes = if is_size { size::parse(value) } else { None };
            let bytes = bytes.ok_or_else(|| {
                let expected = if is_size { size::EXPECTED.to_owned() } else { setting.expected() };
                format!("invalid value {value:?} for {name}: {reason} (expected {expected})")
            });
            bytes?.to_string()
        }
    };
    Ok(Given { setting, text, source: Source::CommandLine })
}
