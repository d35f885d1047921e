//! Parses command lines like Go's `flag` package, which etcd's server and its Raft example use: one
//! dash or two, `-name=value` or `-name value`, and booleans without a value. Flags end at the
//! first argument that is not a flag.

use crate::go;

/// The prefix of the error message for an unknown flag.
pub const UNDEFINED: &str = "flag provided but not defined: -";

/// A flag of the program.
pub trait Flag {
    /// The name, without dashes.
    fn name(&self) -> &'static str;
    /// Whether the flag can be given without a value, which then means `true`.
    fn is_bool(&self) -> bool;
    /// Checks that the string is a valid value.
    ///
    /// # Errors
    /// Go's reason, such as `parse error`.
    fn check(&self, value: &str) -> Result<(), String>;
}

/// The flags and arguments of a command line.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Parsed {
    /// The flags in the order given, each with its unparsed value.
    pub values: Vec<(&'static str, String)>,
    /// The arguments after the flags.
    pub rest: Vec<String>,
}

impl Parsed {
    /// The given value of a flag; the last one if there are several.
    #[must_use]
    pub fn value(&self, name: &str) -> Option<&str> {
        let mut values = self.values.iter().rev();
        values.find(|(flag_name, _)| *flag_name == name).map(|(_, value)| value.as_str())
    }
}

/// Why a command line is rejected.
#[derive(Debug, PartialEq, Eq)]
pub enum UsageError {
    /// `-h` or `-help` was given.
    Help,
    /// An error, which is printed before the usage.
    Message(String),
}

/// Parses the arguments after the program's name, and checks the values. `find` looks up a flag by
/// its name.
///
/// # Errors
/// Returns Go's error message.
pub fn parse<F: Flag>(
    arguments: &[String],
    find: impl Fn(&str) -> Option<F>,
) -> Result<Parsed, UsageError> {
    let mut parsed = Parsed::default();
    let mut arguments = arguments.iter();
    while let Some(argument) = arguments.next() {
        let Some(body) = argument.strip_prefix('-').filter(|body| !body.is_empty()) else {
            parsed.rest.push(argument.clone());
            break;
        };
        if body == "-" {
            break;
        }
        let body = body.strip_prefix('-').unwrap_or(body);
        if body.is_empty() || body.starts_with('-') || body.starts_with('=') {
            return Err(UsageError::Message(format!("bad flag syntax: {argument}")));
        }
        let (name, inline_value) = match body.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (body, None),
        };
        let Some(flag) = find(name) else {
            if name == "h" || name == "help" {
                return Err(UsageError::Help);
            }
            return Err(UsageError::Message(format!("{UNDEFINED}{name}")));
        };
        let value = match inline_value {
            Some(value) => value,
            None if flag.is_bool() => "true".to_owned(),
            None => arguments
                .next()
                .cloned()
                .ok_or_else(|| UsageError::Message(format!("flag needs an argument: -{name}")))?,
        };
        flag.check(&value)
            .map_err(|reason| UsageError::Message(refusal(&flag, &value, &reason)))?;
        parsed.values.push((flag.name(), value));
    }
    parsed.rest.extend(arguments.cloned());
    Ok(parsed)
}

/// Go's error message for an invalid flag value.
#[must_use]
pub fn refusal(flag: &impl Flag, value: &str, reason: &str) -> String {
    if flag.is_bool() {
        format!("invalid boolean value {value:?} for -{}: {reason}", flag.name())
    } else {
        format!("invalid value {value:?} for flag -{}: {reason}", flag.name())
    }
}

/// Parses a number as `flag` does, with base 0.
///
/// # Errors
/// `parse error` or `value out of range`.
pub fn number<N: TryFrom<i128>>(text: &str) -> Result<N, String> {
    let parsed = match text.strip_prefix('-') {
        Some(digits) => go::parse_uint(digits, 0).map(|magnitude| -i128::from(magnitude)),
        None => go::parse_uint(text.strip_prefix('+').unwrap_or(text), 0).map(i128::from),
    };
    let out_of_range = || "value out of range".to_owned();
    match parsed {
        Ok(number) => N::try_from(number).map_err(|_| out_of_range()),
        Err(error) if error.is_range() => Err(out_of_range()),
        Err(_) => Err("parse error".to_owned()),
    }
}

/// Parses an unsigned number as `flag` does, without a sign.
///
/// # Errors
/// `parse error` or `value out of range`.
pub fn unsigned(text: &str) -> Result<u64, String> {
    go::parse_uint(text, 0).map_err(|error| {
        if error.is_range() { "value out of range" } else { "parse error" }.to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The flags `-size N` and `-deep`.
    #[derive(Clone, Copy)]
    enum TestFlag {
        Size,
        Deep,
    }

    impl Flag for TestFlag {
        fn name(&self) -> &'static str {
            match self {
                Self::Size => "size",
                Self::Deep => "deep",
            }
        }

        fn is_bool(&self) -> bool {
            matches!(self, Self::Deep)
        }

        fn check(&self, value: &str) -> Result<(), String> {
            match self {
                Self::Size => number::<u8>(value).map(drop),
                Self::Deep => go::parse_bool(value).map(drop).map_err(|_| "parse error".to_owned()),
            }
        }
    }

    fn parse_line(line: &str) -> String {
        let arguments: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let find_flag =
            |name: &str| [TestFlag::Size, TestFlag::Deep].into_iter().find(|f| f.name() == name);
        match parse(&arguments, find_flag) {
            Ok(parsed) => format!("{:?} {:?}", parsed.values, parsed.rest),
            Err(UsageError::Help) => "help".to_owned(),
            Err(UsageError::Message(text)) => text,
        }
    }

    #[test]
    fn go_syntax() {
        for (line, expected) in [
            ("--size 1 -deep=f", r#"[("size", "1"), ("deep", "f")] []"#),
            ("-deep --size=2", r#"[("deep", "true"), ("size", "2")] []"#),
            ("--size 1 foo --size 2", r#"[("size", "1")] ["foo", "--size", "2"]"#),
            ("--size 1 -- -x", r#"[("size", "1")] ["-x"]"#),
            ("--size 1 -", r#"[("size", "1")] ["-"]"#),
            ("--nope", "flag provided but not defined: -nope"),
            ("--size", "flag needs an argument: -size"),
            ("---size", "bad flag syntax: ---size"),
            ("-=", "bad flag syntax: -="),
            ("-h", "help"),
            ("--deep=maybe", "invalid boolean value \"maybe\" for -deep: parse error"),
            ("--size=-1", "invalid value \"-1\" for flag -size: value out of range"),
            ("--size=many", "invalid value \"many\" for flag -size: parse error"),
        ] {
            assert_eq!(parse_line(line), expected, "{line}");
        }
    }

    #[test]
    fn the_last_value_wins() {
        let line = ["-size=1", "-size=2"].map(str::to_owned);
        let parsed = parse(&line, |_| Some(TestFlag::Size)).expect("two flags");
        assert_eq!(parsed.value("size"), Some("2"));
        assert_eq!(parsed.value("deep"), None);
    }

    #[test]
    fn unsigned_numbers_have_no_sign() {
        for (text, expected) in [
            ("0x1f", Ok(31)),
            ("-1", Err("parse error".to_owned())),
            ("+1", Err("parse error".to_owned())),
            ("18446744073709551616", Err("value out of range".to_owned())),
        ] {
            assert_eq!(unsigned(text), expected, "{text}");
        }
    }

    #[test]
    fn go_numbers() {
        let range = Err("value out of range".to_owned());
        let parse = Err("parse error".to_owned());
        for (text, expected) in [
            ("0", Ok(0)),
            ("12", Ok(12)),
            ("+12", Ok(12)),
            ("017", Ok(15)),
            ("0o17", Ok(15)),
            ("0X1f", Ok(31)),
            ("0b101", Ok(5)),
            ("1_000", Ok(1000)),
            ("0x_1f", Ok(31)),
            ("-1", range.clone()),
            ("18446744073709551616", range.clone()),
            ("99999999999999999999999999999999999999999999", range),
            ("", parse.clone()),
            ("08", parse.clone()),
            ("1__0", parse.clone()),
            ("1_", parse.clone()),
            ("0x", parse.clone()),
            ("+-1", parse.clone()),
            ("é", parse),
        ] {
            assert_eq!(number::<u64>(text), expected, "{text}");
        }
    }
}
