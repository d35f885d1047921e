//! The auth requests as they are encoded in Raft log entries.
//!
//! Their fields are declared as strings, but members of etcd 3.5 and 3.6 propose, apply and store
//! any bytes in them. The generated messages reject strings that are not UTF-8, so the types here
//! are used instead.
// DIFF(etcd): 3.7 stops at an entry with such a string, and at a stored user who has a role with
// such a name.

use api::authpb::{Permission, UserAddOptions};
use bytes::Bytes;
use gotext::base64::{self, Alphabet};
use prost::Message;

/// The longest name of a user or role, in bytes. The name is the key of its record.
pub const NAME_BYTES_MAX: usize = bolt::KEY_BYTES_MAX;

/// Decodes the `hashedPassword` of a request as Go's `base64.StdEncoding` does.
pub(crate) fn decode_hash(text: &[u8]) -> Option<Vec<u8>> {
    let mut hash = Vec::new();
    base64::decode(text, Alphabet::Standard, true, &mut hash).ok().map(|()| hash)
}

/// A request that names a user or a role.
#[derive(Message)]
pub(crate) struct NameRequest {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) name: Bytes,
}

/// `AuthUserGrantRoleRequest` or `AuthUserRevokeRoleRequest`.
#[derive(Message)]
pub(crate) struct UserRole {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) user: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) role: Bytes,
}

/// `AuthUserAddRequest`.
#[derive(Message)]
#[prost(skip_debug)]
pub(crate) struct UserAdd {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) name: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) password: Bytes,
    #[prost(message, optional, tag = "3")]
    pub(crate) options: Option<UserAddOptions>,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) hashed_password: Bytes,
}

/// `AuthUserChangePasswordRequest`.
#[derive(Message)]
#[prost(skip_debug)]
pub(crate) struct ChangePassword {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) name: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) password: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) hashed_password: Bytes,
}

/// `InternalAuthenticateRequest`, without the password, which the proposer has checked. The
/// proposer generates the token from random letters.
#[derive(Message)]
#[prost(skip_debug)]
pub(crate) struct Authenticate {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) name: Bytes,
    #[prost(string, tag = "3")]
    pub(crate) simple_token: String,
}

/// `AuthRoleGrantPermissionRequest`.
#[derive(Message)]
pub(crate) struct GrantPermission {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) role: Bytes,
    #[prost(message, optional, tag = "2")]
    pub(crate) perm: Option<Permission>,
}

/// `AuthRoleRevokePermissionRequest`.
#[derive(Message)]
pub(crate) struct RevokePermission {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) role: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) key: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) range_end: Bytes,
}
