//! Parses the server's command line, in the syntax of Go's `flag` package.

mod advice;

use std::cell::Cell;
use std::fmt;

use cobra::go;
use cobra::goflag::{self, Parsed, number, unsigned};
use settings::{Declaration, Given, Kind, Source, Values, table};

pub(crate) use advice::{Origin, advice, meant_by_key, meant_by_variable};

/// Adapts a setting to the command-line parser.
struct Flag(&'static Declaration);

impl goflag::Flag for Flag {
    fn name(&self) -> &'static str {
        self.0.name
    }

    fn is_bool(&self) -> bool {
        // As in etcd, ignored flags take no argument.
        self.0.kind == Kind::Bool || self.0.is_ignored()
    }

    fn check(&self, value: &str) -> Result<(), String> {
        check(self.0, value)
    }
}

/// Why a command line is rejected.
#[derive(Debug)]
pub(crate) enum UsageError {
    /// `-h` or `-help` was given.
    Help,
    FlagError(FlagError),
}

/// A flag that is unknown or malformed, or has a wrong value.
#[derive(Debug)]
pub(crate) struct FlagError {
    /// Go's error.
    pub(crate) message: String,
    /// The [`advice()`] about an unknown flag.
    pub(crate) advice: Option<String>,
}

impl fmt::Display for FlagError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.advice {
            Some(advice) => write!(f, "{}; {advice}", self.message),
            None => f.write_str(&self.message),
        }
    }
}

/// Parses the arguments after the program's name, and checks the values according to their kinds.
pub(crate) fn parse(arguments: &[String]) -> Result<Parsed, UsageError> {
    // The parser stops at the first name that is not found.
    let unknown_flag = Cell::new(None);
    let parsed = goflag::parse(arguments, |name| {
        let setting = settings::find_flag(name);
        if setting.is_none() {
            unknown_flag.set(Some(name.to_owned()));
        }
        setting.map(Flag)
    });
    parsed.map_err(|error| match error {
        goflag::UsageError::Help => UsageError::Help,
        goflag::UsageError::Message(message) => {
            let advice = unknown_flag.take().and_then(|name| advice(&name, Origin::Flag));
            UsageError::FlagError(FlagError { message, advice })
        }
    })
}

/// The values of the flags that [`parse`] has found.
pub(crate) fn values(parsed: &Parsed) -> Values {
    let assignments = parsed.values.iter().filter_map(|(name, text)| {
        let setting = settings::find_flag(name)?;
        Some(Given { setting, text: text.clone(), source: Source::CommandLine })
    });
    Values(assignments.collect())
}

/// Checks that a string is a valid value for the flag; the error is Go's reason.
pub(crate) fn check(flag: &Declaration, value: &str) -> Result<(), String> {
    match flag.kind {
        _ if flag.is_ignored() => Ok(()),
        Kind::Text if flag.is(&table::FEATURE_GATES) => server::FeatureGates::default().set(value),
        Kind::List if flag.is(&table::CORS) && !matches!(value, "" | "*") => {
            value.split(',').try_for_each(check_origin)
        }
        Kind::Text | Kind::List | Kind::Names => Ok(()),
        Kind::Bool => gotext::parse_bool(value).map(drop).map_err(|_| "parse error".to_owned()),
        Kind::Int => number::<i64>(value).map(drop),
        Kind::Uint => unsigned(value).map(drop),
        // etcd has its own type for these flags, with the errors of `strconv`.
        Kind::Uint32 => match go::parse_uint(value, 0) {
            Ok(number) if u32::try_from(number).is_ok() => Ok(()),
            Ok(_) => Err(format!("strconv.ParseUint: parsing {value:?}: value out of range")),
            Err(reason) => Err(reason.to_string()),
        },
        Kind::Duration => go::parse_duration(value).map(drop).map_err(|_| "parse error".to_owned()),
        Kind::Urls if value.is_empty() => Ok(()),
        Kind::Urls => server::Url::parse_list(value).map(drop),
        Kind::Choice(choices) if choices.contains(&value) => Ok(()),
        Kind::Choice(choices) if flag.is(&table::V2_DEPRECATION) => {
            match value.split(',').find(|choice| !choices.contains(choice)) {
                Some(phase @ "not-yet") => Err(format!(
                    "invalid value {phase:?}; remove the setting, because the v2 store is gone"
                )),
                Some(unknown) => Err(format!("invalid value {unknown:?}")),
                None => Ok(()),
            }
        }
        // Checked later, as in etcd, with other error messages.
        Kind::Choice(_) if flag.is(&table::LOG_LEVEL) || flag.is(&table::LOG_FORMAT) => Ok(()),
        Kind::Choice(_) => Err("invalid value".to_owned()),
    }
}

/// DIFF(etcd): etcd needs a port, although browsers leave out the default one.
fn check_origin(origin: &str) -> Result<(), String> {
    let check = |url: &str| server::Url::parse_list(url).map(drop);
    check(origin).or_else(|error| check(&format!("{}:80", origin.trim())).map_err(|_| error))
}

/// Converts whole days, such as `7d`, to a duration in hours. Go's durations have no days.
pub(crate) fn days_as_hours(text: &str) -> Option<String> {
    let days: u32 = text.strip_suffix('d')?.parse().ok()?;
    Some(format!("{}h", u64::from(days) * 24))
}

#[cfg(test)]
mod tests;
