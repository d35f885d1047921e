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
enum Known {
    Cluster,
    Id,
    Join,
    Port,
}

impl Known {
    const ALL: [Self; 4] = [Self::Cluster, Self::Id, Self::Join, Self::Port];

    /// Returns the default value, and the two lines of the usage text.
    const fn describe(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::Cluster => (
                "http://127.0.0.1:9021",
                "  -cluster string",
                "comma separated cluster peers (default \"http://127.0.0.1:9021\")",
            ),
            Self::Id => ("1", "  -id int", "node ID (default 1)"),
            Self::Join => ("false", "  -join", "join an existing cluster"),
            Self::Port => ("9121", "  -port int", "key-value server port (default 9121)"),
        }
    }
}

impl Flag for Known {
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
    for flag in Known::ALL {
        let (_, head, meaning) = flag.describe();
        text += &format!("{head}\n    \t{meaning}\n");
    }
    text
}

impl Options {
    /// Parses the arguments after the program's name.
    pub(crate) fn parse(arguments: &[String]) -> Result<Self, UsageError> {
        let find = |name: &str| Known::ALL.into_iter().find(|flag| flag.name() == name);
        let parsed = goflag::parse(arguments, find)?;
        let text = |flag: Known| parsed.value(flag.name()).unwrap_or(flag.describe().0);
        let message = |why: String| UsageError::Message(why);
        Ok(Self {
            cluster: text(Known::Cluster).split(',').map(str::to_owned).collect(),
            id: number(text(Known::Id)).map_err(message)?,
            port: number(text(Known::Port)).map_err(message)?,
            join: go::parse_bool(text(Known::Join)).unwrap_or_default(),
        })
    }

    /// Returns the peer URL of this member.
    pub(crate) fn own_url(&self) -> Option<&str> {
        let at = usize::try_from(self.id).ok()?.checked_sub(1)?;
        self.cluster.get(at).map(String::as_str)
    }
}

#[cfg(test)]
mod tests;
