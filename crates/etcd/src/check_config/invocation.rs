//! The flags and variables that a member runs with.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::{env_file, shell_script};
use crate::file::budget::Budget;

pub(super) type Variables = BTreeMap<String, String>;

/// How a member is started.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Invocation {
    pub(super) flags: Vec<String>,
    pub(super) variables: Variables,
    /// The working directory, if the source names one.
    pub(super) directory: Option<PathBuf>,
    /// The member's user, if the source names one.
    pub(super) user: Option<User>,
    /// The directories that systemd or Kubernetes creates or mounts for the member.
    pub(super) provided_dirs: Vec<PathBuf>,
    pub(super) warnings: Vec<String>,
    /// All files of a source share it.
    pub(super) budget: Budget,
}

/// The user and the groups of a unit.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct User {
    pub(super) name: String,
    pub(super) group: Option<String>,
    pub(super) more_groups: Vec<String>,
}

impl User {
    /// Gives up root's rights for those of this user. Returns whether the process has them now.
    pub(super) fn assume(&self) -> bool {
        platform::fs::act_as_user(&self.name, self.group.as_deref(), &self.more_groups)
            .unwrap_or(false)
    }
}

/// What reads an environment file for the member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EnvFileReader {
    Systemd,
    /// systemd or a shell, as the file's lines suggest.
    Unknown,
}

impl Invocation {
    pub(super) fn add_env_file(&mut self, path: &str, reader: EnvFileReader) -> Result<(), String> {
        let in_file = |reason: String| format!("{path}: {reason}");
        let bytes = read_bytes(path)?;
        self.budget.spend(bytes.len()).map_err(|exceeded| in_file(exceeded.into()))?;
        let read = match reader {
            EnvFileReader::Unknown if shell_script::is_script(&bytes) => shell_script::read,
            EnvFileReader::Unknown | EnvFileReader::Systemd => env_file::read,
        };
        let warnings = read(&bytes, &mut self.variables, &mut self.budget).map_err(in_file)?;
        warnings.into_iter().try_for_each(|warning| self.warn(in_file(warning)))
    }

    /// Adds a warning, which may be many times as long as the line that causes it.
    pub(super) fn warn(&mut self, warning: String) -> Result<(), String> {
        self.budget.spend(warning.len())?;
        self.warnings.push(warning);
        Ok(())
    }
}

/// The arguments after the binary. A wrapper script or a container runtime would generate flags of
/// its own.
pub(super) fn flags_of(mut command: Vec<String>) -> Result<Vec<String>, String> {
    let binary = command.first().ok_or("it names no program")?;
    if !is_server(binary) {
        return Err(format!(
            "it runs {binary}, not the server; name the server's process with --pid"
        ));
    }
    Ok(command.split_off(1))
}

/// Whether a binary has a name such as `etcd` or `etcd-3.5`.
pub(super) fn is_server(binary: &str) -> bool {
    let rest = Path::new(binary).file_name().and_then(|name| name.to_str()?.strip_prefix("etcd"));
    rest.is_some_and(|rest| !rest.contains(|c: char| c.is_alphabetic() && c != 'v'))
}

fn read_bytes(path: &str) -> Result<Vec<u8>, String> {
    crate::file::read_bytes(path).map_err(|error| format!("{path}: {}", gotext::os_error(&error)))
}

pub(super) fn read_text(path: &str) -> Result<String, String> {
    let bytes = read_bytes(path)?;
    let text = stdio::encoding::decode(&bytes).map_err(|reason| format!("{path}: {reason}"))?;
    Ok(text.replace("\r\n", "\n"))
}
