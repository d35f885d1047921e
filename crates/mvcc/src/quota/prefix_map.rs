//! Maps a key to the account of its prefix. Every put does this lookup, and comparing whole
//! prefixes would dominate its cost.

use std::sync::atomic::{AtomicU32, Ordering};

use super::account::Account;
use crate::index::shared_len;

/// The minimum number of hints per account.
const HINTS: usize = 16;

/// A set of accounts with non-overlapping prefixes.
#[derive(Debug, Default)]
pub(super) struct PrefixMap {
    /// Ordered by prefix.
    #[expect(clippy::vec_box, reason = "each new child moves the accounts after it")]
    accounts: Vec<Box<Account>>,
    /// The number of leading bytes that all prefixes have in common, or fewer.
    common: usize,
    /// The next eight bytes of each prefix.
    heads: Vec<u64>,
    /// A cache of the last position found, indexed by a hash of the key's [`head`]. Apply looks up
    /// the same keys as admission just did.
    hints: Vec<AtomicU32>,
}

/// The eight bytes after `common`, padded with zeros. Their order agrees with that of the keys.
#[inline]
fn head(key: &[u8], common: usize) -> u64 {
    let rest = key.get(common..).unwrap_or_default();
    if rest.len() < 8
        && let Some(last) = key.last_chunk()
    {
        return u64::from_be_bytes(*last).checked_shl(8 * (8 - rest.len() as u32)).unwrap_or(0);
    }
    u64::from_be_bytes(rest.first_chunk().copied().unwrap_or_else(|| {
        let mut bytes = [0; 8];
        bytes[..rest.len()].copy_from_slice(rest);
        bytes
    }))
}

impl PrefixMap {
    pub(super) fn accounts(&self) -> impl ExactSizeIterator<Item = &Account> {
        self.accounts.iter().map(|account| &**account)
    }

    pub(super) fn at(&mut self, position: usize) -> &mut Account {
        &mut self.accounts[position]
    }

    /// The position of the account whose prefix `key` begins with.
    #[inline]
    pub(super) fn position(&self, key: &[u8]) -> Option<usize> {
        let wanted = head(key, self.common);
        let hash = wanted.swap_bytes().wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40;
        let hint = self.hints.get(hash as usize & self.hints.len().wrapping_sub(1))?;
        let at = hint.load(Ordering::Relaxed) as usize;
        // A hint may be outdated, but only one account can match.
        if self.accounts.get(at).is_some_and(|account| key.starts_with(account.prefix())) {
            return Some(at);
        }
        self.search(key, wanted).inspect(|at| hint.store(*at as u32, Ordering::Relaxed))
    }

    #[inline(never)]
    fn search(&self, key: &[u8], wanted: u64) -> Option<usize> {
        let is_match = |at: &usize| key.starts_with(self.accounts[*at].prefix());
        let last = self.heads.partition_point(|head| *head <= wanted).checked_sub(1)?;
        if is_match(&last) {
            return Some(last);
        }
        if self.heads[last] != wanted {
            return None;
        }
        let first = self.heads[..last].partition_point(|head| *head < wanted);
        let before = self.accounts[first..last].partition_point(|it| it.prefix() <= key);
        (first + before).checked_sub(1).filter(is_match)
    }

    #[inline]
    pub(super) fn get(&self, key: &[u8]) -> Option<&Account> {
        self.position(key).map(|at| &*self.accounts[at])
    }

    pub(super) fn get_mut(&mut self, key: &[u8]) -> Option<&mut Account> {
        self.position(key).map(|at| &mut *self.accounts[at])
    }

    pub(super) fn reserve(&mut self, accounts: usize) {
        self.accounts.reserve(accounts.saturating_sub(self.accounts.len()));
    }

    /// Returns the position of the account.
    pub(super) fn insert(&mut self, account: Account) -> usize {
        let at = self.accounts.partition_point(|it| it.prefix() < account.prefix());
        self.heads.insert(at, head(account.prefix(), self.common));
        self.accounts.insert(at, Box::new(account));
        self.hints
            .resize_with((HINTS * self.accounts.len()).next_power_of_two(), AtomicU32::default);
        let last = self.accounts.len() - 1;
        let common = shared_len(self.accounts[0].prefix(), self.accounts[last].prefix());
        if common != self.common {
            self.common = common;
            self.rebuild_heads();
        }
        at
    }

    pub(super) fn remove(&mut self, position: usize) {
        self.heads.remove(position);
        self.accounts.remove(position);
    }

    /// Lets `keep` change each account, and removes those for which it returns false.
    pub(super) fn retain(&mut self, mut keep: impl FnMut(&mut Account) -> bool) {
        self.accounts.retain_mut(|account| keep(account.as_mut()));
        if self.heads.len() != self.accounts.len() {
            self.rebuild_heads();
        }
    }

    fn rebuild_heads(&mut self) {
        self.heads = self.accounts.iter().map(|it| head(it.prefix(), self.common)).collect();
    }
}
