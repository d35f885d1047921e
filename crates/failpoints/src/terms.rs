//! gofail's language for terms: `term -> term -> ...`. A term is an action with an optional value
//! in parentheses. Counts like `3*` and probabilities like `50.0%` may precede the action. The
//! first term whose modifiers allow it is executed.

use std::collections::hash_map::RandomState;
use std::fmt;
use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

/// What a term does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Off,
    Return,
    Sleep,
    Panic,
    Break,
    Print,
}

const ACTIONS: [(&str, Action); 6] = [
    ("off", Action::Off),
    ("return", Action::Return),
    ("sleep", Action::Sleep),
    ("panic", Action::Panic),
    ("break", Action::Break),
    ("print", Action::Print),
];

/// The value in parentheses after an action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// No value.
    Unit,
    /// A number; for a sleep, milliseconds.
    Int(i64),
    /// Text in quotes; for a sleep, a duration like `1m30s`.
    Text(String),
    /// `true` or `false`.
    Bool(bool),
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unit => f.write_str("{}"),
            Self::Int(number) => write!(f, "{number}"),
            Self::Text(text) => f.write_str(text),
            Self::Bool(value) => write!(f, "{value}"),
        }
    }
}

impl Value {
    /// How long a sleep with this value lasts; `None` if the value is not a duration.
    pub(crate) fn duration(&self) -> Option<Duration> {
        match self {
            Self::Int(millis) => u64::try_from(*millis).ok().map(Duration::from_millis),
            Self::Text(text) => {
                u64::try_from(gotext::parse_duration(text).ok()?).ok().map(Duration::from_nanos)
            }
            Self::Unit | Self::Bool(_) => None,
        }
    }
}

/// A condition on a term.
#[derive(Debug)]
enum Modifier {
    /// The term is allowed this many more times.
    Count(u64),
    /// The term is allowed with this probability, between 0 and 1.
    Probability(f64),
}

#[derive(Debug)]
struct Term {
    modifiers: Vec<Modifier>,
    action: Action,
    value: Value,
}

/// The terms of a failpoint.
#[derive(Debug)]
pub(crate) struct Terms {
    text: String,
    chain: Mutex<Vec<Term>>,
    count: AtomicU64,
}

impl Terms {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut rest = text;
        let mut chain = Vec::new();
        while !rest.is_empty() {
            let (term, tail) = parse_term(rest)?;
            chain.push(term);
            rest = if tail.is_empty() { tail } else { tail.strip_prefix("->")? };
        }
        if chain.is_empty() {
            return None;
        }
        Some(Self { text: text.to_owned(), chain: Mutex::new(chain), count: AtomicU64::new(0) })
    }

    /// The terms as they were given.
    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// How many times a term was executed.
    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// Executes the first term whose modifiers allow it. Other threads wait until it is done.
    pub(crate) fn evaluate(
        &self,
        perform: impl FnOnce(Action, &Value) -> Option<Value>,
    ) -> Option<Value> {
        let mut chain = self.chain.lock();
        let term = chain.iter_mut().find_map(|term| {
            let is_allowed = term.modifiers.iter_mut().all(Modifier::allows);
            is_allowed.then_some(&*term)
        })?;
        self.count.fetch_add(1, Ordering::Relaxed);
        perform(term.action, &term.value)
    }
}

impl Modifier {
    fn allows(&mut self) -> bool {
        match self {
            Self::Count(0) => false,
            Self::Count(remaining) => {
                *remaining -= 1;
                true
            }
            // Each new `RandomState` has different keys, so its hash serves as a random number.
            Self::Probability(probability) => {
                (RandomState::new().hash_one(0) as f64 / u64::MAX as f64) <= *probability
            }
        }
    }
}

/// Parses one term; also returns the text after it.
fn parse_term(text: &str) -> Option<(Term, &str)> {
    let (modifiers, rest) = parse_modifiers(text)?;
    let (action, rest) =
        ACTIONS.iter().find_map(|(name, action)| Some((*action, rest.strip_prefix(name)?)))?;
    let (value, rest) = parse_value(rest)?;
    Some((Term { modifiers, action, value }, rest))
}

fn parse_modifiers(mut text: &str) -> Option<(Vec<Modifier>, &str)> {
    let mut modifiers = Vec::new();
    loop {
        let len = text.bytes().take_while(|byte| byte.is_ascii_digit() || *byte == b'.').count();
        let (number, tail) = text.split_at(len);
        if number.is_empty() {
            return Some((modifiers, text));
        }
        if let Some(tail) = tail.strip_prefix('*') {
            modifiers.push(Modifier::Count(number.parse().ok()?));
            text = tail;
        } else {
            // A decimal point is optional here: gofail requires one, but its documentation shows
            // percentages without it.
            text = tail.strip_prefix('%')?;
            modifiers.push(Modifier::Probability(number.parse::<f64>().ok()? / 100.0));
        }
    }
}

fn parse_value(text: &str) -> Option<(Value, &str)> {
    let Some(inner) = text.strip_prefix('(') else { return Some((Value::Unit, text)) };
    if let Some(quoted) = inner.strip_prefix('"') {
        let (text, rest) = quoted.split_once('"')?;
        return Some((Value::Text(text.to_owned()), rest.strip_prefix(')')?));
    }
    let (inside, rest) = inner.split_once(')')?;
    let value = match inside {
        "" => Value::Unit,
        "true" => Value::Bool(true),
        "false" => Value::Bool(false),
        number => Value::Int(number.parse().ok()?),
    };
    Some((value, rest))
}

#[cfg(test)]
mod tests;
