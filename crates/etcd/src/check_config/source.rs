//! Finds the flags and variables that a member runs with, where its operator keeps them.

use super::invocation::{EnvFileReader, Invocation, flags_of, read_text};
use super::{pod, unit};

/// The variable in which Debian's unit takes flags.
const FLAGS_VARIABLE: &str = "DAEMON_ARGS";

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
