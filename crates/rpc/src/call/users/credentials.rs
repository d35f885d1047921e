//! The credentials that clients send.

use std::fmt;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use http2::{HeaderList, Name};

use super::{Entry, Users};

/// The length in bytes of the longest token that can be valid, as in crate `jwt`.
const TOKEN_BYTES_MAX: usize = jwt::TOKEN_BYTES_MAX;
/// A header field that only requests from a gRPC gateway have.
const GATEWAY_HEADER: &str = "grpcgateway-accept";

/// The credentials of a client. They are secret.
#[derive(PartialEq, Eq)]
pub(crate) enum Credentials {
    /// A token.
    Token(Box<[u8]>),
    /// The common name in its verified certificate, or the user as whom the server itself acts.
    CommonName(Arc<str>),
    /// The token of an RPC that the server executes as several internal steps, and the user that it
    /// resolved to in one of them.
    ///
    /// Such an RPC can outlive its token, and the server cannot reauthenticate as a client would.
    /// So later steps run as that user, with the user's current permissions.
    // DIFF(etcd): etcd makes every step with the token. A waiter whose token has expired fails, and
    // its key blocks the other waiters.
    Delegated { token: Box<[u8]>, user: OnceLock<VerifiedUser> },
}

/// A user who has presented a valid token. This remains valid until the user is deleted or the
/// password changes.
#[derive(PartialEq, Eq)]
pub(crate) struct VerifiedUser {
    pub(super) name: Arc<str>,
    pub(super) password_hash: Bytes,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Token(_) | Self::Delegated { .. } => f.write_str("Token"),
            Self::CommonName(name) => f.debug_tuple("CommonName").field(name).finish(),
        }
    }
}

impl Credentials {
    /// The token in the value of a header field.
    pub(crate) fn token(value: &[u8]) -> Arc<Self> {
        // A longer value cannot be a valid token, so it can be truncated.
        let token = value.get(..TOKEN_BYTES_MAX + 1).unwrap_or(value);
        Arc::new(Self::Token(strip_bearer_prefix(token).into()))
    }

    /// Derives the credentials for an RPC's internal steps.
    pub(crate) fn delegated(self: Arc<Self>) -> Arc<Self> {
        match &*self {
            Self::Token(token) => {
                Arc::new(Self::Delegated { token: token.clone(), user: OnceLock::new() })
            }
            Self::CommonName(_) | Self::Delegated { .. } => self,
        }
    }

    pub(super) fn len(&self) -> usize {
        match self {
            Self::Token(token) | Self::Delegated { token, .. } => token.len(),
            Self::CommonName(name) => name.len(),
        }
    }
}

/// The token in the value of an `authorization` header.
pub(crate) fn strip_bearer_prefix(value: &[u8]) -> &[u8] {
    value.strip_prefix(b"Bearer ").unwrap_or(value)
}

/// Refers to the credentials of a call. The default refers to none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CredentialsId {
    pub(super) index: u32,
    /// Tells this ID apart from later ones with the same index. 0 means that there are no
    /// credentials.
    pub(super) generation: u32,
}

impl CredentialsId {
    /// The client has sent no credentials.
    pub(crate) const NONE: Self = Self { index: 0, generation: 0 };
}

/// The credentials of a connection. As a rule all of its calls have the same.
#[derive(Debug, Default)]
pub(crate) struct ConnectionCredentials {
    /// The token of the last call that had one.
    last_token: CredentialsId,
    /// The common name in the client's certificate.
    common_name: CredentialsId,
}

impl ConnectionCredentials {
    /// Records the common name in the client's verified certificate, if the member accepts such
    /// names as user names.
    pub(crate) fn on_certificate_name(&mut self, name: &str, users: &mut Users) {
        if users.state.login.cert_auth_enabled {
            users.release(self.common_name);
            self.common_name = users.add(Arc::new(Credentials::CommonName(name.into())));
        }
    }

    /// Extracts an RPC's credentials from its headers.
    pub(crate) fn for_call(&mut self, head: &HeaderList, users: &mut Users) -> CredentialsId {
        let value = head.get(Name::Token).or_else(|| head.get(Name::Authorization));
        let Some(value) = value else {
            if self.common_name == CredentialsId::NONE {
                return CredentialsId::NONE;
            }
            if head.find(GATEWAY_HEADER).is_some() {
                // The certificate belongs to the gateway, not to the client that uses it.
                tracing::warn!("ignoring common name in gRPC-gateway proxy request");
                return CredentialsId::NONE;
            }
            return users.share(self.common_name);
        };
        let token = strip_bearer_prefix(value);
        let is_same_token = |entry: &mut Entry| matches!(&*entry.credentials, Credentials::Token(last_token) if **last_token == *token);
        if !users.entry(self.last_token).is_some_and(is_same_token) {
            users.release(self.last_token);
            self.last_token = users.add(Credentials::token(value));
        }
        users.share(self.last_token)
    }

    /// Releases the credentials of a connection that has ended.
    pub(crate) fn release_all(&mut self, users: &mut Users) {
        users.release(std::mem::take(&mut self.last_token));
        users.release(std::mem::take(&mut self.common_name));
    }
}
