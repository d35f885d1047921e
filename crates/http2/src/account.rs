/// The traffic class of a stream. A connection counts the unsent bytes of each class separately.
///
/// A server stops producing responses while too many bytes are unsent. With one count for all
/// streams, a few large responses would stop the small ones, too. So the server calls
/// [`Connection::unsent_up_to`](crate::Connection::unsent_up_to) with the account of its next
/// response, and gets the bytes of that account and of those that are declared before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Account {
    /// Streams of events, which wait only for each other.
    Events,
    /// Responses that are usually small. A stream begins on this account.
    #[default]
    Calls,
    /// Large responses, which wait for all others.
    Bulk,
}

impl Account {
    /// The maximum size of a small body. A larger one belongs on [`Account::Bulk`] if its sender
    /// can defer it, and small bodies overtake it on any account.
    pub const SMALL_BYTES_MAX: usize = 128 << 10;
}

/// The unsent bytes of a connection.
#[derive(Debug, Default)]
pub(crate) struct UnsentBytes {
    total: usize,
    events: usize,
    bulk: usize,
}

impl UnsentBytes {
    pub(crate) fn add(&mut self, account: Account, bytes: usize) {
        self.total += bytes;
        match account {
            Account::Events => self.events += bytes,
            Account::Calls => {}
            Account::Bulk => self.bulk += bytes,
        }
    }

    pub(crate) fn subtract(&mut self, account: Account, bytes: usize) {
        self.total -= bytes;
        match account {
            Account::Events => self.events -= bytes,
            Account::Calls => {}
            Account::Bulk => self.bulk -= bytes,
        }
    }

    #[inline]
    pub(crate) fn up_to(&self, account: Account) -> usize {
        match account {
            Account::Events => self.events,
            Account::Calls => self.total - self.bulk,
            Account::Bulk => self.total,
        }
    }
}
