//! Finds the flags and variables that a member runs with, where its operator keeps them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::{env_file, pod, unit};
use crate::file::budget::Budget;

pub(super) type Variables = BTreeMap<String, String>;

/// The variable in which Debian's unit takes flags.
const FLAGS_VARIABLE: &str = "DAEMON_ARGS";

/// How a member is started.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Invocation {
    pub(super) flags: Vec<String>,
    pub(super) variables: Variables,
    /// The working directory, if the source names one.
    pub(super) directory: Option<PathBuf>,
    pub(super) warnings: Vec<String>,
    /// All files of a source share it.
    pub(super) budget: Budget,
}

/// What reads an environment file for the member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EnvFileReader {
    Systemd,
    /// systemd or a shell, as the file's lines suggest.
    Unknown,
}

/// An argument of `check-config` that names a source.
#[derive(Clone, Copy, Debug)]
pub(super) enum Source<'a> {
    EnvFile(&'a str),
    Unit(&'a str),
    Pod(&'a str),
    Process(&'a str),
}

impl<'a> Source<'a> {
    pub(super) fn parse(argument: &'a str) -> Option<Self> {
        match argument.split_once('=')? {
            ("--env-file", path) => Some(Self::EnvFile(path)),
            ("--unit", name) => Some(Self::Unit(name)),
            ("--pod", path) => Some(Self::Pod(path)),
            ("--pid", id) => Some(Self::Process(id)),
            _ => None,
        }
    }
}

/// Reads any number of environment files, or one other source.
pub(super) fn read(sources: &[Source<'_>]) -> Result<Invocation, String> {
    match *sources {
        [Source::Unit(name)] => unit::read(name),
        [Source::Pod(path)] => {
            pod::parse(&read_text(path)?).map_err(|reason| format!("{path}: {reason}"))
        }
        [Source::Process(id)] => {
            read_process(id).map_err(|reason| format!("process {id}: {reason}"))
        }
        _ => read_env_files(sources),
    }
}

fn read_env_files(sources: &[Source<'_>]) -> Result<Invocation, String> {
    let mut invocation = Invocation::default();
    let mut paths = Vec::new();
    for source in sources {
        let Source::EnvFile(path) = *source else {
            return Err("--unit, --pod and --pid each name all settings; give only one".to_owned());
        };
        invocation.add_env_file(path, EnvFileReader::Unknown)?;
        paths.push(path);
    }
    let in_files = |reason: &str| format!("{}: {reason}", paths.join(", "));
    if let Some(flags) = invocation.variables.get(FLAGS_VARIABLE) {
        invocation.flags = unit::split_args(flags, &mut invocation.budget)
            .map_err(|reason| in_files(&format!("{FLAGS_VARIABLE}: {reason}")))?;
    }
    if invocation.flags.is_empty()
        && !invocation.variables.keys().any(|name| name.starts_with("ETCD_"))
    {
        return Err(in_files("no variable begins with ETCD_"));
    }
    Ok(invocation)
}

fn read_process(id: &str) -> Result<Invocation, String> {
    let id = id.parse().map_err(|_| "expected the id of one process".to_owned())?;
    let start = platform::ProcessStart::of(id).map_err(|error| {
        format!(
            "{}; check that it runs, and run this as its user or as root",
            gotext::os_error(&error)
        )
    })?;
    let pairs = start.variables.iter().filter_map(|entry| entry.split_once('='));
    Ok(Invocation {
        variables: pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        flags: flags_of(start.arguments)?,
        directory: Some(start.directory),
        ..Invocation::default()
    })
}

impl Invocation {
    pub(super) fn add_env_file(&mut self, path: &str, reader: EnvFileReader) -> Result<(), String> {
        let in_file = |reason: String| format!("{path}: {reason}");
        let mut bytes = read_bytes(path)?;
        self.budget.spend(bytes.len()).map_err(|exceeded| in_file(exceeded.into()))?;
        let is_exported = |line: &[u8]| line.trim_ascii_start().starts_with(b"export ");
        let lines = || bytes.split(|byte| *byte == b'\n');
        if reader == EnvFileReader::Systemd && lines().any(is_exported) {
            self.warn(in_file("systemd ignores the lines that begin with export".to_owned()))?;
            let remaining_lines: Vec<_> =
                lines().map(|line| if is_exported(line) { &[] } else { line }).collect();
            bytes = remaining_lines.join(&b'\n');
        }
        let warnings =
            env_file::read(&bytes, &mut self.variables, &mut self.budget).map_err(in_file)?;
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
