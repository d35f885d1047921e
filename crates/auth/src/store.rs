//! The auth store: users and roles, in the backend and in memory.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use api::authpb::{self, User};
use api::internal::OpRef;
use backend::{AUTH_ENABLED_KEY, AUTH_REVISION_KEY, Backend, Bucket};
use known_bugs::known_bug;
use prost::{DecodeError, Message};

use crate::auth_state::AuthState;
use crate::change::{Answer, Change, save_revision};
use crate::role::Role;
use crate::{LogMessage, Reader, TokenChange};

/// The first revision of etcd's store, even if authentication is disabled.
const REVISION_FIRST: u64 = 1;

/// Users and roles. Committed entries change them in the database and in memory.
#[derive(Debug)]
pub struct Store {
    reader: Reader,
}

/// Why users and roles could not be read; the caller stops the process.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The database is corrupted or the disk failed.
    #[error(transparent)]
    Backend(#[from] backend::Error),
    /// A record does not contain a valid user or role.
    #[error("failed to unmarshal {message} {name:?}: {reason}")]
    Corrupted {
        /// The type that the record should have: `authpb.User` or `authpb.Role`.
        message: &'static str,
        /// The record's key.
        name: String,
        /// Why the record cannot be decoded.
        reason: DecodeError,
    },
}

impl Store {
    /// Reads users and roles from the database. A new database gets its first revision.
    ///
    /// # Errors
    /// If the database is corrupted or its disk failed.
    pub fn restore(backend: &mut Backend) -> Result<Self, RestoreError> {
        let is_enabled = backend.get(Bucket::Auth, AUTH_ENABLED_KEY)?.as_deref() == Some(&[1]);
        let revision = backend.get(Bucket::Auth, AUTH_REVISION_KEY)?.unwrap_or_default();
        let revision = revision.first_chunk().copied().map_or(0, u64::from_be_bytes);
        let mut state = AuthState { is_enabled, revision, ..AuthState::default() };
        for stored in decode_records::<authpb::Role>(backend, Bucket::AuthRoles, "authpb.Role")? {
            let role = Role::new(stored.name).splice(0..0, &stored.key_permission);
            if known_bug!("permissions-lost-on-restart") {
                state.put_role(role, &[], &[]);
                continue;
            }
            state.put_role(role, &[], &stored.key_permission);
        }
        for user in decode_records::<User>(backend, Bucket::AuthUsers, "authpb.User")? {
            state.put_user(user);
        }
        if revision == 0 {
            state.revision = REVISION_FIRST;
            save_revision(backend, REVISION_FIRST);
        }
        Ok(Self { reader: Reader { state: Arc::new(state), ..Reader::default() } })
    }

    /// Replaces all users and roles by those in the database of a snapshot, and drops the tokens
    /// that the skipped entries would have dropped.
    ///
    /// DIFF(etcd): etcd keeps all tokens.
    ///
    /// # Errors
    /// As [`Store::restore`].
    pub fn replace(
        &mut self,
        backend: &mut Backend,
        tokens: &mut Vec<TokenChange>,
    ) -> Result<(), RestoreError> {
        let was_enabled = self.reader.is_enabled();
        let mut state = Arc::unwrap_or_clone(Self::restore(backend)?.reader.state);
        for (name, account) in self.reader.state.users.iter() {
            if !state.continue_account(account) {
                tokens.extend(TokenChange::user_dropped(name));
            }
        }
        tokens.push(if state.is_enabled { TokenChange::Enabled } else { TokenChange::AllDropped });
        self.reader.state = Arc::new(state);
        self.outdate_readers(was_enabled);
        Ok(())
    }

    /// Marks all readers handed out before a change as outdated, unless authentication was and is
    /// off: they then permit the same.
    fn outdate_readers(&mut self, was_enabled: bool) {
        if !was_enabled && !self.reader.is_enabled() {
            return;
        }
        self.reader.version += 1;
        self.reader.latest.store(self.reader.version, Ordering::Release);
    }

    /// A reader of the current users and roles.
    #[must_use]
    pub fn reader(&self) -> &Reader {
        &self.reader
    }

    /// Applies a committed request about users, roles or authentication. `id` is the ID of the
    /// request, `index` the index of its entry.
    ///
    /// # Errors
    /// The outer error if the request cannot be decoded; nothing has changed then. The inner one is
    /// returned to the client.
    ///
    /// # Panics
    /// If the request is of another kind.
    pub fn apply(
        &mut self,
        op: OpRef<'_>,
        (id, index): (u64, u64),
        backend: &mut Backend,
        tokens: &mut Vec<TokenChange>,
        log_messages: &mut Vec<LogMessage>,
    ) -> Result<Result<Answer, api::Error>, DecodeError> {
        let state = &mut self.reader.state;
        let was_enabled = state.is_enabled;
        let revision = state.revision;
        let response = Change { state, id, index, backend, tokens, log_messages }.apply(op)?;
        let state = &self.reader.state;
        if (state.is_enabled, state.revision) != (was_enabled, revision) {
            self.outdate_readers(was_enabled);
        }
        Ok(response)
    }
}

fn decode_records<M: Message + Default>(
    backend: &Backend,
    bucket: Bucket,
    message: &'static str,
) -> Result<Vec<M>, RestoreError> {
    let mut records = Ok(Vec::new());
    backend.reader().scan(bucket, &[], &[], 0, |key, record| {
        match (M::decode(record), &mut records) {
            (Ok(record), Ok(records)) => {
                records.push(record);
                ControlFlow::Continue(())
            }
            (Err(reason), _) => {
                let name = String::from_utf8_lossy(key).into_owned();
                records = Err(RestoreError::Corrupted { message, name, reason });
                ControlFlow::Break(())
            }
            _ => ControlFlow::Break(()),
        }
    })?;
    records
}
