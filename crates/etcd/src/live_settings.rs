//! Changes settings while the member runs, at the request of a client or after SIGHUP. New values pass the same checks
//! as at a start.

use std::collections::BTreeMap;
use std::io;
use std::sync::mpsc::Receiver;
use std::thread;

use server::settings::{Reconfigurer, SettingsRequest};
use server::settings::{SettingChange, SettingValue, SettingsAction, SettingsAnswer};
use tracing::{info, warn};

use crate::options::{self, Setting, Settings, Source};
use crate::table::{self, Support};
use crate::{commandline, file};

/// The most requests that wait. Further ones are told to try again.
pub(crate) const REQUESTS_MAX: usize = 16;

/// The flags that can change. All others need a restart.
const CHANGEABLE: [&str; 22] = [
    "log-level",
    "access-log-reads",
    "warning-apply-duration",
    "warning-unary-request-duration",
    "quota-backend-bytes",
    "auto-compaction-mode",
    "auto-compaction-retention",
    "compaction-batch-limit",
    "compaction-sleep-interval",
    "auto-defrag-ratio",
    "cert-file",
    "key-file",
    "client-cert-file",
    "client-key-file",
    "trusted-ca-file",
    "client-crl-file",
    "peer-cert-file",
    "peer-key-file",
    "peer-client-cert-file",
    "peer-client-key-file",
    "peer-trusted-ca-file",
    "peer-crl-file",
];

/// The settings that the member runs with.
pub(crate) struct LiveSettings {
    pub(crate) settings: Settings,
    /// The configuration file, if the settings came from one.
    pub(crate) file: Option<String>,
    pub(crate) member: Reconfigurer,
}

type Values = BTreeMap<String, String>;

impl LiveSettings {
    /// Answers requests on a thread of its own, which ends with the process.
    pub(crate) fn serve(mut self, requests: Receiver<SettingsRequest>) -> io::Result<()> {
        let serve = move || requests.into_iter().for_each(|request| self.answer(request));
        thread::Builder::new().name("settings".to_owned()).spawn(serve).map(drop)
    }

    fn answer(&mut self, SettingsRequest { action, requester, answer }: SettingsRequest) {
        let result = match &action {
            SettingsAction::List => Ok(self.list()),
            SettingsAction::Set(values) => self.change(values, Vec::new()),
            SettingsAction::Reload => self.reload(),
        };
        match &result {
            Ok(SettingsAnswer::List { .. }) => {}
            Ok(SettingsAnswer::Changed { changed, .. }) => {
                let changed = changed.iter().map(|it| format!("{}={}", it.name, it.to));
                self.member.record(&requester, &changed.collect::<Vec<_>>(), None);
            }
            Err(error) => {
                warn!(error, "refused to change settings; all stay as they were");
                // A refused value may be a password.
                let names = match action {
                    SettingsAction::Set(values) => values.into_keys().collect(),
                    SettingsAction::List | SettingsAction::Reload => Vec::new(),
                };
                self.member.record(&requester, &names, Some(error));
            }
        }
        if let Some(answer) = answer {
            // The client may be gone.
            let _ = answer.send(result);
        }
    }

    fn list(&self) -> SettingsAnswer {
        let value = |name| SettingValue { name, value: self.settings.text(name).to_owned() };
        let settings = CHANGEABLE.map(value).into();
        SettingsAnswer::List { settings, need_restart: fixed().collect() }
    }

    /// Takes the changeable settings from the configuration file, and names the others that differ.
    fn reload(&mut self) -> Result<SettingsAnswer, String> {
        let path = self.file.as_ref().ok_or("this member was started without --config-file")?;
        info!(path, "reading the configuration file again");
        let read = Settings(file::read(path)?.settings);
        let differs = |name: &&str| read.all(name).ne(self.settings.all(name));
        let need_restart = fixed().filter(differs).filter(|name| {
            // A default that is written out is no change. Feature gates have one entry each.
            *name == "feature-gates" || read.text(name) != self.settings.text(name)
        });
        let need_restart = need_restart.collect();
        let values = CHANGEABLE.map(|name| (name.to_owned(), read.text(name).to_owned()));
        self.change(&values.into(), need_restart)
    }

    /// Changes all of these settings, or none.
    fn change(
        &mut self,
        values: &Values,
        need_restart: Vec<&'static str>,
    ) -> Result<SettingsAnswer, String> {
        let (mut settings, mut changed) = (self.settings.clone(), Vec::new());
        for (name, value) in values {
            let setting = check(name, value)?;
            let (name, from) = (setting.flag.name, self.settings.text(name).to_owned());
            if from != *value {
                changed.push(SettingChange { name, from, to: value.clone() });
                settings.0.retain(|old| old.flag.name != name);
                settings.0.push(setting);
            }
        }
        let (config, log) = options::convert(&settings)?;
        self.member.reconfigure(&config)?;
        self.settings = settings;
        // The lines about the change are written with the more talkative of the two levels.
        server::log::set_level(log.level.max(server::log::level()));
        for SettingChange { name, from, to } in &changed {
            info!(name, from, to, "changed a setting");
        }
        for name in &need_restart {
            warn!(name, "a setting in the configuration file has changed, and needs a restart");
        }
        server::log::set_level(log.level);
        Ok(SettingsAnswer::Changed { changed, need_restart })
    }
}

/// The names of the settings that need a restart.
fn fixed() -> impl Iterator<Item = &'static str> {
    let settings = table::settings().filter(|flag| flag.support != Support::Ignored);
    let names = settings.map(|flag| flag.name);
    names.filter(|name| !CHANGEABLE.contains(name) && *name != "version")
}

/// Checks that a setting exists and can change, and that the value is of its kind.
fn check(name: &str, value: &str) -> Result<Setting, String> {
    let advice = "`etcdctl settings list` shows the settings that can change";
    let flag =
        table::find_setting(name).ok_or_else(|| format!("unknown setting {name:?}; {advice}"))?;
    if !CHANGEABLE.contains(&name) {
        return Err(format!("changing {name} needs a restart; {advice}"));
    }
    commandline::check(flag, value).map_err(|why| {
        format!("invalid value {value:?} for {name}: {why} (expected {})", flag.expected())
    })?;
    Ok(Setting { flag, text: value.to_owned(), source: Source::CommandLine })
}
