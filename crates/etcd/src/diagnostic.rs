//! Log messages about settings, buffered until logging is initialised.

use std::net::IpAddr;

use settings::{Values, table};
use tracing::{info, warn};

use crate::commandline::{Origin, advice};

/// A line for the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Diagnostic {
    Info(String),
    Warning(String),
    /// The address of this machine, which the member advertises.
    DefaultHost(IpAddr),
    /// Why the address of this machine was not found.
    NoDefaultHost(String),
    /// The settings were read from this file.
    File(String),
    /// An unknown key in the file.
    UnknownKey {
        key: String,
        line: usize,
    },
    /// A variable that was used as a setting.
    Variable {
        name: String,
        value: String,
    },
    /// An unknown variable with the prefix of settings: `NAME=value`.
    UnknownVariable(String),
    /// `ETCD_VERSION`, which container images set for their own use.
    SpecialVariable {
        name: String,
        value: String,
    },
}

impl Diagnostic {
    pub(crate) fn unknown_key(key: &str, line: usize) -> Self {
        Self::UnknownKey { key: key.to_owned(), line }
    }

    /// The warning about flags and variables that are given together with a configuration file, if
    /// there are any.
    ///
    /// DIFF(etcd): etcd does not name them.
    pub(crate) fn overridden_by_file(
        flags: &Values,
        environment: &[(String, String)],
    ) -> Option<Self> {
        let is_set = |variable: &String| {
            environment.iter().any(|(name, value)| name == variable && !value.is_empty())
        };
        let mut names = Vec::new();
        // Container images set `ETCD_VERSION` for their own use.
        let exempt = [&*table::CONFIG_FILE, &*table::VERSION, &*table::MAX_CLUSTER_VERSION];
        for setting in
            settings::accepted_flags().filter(|flag| !exempt.iter().any(|other| flag.is(other)))
        {
            if flags.given(setting).is_some() {
                names.push(format!("--{}", setting.name));
            }
            let variable = setting.variable();
            if is_set(&variable) {
                names.push(variable);
            }
        }
        if names.is_empty() {
            return None;
        }
        Some(Self::Warning(format!(
            "the configuration file replaces all flags and variables, so these are ignored: {}; set them in the file",
            names.join(", ")
        )))
    }

    /// Writes the log line, with etcd's message and fields if etcd has the same line.
    pub(crate) fn log(&self) {
        match self {
            Self::Info(text) => info!("{text}"),
            Self::Warning(text) => warn!("{text}"),
            Self::DefaultHost(host) => info!(%host, "detected default host for advertise"),
            Self::NoDefaultHost(error) => info!(error, "failed to detect default host"),
            Self::File(path) => info!(
                path,
                "loaded server configuration, other configuration command line flags and environment variables will be ignored if provided"
            ),
            Self::UnknownKey { key, line } => {
                let advice = advice(key, Origin::Key);
                warn!(key, line, advice, "unrecognized key in the configuration file");
            }
            Self::Variable { name, value } => info!(
                "variable-name" = name.as_str(),
                "variable-value" = value.as_str(),
                "recognized and used environment variable"
            ),
            Self::UnknownVariable(variable) => warn!(
                "environment-variable" = variable.as_str(),
                advice =
                    variable.split_once('=').and_then(|(name, _)| advice(name, Origin::Variable)),
                "unrecognized environment variable"
            ),
            Self::SpecialVariable { name, value } => {
                warn!(key = name.as_str(), value, "cannot set special environment variable");
            }
        }
    }
}
