//! Permission checks.

use std::cell::OnceCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use api::Error;
use api::etcdserverpb::TxnRequest;
use api::etcdserverpb::request_op::Request;
use bytes::Bytes;
use known_bugs::known_bug;

use crate::auth_state::{Account, AuthState, ROOT};
use crate::interval_tree::{TieBreak, Tree};
use crate::intervals::{self, End};
use crate::{Access, Identity};

/// Users and roles at one revision, for use on any thread. Cloning it is cheap.
///
/// While authentication is disabled, all checks pass. The order and the errors of the checks are
/// the same as in etcd.
#[derive(Clone, Debug, Default)]
pub struct Reader {
    pub(crate) state: Arc<AuthState>,
    /// The number of the last change that this reader includes. `latest` is the number of the last
    /// change of the store.
    pub(crate) version: u64,
    pub(crate) latest: Arc<AtomicU64>,
}

/// The permission checks of one request. The user is looked up only once.
pub struct Checks<'a> {
    state: &'a AuthState,
    name: &'a [u8],
    revision: u64,
    account: Option<&'a Account>,
    /// The trees for reading and for writing, built when they are needed.
    trees: [OnceCell<Tree>; 2],
    tie_break: TieBreak,
}

impl Reader {
    /// Whether authentication is enabled.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.state.is_enabled
    }

    /// The auth revision, which each change increases.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.state.revision
    }

    /// Whether authentication is enabled, or may be on members that are ahead: the user root
    /// exists, without whom it cannot be enabled.
    #[must_use]
    pub fn may_be_enabled(&self) -> bool {
        self.is_enabled() || self.has_user(ROOT)
    }

    /// A number that orders the states of all members. Unlike the revision, it also grows when
    /// authentication is enabled.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.revision().wrapping_mul(2) | u64::from(self.is_enabled())
    }

    /// Whether this user exists.
    #[must_use]
    pub fn has_user(&self, name: &str) -> bool {
        self.state.account(name.as_bytes()).is_some()
    }

    /// Whether the user may have been deleted, or got another password, after authenticating.
    #[must_use]
    pub fn is_revoked(&self, identity: &Identity) -> bool {
        let account = self.state.account(identity.name.as_bytes());
        let valid_since = account.map_or(self.revision(), |account| account.password_revision);
        (1..valid_since).contains(&identity.revision)
    }

    /// Whether this reader is still up to date. Data that was read with its permissions may only be
    /// returned if this is still true afterwards. Otherwise a user could see a key that was written
    /// after the user had lost the permission for it. Changes do not count while authentication is
    /// off.
    #[must_use]
    pub fn is_latest(&self) -> bool {
        self.latest.load(Ordering::Acquire) == self.version
    }

    /// The checks for a request of the user `name`, who was authenticated at `revision`.
    #[must_use]
    pub fn checks<'a>(&'a self, name: &'a str, revision: u64) -> Checks<'a> {
        self.checks_of_entry(name.as_bytes(), revision)
    }

    /// As [`Reader::checks`], for the user in a log entry, whose name need not be UTF-8.
    #[must_use]
    pub fn checks_of_entry<'a>(&'a self, name: &'a [u8], revision: u64) -> Checks<'a> {
        let state = self.state.as_ref();
        let account = if state.is_enabled { state.account(name) } else { None };
        Checks {
            state,
            name,
            revision,
            account,
            trees: Default::default(),
            tie_break: TieBreak::ByEnd,
        }
    }

    fn checks_of<'a>(&'a self, identity: &'a Identity) -> Checks<'a> {
        self.checks(&identity.name, identity.revision)
    }

    /// Whether the user may read these keys. An empty `range_end` means `key` alone, `"\0"` means
    /// all keys from `key` on.
    ///
    /// # Errors
    /// [`Error::UserEmpty`], [`Error::AuthOldRevision`] or [`Error::PermissionDenied`].
    pub fn check_range(
        &self,
        identity: &Identity,
        key: &[u8],
        range_end: &[u8],
    ) -> Result<(), Error> {
        self.checks_of(identity).keys(Access::Read, key, range_end)
    }

    /// Whether the user may write this key.
    ///
    /// # Errors
    /// As [`Reader::check_range`].
    pub fn check_write(&self, identity: &Identity, key: &[u8]) -> Result<(), Error> {
        self.checks_of(identity).keys(Access::Write, key, &[])
    }

    /// The ranges of keys that the user's roles may write: the first key of each, and its end,
    /// which is empty if it has none. The list is empty for root, and while authentication is
    /// disabled.
    #[must_use]
    pub fn writable_ranges(&self, identity: &Identity) -> Vec<(Bytes, Bytes)> {
        let account = self.checks_of(identity).account.filter(|account| !account.is_root);
        let Some(account) = account else { return Vec::new() };
        let permissions = self.state.permissions(&account.user.roles, Access::Write);
        let intervals = permissions.map(|permission| intervals::interval(&permission));
        intervals.map(|interval| (interval.start, interval.end)).collect()
    }

    /// Whether the user may read everything that a read-only transaction compares and reads, in
    /// both branches.
    ///
    /// # Errors
    /// As [`Reader::check_range`].
    pub fn check_txn(&self, identity: &Identity, txn: &TxnRequest) -> Result<(), Error> {
        let checks = self.checks_of(identity);
        for compare in &txn.compare {
            checks.keys(Access::Read, &compare.key, &compare.range_end)?;
        }
        for op in txn.success.iter().chain(&txn.failure) {
            match &op.request {
                Some(Request::RequestRange(range)) => {
                    checks.keys(Access::Read, &range.key, &range.range_end)?;
                }
                // Transactions with other operations are checked when they are applied.
                Some(_) => return Err(Error::PermissionDenied),
                None => {}
            }
        }
        Ok(())
    }

    /// Whether the user may make requests that are reserved for root.
    ///
    /// # Errors
    /// [`Error::UserEmpty`], [`Error::UserNotFound`] or [`Error::PermissionDenied`].
    pub fn check_admin(&self, identity: Option<&Identity>) -> Result<(), Error> {
        self.checks_of(identity.unwrap_or(&Identity::default())).admin()
    }

    /// The bcrypt hash of the user's password, to compare with the password that a client sends.
    ///
    /// # Errors
    /// [`Error::AuthNotEnabled`], [`Error::AuthFailed`] for an unknown user, or
    /// [`Error::NoPasswordUser`].
    pub fn password_hash(&self, name: &str) -> Result<Bytes, Error> {
        if !self.is_enabled() {
            return Err(Error::AuthNotEnabled);
        }
        let user = &self.state.account(name.as_bytes()).ok_or(Error::AuthFailed)?.user;
        if user.options.is_some_and(|options| options.no_password) {
            return Err(Error::NoPasswordUser);
        }
        Ok(user.password.clone())
    }
}

impl Checks<'_> {
    /// The same checks with the results of etcd 3.5 and 3.6 for ranges that end before they begin.
    #[must_use]
    pub fn before_3_7(self) -> Self {
        Self { trees: Default::default(), tie_break: TieBreak::ByInsertion, ..self }
    }

    /// Whether the user may read or write these keys.
    ///
    /// # Errors
    /// As [`Reader::check_range`].
    pub fn keys(&self, access: Access, key: &[u8], range_end: &[u8]) -> Result<(), Error> {
        if !self.state.is_enabled {
            return Ok(());
        }
        if self.revision == 0 {
            return Err(Error::UserEmpty);
        }
        if self.revision < self.state.revision {
            return Err(Error::AuthOldRevision);
        }
        let account = self.account.ok_or(Error::PermissionDenied)?;
        let mut range_end = range_end;
        if known_bug!("open-range-checked-as-key") && range_end == [0] {
            range_end = &[];
        }
        let is_permitted = account.is_root
            || self.state.intervals(access).cover(&account.user.roles, key, range_end)
                && (!is_reversed(key, range_end)
                    || self.tree(account, access).intersects(key, range_end));
        if is_permitted { Ok(()) } else { Err(Error::PermissionDenied) }
    }

    fn tree(&self, account: &Account, access: Access) -> &Tree {
        let [read, write] = &self.trees;
        let tree = if access == Access::Read { read } else { write };
        tree.get_or_init(|| {
            let permissions = self.state.permissions(&account.user.roles, access);
            Tree::new(
                permissions.map(|permission| intervals::interval(&permission)),
                self.tie_break,
            )
        })
    }

    /// Whether the user may read or write each of some keys, such as the keys of a lease. `next`
    /// returns the first of these keys at or after a given one. All keys in a permitted interval
    /// are skipped at once, so `next` is not called for each key.
    ///
    /// # Errors
    /// As [`Reader::check_range`]. Root is never denied, not even with an old revision, as in etcd.
    pub fn each_key<'k>(
        &self,
        access: Access,
        mut next: impl FnMut(&[u8]) -> Option<&'k [u8]>,
    ) -> Result<(), Error> {
        if self.admin().is_ok() {
            return Ok(());
        }
        let mut from: &[u8] = &[];
        while let Some(key) = next(from) {
            self.keys(access, key, &[])?;
            let roles = self.account.map_or(&[][..], |account| &account.user.roles);
            match self.state.intervals(access).end(roles, key) {
                Some(End::Before(end)) => from = end,
                Some(End::Open) | None => break,
            }
        }
        Ok(())
    }

    /// Whether the user has the role root.
    ///
    /// # Errors
    /// As [`Reader::check_admin`].
    pub fn admin(&self) -> Result<(), Error> {
        if !self.state.is_enabled {
            return Ok(());
        }
        if self.name.is_empty() {
            return Err(Error::UserEmpty);
        }
        let account = self.account.ok_or(Error::UserNotFound)?;
        if account.is_root { Ok(()) } else { Err(Error::PermissionDenied) }
    }

    /// Whether the user has this role.
    #[must_use]
    pub fn has_role(&self, role: &str) -> bool {
        self.account.is_some_and(|account| account.user.roles.iter().any(|other| other == role))
    }
}

/// Whether a range ends before it begins.
fn is_reversed(key: &[u8], range_end: &[u8]) -> bool {
    !matches!(range_end, [] | [0]) && range_end < key
}

impl std::fmt::Debug for Checks<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Checks")
            .field("name", &String::from_utf8_lossy(self.name))
            .field("revision", &self.revision)
            .finish_non_exhaustive()
    }
}
