//! The four command-line flags.

use cobra::go;
use cobra::goflag::{self, Flag, UsageError, number};

/// The values of the flags.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Options {
    /// The peer URLs of all members, in the order of their IDs from 1 on.
    pub(crate) cluster: Vec<String>,
    /// The ID of this member.
    pub(crate) id: u64,
    /// The port of the key-value API.
    pub(crate) port: u16,
    /// Whether to join an existing cluster.
    pub(crate) join: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FlagName {
    Cluster,
    Id,
    Join,
    Port,
}

impl FlagName {
    const ALL: [Self; 4] = [Self::Cluster, Self::Id, Self::Join, Self::Port];

    const fn default_value(self) -> &'static str {
        match self {
            Self::Cluster => "http://127.0.0.1:9021",
            Self::Id => "1",
            Self::Join => "false",
            Self::Port => "9121",
        }
    }

    /// The first line of the usage text.
    const fn synopsis(self) -> &'static str {
        match self {
            Self::Cluster => "  -cluster string",
            Self::Id => "  -id int",
            Self::Join => "  -join",
            Self::Port => "  -port int",
        }
    }

    /// The second line of the usage text.
    const fn description(self) -> &'static str {
        match self {
            Self::Cluster => "comma separated cluster peers (default \"http://127.0.0.1:9021\")",
            Self::Id => "node ID (default 1)",
            Self::Join => "join an existing cluster",
            Self::Port => "key-value server port (default 9121)",
        }
    }
}

impl Flag for FlagName {
    fn name(&self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Id => "id",
            Self::Join => "join",
            Self::Port => "port",
        }
    }

    fn is_bool(&self) -> bool {
        *self == Self::Join
    }

    fn check(&self, value: &str) -> Result<(), String> {
        match self {
            Self::Cluster => Ok(()),
            Self::Id => number::<u64>(value).map(drop),
            Self::Join => go::parse_bool(value).map(drop).map_err(|_| "parse error".to_owned()),
            Self::Port => number::<u16>(value).map(drop),
        }
    }
}

/// Returns the text of `-help` in Go's format.
pub(crate) fn usage(program: &str) -> String {
    let mut text = format!("Usage of {program}:\n");
    for flag in FlagName::ALL {
        text += &format!("{}\n    \t{}\n", flag.synopsis(), flag.description());
    }
    text
}

impl Options {
    /// Parses the arguments after the program's name.
    pub(crate) fn parse(arguments: &[String]) -> Result<Self, UsageError> {
        let find = |name: &str| FlagName::ALL.into_iter().find(|flag| flag.name() == name);
        let parsed = goflag::parse(arguments, find)?;
        let text = |flag: FlagName| parsed.value(flag.name()).unwrap_or(flag.default_value());
        let message = |reason: String| UsageError::Message(reason);
        Ok(Self {
            cluster: text(FlagName::Cluster).split(',').map(str::to_owned).collect(),
            id: number(text(FlagName::Id)).map_err(message)?,
            port: number(text(FlagName::Port)).map_err(message)?,
            join: go::parse_bool(text(FlagName::Join)).unwrap_or_default(),
        })
    }

    /// Returns the peer URL of this member.
    pub(crate) fn local_url(&self) -> Option<&str> {
        let index = usize::try_from(self.id).ok()?.checked_sub(1)?;
        self.cluster.get(index).map(String::as_str)
    }
}

#[cfg(test)]
mod tests;
