//! Quota accounting: charges each record to the account of its prefix.

use std::time::Duration;

use known_bugs::known_bug;

use super::Report;
use super::account::{Account, Totals};
use super::prefix_map::PrefixMap;
use super::reservations::WaitQueues;
use super::rules::{Rules, Scope};
use crate::Rev;

/// The maximum number of child accounts per rule. Clients choose the child prefixes, so any further
/// children share their parent's account.
pub const CHILDREN_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct Accounting {
    pub(super) rules: Rules,
    rules_checksum: u32,
    /// The accounts of plain prefixes and of children.
    tenants: PrefixMap,
    /// One account for each rule with `*`. It has the keys that are in none of `tenants`.
    parents: PrefixMap,
    pub(super) totals: Totals,
    pub(super) is_counting: bool,
    pub(super) queues: WaitQueues,
    /// The maximum age of the puts being applied; `None` if unknown.
    pub(super) lag: Option<Duration>,
    /// The puts up to this revision have counted as written in the member's last run.
    pub(super) counted_revision: i64,
}

impl Accounting {
    pub(super) fn set_rules(&mut self, rules: &Rules) {
        let Self { tenants, parents, totals, queues, .. } = self;
        let mut apply_limits = |account: &mut Account, limits: Option<_>| {
            // An account that is dropped has no limits, so it leaves the totals.
            account.set_limits(limits.unwrap_or_default());
            account.update_level_near_limit(totals);
            limits.is_some() && !account.is_unused()
        };
        parents.retain(|account| apply_limits(account, rules.get(&account.usage.scope)));
        tenants.retain(|account| {
            let explicit = rules.get(&account.usage.scope);
            let inherited = parents.get(account.prefix()).map(|parent| parent.usage.limits);
            account.is_child = explicit.is_none();
            apply_limits(account, explicit.or(inherited))
        });
        tenants.reserve(rules.len());
        for (scope, limits) in rules.iter() {
            let accounts = if scope.is_per_child { &mut *parents } else { &mut *tenants };
            if accounts.get(&scope.prefix).is_none() {
                accounts.insert(Account::new(scope.clone(), *limits, false, queues));
            }
        }
        self.rules = rules.clone();
        self.rules_checksum = rules.checksum();
        self.count_children();
    }

    fn count_children(&mut self) {
        self.parents.retain(|parent| {
            parent.children = 0;
            true
        });
        for child in self.tenants.accounts().filter(|account| account.is_child) {
            if let Some(parent) = self.parents.get_mut(child.prefix()) {
                parent.children += 1;
            }
        }
    }

    #[inline]
    pub(super) fn put(&mut self, key: &[u8], size: u32, rev: Rev, replaced_rev: Option<Rev>) {
        let lag = if rev.main > self.counted_revision { self.lag } else { None };
        self.update_account(key, replaced_rev, |account| {
            account.add(rev, size);
            if let Some(lag) = lag {
                account.record_write(size, lag);
            }
        });
    }

    /// Counts a record that a pass over the stored keys has found. A put may have counted it
    /// already.
    pub(super) fn account_stored(&mut self, key: &[u8], size: u32, rev: Rev) {
        let mut replaced_rev = Some(rev);
        if known_bug!("quota-counts-key-twice") {
            replaced_rev = None;
        }
        self.update_account(key, replaced_rev, |account| {
            account.add(rev, size);
            account.reset_margin();
        });
    }

    /// See [`Account::base_margin_on_limit`].
    pub(super) fn base_margins_on_limits(&mut self) {
        for accounts in [&mut self.tenants, &mut self.parents] {
            accounts.retain(|account| {
                account.base_margin_on_limit(&mut self.totals);
                true
            });
        }
    }

    /// Removes the record `replaced_rev`, and lets `add` change the key's account.
    pub(super) fn update_account(
        &mut self,
        key: &[u8],
        replaced_rev: Option<Rev>,
        add: impl FnOnce(&mut Account),
    ) {
        let account = match self.tenants.position(key).or_else(|| self.create_child_account(key)) {
            Some(pos) => Some(self.tenants.at(pos)),
            None => self.parents.get_mut(key),
        };
        let Some(account) = account else { return };
        let is_removed = replaced_rev.is_some_and(|rev| account.remove(rev));
        let is_parent = account.usage.scope.is_per_child;
        add(account);
        account.update_level(&mut self.totals);
        if let Some(rev) = replaced_rev
            && !is_removed
            && !is_parent
        {
            // The record may be from a time when there were too many children.
            self.remove_from_parent(key, rev);
        }
    }

    pub(super) fn delete(&mut self, key: &[u8], rev: Rev) {
        match self.tenants.position(key) {
            Some(pos) if self.tenants.at(pos).remove(rev) => {
                let account = self.tenants.at(pos);
                account.shrink();
                account.update_level(&mut self.totals);
                if account.is_unused() {
                    self.tenants.remove(pos);
                    self.parents.get_mut(key).expect("a child has a parent").children -= 1;
                }
            }
            _ => self.remove_from_parent(key, rev),
        }
    }

    fn remove_from_parent(&mut self, key: &[u8], rev: Rev) {
        if let Some(parent) = self.parents.get_mut(key) {
            parent.remove(rev);
            parent.shrink();
            parent.update_level(&mut self.totals);
        }
    }

    /// The account of this key. If a put would open one, this is the account of its parent, with
    /// the prefix of the new child.
    #[inline]
    pub(super) fn find<'a>(&self, key: &'a [u8]) -> Option<(&Account, Option<&'a [u8]>)> {
        if let Some(account) = self.tenants.get(key) {
            return Some((account, None));
        }
        let parent = self.parents.get(key)?;
        if parent.children >= CHILDREN_MAX {
            return Some((parent, None));
        }
        Some((parent, parent.usage.scope.child_of(key)))
    }

    /// The account that a put of this key would count for, if it exists already.
    pub(super) fn account(&self, key: &[u8]) -> Option<&Account> {
        match self.find(key)? {
            (account, None) => Some(account),
            (_, Some(_new_child)) => None,
        }
    }

    /// The account that a put of this key would open.
    pub(super) fn new_child(&mut self, key: &[u8]) -> Option<Account> {
        let (parent, prefix) = self.find(key)?;
        let limits = parent.usage.limits;
        let scope = Scope { prefix: prefix?.into(), is_per_child: false };
        Some(Account::new(scope, limits, true, &mut self.queues))
    }

    #[inline(never)]
    fn create_child_account(&mut self, key: &[u8]) -> Option<usize> {
        let child = self.new_child(key)?;
        self.parents.get_mut(key)?.children += 1;
        Some(self.tenants.insert(child))
    }

    /// Counts a request that is rejected because of this key, and returns its error.
    pub(super) fn reject(&mut self, key: &[u8]) -> api::Error {
        if let Some(account) = self.tenants.get_mut(key).or_else(|| self.parents.get_mut(key)) {
            account.usage.refused += 1;
        }
        api::Error::NoSpace
    }

    /// See [`Account::advance_window`].
    pub(super) fn advance_window(&mut self, since: Duration, now: Duration) {
        let lag = self.lag.unwrap_or_default();
        let tenant_count = self.tenants.accounts().len();
        for accounts in [&mut self.tenants, &mut self.parents] {
            accounts.retain(|account| {
                if account.usage.written > 0 {
                    account.advance_window(since, lag, now);
                    account.update_level(&mut self.totals);
                }
                !account.is_unused()
            });
        }
        if self.tenants.accounts().len() != tenant_count {
            self.count_children();
        }
    }

    pub(super) fn accounts(&self) -> impl Iterator<Item = &Account> {
        self.parents.accounts().chain(self.tenants.accounts())
    }

    pub(super) fn report(&self) -> Report {
        Report {
            rules_checksum: self.rules_checksum,
            is_counting: self.is_counting,
            usages: self.accounts().map(|account| account.usage.clone()).collect(),
        }
    }
}
