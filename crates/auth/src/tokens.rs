//! The simple tokens that this member accepts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rustc_hash::FxHashMap;

use crate::Token;

/// The maximum number of tokens. Beyond it, the least recently used ones are evicted, and their
/// users must authenticate again.
const TOKENS_MAX: usize = 1 << 18;

/// A token that is used more often than this is not renewed each time. In return, each token lives
/// this much longer. etcd too looks for expired tokens only once a second.
const RESOLUTION: Duration = Duration::from_secs(1);

/// A change of tokens caused by a committed entry. Each member learns of all tokens, so a token is
/// valid on every member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenChange {
    /// A user has authenticated.
    Assigned {
        /// The token that the client will send.
        token: Token,
        /// The user to whom it was issued.
        user: Arc<str>,
    },
    /// The user was deleted or has a new password, so the user's tokens are no longer valid.
    UserDropped(Arc<str>),
    /// Authentication was disabled, so no token is valid any more.
    AllDropped,
    /// Authentication was enabled, so tokens are kept from now on.
    Enabled,
}

impl TokenChange {
    /// Only users whose names are UTF-8 have tokens here.
    pub(crate) fn user_dropped(name: &[u8]) -> Option<Self> {
        str::from_utf8(name).ok().map(|name| Self::UserDropped(name.into()))
    }
}

/// The valid tokens and their users. Using a token refreshes its TTL.
///
/// `now` may come from any monotonic clock.
#[derive(Debug)]
pub struct Tokens {
    ttl: Duration,
    is_enabled: bool,
    entries: FxHashMap<Token, TokenEntry>,
    /// The tokens in the order in which they were renewed, which is also the order in which they
    /// expire.
    by_last_use: BTreeMap<u64, Token>,
    by_user: FxHashMap<Arc<str>, BTreeSet<Token>>,
    last_sequence: u64,
}

#[derive(Debug)]
struct TokenEntry {
    user: Arc<str>,
    refreshed_at: Duration,
    /// The key in [`Tokens::by_last_use`].
    sequence: u64,
}

impl Tokens {
    /// Creates an empty set of tokens. A token expires if it is not used for `ttl`.
    #[must_use]
    pub fn new(ttl: Duration) -> Self {
        Self {
            ttl,
            is_enabled: false,
            entries: FxHashMap::default(),
            by_last_use: BTreeMap::new(),
            by_user: FxHashMap::default(),
            last_sequence: 0,
        }
    }

    /// Applies a change that a committed entry has caused.
    pub fn change(&mut self, change: TokenChange, now: Duration) {
        match change {
            TokenChange::Assigned { token, user } => self.assign(token, user, now),
            TokenChange::UserDropped(name) => self.drop_user(&name),
            TokenChange::AllDropped => self.drop_all(),
            TokenChange::Enabled => self.is_enabled = true,
        }
    }

    /// Adds a token for a user. While authentication is disabled, no token is kept, as in etcd.
    pub fn assign(&mut self, token: Token, user: Arc<str>, now: Duration) {
        if !self.is_enabled {
            return;
        }
        self.expire(now);
        self.remove(token.as_str());
        while self.entries.len() >= TOKENS_MAX
            && let Some((_, oldest)) = self.by_last_use.pop_first()
        {
            self.remove(oldest.as_str());
        }
        self.by_user.entry(Arc::clone(&user)).or_default().insert(token.clone());
        self.last_sequence += 1;
        self.by_last_use.insert(self.last_sequence, token.clone());
        self.entries
            .insert(token, TokenEntry { user, refreshed_at: now, sequence: self.last_sequence });
    }

    /// Finds the user of a token, and refreshes the token's TTL.
    pub fn look_up(&mut self, token: &str, now: Duration) -> Option<Arc<str>> {
        let entry = self.entries.get_mut(token)?;
        if is_expired(entry.refreshed_at, self.ttl, now) {
            self.remove(token);
            return None;
        }
        if now >= entry.refreshed_at + RESOLUTION {
            let token = self.by_last_use.remove(&entry.sequence);
            self.last_sequence += 1;
            entry.refreshed_at = now;
            entry.sequence = self.last_sequence;
            self.by_last_use.extend(token.map(|token| (self.last_sequence, token)));
        }
        Some(Arc::clone(&entry.user))
    }

    /// Removes all tokens of a user.
    pub fn drop_user(&mut self, name: &str) {
        for token in self.by_user.remove(name).unwrap_or_default() {
            self.remove(token.as_str());
        }
    }

    /// Removes all tokens, because authentication was disabled.
    pub fn drop_all(&mut self) {
        *self = Self::new(self.ttl);
    }

    /// Removes expired tokens. Call it about once a second; it is cheap if nothing has expired.
    pub fn expire(&mut self, now: Duration) {
        while let Some((_, token)) = self.by_last_use.first_key_value()
            && let token = token.clone()
            && self
                .entries
                .get(&token)
                .is_none_or(|entry| is_expired(entry.refreshed_at, self.ttl, now))
        {
            self.by_last_use.pop_first();
            self.remove(token.as_str());
        }
    }

    /// The number of tokens.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there are no tokens.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    fn remove(&mut self, token: &str) {
        let Some(entry) = self.entries.remove(token) else { return };
        self.by_last_use.remove(&entry.sequence);
        if let Some(tokens) = self.by_user.get_mut(&entry.user) {
            tokens.remove(token);
            if tokens.is_empty() {
                self.by_user.remove(&entry.user);
            }
        }
    }
}

fn is_expired(refreshed_at: Duration, ttl: Duration, now: Duration) -> bool {
    now > refreshed_at.saturating_add(ttl).saturating_add(RESOLUTION)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_secs(300);

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn enabled() -> Tokens {
        let mut tokens = Tokens::new(TTL);
        tokens.change(TokenChange::Enabled, at(0));
        tokens
    }

    fn assign(tokens: &mut Tokens, token: &str, user: &str, now: Duration) {
        tokens.change(TokenChange::Assigned { token: Token::new(token), user: user.into() }, now);
    }

    #[test]
    fn a_token_lives_while_it_is_used() {
        let mut tokens = enabled();
        assign(&mut tokens, "a", "alice", at(0));
        assign(&mut tokens, "b", "bob", at(0));
        assert_eq!(tokens.look_up("a", at(200)).as_deref(), Some("alice"));
        assert_eq!(tokens.look_up("b", at(302)), None);
        assert_eq!(tokens.look_up("a", at(500)).as_deref(), Some("alice"));
        tokens.expire(at(801));
        assert_eq!(tokens.len(), 1);
        tokens.expire(at(802));
        assert!(tokens.is_empty() && tokens.by_last_use.is_empty() && tokens.by_user.is_empty());
    }

    #[test]
    fn tokens_go_with_their_user_and_with_authentication() {
        let mut tokens = enabled();
        for (token, user) in [("a1", "alice"), ("a2", "alice"), ("b", "bob")] {
            assign(&mut tokens, token, user, at(0));
        }
        tokens.change(TokenChange::UserDropped("alice".into()), at(1));
        let remaining = ["a1", "a2", "b"].map(|token| tokens.look_up(token, at(1)).is_some());
        assert_eq!(remaining, [false, false, true]);
        tokens.change(TokenChange::AllDropped, at(1));
        assign(&mut tokens, "c", "bob", at(1));
        assert!(tokens.is_empty(), "nothing is kept while authentication is off");
    }

    #[test]
    fn the_number_of_tokens_is_bounded() {
        let mut tokens = enabled();
        for number in 0..TOKENS_MAX {
            assign(&mut tokens, &number.to_string(), "user", at(0));
        }
        tokens.look_up("0", at(2));
        assign(&mut tokens, "new", "user", at(2));
        assert_eq!(tokens.len(), TOKENS_MAX);
        let remaining = ["0", "1", "2", "new"].map(|token| tokens.look_up(token, at(2)).is_some());
        assert_eq!(remaining, [true, false, true, true]);
    }
}
