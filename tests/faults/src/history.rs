//! The history of a scenario: the changes in the store, each call with its response, and what each
//! watcher received.
//!
//! If a scenario fails, its history is written as text, with one record per line. The checker's
//! tests read such files:
//!
//! ```text
//! change REVISION KEY VALUE|- CREATED VERSION
//! call BEGIN END|- [nested]... OPERATION [-> REVISION ANSWER | -> rejected]
//! heard WATCHER HEADER [REVISION KEY VALUE|- CREATED VERSION [PREVIOUS]; ...]
//! lease ID BEGIN OPERATION [-> END TTL | -> END failed CAUSE]
//! user NAME revoked END REVISION
//! user NAME calls MEMBER BEGIN ACTION [-> REVISION]
//! user NAME watches MEMBER STATE [REVISION]...
//! calm TIME
//! steady
//! ```

pub(crate) mod leases;
pub(crate) mod lists;
pub(crate) mod permissions;

use std::fmt::{self, Write as _};

use self::leases::LeaseCall;
use self::lists::List;
use self::permissions::UserRecord;

/// A version of a key in the store, or a deletion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) revision: i64,
    pub(crate) key: String,
    /// The value after the change; `None` if the key was deleted.
    pub(crate) value: Option<u64>,
    /// The revision at which the key was created, and its version, which counts the puts since
    /// then. Both are 0 for a deletion.
    pub(crate) created: i64,
    pub(crate) version: i64,
}

/// An operation of a client. Each value is written only once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Put {
        key: String,
        value: u64,
    },
    /// Puts two keys in one transaction.
    Pair {
        keys: [String; 2],
        value: u64,
    },
    /// Puts the key if it holds `expected` (`None`: does not exist), and otherwise reads it.
    Swap {
        key: String,
        expected: Option<u64>,
        value: u64,
    },
    Delete {
        key: String,
    },
    /// Deletes the key if it holds `expected`, and otherwise reads it.
    Drop {
        key: String,
        expected: u64,
    },
    Read {
        keys: Keys,
        at: Option<i64>,
        is_linearizable: bool,
    },
    List(List),
    /// A transaction that only compares the key with `expected`.
    Compare {
        key: String,
        expected: Option<u64>,
    },
    /// A transaction that puts the key, and then has an operation that must fail.
    Invalid {
        key: String,
        value: u64,
    },
}

/// One key, or all keys with a prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Keys {
    One(String),
    Prefix(String),
}

impl Keys {
    pub(crate) fn contains(&self, key: &str) -> bool {
        match self {
            Self::One(one) => one == key,
            Self::Prefix(prefix) => key.starts_with(prefix),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    /// The write was made.
    Written,
    /// The key was deleted; with the value before, if it existed.
    Deleted(Option<u64>),
    /// The rows that a read has found, or a conditional call whose condition did not hold.
    Found(Vec<Change>),
    /// The rows of a list, the number of keys in its range, and whether the limit has left out any.
    Listed { rows: Vec<Change>, count: usize, has_more: bool },
    /// Whether a comparison held.
    Compared(bool),
}

/// A call. Times are in nanoseconds since the scenario began.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Call {
    pub(crate) begin: u64,
    /// The end; `u64::MAX` if it is not known whether the call took effect.
    pub(crate) end: u64,
    pub(crate) operation: Operation,
    /// The number of transactions in which the operation is nested.
    pub(crate) depth: usize,
    /// Whether it has failed with an error which says that it had no effect.
    pub(crate) is_rejected: bool,
    /// The response, with the revision in its header.
    pub(crate) response: Option<(i64, Reply)>,
}

/// One message to a watcher of all keys. Without events it is a progress notification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WatchMessage {
    /// The revision in its header.
    pub(crate) header: i64,
    /// The changes. The second part is the value before, if the watcher has requested it.
    pub(crate) events: Vec<(Change, Option<Option<u64>>)>,
}

/// A watcher that began at the first revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct WatchHistory {
    pub(crate) name: String,
    pub(crate) messages: Vec<WatchMessage>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CallHistory {
    pub(crate) changes: Vec<Change>,
    pub(crate) calls: Vec<Call>,
    pub(crate) watchers: Vec<WatchHistory>,
    pub(crate) lease_calls: Vec<LeaseCall>,
    pub(crate) users: Vec<UserRecord>,
    /// When all faults were over, and all members served again.
    pub(crate) calm_at: Option<u64>,
    /// Whether all members could reach each other all the time. Then a lease must last as long as
    /// keep-alives are sent.
    pub(crate) is_steady: bool,
}

struct Value(Option<u64>);

impl fmt::Display for Value {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(value) => write!(out, "{value}"),
            None => out.write_str("-"),
        }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { revision, key, value, created, version } = self;
        write!(out, "{revision} {key} {} {created} {version}", Value(*value))
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Put { key, value } => write!(out, "put {key} {value}"),
            Self::Pair { keys: [one, other], value } => write!(out, "pair {one} {other} {value}"),
            Self::Swap { key, expected, value } => {
                write!(out, "swap {key} {} {value}", Value(*expected))
            }
            Self::Delete { key } => write!(out, "delete {key}"),
            Self::Drop { key, expected } => write!(out, "drop {key} {expected}"),
            Self::List(list) => write!(out, "list {list}"),
            Self::Compare { key, expected } => write!(out, "compare {key} {}", Value(*expected)),
            Self::Invalid { key, value } => write!(out, "invalid {key} {value}"),
            Self::Read { keys, at, is_linearizable } => {
                let token = if *is_linearizable { "read" } else { "peek" };
                match keys {
                    Keys::One(key) => write!(out, "{token} {key}")?,
                    Keys::Prefix(prefix) => write!(out, "{token} {prefix}*")?,
                }
                match at {
                    Some(at) => write!(out, " @{at}"),
                    None => Ok(()),
                }
            }
        }
    }
}

impl fmt::Display for Call {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { begin, end, operation, depth, is_rejected, response } = self;
        let end = Value(Some(*end).filter(|end| *end != u64::MAX));
        write!(out, "{begin} {end} {}{operation}", "nested ".repeat(*depth))?;
        if *is_rejected {
            return out.write_str(" -> rejected");
        }
        let join =
            |rows: &[Change]| rows.iter().map(Change::to_string).collect::<Vec<_>>().join("; ");
        let Some((revision, response)) = response else { return Ok(()) };
        write!(out, " -> {revision} ")?;
        match response {
            Reply::Written => out.write_str("written"),
            Reply::Deleted(value) => write!(out, "deleted {}", Value(*value)),
            Reply::Found(rows) => write!(out, "found {}", join(rows)),
            Reply::Listed { rows, count, has_more } => {
                write!(out, "{} {count} {}", if *has_more { "some" } else { "all" }, join(rows))
            }
            Reply::Compared(holds) => write!(out, "{holds}"),
        }
    }
}

impl fmt::Display for WatchMessage {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}", self.header)?;
        for (number, (change, previous)) in self.events.iter().enumerate() {
            let between = if number == 0 { " " } else { "; " };
            write!(out, "{between}{change}")?;
            if let Some(previous) = previous {
                write!(out, " {}", Value(*previous))?;
            }
        }
        Ok(())
    }
}

impl CallHistory {
    /// Writes the history as text, which [`CallHistory::parse`] reads.
    pub(crate) fn write(&self) -> String {
        let mut text = String::new();
        for change in &self.changes {
            let _ = writeln!(text, "change {change}");
        }
        for call in &self.calls {
            let _ = writeln!(text, "call {call}");
        }
        for watcher in &self.watchers {
            for message in &watcher.messages {
                let _ = writeln!(text, "heard {} {message}", watcher.name);
            }
        }
        for call in &self.lease_calls {
            let _ = writeln!(text, "lease {call}");
        }
        for record in &self.users {
            let _ = writeln!(text, "user {record}");
        }
        if let Some(time) = self.calm_at {
            let _ = writeln!(text, "calm {time}");
        }
        if self.is_steady {
            text.push_str("steady\n");
        }
        text
    }

    /// Parses the text that [`CallHistory::write`] writes. Empty lines and those that begin with
    /// `#` are ignored.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut history = Self::default();
        for (number, line) in (1..).zip(text.lines()) {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            history.parse_line(line).ok_or_else(|| format!("line {number}: {line}"))?;
        }
        Ok(history)
    }

    fn parse_line(&mut self, line: &str) -> Option<()> {
        let (kind, rest) = line.split_once(' ').unwrap_or((line, ""));
        match kind {
            "change" => self.changes.push(parse_change(&tokens(rest))?),
            "call" => self.calls.push(parse_call(rest)?),
            "lease" => self.lease_calls.push(LeaseCall::parse(&tokens(rest))?),
            "user" => self.users.push(UserRecord::parse(&tokens(rest))?),
            "calm" => self.calm_at = Some(rest.parse().ok()?),
            "steady" => self.is_steady = true,
            "heard" => {
                let (name, rest) = rest.split_once(' ')?;
                let message = parse_watch_message(rest)?;
                match self.watchers.iter_mut().find(|watcher| watcher.name == name) {
                    Some(watcher) => watcher.messages.push(message),
                    None => {
                        self.watchers
                            .push(WatchHistory { name: name.to_owned(), messages: vec![message] });
                    }
                }
            }
            _ => return None,
        }
        Some(())
    }
}

fn tokens(text: &str) -> Vec<&str> {
    text.split_whitespace().collect()
}

/// The variant that is written with this name.
fn parse_variant<T: Copy + fmt::Debug>(variants: &[T], name: &str) -> Option<T> {
    variants.iter().copied().find(|variant| format!("{variant:?}") == name)
}

fn parse_value(token: &str) -> Option<Option<u64>> {
    if token == "-" { Some(None) } else { token.parse().ok().map(Some) }
}

fn parse_change(tokens: &[&str]) -> Option<Change> {
    let [revision, key, value, created, version] = tokens else { return None };
    Some(Change {
        revision: revision.parse().ok()?,
        key: (*key).to_owned(),
        value: parse_value(value)?,
        created: created.parse().ok()?,
        version: version.parse().ok()?,
    })
}

fn parse_call(text: &str) -> Option<Call> {
    let (request, response) = match text.split_once(" -> ") {
        Some((request, response)) => (request, Some(response)),
        None => (text, None),
    };
    let tokens = tokens(request);
    let [begin, end, operation @ ..] = tokens.as_slice() else { return None };
    let depth = operation.iter().take_while(|token| **token == "nested").count();
    let is_rejected = response == Some("rejected");
    let response = match response.filter(|_| !is_rejected) {
        Some(response) => {
            let (revision, rest) = response.split_once(' ')?;
            Some((revision.parse().ok()?, parse_answer(rest)?))
        }
        None => None,
    };
    Some(Call {
        begin: begin.parse().ok()?,
        end: if *end == "-" { u64::MAX } else { end.parse().ok()? },
        operation: parse_operation(&operation[depth..])?,
        depth,
        is_rejected,
        response,
    })
}

fn parse_operation(tokens: &[&str]) -> Option<Operation> {
    let owned = |token: &&str| (**token).to_owned();
    Some(match tokens {
        ["put", key, value] => Operation::Put { key: owned(key), value: value.parse().ok()? },
        ["pair", one, other, value] => {
            Operation::Pair { keys: [owned(one), owned(other)], value: value.parse().ok()? }
        }
        ["swap", key, expected, value] => Operation::Swap {
            key: owned(key),
            expected: parse_value(expected)?,
            value: value.parse().ok()?,
        },
        ["delete", key] => Operation::Delete { key: owned(key) },
        ["drop", key, expected] => {
            Operation::Drop { key: owned(key), expected: expected.parse().ok()? }
        }
        ["list", list @ ..] => Operation::List(List::parse(list)?),
        ["compare", key, expected] => {
            Operation::Compare { key: owned(key), expected: parse_value(expected)? }
        }
        ["invalid", key, value] => {
            Operation::Invalid { key: owned(key), value: value.parse().ok()? }
        }
        [token @ ("read" | "peek"), keys, rest @ ..] => Operation::Read {
            keys: match keys.strip_suffix('*') {
                Some(prefix) => Keys::Prefix(prefix.to_owned()),
                None => Keys::One(owned(keys)),
            },
            at: match rest {
                [] => None,
                [at] => Some(at.strip_prefix('@')?.parse().ok()?),
                _ => return None,
            },
            is_linearizable: *token == "read",
        },
        _ => return None,
    })
}

fn parse_answer(text: &str) -> Option<Reply> {
    let (token, rest) = text.split_once(' ').unwrap_or((text, ""));
    Some(match token {
        "written" => Reply::Written,
        "deleted" => Reply::Deleted(parse_value(rest)?),
        "found" => Reply::Found(parse_rows(rest)?),
        "some" | "all" => {
            let (count, rows) = rest.split_once(' ').unwrap_or((rest, ""));
            let has_more = token == "some";
            Reply::Listed { rows: parse_rows(rows)?, count: count.parse().ok()?, has_more }
        }
        _ => Reply::Compared(text.parse().ok()?),
    })
}

fn parse_rows(text: &str) -> Option<Vec<Change>> {
    let rows = text.split("; ").filter(|row| !row.is_empty());
    rows.map(|row| parse_change(&tokens(row))).collect()
}

fn parse_watch_message(text: &str) -> Option<WatchMessage> {
    let (header, rest) = text.split_once(' ').unwrap_or((text, ""));
    let parse_event = |event: &str| {
        let tokens = tokens(event);
        let (change, previous) = tokens.split_at_checked(5)?;
        let previous = match previous {
            [] => None,
            [previous] => Some(parse_value(previous)?),
            _ => return None,
        };
        Some((parse_change(change)?, previous))
    };
    let events = rest.split("; ").filter(|event| !event.is_empty());
    Some(WatchMessage {
        header: header.parse().ok()?,
        events: events.map(parse_event).collect::<Option<_>>()?,
    })
}
