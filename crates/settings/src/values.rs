//! The values that a user has given, as strings with their sources.

use std::fmt;

use crate::types::{Bool, Duration, Int, Type};
use crate::{Declaration, Kind, Setting};

/// Where a value was given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// As a flag.
    CommandLine,
    /// As an environment variable.
    Variable,
    /// In the configuration file.
    File {
        /// The key as written in the file, after its section.
        key: String,
        /// The number of its line.
        line: usize,
    },
}

/// An assignment: a value that the user has set for a setting, and its source.
#[derive(Clone, Debug)]
pub struct Given {
    /// The setting.
    pub setting: &'static Declaration,
    /// The value as it is written on a command line. It must be valid for the setting's kind.
    pub text: String,
    /// Where it was given.
    pub source: Source,
}

/// Formats the value as the user wrote it, for error messages.
impl fmt::Display for Given {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.source {
            Source::CommandLine => write!(f, "--{}={}", self.setting.name, self.text),
            Source::Variable => write!(f, "{}={}", self.setting.variable(), self.text),
            Source::File { key, line } => write!(f, "{key}={} (line {line})", self.text),
        }
    }
}

/// All given values, in order. The last value of a setting wins, and a setting without one has its
/// default.
#[derive(Clone, Debug, Default)]
pub struct Values(pub Vec<Given>);

const VALIDATED_EARLIER: &str = "a given text is checked when it is read, and a default by a test";

impl Values {
    /// The value of a setting.
    #[must_use]
    pub fn get<T: Type>(&self, setting: &Setting<T>) -> T::Value {
        T::read(self.text(setting)).expect(VALIDATED_EARLIER)
    }

    /// A number as it was given, even if it does not fit into `N`.
    #[must_use]
    pub fn signed<N>(&self, setting: &Setting<Int<N>>) -> i64 {
        Int::<i64>::read(self.text(setting)).expect(VALIDATED_EARLIER)
    }

    /// A duration in nanoseconds, which may be negative.
    #[must_use]
    pub fn nanos(&self, setting: &Setting<Duration>) -> i64 {
        gotext::parse_duration(self.text(setting)).expect(VALIDATED_EARLIER)
    }

    /// The given string, or the default.
    #[must_use]
    pub fn text(&self, setting: &Declaration) -> &str {
        self.given(setting).unwrap_or(setting.default)
    }

    /// The given string, if there is one.
    #[must_use]
    pub fn given(&self, setting: &Declaration) -> Option<&str> {
        self.all(setting).last()
    }

    /// The given string, unless it is empty.
    #[must_use]
    pub fn non_empty(&self, setting: &Declaration) -> Option<&str> {
        self.given(setting).filter(|text| !text.is_empty())
    }

    /// All given strings of a setting, in order.
    pub fn all<'a>(&'a self, setting: &Declaration) -> impl Iterator<Item = &'a str> + use<'a> {
        let name = setting.name;
        let assignments = self.0.iter().filter(move |assignment| assignment.setting.name == name);
        assignments.map(|assignment| assignment.text.as_str())
    }

    /// Whether a string or a boolean is given, and is neither empty nor the default.
    #[must_use]
    pub fn is_changed(&self, setting: &Declaration) -> bool {
        self.non_empty(setting).is_some_and(|text| match setting.kind {
            Kind::Bool => Bool::read(text) != Bool::read(setting.default),
            _ => text != setting.default,
        })
    }

    /// Replaces all values of a setting with this one.
    pub fn replace(&mut self, assignment: Given) {
        self.0.retain(|old| old.setting != assignment.setting);
        self.0.push(assignment);
    }
}
