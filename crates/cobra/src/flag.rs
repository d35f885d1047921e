//! Flags, their values, and a parser with pflag's rules.

use std::fmt;
use std::time::Duration;

use crate::go;

/// The type of a flag's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A switch, which needs no value.
    Bool,
    /// A signed number.
    Int,
    /// An unsigned number.
    Uint,
    /// A floating-point number.
    Float,
    /// A duration in Go's form.
    Duration,
    /// Any bytes.
    Text,
    /// Comma-separated words; the flag may be given several times.
    List,
}

impl Kind {
    /// The name for the value in the usage.
    pub(crate) fn placeholder(self) -> &'static str {
        match self {
            Self::Bool => "",
            Self::Int => "int",
            Self::Uint => "uint",
            Self::Float => "float",
            Self::Duration => "duration",
            Self::Text => "string",
            Self::List => "strings",
        }
    }
}

/// The description of a flag.
#[derive(Clone, Copy, Debug)]
pub struct Flag {
    /// The long name, without its two dashes.
    pub name: &'static str,
    /// The letter for the short form with one dash.
    pub shorthand: Option<char>,
    /// The type of its value.
    pub kind: Kind,
    /// The default as pflag prints it; a list has brackets.
    pub default: &'static str,
    /// One line for the usage.
    pub usage: &'static str,
    /// The values that shell completion offers.
    pub choices: &'static [&'static str],
    /// Whether the usage omits the flag.
    pub hidden: bool,
    /// Whether the command fails without the flag.
    pub required: bool,
    /// Whether shell completion offers only directories as its value.
    pub is_directory: bool,
}

/// The flag `--help`, which every command has. Its description depends on the command's name.
pub(crate) const HELP: Flag = Flag::switch("help", "").short('h');

impl Flag {
    /// Makes a flag without a short form and choices.
    #[must_use]
    pub const fn new(
        name: &'static str,
        kind: Kind,
        default: &'static str,
        usage: &'static str,
    ) -> Self {
        Self {
            name,
            shorthand: None,
            kind,
            default,
            usage,
            choices: &[],
            hidden: false,
            required: false,
            is_directory: false,
        }
    }

    /// Makes a flag whose value is a string that is empty by default.
    #[must_use]
    pub const fn text(name: &'static str, usage: &'static str) -> Self {
        Self::new(name, Kind::Text, "", usage)
    }

    /// Makes a flag whose value is the path of a directory.
    #[must_use]
    pub const fn directory(name: &'static str, usage: &'static str) -> Self {
        Self { is_directory: true, ..Self::text(name, usage) }
    }

    /// Makes the command fail without the flag.
    #[must_use]
    pub const fn required(self) -> Self {
        Self { required: true, ..self }
    }

    /// Makes a switch that is off by default.
    #[must_use]
    pub const fn switch(name: &'static str, usage: &'static str) -> Self {
        Self::new(name, Kind::Bool, "false", usage)
    }

    /// Adds a short form of one letter.
    #[must_use]
    pub const fn short(self, shorthand: char) -> Self {
        Self { shorthand: Some(shorthand), ..self }
    }

    /// Sets the values that shell completion offers.
    #[must_use]
    pub const fn choices(self, choices: &'static [&'static str]) -> Self {
        Self { choices, ..self }
    }

    /// Omits the flag from the usage.
    #[must_use]
    pub const fn hidden(self) -> Self {
        Self { hidden: true, ..self }
    }

    /// Whether the default is the type's zero value, which the usage does not mention.
    pub(crate) fn default_is_zero(&self) -> bool {
        let zero = match self.kind {
            Kind::Bool => "false",
            Kind::Int | Kind::Uint | Kind::Float => "0",
            Kind::Duration => "0s",
            Kind::Text => "",
            Kind::List => "[]",
        };
        self.default == zero
    }
}

/// A flag's value.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// The value of a switch.
    Bool(bool),
    /// A signed number.
    Int(i64),
    /// An unsigned number.
    Uint(u64),
    /// A floating-point number.
    Float(f64),
    /// In nanoseconds.
    Duration(i64),
    /// Bytes, since keys need not be UTF-8.
    Text(Vec<u8>),
    /// A list of words.
    List(Vec<String>),
}

impl Value {
    /// Parses a value. Errors use Go's messages.
    fn read(kind: Kind, bytes: &[u8]) -> Result<Self, String> {
        let text = String::from_utf8_lossy(bytes);
        let text = text.as_ref();
        Ok(match kind {
            Kind::Bool => Self::Bool(go::parse_bool(text).map_err(|e| e.to_string())?),
            Kind::Int => Self::Int(go::parse_int(text, 0).map_err(|e| e.to_string())?),
            Kind::Uint => Self::Uint(go::parse_uint(text, 0).map_err(|e| e.to_string())?),
            Kind::Float => Self::Float(go::parse_float(text).map_err(|e| e.to_string())?),
            Kind::Duration => Self::Duration(go::parse_duration(text)?),
            Kind::Text => Self::Text(bytes.to_vec()),
            Kind::List => Self::List(parse_csv(text)?),
        })
    }
}

/// Formats the value as pflag does.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bool(value) => value.fmt(f),
            Self::Int(value) => value.fmt(f),
            Self::Uint(value) => value.fmt(f),
            Self::Float(value) => value.fmt(f),
            Self::Duration(nanos) => f.write_str(&go::duration(*nanos)),
            Self::Text(bytes) => f.write_str(&String::from_utf8_lossy(bytes)),
            Self::List(items) => write!(f, "[{}]", items.join(",")),
        }
    }
}

/// Parses one line of comma-separated values. A value in quotes may contain commas, and quotes if
/// they are doubled.
fn parse_csv(text: &str) -> Result<Vec<String>, String> {
    let mut fields = Vec::new();
    let line = text.lines().next().unwrap_or_default();
    if line.is_empty() {
        return Ok(fields);
    }
    let mut rest = line;
    loop {
        let column = line.len() - rest.len() + 1;
        if let Some(quoted) = rest.strip_prefix('"') {
            let mut field = String::new();
            let mut tail = quoted;
            loop {
                let Some((part, remainder)) = tail.split_once('"') else {
                    let column = line.len() + 1;
                    return Err(format!(
                        "record on line 1; parse error on line 2, column {column}: extraneous or missing \" in quoted-field"
                    ));
                };
                field.push_str(part);
                let Some(remainder) = remainder.strip_prefix('"') else {
                    tail = remainder;
                    break;
                };
                field.push('"');
                tail = remainder;
            }
            fields.push(field);
            match tail.strip_prefix(',') {
                Some(remainder) => rest = remainder,
                None if tail.is_empty() => return Ok(fields),
                None => {
                    let column = line.len() - tail.len();
                    return Err(format!(
                        "parse error on line 1, column {column}: extraneous or missing \" in quoted-field"
                    ));
                }
            }
            continue;
        }
        let (field, remainder) = match rest.split_once(',') {
            Some((field, remainder)) => (field, Some(remainder)),
            None => (rest, None),
        };
        if let Some(at) = field.find('"') {
            let column = column + at;
            return Err(format!(
                "parse error on line 1, column {column}: bare \" in non-quoted-field"
            ));
        }
        fields.push(field.to_owned());
        match remainder {
            Some(remainder) => rest = remainder,
            None => return Ok(fields),
        }
    }
}

/// Where a command's flag is declared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// In the command itself.
    Local,
    /// In a command above it.
    Inherited,
}

#[derive(Clone, Debug)]
pub(crate) struct FlagState {
    pub(crate) flag: Flag,
    pub(crate) origin: Origin,
    pub(crate) value: Value,
    pub(crate) changed: bool,
}

/// The flags and arguments that a command line gives to a command.
#[derive(Clone, Debug, Default)]
pub struct Input {
    pub(crate) flag_states: Vec<FlagState>,
    /// Whether long flags may also have one dash.
    pub(crate) single_dash: bool,
    /// The arguments that are not flags, in order.
    pub args: Vec<Vec<u8>>,
    /// The number of arguments before `--`, if the line has that separator.
    pub separator_at: Option<usize>,
    pub(crate) detached_values: Vec<DetachedValue>,
}

/// An argument `true` or `false` that directly follows a switch, as in `--force false`. The parser
/// turns the switch on, whatever the word is.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DetachedValue {
    arg_index: usize,
    flag_index: usize,
    value: bool,
}

/// Why a command line is rejected, as pflag's error message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FlagError(pub String);

impl fmt::Display for FlagError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Input {
    /// All flags, at their defaults.
    pub(crate) fn new(flags: impl IntoIterator<Item = (Flag, Origin)>) -> Self {
        let flag_states = flags.into_iter().map(|(flag, origin)| {
            let text = match flag.kind {
                Kind::List => flag.default.trim_start_matches('[').trim_end_matches(']'),
                _ => flag.default,
            };
            let value = Value::read(flag.kind, text.as_bytes());
            let value =
                value.unwrap_or_else(|reason| panic!("the default of --{}: {reason}", flag.name));
            FlagState { flag, origin, value, changed: false }
        });
        Self { flag_states: flag_states.collect(), ..Self::default() }
    }

    /// Parses the words after the command. Flags may be anywhere before `--`.
    pub(crate) fn parse(&mut self, args: &[Vec<u8>]) -> Result<(), FlagError> {
        self.args.clear();
        self.separator_at = None;
        self.detached_values.clear();
        let mut args = args.iter();
        let mut last_switch = None;
        while let Some(arg) = args.next() {
            let switch_before = last_switch.take();
            match arg.as_slice() {
                b"--" => {
                    self.separator_at = Some(self.args.len());
                    self.args.extend(args.cloned());
                    return Ok(());
                }
                [b'-', b'-', name @ ..] => {
                    self.parse_long(arg, name, &mut args)?;
                    last_switch = self.flag_states.iter().position(|FlagState { flag, .. }| {
                        flag.kind == Kind::Bool && flag.name.as_bytes() == name
                    });
                }
                [b'-', name @ ..] if self.single_dash && name.len() > 1 => {
                    self.parse_long(arg, name, &mut args)?;
                }
                [b'-', letters @ ..] if !letters.is_empty() => {
                    self.parse_short(letters, &mut args)?;
                }
                _ => {
                    let value = arg.eq_ignore_ascii_case(b"true");
                    if let Some(flag_index) = switch_before
                        && (value || arg.eq_ignore_ascii_case(b"false"))
                    {
                        let arg_index = self.args.len();
                        self.detached_values.push(DetachedValue { arg_index, flag_index, value });
                    }
                    self.args.push(arg.clone());
                }
            }
        }
        Ok(())
    }

    /// Removes those arguments after the first `count` whose meaning is evident: an empty word
    /// means nothing, and `true` or `false` after a switch becomes its value.
    ///
    /// DIFF(etcd): its tools ignore these words, so `--force false` forces.
    pub fn absorb_surplus(&mut self, count: usize) {
        for surplus in self.detached_values.extract_if(.., |word| word.arg_index >= count) {
            self.flag_states[surplus.flag_index].value = Value::Bool(surplus.value);
            self.args[surplus.arg_index].clear();
        }
        let surplus = self.args.split_off(count.min(self.args.len()));
        self.args.extend(surplus.into_iter().filter(|word| !word.is_empty()));
    }

    /// The switches that are on, although the argument `false` follows them.
    pub fn switches_before_false(&self) -> impl Iterator<Item = &'static str> {
        let words = self.detached_values.iter().filter(|word| !word.value);
        words.map(|word| self.flag_states[word.flag_index].flag.name)
    }

    fn parse_long<'w>(
        &mut self,
        arg: &[u8],
        body: &[u8],
        args: &mut impl Iterator<Item = &'w Vec<u8>>,
    ) -> Result<(), FlagError> {
        let lossy = String::from_utf8_lossy;
        if matches!(body.first(), None | Some(b'-' | b'=')) {
            return Err(FlagError(format!("bad flag syntax: {}", lossy(arg))));
        }
        let (name, inline_value) = match body.iter().position(|&byte| byte == b'=') {
            Some(at) => (&body[..at], Some(&body[at + 1..])),
            None => (body, None),
        };
        let Some(index) =
            self.flag_states.iter().position(|flag_state| flag_state.flag.name.as_bytes() == name)
        else {
            return Err(FlagError(format!("unknown flag: --{}", lossy(name))));
        };
        let value = match inline_value {
            Some(value) => value,
            None if self.flag_states[index].flag.kind == Kind::Bool => b"true",
            None => args
                .next()
                .ok_or_else(|| FlagError(format!("flag needs an argument: --{}", lossy(name))))?,
        };
        self.set(index, value)
    }

    fn parse_short<'w>(
        &mut self,
        mut letters: &[u8],
        args: &mut impl Iterator<Item = &'w Vec<u8>>,
    ) -> Result<(), FlagError> {
        while let [letter, rest @ ..] = letters {
            // Go converts the byte to a character, and prints only the first byte of its UTF-8
            // form.
            let first_byte = char::from(char::from(*letter).to_string().as_bytes()[0]);
            let context = || {
                format!("{} in -{}", go::quote_char(first_byte), String::from_utf8_lossy(letters))
            };
            let has_shorthand =
                |flag_state: &FlagState| flag_state.flag.shorthand == Some(char::from(*letter));
            let Some(index) = self.flag_states.iter().position(has_shorthand) else {
                return Err(FlagError(format!("unknown shorthand flag: {}", context())));
            };
            let is_switch = self.flag_states[index].flag.kind == Kind::Bool;
            let value = match rest {
                [b'=', value @ ..] if !value.is_empty() => value,
                _ if is_switch => {
                    self.set(index, b"true")?;
                    letters = rest;
                    continue;
                }
                [] => args
                    .next()
                    .ok_or_else(|| FlagError(format!("flag needs an argument: {}", context())))?,
                value => value,
            };
            return self.set(index, value);
        }
        Ok(())
    }

    fn set(&mut self, index: usize, bytes: &[u8]) -> Result<(), FlagError> {
        let flag_state = &mut self.flag_states[index];
        let value = Value::read(flag_state.flag.kind, bytes).map_err(|reason| {
            let name = match flag_state.flag.shorthand {
                Some(letter) => format!("\"-{letter}, --{}\"", flag_state.flag.name),
                None => format!("\"--{}\"", flag_state.flag.name),
            };
            FlagError(format!("invalid argument {} for {name} flag: {reason}", go::quote(bytes)))
        })?;
        match (&mut flag_state.value, value) {
            (Value::List(items), Value::List(more)) if flag_state.changed => items.extend(more),
            (old, new) => *old = new,
        }
        flag_state.changed = true;
        Ok(())
    }

    /// Sets a flag that is absent from the command line to the value of its environment variable.
    ///
    /// # Errors
    /// If the string is not a valid value; the flag keeps its value.
    pub fn set_from_environment(&mut self, name: &str, text: &[u8]) -> Result<(), FlagError> {
        let index = self.flag_states.iter().position(|flag_state| flag_state.flag.name == name);
        self.set(index.unwrap_or_else(|| panic!("no flag --{name} here")), text)
    }

    /// The inherited flags, sorted by name, with their values and whether they were set.
    #[must_use]
    pub fn inherited(&self) -> Vec<(&'static str, &Value, bool)> {
        let inherited =
            self.flag_states.iter().filter(|flag_state| flag_state.origin == Origin::Inherited);
        let mut flags: Vec<_> = inherited
            .map(|flag_state| (flag_state.flag.name, &flag_state.value, flag_state.changed))
            .collect();
        flags.sort_unstable_by_key(|&(name, ..)| name);
        flags
    }

    fn flag_state(&self, name: &str) -> &FlagState {
        let flag_state = self.flag_states.iter().find(|flag_state| flag_state.flag.name == name);
        flag_state.unwrap_or_else(|| panic!("no flag --{name} here"))
    }

    /// The required flags that were not set, sorted by name.
    pub(crate) fn missing_required(&self) -> Vec<Flag> {
        let missing_required = self
            .flag_states
            .iter()
            .filter(|flag_state| flag_state.flag.required && !flag_state.changed);
        let mut flags: Vec<Flag> = missing_required.map(|flag_state| flag_state.flag).collect();
        flags.sort_unstable_by_key(|flag| flag.name);
        flags
    }

    /// Rejects a negative number or duration in any of these flags.
    ///
    /// # Errors
    /// Names the first such flag.
    pub fn reject_negative(&self, flags: &[Flag]) -> Result<(), FlagError> {
        for Flag { name, default, .. } in flags {
            if let value @ (Value::Int(..0) | Value::Duration(..0)) = &self.flag_state(name).value {
                return Err(FlagError(format!(
                    "--{name} is negative (set to {value}); correct it, or remove it to use {default}"
                )));
            }
        }
        Ok(())
    }

    /// Whether the command has this flag.
    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        self.flag_states.iter().any(|flag_state| flag_state.flag.name == name)
    }

    /// Whether the flag was set.
    #[must_use]
    pub fn changed(&self, name: &str) -> bool {
        self.flag_state(name).changed
    }

    /// The value of a switch.
    #[must_use]
    pub fn bool(&self, name: &str) -> bool {
        let Value::Bool(value) = self.flag_state(name).value else {
            panic!("--{name} is not a boolean flag")
        };
        value
    }

    /// The value of a signed number.
    #[must_use]
    pub fn int(&self, name: &str) -> i64 {
        let Value::Int(value) = self.flag_state(name).value else {
            panic!("--{name} is not a signed integer")
        };
        value
    }

    /// The value of an unsigned number.
    #[must_use]
    pub fn uint(&self, name: &str) -> u64 {
        let Value::Uint(value) = self.flag_state(name).value else {
            panic!("--{name} is not an unsigned integer")
        };
        value
    }

    /// The value of a floating-point number.
    #[must_use]
    pub fn float(&self, name: &str) -> f64 {
        let Value::Float(value) = self.flag_state(name).value else {
            panic!("--{name} is not a floating-point number")
        };
        value
    }

    /// The value of a duration; zero if it is negative.
    #[must_use]
    pub fn duration(&self, name: &str) -> Duration {
        Duration::from_nanos(self.nanos(name).try_into().unwrap_or(0))
    }

    /// The value of a duration in nanoseconds.
    #[must_use]
    pub fn nanos(&self, name: &str) -> i64 {
        let Value::Duration(value) = self.flag_state(name).value else {
            panic!("--{name} is not a duration")
        };
        value
    }

    /// The bytes of a string flag.
    #[must_use]
    pub fn bytes(&self, name: &str) -> &[u8] {
        let Value::Text(value) = &self.flag_state(name).value else {
            panic!("--{name} is not a string")
        };
        value
    }

    /// The value of a string flag; invalid UTF-8 is replaced.
    #[must_use]
    pub fn text(&self, name: &str) -> String {
        String::from_utf8_lossy(self.bytes(name)).into_owned()
    }

    /// The words of a list flag.
    #[must_use]
    pub fn list(&self, name: &str) -> &[String] {
        let Value::List(value) = &self.flag_state(name).value else {
            panic!("--{name} is not a list")
        };
        value
    }
}
