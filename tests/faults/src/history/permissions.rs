//! The users who lose their access in a history, with their calls and their watchers.

use std::fmt;

use super::parse_variant;

/// The prefix of the key that a user reads and watches. Its name follows.
const SECRET_KEYS: &str = "x/secret/";

/// The key that a user reads and watches. It is also the prefix of the keys that the user writes.
pub(crate) fn secret_key(user: &str) -> String {
    format!("{SECRET_KEYS}{user}/")
}

/// The key that a user's put writes, which shows whether a put without a response was applied.
pub(crate) fn put_key(user: &str, member: usize, begin: u64) -> String {
    format!("{}{member}-{begin}", secret_key(user))
}

/// A call that needs a permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Put,
    Read,
    /// A serializable read.
    Peek,
    /// A transaction of only a comparison.
    Compare,
    Watch,
    Renew,
    /// Asks for the keys of a lease.
    TimeToLive,
    Compact,
    Disarm,
    Login,
}

impl Action {
    pub(crate) const ALL: [Self; 10] = [
        Self::Put,
        Self::Read,
        Self::Peek,
        Self::Compare,
        Self::Watch,
        Self::Renew,
        Self::TimeToLive,
        Self::Compact,
        Self::Disarm,
        Self::Login,
    ];
}

/// The state of a watcher at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WatchEnd {
    Open,
    /// The member has cancelled it.
    Canceled,
    /// Its stream has broken.
    Broken,
}

/// A record about one user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UserRecord {
    pub(crate) user: String,
    pub(crate) event: UserEvent,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum UserEvent {
    /// The loss of the user's access was acknowledged at the time `end`. The next write to its
    /// secret key got `revision`.
    Revoked { end: u64, revision: i64 },
    /// A call. If it was accepted, `accepted` has the newest revision of the secret key in the
    /// response, or 0.
    Call { member: usize, begin: u64, action: Action, accepted: Option<i64> },
    /// A watcher of all versions of the secret key, and the revisions of its events.
    Watched { member: usize, end: WatchEnd, revisions: Vec<i64> },
}

impl fmt::Display for UserRecord {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} ", self.user)?;
        match &self.event {
            UserEvent::Revoked { end, revision } => write!(out, "revoked {end} {revision}"),
            UserEvent::Call { member, begin, action, accepted } => {
                write!(out, "calls m{member} {begin} {action:?}")?;
                accepted.map_or(Ok(()), |revision| write!(out, " -> {revision}"))
            }
            UserEvent::Watched { member, end, revisions } => {
                write!(out, "watches m{member} {end:?}")?;
                revisions.iter().try_for_each(|revision| write!(out, " {revision}"))
            }
        }
    }
}

impl UserRecord {
    /// Reads the words that are written for a record.
    pub(super) fn parse(tokens: &[&str]) -> Option<Self> {
        let (user, tokens) = tokens.split_first()?;
        let parse_member = |token: &str| token.strip_prefix('m')?.parse().ok();
        let event = match tokens {
            ["revoked", end, revision] => {
                UserEvent::Revoked { end: end.parse().ok()?, revision: revision.parse().ok()? }
            }
            ["calls", member, begin, action, response @ ..] => UserEvent::Call {
                member: parse_member(member)?,
                begin: begin.parse().ok()?,
                action: parse_variant(&Action::ALL, action)?,
                accepted: match response {
                    [] => None,
                    ["->", revision] => Some(revision.parse().ok()?),
                    _ => return None,
                },
            },
            ["watches", member, end, revisions @ ..] => UserEvent::Watched {
                member: parse_member(member)?,
                end: parse_variant(&[WatchEnd::Open, WatchEnd::Canceled, WatchEnd::Broken], end)?,
                revisions: revisions.iter().map(|text| text.parse().ok()).collect::<Option<_>>()?,
            },
            _ => return None,
        };
        Some(Self { user: (*user).to_owned(), event })
    }
}
