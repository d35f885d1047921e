//! Builds a [`Config`] from the command line, the environment and the configuration file.

mod config;
mod discovery;
mod environment;
mod logging;
mod security;
mod traces;

#[cfg(test)]
mod effect_tests;
#[cfg(test)]
mod tests;

use daemon::log::{LogOptions, Output};
use platform::default_host;
use rpc::DebugEndpoints;
use server::Config;
use settings::{Declaration, Destination, Given, Source, Values, table};

pub(crate) use self::config::likely_mistakes;
use crate::commandline::{self, UsageError};
use crate::diagnostic::Diagnostic;
use crate::{former, unapplied};

/// What the command line asks for.
#[derive(Debug)]
pub(crate) enum Action {
    /// Print the version.
    Version,
    /// Run a member.
    Run(Box<Options>),
}

/// The device and the inode of a directory.
pub(crate) type DirectoryId = (u64, u64);

/// The configuration, and everything else that is needed to start.
#[derive(Debug, Default)]
pub(crate) struct Options {
    pub(crate) config: Config,
    pub(crate) log: LogOptions,
    /// The values from which these two were made.
    pub(crate) values: Values,
    /// The configuration file, if the settings came from one.
    pub(crate) config_file: Option<String>,
    /// The data directory that the member had before the process restarted itself.
    pub(crate) previous_data_dir: Option<DirectoryId>,
    /// Whether the log also goes to systemd's journal.
    pub(crate) uses_journal: bool,
    /// Lines to log once the log is open.
    pub(crate) diagnostics: Vec<Diagnostic>,
    /// Why the configuration is invalid, if it is; logged with `failed to verify flags`.
    pub(crate) validation_error: Option<String>,
}

/// Why the process exits without running a member.
#[derive(Debug)]
pub(crate) enum OptionsError {
    /// Print an error and the usage to stderr and exit with code 2, or print the help.
    Usage(UsageError),
    /// Log a fatal error about environment variables and exit with code 1.
    Variables {
        message: &'static str,
        /// The names of the variables, separated by commas.
        names: String,
    },
}

impl Options {
    /// The options for values that have been read before.
    pub(crate) fn of(values: Values, file: Option<String>) -> Self {
        let mut options = Self { config_file: file, ..Self::default() };
        options.fill(&values, Vec::new());
        Self { values, ..options }
    }

    /// Logs the diagnostics about settings.
    pub(crate) fn log_diagnostics(&self) {
        for diagnostic in &self.diagnostics {
            diagnostic.log();
        }
    }
}

/// Reads all settings. `environment` contains the variables that begin with `ETCD_`.
pub(crate) fn read(
    arguments: &[String],
    environment: &[(String, String)],
) -> Result<Action, OptionsError> {
    let parsed = commandline::parse(arguments).map_err(OptionsError::Usage)?;
    let mut options = Options::default();
    if let Some(argument) = parsed.rest.first() {
        let is_quota_limit =
            matches!(argument.split_once('='), Some(("bytes" | "keys" | "written", _)));
        let advice = if is_quota_limit { "; put quotes around '--prefix-quotas=...'" } else { "" };
        options.validation_error = Some(format!("{argument:?} is not a valid flag{advice}"));
        return Ok(Action::Run(Box::new(options)));
    }
    let mut values = commandline::values(&parsed);
    if values.get(&table::VERSION) {
        return Ok(Action::Version);
    }
    let mut errors = Vec::new();
    let variable = environment.iter().find(|(name, _)| *name == table::CONFIG_FILE.variable());
    let file = match (values.non_empty(&table::CONFIG_FILE), variable) {
        (Some(path), _) => Some(path),
        (None, Some((_, path))) if !path.is_empty() => Some(path.as_str()),
        (None, _) => None,
    };
    if let Some(path) = file.map(str::to_owned) {
        // A configuration file replaces all flags and variables, except for the pinned cluster
        // version.
        options.diagnostics.extend(Diagnostic::overridden_by_file(&values, environment));
        let version_pin = pinned_cluster_version(&values, environment);
        let flags = std::mem::take(&mut values);
        options.diagnostics.push(Diagnostic::File(path.clone()));
        options.config_file = Some(path.clone());
        match crate::file::read(&path) {
            Ok(contents) => {
                values = contents.values;
                errors.extend(unapplied::beside_file(&flags, environment, &path, &values));
                options.diagnostics.extend(contents.diagnostics);
            }
            Err(reason) => errors.push(reason),
        }
        if let Some(version_pin) = version_pin {
            match values.non_empty(version_pin.setting) {
                None => values.0.push(version_pin),
                Some(file_value) if file_value == version_pin.text => {}
                Some(file_value) => errors
                    .push(format!("{version_pin} contradicts {file_value} in {path}; remove one")),
            }
        }
    } else {
        environment::merge(&mut values, environment, &mut options.diagnostics, &mut errors)?;
        errors.extend(former::resolve(&mut values, &mut options.diagnostics));
        errors.extend(unapplied::misnamed_variables(environment, &values));
        if values.given(&table::LISTEN_CLIENT_URLS).is_some()
            && values.given(&table::ADVERTISE_CLIENT_URLS).is_none()
        {
            errors.push(
                "--advertise-client-urls is required when --listen-client-urls is set explicitly"
                    .to_owned(),
            );
        }
    }
    options.diagnostics.extend(no_effect_warnings(&values));
    options.fill(&values, errors);
    options.values = values;
    Ok(Action::Run(Box::new(options)))
}

/// `--max-cluster-version` or its variable. Ignoring it would let the cluster's version rise, which
/// cannot be undone.
fn pinned_cluster_version(flags: &Values, environment: &[(String, String)]) -> Option<Given> {
    let setting: &'static Declaration = &table::MAX_CLUSTER_VERSION;
    if let Some(text) = flags.non_empty(setting) {
        return Some(Given { setting, text: text.to_owned(), source: Source::CommandLine });
    }
    let (_, text) =
        environment.iter().find(|(name, text)| *name == setting.variable() && !text.is_empty())?;
    Some(Given { setting, text: text.clone(), source: Source::Variable })
}

/// Checks and converts the values of a running member.
pub(crate) fn convert(values: &Values) -> Result<(Config, LogOptions), String> {
    let config = config::read(values, &mut Vec::new())?;
    let log = logging::read(values)?;
    Ok((config, log))
}

/// A warning for each likely typo in a value of `--prefix-quotas`.
pub(crate) fn prefix_quota_warnings(rules: &str) -> impl Iterator<Item = String> {
    mvcc::quota::Rules::warnings(rules)
        .into_iter()
        .map(|reason| format!("--prefix-quotas: {reason}"))
}

/// The options of the `/debug` HTTP endpoints.
pub(crate) fn debug_endpoints(values: &Values) -> DebugEndpoints {
    DebugEndpoints::default()
        .serving_profiles(values.get(&table::ENABLE_PPROF))
        .enabled(values.get(&table::ENABLE_DEBUG_PAGES))
        .allowing_tls_path_changes(values.get(&table::ALLOW_TLS_PATH_CHANGES))
}

impl Options {
    /// Makes the configuration from the values. `errors` are those found so far.
    fn fill(&mut self, values: &Values, mut errors: Vec<String>) {
        let configured = settings::all().filter(|setting| values.given(setting).is_some());
        let warnings = configured.filter_map(|setting| setting.deprecation);
        self.diagnostics.extend(warnings.map(|warning| Diagnostic::Warning(warning.to_owned())));
        self.diagnostics.extend(
            prefix_quota_warnings(values.text(&table::PREFIX_QUOTAS)).map(Diagnostic::Warning),
        );
        self.uses_journal = logging::uses_journal(values);
        match logging::read(values) {
            Ok(log) => self.log = log,
            Err(reason) => errors.push(reason),
        }
        match config::read(values, &mut self.diagnostics) {
            Ok(config) => self.config = config,
            Err(reason) => errors.push(reason),
        }
        if !errors.is_empty() {
            self.validation_error = Some(errors.join("; "));
            // The log settings must not hide the reason.
            self.log.level = self.log.level.max(LogOptions::default().level);
            self.log_to_stderr();
        }
    }

    /// Adds standard error to the outputs of the log.
    pub(crate) fn log_to_stderr(&mut self) {
        if !self.log.outputs.contains(&Output::Stderr) {
            self.log.outputs.push(Output::Stderr);
        }
    }
}

/// A warning for each setting that has no meaning outside of Go.
fn no_effect_warnings(values: &Values) -> impl Iterator<Item = Diagnostic> {
    let changed: Vec<_> = settings::all().filter(|setting| values.is_changed(setting)).collect();
    values.0.iter().filter_map(move |assignment| match assignment.setting.destination {
        // DIFF(etcd): etcd has the components that these flags control.
        Destination::Nowhere(reason) if changed.contains(&assignment.setting) => {
            Some(Diagnostic::Warning(format!("{assignment} has no effect: {reason}")))
        }
        _ => None,
    })
}
