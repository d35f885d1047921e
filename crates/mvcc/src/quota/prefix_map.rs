//! Maps a key to the account of its prefix. Every put does this lookup, and comparing whole
//! prefixes would dominate its cost.

use std::sync::atomic::{AtomicU32, Ordering};

use super::account::Account;
use crate::index::common_prefix_len;

/// The minimum number of hints per account.
const HINTS_PER_ACCOUNT: usize = 16;

/// A set of accounts with non-overlapping prefixes.
#[derive(Debug, Default)]
pub(super) struct PrefixMap {
    /// Ordered by prefix.
    #[expect(clippy::vec_box, reason = "each new child moves the accounts after it")]
    accounts: Vec<Box<Account>>,
    /// The number of leading bytes that all prefixes have in common, or fewer.
    common_len: usize,
    /// The next eight bytes of each prefix.
    abbreviated_keys: Vec<u64>,
    /// A cache of the last position found, indexed by a hash of the abbreviated key. Apply
    /// looks up the same keys as admission just did.
    hints: Vec<AtomicU32>,
}

/// The eight bytes after `common_len`, padded with zeros. Their order agrees with that of the keys.
#[inline]
fn abbreviate(key: &[u8], common_len: usize) -> u64 {
    let rest = key.get(common_len..).unwrap_or_default();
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
        let abbreviated_key = abbreviate(key, self.common_len);
        let hash = abbreviated_key.swap_bytes().wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40;
        let hint = self.hints.get(hash as usize & self.hints.len().wrapping_sub(1))?;
        let pos = hint.load(Ordering::Relaxed) as usize;
        // A hint may be outdated, but only one account can match.
        if self.accounts.get(pos).is_some_and(|account| key.starts_with(account.prefix())) {
            return Some(pos);
        }
        self.search(key, abbreviated_key).inspect(|pos| hint.store(*pos as u32, Ordering::Relaxed))
    }

    #[inline(never)]
    fn search(&self, key: &[u8], abbreviated_key: u64) -> Option<usize> {
        let is_match = |pos: &usize| key.starts_with(self.accounts[*pos].prefix());
        let last = self
            .abbreviated_keys
            .partition_point(|abbreviate| *abbreviate <= abbreviated_key)
            .checked_sub(1)?;
        if is_match(&last) {
            return Some(last);
        }
        if self.abbreviated_keys[last] != abbreviated_key {
            return None;
        }
        let first = self.abbreviated_keys[..last]
            .partition_point(|abbreviate| *abbreviate < abbreviated_key);
        let offset = self.accounts[first..last].partition_point(|other| other.prefix() <= key);
        (first + offset).checked_sub(1).filter(is_match)
    }

    #[inline]
    pub(super) fn get(&self, key: &[u8]) -> Option<&Account> {
        self.position(key).map(|pos| &*self.accounts[pos])
    }

    pub(super) fn get_mut(&mut self, key: &[u8]) -> Option<&mut Account> {
        self.position(key).map(|pos| &mut *self.accounts[pos])
    }

    pub(super) fn reserve(&mut self, accounts: usize) {
        self.accounts.reserve(accounts.saturating_sub(self.accounts.len()));
    }

    /// Returns the position of the account.
    pub(super) fn insert(&mut self, account: Account) -> usize {
        let pos = self.accounts.partition_point(|other| other.prefix() < account.prefix());
        self.abbreviated_keys.insert(pos, abbreviate(account.prefix(), self.common_len));
        self.accounts.insert(pos, Box::new(account));
        self.hints.resize_with(
            (HINTS_PER_ACCOUNT * self.accounts.len()).next_power_of_two(),
            AtomicU32::default,
        );
        let last = self.accounts.len() - 1;
        let common_len = common_prefix_len(self.accounts[0].prefix(), self.accounts[last].prefix());
        if common_len != self.common_len {
            self.common_len = common_len;
            self.rebuild_abbreviated_keys();
        }
        pos
    }

    pub(super) fn remove(&mut self, position: usize) {
        self.abbreviated_keys.remove(position);
        self.accounts.remove(position);
    }

    /// Lets `keep` change each account, and removes those for which it returns false.
    pub(super) fn retain(&mut self, mut keep: impl FnMut(&mut Account) -> bool) {
        self.accounts.retain_mut(|account| keep(account.as_mut()));
        if self.abbreviated_keys.len() != self.accounts.len() {
            self.rebuild_abbreviated_keys();
        }
    }

    fn rebuild_abbreviated_keys(&mut self) {
        self.abbreviated_keys =
            self.accounts.iter().map(|other| abbreviate(other.prefix(), self.common_len)).collect();
    }
}
