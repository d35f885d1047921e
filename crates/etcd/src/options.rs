//! Makes a [`Config`] from the command line, the environment and the configuration file.

mod config;
mod discovery;
mod environment;
mod logging;
mod note;
mod security;
mod setting;
mod traces;

#[cfg(test)]
mod tests;

use cobra::goflag::UsageError;
use platform::default_host;
use server::Config;
use server::log::{LogOptions, Output};

use crate::commandline;
use crate::table::Support;
pub(crate) use note::Note;
pub(crate) use setting::{Setting, Settings, Source};

/// Deprecated flags, and the warnings that are logged when they are used.
const DEPRECATED: [(&str, &str); 2] = [
    ("max-snapshots", "--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8."),
    (
        "v2-deprecation",
        "--v2-deprecation is deprecated and scheduled for removal in v3.8. The default value is enforced, ignoring user input.",
    ),
];

/// What the command line asks for.
#[derive(Debug)]
pub(crate) enum Request {
    /// Print the version.
    Version,
    /// Run a member.
    Run(Box<Options>),
}

/// The configuration, and everything else that is needed to start.
#[derive(Debug, Default)]
pub(crate) struct Options {
    pub(crate) config: Config,
    pub(crate) log: LogOptions,
    /// The settings from which both were made.
    pub(crate) settings: Settings,
    /// The configuration file, if the settings came from one.
    pub(crate) file: Option<String>,
    /// Whether the log also goes to systemd's journal.
    pub(crate) uses_journal: bool,
    /// Lines to log once the log is open.
    pub(crate) notes: Vec<Note>,
    /// Why the configuration is invalid, if it is; logged with `failed to verify flags`.
    pub(crate) invalid: Option<String>,
}

/// Why the program ends without running a member.
#[derive(Debug)]
pub(crate) enum Refusal {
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
    /// Logs the notes about settings.
    pub(crate) fn log_notes(&self) {
        for note in &self.notes {
            note.log();
        }
    }
}

/// Reads all settings. `environment` contains the variables that begin with `ETCD_`.
pub(crate) fn read(
    arguments: &[String],
    environment: &[(String, String)],
) -> Result<Request, Refusal> {
    let parsed = commandline::parse(arguments).map_err(Refusal::Usage)?;
    let mut options = Options::default();
    if let Some(extra) = parsed.rest.first() {
        options.invalid = Some(format!("{extra:?} is not a valid flag"));
        return Ok(Request::Run(Box::new(options)));
    }
    let mut settings = Settings(commandline::settings(parsed));
    if settings.is_on("version") {
        return Ok(Request::Version);
    }
    let mut errors = Vec::new();
    let variable = environment.iter().find(|(name, _)| name == "ETCD_CONFIG_FILE");
    let file = settings.given("config-file").filter(|path| !path.is_empty());
    let file = file.or(variable.map(|(_, path)| path.as_str()).filter(|path| !path.is_empty()));
    if let Some(path) = file.map(str::to_owned) {
        // A configuration file replaces all flags and variables.
        settings = Settings::default();
        options.notes.push(Note::File(path.clone()));
        options.file = Some(path.clone());
        match crate::file::read(&path) {
            Ok(contents) => {
                settings = Settings(contents.settings);
                options.notes.extend(contents.notes);
            }
            Err(why) => errors.push(why),
        }
    } else {
        environment::merge(&mut settings, environment, &mut options.notes, &mut errors)?;
        if settings.given("listen-client-urls").is_some()
            && settings.given("advertise-client-urls").is_none()
        {
            errors.push(
                "--advertise-client-urls is required when --listen-client-urls is set explicitly"
                    .to_owned(),
            );
        }
    }
    options.notes.extend(without_effect(&settings));
    options.fill(&settings, errors);
    options.settings = settings;
    Ok(Request::Run(Box::new(options)))
}

/// Checks and converts the settings of a running member.
pub(crate) fn convert(settings: &Settings) -> Result<(Config, LogOptions), String> {
    Ok((config::read(settings, &mut Vec::new())?, logging::read(settings)?))
}

impl Options {
    /// Makes the configuration from the settings. `errors` are those found so far.
    fn fill(&mut self, settings: &Settings, mut errors: Vec<String>) {
        for (name, warning) in DEPRECATED {
            if settings.given(name).is_some() {
                self.notes.push(Note::Warning(warning.to_owned()));
            }
        }
        self.uses_journal = logging::uses_journal(settings);
        match logging::read(settings) {
            Ok(log) => self.log = log,
            Err(why) => errors.push(why),
        }
        match config::read(settings, &mut self.notes) {
            Ok(config) => self.config = config,
            Err(why) => errors.push(why),
        }
        if !errors.is_empty() {
            self.invalid = Some(errors.join("; "));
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
fn without_effect(settings: &Settings) -> impl Iterator<Item = Note> {
    settings.0.iter().filter_map(|setting| match setting.flag.support {
        // DIFF(etcd): etcd has the parts that these flags control.
        Support::Idle(why) if settings.is_changed(setting.flag.name) => {
            Some(Note::Warning(format!("{setting} has no effect: {why}")))
        }
        _ => None,
    })
}
