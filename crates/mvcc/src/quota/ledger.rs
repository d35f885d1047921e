//! Books each row to the account of its prefix.

use std::time::Duration;

use known_bugs::known_bug;

use super::Report;
use super::account::{Account, Totals};
use super::prefix_map::PrefixMap;
use super::rules::{Rules, Scope};
use crate::Rev;

/// The most children with accounts of their own. Clients choose their names, so further ones share that of their parent.
pub const CHILDREN_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct Ledger {
    pub(super) rules: Rules,
    rules_checksum: u32,
    /// The accounts of plain prefixes and of children.
    tenants: PrefixMap,
    /// One account for each rule with `*`. It has the keys that are in none of `tenants`.
    parents: PrefixMap,
    pub(super) totals: Totals,
    pub(super) is_counting: bool,
    pub(super) counts_writes: bool,
}

impl Ledger {
    pub(super) fn set_rules(&mut self, rules: &Rules) {
        let Self { tenants, parents, totals, .. } = self;
        let mut adopt = |account: &mut Account, limits: Option<_>| {
            // An account that is dropped has no limits, so it leaves the totals.
            account.set_limits(limits.unwrap_or_default());
            account.judge_near_limit(totals);
            limits.is_some() && !account.is_unused()
        };
        parents.retain(|account| adopt(account, rules.get(&account.usage.scope)));
        tenants.retain(|account| {
            let own = rules.get(&account.usage.scope);
            let inherited = parents.get(account.prefix()).map(|parent| parent.usage.limits);
            account.is_child = own.is_none();
            adopt(account, own.or(inherited))
        });
        for (scope, limits) in rules.iter() {
            let accounts = if scope.is_per_child { &mut *parents } else { &mut *tenants };
            if accounts.get(&scope.prefix).is_none() {
                accounts.insert(Account::new(scope.clone(), *limits, false));
            }
        }
        self.rules = rules.clone();
        self.rules_checksum = rules.checksum();
    }

    pub(super) fn put(&mut self, key: &[u8], size: u32, rev: Rev, replaced: Option<Rev>) {
        let counts_writes = self.counts_writes;
        self.book(key, replaced, |account| {
            account.add(rev, size);
            if counts_writes && account.usage.limits.written.is_some() {
                account.usage.written += u64::from(size);
            }
        });
    }

    /// Counts a row that a pass over the stored keys has found. A put may have counted it already.
    pub(super) fn count_stored(&mut self, key: &[u8], size: u32, rev: Rev) {
        self.book(key, Some(rev).filter(|_| !known_bug!("space-counted-twice")), |account| {
            account.add(rev, size);
            account.renew_margin();
        });
    }

    /// Removes the row `replaced`, and lets `add` change the key's account.
    fn book(&mut self, key: &[u8], replaced: Option<Rev>, add: impl FnOnce(&mut Account)) {
        let account = match self.tenants.position(key).or_else(|| self.open_child(key)) {
            Some(at) => Some(self.tenants.at(at)),
            None => self.parents.get_mut(key),
        };
        let Some(account) = account else { return };
        let is_removed = replaced.is_some_and(|rev| account.remove(rev));
        let is_parent = account.usage.scope.is_per_child;
        add(account);
        account.judge(&mut self.totals);
        if let Some(rev) = replaced.filter(|_| !is_removed && !is_parent) {
            // The row may be from a time when there were too many children.
            self.remove_from_parent(key, rev);
        }
    }

    pub(super) fn delete(&mut self, key: &[u8], rev: Rev) {
        match self.tenants.position(key) {
            Some(at) if self.tenants.at(at).remove(rev) => {
                let account = self.tenants.at(at);
                account.shrink();
                account.judge(&mut self.totals);
                if account.is_unused() {
                    self.tenants.remove(at);
                }
            }
            _ => self.remove_from_parent(key, rev),
        }
    }

    fn remove_from_parent(&mut self, key: &[u8], rev: Rev) {
        if let Some(parent) = self.parents.get_mut(key) {
            parent.remove(rev);
            parent.shrink();
            parent.judge(&mut self.totals);
        }
    }

    /// The prefix of the account that a put of this key would open.
    fn new_child<'a>(&self, parent: &Account, key: &'a [u8]) -> Option<&'a [u8]> {
        let accounts = self.tenants.accounts().len() + self.parents.accounts().len();
        parent.usage.scope.child_of(key).filter(|_| accounts < self.rules.len() + CHILDREN_MAX)
    }

    fn open_child(&mut self, key: &[u8]) -> Option<usize> {
        let parent = self.parents.get(key)?;
        let scope = Scope { prefix: self.new_child(parent, key)?.into(), is_per_child: false };
        Some(self.tenants.insert(Account::new(scope, parent.usage.limits, true)))
    }

    /// The account that a put of this key would count for, if it exists already.
    pub(super) fn account(&self, key: &[u8]) -> Option<&Account> {
        let parent = || self.parents.get(key).filter(|it| self.new_child(it, key).is_none());
        self.tenants.get(key).or_else(parent)
    }

    pub(super) fn count_refusal(&mut self, key: &[u8]) {
        if let Some(account) = self.tenants.get_mut(key).or_else(|| self.parents.get_mut(key)) {
            account.usage.refused += 1;
        }
    }

    /// Begins a new period in the accounts whose period, by its length, `has_ended`.
    pub(super) fn end_periods(&mut self, has_ended: impl Fn(Duration) -> bool) {
        for accounts in [&mut self.tenants, &mut self.parents] {
            accounts.retain(|account| {
                if account.usage.limits.period().is_some_and(&has_ended) {
                    account.usage.written = 0;
                    account.judge(&mut self.totals);
                }
                !account.is_unused()
            });
        }
    }

    pub(super) fn report(&self) -> Report {
        let accounts = self.parents.accounts().iter().chain(self.tenants.accounts());
        Report {
            rules_checksum: self.rules_checksum,
            is_counting: self.is_counting,
            usages: accounts.map(|account| account.usage.clone()).collect(),
        }
    }
}
