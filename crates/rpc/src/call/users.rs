//! Authenticates a reactor's RPCs, and checks their permissions.
//!
//! A call has a [`CredentialsId`], which refers to the credentials that its client has sent. The
//! user is looked up when it is needed, as in etcd: a watch that is created an hour after its
//! stream was opened is made for the user whom the token identifies by then. The result is cached
//! with the ID for a short time, and calls with the same token share an ID, so that a check costs a
//! few comparisons.
//!
//! While authentication is off, nothing is checked. The credentials are kept all the same, because
//! a call may still be open when authentication is enabled.

mod credentials;

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::Error;
use api::etcdserverpb::TxnRequest;
use auth::Identity;
use tokio::time::Instant;

use crate::State;
use crate::member::authenticator::TokenOwner;
use crate::member::pool::Reservation;
use credentials::VerifiedUser;
pub(crate) use credentials::{
    ConnectionCredentials, Credentials, CredentialsId, strip_bearer_prefix,
};

/// How long the user of an ID is cached. Simple tokens must be looked up while they are used,
/// because they expire otherwise.
const CACHE_TTL: Duration = Duration::from_millis(500);
/// The longest time for which the user of a signed token is cached.
const SIGNED_CACHE_TTL_MAX: Duration = Duration::from_secs(60);
/// The memory limit, in bytes, for the credentials of all in-flight RPCs.
pub(crate) const CREDENTIALS_BYTES_MAX: usize = 64 << 20;

/// Why the user of a call is not known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnknownUser {
    /// The user may be known when this member has applied more entries.
    NotYetKnown,
    /// The token is not valid.
    InvalidToken,
    /// The token was signed before its user was deleted or got a new password.
    // DIFF(etcd): etcd accepts such a token for all methods that name no keys.
    RevokedToken,
}

/// Credentials that calls use, and the user whom they identify.
#[derive(Debug)]
struct Entry {
    generation: u32,
    /// The number of calls and connections that use them.
    ref_count: usize,
    credentials: Arc<Credentials>,
    cached_identity: Option<CachedIdentity>,
    /// Counts the credentials while they are used.
    reservation: Option<Reservation>,
}

/// The result of a lookup.
#[derive(Debug)]
struct CachedIdentity {
    identity: Result<Identity, UnknownUser>,
    expires_at: Instant,
    /// The value of [`State::auth_version`] at the time of the lookup.
    auth_version: u64,
}

/// The credentials of all calls of a reactor, with the current RBAC state.
#[derive(Debug)]
pub(crate) struct Users {
    state: Arc<State>,
    reader: auth::Reader,
    /// Caches [`auth::Reader::may_be_enabled`].
    may_be_enabled: bool,
    auth_version: u64,
    now: Instant,
    entries: Vec<Entry>,
    free_indices: Vec<u32>,
}

impl Users {
    pub(crate) fn new(state: &Arc<State>, now: Instant) -> Self {
        let version = state.auth_version.load(Ordering::Acquire);
        let reader = state.auth.read().clone();
        Self {
            may_be_enabled: reader.may_be_enabled(),
            reader,
            state: Arc::clone(state),
            auth_version: version,
            now,
            entries: Vec::new(),
            free_indices: Vec::new(),
        }
    }

    /// Picks up RBAC changes. Must be called at the start of each event loop iteration.
    pub(crate) fn refresh(&mut self, now: Instant) {
        self.now = now;
        let version = self.state.auth_version.load(Ordering::Acquire);
        if version != self.auth_version {
            self.auth_version = version;
            self.reader = self.state.auth.read().clone();
            self.may_be_enabled = self.reader.may_be_enabled();
        }
    }

    /// Whether authentication is on.
    pub(crate) fn is_enabled(&self) -> bool {
        self.reader.is_enabled()
    }

    /// The auth revision.
    pub(crate) fn revision(&self) -> u64 {
        self.reader.revision()
    }

    /// See [`auth::Reader::may_be_enabled`].
    pub(crate) fn may_be_enabled(&self) -> bool {
        self.may_be_enabled
    }

    /// See [`auth::Reader::epoch`].
    pub(crate) fn epoch(&self) -> u64 {
        self.reader.epoch()
    }

    /// An applied index at which this reactor's users, roles and tokens were current; `None` if
    /// they have changed during this iteration. Apply publishes them before the index.
    pub(crate) fn current_at(&self) -> Option<u64> {
        let applied = self.state.applied.load(Ordering::Acquire);
        let is_current = self.state.auth_version.load(Ordering::Acquire) == self.auth_version;
        (is_current && applied > 0).then_some(applied)
    }

    /// Whether a call may be subject to authentication, on this member or on one that is ahead.
    #[inline]
    pub(crate) fn may_apply_to(&self, id: CredentialsId) -> bool {
        self.may_be_enabled || self.has_token(id)
    }

    #[inline]
    fn has_token(&self, id: CredentialsId) -> bool {
        let is_token = |entry: &Entry| !matches!(*entry.credentials, Credentials::CommonName(_));
        id != CredentialsId::NONE && self.entries.get(id.index as usize).is_some_and(is_token)
    }

    /// Whether a call's token may come from a login that this member has not applied yet.
    pub(crate) fn is_behind_token(&mut self, id: CredentialsId) -> bool {
        if !self.has_token(id) {
            return false;
        }
        // Tokens are issued while authentication is on, and enabling it keeps the revision.
        let first_unknown_revision = self.revision().saturating_add(u64::from(self.is_enabled()));
        match self.resolve(id) {
            Ok(user) => user.revision >= first_unknown_revision,
            Err(error) => error == UnknownUser::NotYetKnown,
        }
    }

    /// The hash of a user's password; see [`auth::Reader::password_hash`].
    pub(crate) fn password_hash(&self, name: &str) -> Result<bytes::Bytes, Error> {
        self.reader.password_hash(name)
    }

    /// Stores credentials and returns their ID. [`Users::release`] releases it.
    pub(crate) fn add(&mut self, credentials: Arc<Credentials>) -> CredentialsId {
        let memory =
            self.state.credentials_memory.reserve(credentials.len(), CREDENTIALS_BYTES_MAX);
        if memory.is_none() {
            // These credentials exceed the memory limit, so the call is treated as if its token
            // were not valid.
            return self.add(Arc::new(Credentials::Token(Box::default())));
        }
        let entry = |generation| Entry {
            generation,
            ref_count: 1,
            credentials,
            cached_identity: None,
            reservation: memory,
        };
        if let Some(index) = self.free_indices.pop()
            && let Some(free_entry) = self.entries.get_mut(index as usize)
        {
            let generation = free_entry.generation.wrapping_add(1).max(1);
            *free_entry = entry(generation);
            return CredentialsId { index, generation };
        }
        let index = u32::try_from(self.entries.len()).unwrap_or(u32::MAX);
        self.entries.push(entry(1));
        CredentialsId { index, generation: 1 }
    }

    fn entry(&mut self, id: CredentialsId) -> Option<&mut Entry> {
        let entry = self.entries.get_mut(id.index as usize)?;
        if entry.generation == id.generation && entry.ref_count > 0 { Some(entry) } else { None }
    }

    /// Records that another call uses these credentials.
    pub(crate) fn share(&mut self, id: CredentialsId) -> CredentialsId {
        if let Some(entry) = self.entry(id) {
            entry.ref_count += 1;
        }
        id
    }

    /// Records that a call with these credentials has ended.
    pub(crate) fn release(&mut self, id: CredentialsId) {
        if id == CredentialsId::NONE {
            return;
        }
        let Some(entry) = self.entry(id) else { return };
        entry.ref_count -= 1;
        if entry.ref_count == 0 {
            entry.credentials = Arc::new(Credentials::Token(Box::default()));
            entry.cached_identity = None;
            entry.reservation = None;
            self.free_indices.push(id.index);
        }
    }

    /// The credentials with this ID.
    pub(crate) fn credentials(&self, id: CredentialsId) -> Option<Arc<Credentials>> {
        let entry = self.entries.get(id.index as usize)?;
        if entry.generation == id.generation { Some(Arc::clone(&entry.credentials)) } else { None }
    }

    /// The token with this ID, for a request to another member.
    pub(crate) fn token(&self, id: CredentialsId) -> Option<auth::Token> {
        match &*self.credentials(id)? {
            Credentials::Token(token) => std::str::from_utf8(token).ok().map(auth::Token::new),
            Credentials::CommonName(_) | Credentials::Delegated { .. } => None,
        }
    }

    /// The user on whose behalf a call is made. It is empty if there are no credentials, or while
    /// authentication is off.
    #[inline]
    pub(crate) fn identify(&mut self, id: CredentialsId) -> Result<&Identity, UnknownUser> {
        static ANONYMOUS: std::sync::LazyLock<Identity> =
            std::sync::LazyLock::new(Identity::default);
        if id == CredentialsId::NONE || !self.reader.is_enabled() {
            return Ok(&ANONYMOUS);
        }
        self.resolve(id)
    }

    /// The user whom credentials identify, whether or not authentication is on.
    fn resolve(&mut self, id: CredentialsId) -> Result<&Identity, UnknownUser> {
        let now = self.now;
        let version = self.auth_version;
        let Self { state, reader, entries, .. } = self;
        let entry = entries.get_mut(id.index as usize);
        let entry = entry.filter(|entry| entry.generation == id.generation);
        let entry = entry.ok_or(UnknownUser::InvalidToken)?;
        let is_fresh =
            |cached: &CachedIdentity| cached.auth_version == version && now < cached.expires_at;
        if !entry.cached_identity.as_ref().is_some_and(is_fresh) {
            entry.cached_identity = None;
        }
        let cached = entry.cached_identity.get_or_insert_with(|| {
            let (identity, ttl) = look_up(&entry.credentials, state, reader);
            CachedIdentity { identity, expires_at: now + ttl, auth_version: version }
        });
        cached.identity.as_ref().map_err(|error| *error)
    }

    fn user(&mut self, id: CredentialsId) -> Result<&Identity, Error> {
        self.identify(id).map_err(|error| match error {
            UnknownUser::NotYetKnown | UnknownUser::InvalidToken => Error::InvalidAuthToken,
            UnknownUser::RevokedToken => Error::AuthOldRevision,
        })
    }

    /// The user to whom a new watcher belongs. A certificate names its user also while
    /// authentication is off, and does not depend on the user's password.
    pub(crate) fn watcher(&mut self, id: CredentialsId) -> Identity {
        if id == CredentialsId::NONE || self.has_token(id) {
            return self.identify(id).cloned().unwrap_or_default();
        }
        self.resolve(id).map(|user| Identity::new(Arc::clone(&user.name), 0)).unwrap_or_default()
    }

    /// The user to name in the log entry of a proposal.
    #[inline]
    pub(crate) fn proposer(&mut self, id: CredentialsId) -> Result<Identity, Error> {
        self.user(id).cloned()
    }

    /// Rejects a call without a user while authentication is on.
    pub(crate) fn check_identified(&mut self, id: CredentialsId) -> Result<(), Error> {
        if self.is_enabled() && self.user(id)?.is_nobody() {
            return Err(Error::UserEmpty);
        }
        Ok(())
    }

    /// As [`Users::check_identified`], and the user must exist. A certificate can name any user.
    pub(crate) fn check_existing(&mut self, id: CredentialsId) -> Result<(), Error> {
        if !self.is_enabled() {
            return Ok(());
        }
        self.check_identified(id)?;
        self.check_with(id, |reader, user| {
            if reader.has_user(&user.name) { Ok(()) } else { Err(Error::PermissionDenied) }
        })
    }

    /// Rejects a call whose user may not read each of these keys of a lease. Root is never denied,
    /// not even with an old revision, as in etcd.
    pub(crate) fn check_lease_keys(
        &mut self,
        id: CredentialsId,
        keys: &[bytes::Bytes],
    ) -> Result<(), Error> {
        if self.check_admin(id).is_ok() {
            return Ok(());
        }
        self.check_with(id, |reader, user| {
            let checks = reader.checks(&user.name, user.revision);
            keys.iter().try_for_each(|key| checks.keys(auth::Access::Read, key, &[]))
        })
    }

    /// Rejects a call unless its user has the role root.
    pub(crate) fn check_admin(&mut self, id: CredentialsId) -> Result<(), Error> {
        if !self.is_enabled() {
            return Ok(());
        }
        let user = self.proposer(id)?;
        self.reader.check_admin(Some(&user))
    }

    /// Whether a call's user may lack a permission when its entry is applied. A signed token can be
    /// newer than this member's state.
    pub(crate) fn is_restricted(&mut self, id: CredentialsId) -> bool {
        self.is_enabled() && (self.check_admin(id).is_err() || self.check_unchanged(id).is_err())
    }

    /// Rejects a call whose user may not read these keys. The completed read must also pass
    /// [`Users::check_unchanged`].
    #[inline]
    pub(crate) fn check_range(
        &mut self,
        id: CredentialsId,
        key: &[u8],
        range_end: &[u8],
    ) -> Result<(), Error> {
        if !self.is_enabled() {
            return Ok(());
        }
        self.check_with(id, |reader, user| reader.check_range(user, key, range_end))
    }

    /// Rejects a call whose user may not read everything that this read-only transaction reads.
    pub(crate) fn check_txn(&mut self, id: CredentialsId, txn: &TxnRequest) -> Result<(), Error> {
        if !self.is_enabled() {
            return Ok(());
        }
        self.check_with(id, |reader, user| reader.check_txn(user, txn))
    }

    /// Rejects a call whose user may not write this key. For a call that is proposed, apply decides
    /// that.
    #[inline]
    pub(crate) fn check_write(&mut self, id: CredentialsId, key: &[u8]) -> Result<(), Error> {
        if !self.is_enabled() {
            return Ok(());
        }
        self.check_with(id, |reader, user| reader.check_write(user, key))
    }

    /// Runs a check for the user of a call, by this reactor's users and roles.
    pub(crate) fn check_with(
        &mut self,
        id: CredentialsId,
        check: impl FnOnce(&auth::Reader, &Identity) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.user(id)?;
        // The call of `user` has cached the identity here.
        let entry =
            if id == CredentialsId::NONE { None } else { self.entries.get(id.index as usize) };
        let cached = entry.and_then(|entry| entry.cached_identity.as_ref());
        match cached.map(|cached| &cached.identity) {
            Some(Ok(user)) => check(&self.reader, user),
            _ => check(&self.reader, &Identity::default()),
        }
    }

    /// Rejects a read during which the auth revision changed: a key may have been written after the
    /// permission to read it was revoked. Clients retry the request.
    #[inline]
    pub(crate) fn check_unchanged(&mut self, id: CredentialsId) -> Result<(), Error> {
        if !self.reader.is_latest() {
            // This reactor has not picked up the latest change yet.
            return Err(Error::AuthOldRevision);
        }
        if !self.is_enabled() {
            return Ok(());
        }
        // A signed token contains the auth revision at which its user authenticated.
        let revision = self.revision();
        let user = self.user(id)?;
        if user.revision != 0 && user.revision != revision {
            return Err(Error::AuthOldRevision);
        }
        Ok(())
    }
}

/// Looks up the user for these credentials. Returns also how long the result may be cached.
fn look_up(
    credentials: &Credentials,
    state: &State,
    reader: &auth::Reader,
) -> (Result<Identity, UnknownUser>, Duration) {
    match credentials {
        Credentials::CommonName(name) => {
            (Ok(Identity::new(Arc::clone(name), reader.revision())), CACHE_TTL)
        }
        Credentials::Token(token) => look_up_token(token, state, reader),
        Credentials::Delegated { token, user } => {
            look_up_for_internal_call(token, user, state, reader)
        }
    }
}

/// As [`look_up`], for [`Credentials::Delegated`].
fn look_up_for_internal_call(
    token: &[u8],
    verified: &OnceLock<VerifiedUser>,
    state: &State,
    reader: &auth::Reader,
) -> (Result<Identity, UnknownUser>, Duration) {
    let revision = reader.revision();
    if let Some(user) = verified.get()
        && reader.password_hash(&user.name).is_ok_and(|hash| hash == user.password_hash)
    {
        state.login.renew(token);
        return (Ok(Identity::new(Arc::clone(&user.name), revision)), CACHE_TTL);
    }
    let (identity, ttl) = look_up_token(token, state, reader);
    // A signed token of another revision may have been issued for another password.
    if let Ok(user) = &identity
        && user.revision == revision
        && let Ok(password_hash) = reader.password_hash(&user.name)
    {
        verified.get_or_init(|| VerifiedUser { name: Arc::clone(&user.name), password_hash });
    }
    (identity, ttl)
}

/// As [`look_up`], for a token.
fn look_up_token(
    token: &[u8],
    state: &State,
    reader: &auth::Reader,
) -> (Result<Identity, UnknownUser>, Duration) {
    match state.login.read(token, state.applied.load(Ordering::Acquire)) {
        TokenOwner::User(name) => (Ok(Identity::new(name, reader.revision())), CACHE_TTL),
        TokenOwner::Signed { identity, .. } if reader.is_revoked(&identity) => {
            (Err(UnknownUser::RevokedToken), SIGNED_CACHE_TTL_MAX)
        }
        TokenOwner::Signed { identity, remaining } => {
            (Ok(identity), remaining.unwrap_or(Duration::MAX).min(SIGNED_CACHE_TTL_MAX))
        }
        // This is not cached, because the next applied entry may change it.
        TokenOwner::NotYetKnown => (Err(UnknownUser::NotYetKnown), Duration::ZERO),
        // Clients keep sending their tokens after authentication is disabled.
        TokenOwner::Invalid if !reader.is_enabled() => {
            (Err(UnknownUser::InvalidToken), SIGNED_CACHE_TTL_MAX)
        }
        TokenOwner::Invalid => {
            let fingerprint = auth::Token::fingerprint(&String::from_utf8_lossy(token));
            tracing::warn!("token-fingerprint" = fingerprint, "invalid auth token");
            (Err(UnknownUser::InvalidToken), CACHE_TTL)
        }
    }
}
