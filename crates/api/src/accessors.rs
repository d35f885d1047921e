//! Accessors of the generated messages, for the applications that get them from the client.
//!
//! prost wraps each nested message in an `Option`, even if a server always fills it. As in other
//! implementations of protobuf, the accessor of such a field returns an empty message if the field
//! is missing. Fields whose absence has a meaning, such as `prev_kv`, have no accessor.

use std::borrow::Cow;
use std::str::Utf8Error;

use bytes::Bytes;

use crate::etcdserverpb::{self as pb, Member, ResponseHeader};
use crate::mvccpb::{Event, KeyValue};
use crate::v3lockpb;

impl KeyValue {
    /// Returns the key as text.
    ///
    /// # Errors
    ///
    /// If the key is not UTF-8.
    pub fn key_str(&self) -> Result<&str, Utf8Error> {
        str::from_utf8(&self.key)
    }

    /// Returns the value as text.
    ///
    /// # Errors
    ///
    /// If the value is not UTF-8.
    pub fn value_str(&self) -> Result<&str, Utf8Error> {
        str::from_utf8(&self.value)
    }

    /// Returns the key as text for display, with U+FFFD in place of bytes that are not UTF-8.
    #[must_use]
    pub fn key_lossy(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.key)
    }

    /// Returns the value as text for display, with U+FFFD in place of bytes that are not UTF-8.
    #[must_use]
    pub fn value_lossy(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.value)
    }
}

impl Event {
    /// Returns the key after the change. A deletion sets only `key` and `mod_revision`. If the
    /// server has omitted it, the key is empty, which no stored key is.
    #[must_use]
    pub fn kv(&self) -> &KeyValue {
        static EMPTY: KeyValue = KeyValue {
            key: Bytes::new(),
            create_revision: 0,
            mod_revision: 0,
            version: 0,
            value: Bytes::new(),
            lease: 0,
        };
        self.kv.as_ref().unwrap_or(&EMPTY)
    }
}

impl pb::MemberAddResponse {
    /// Returns the member that was added. If the server has omitted it, its ID is 0.
    #[must_use]
    pub fn member(&self) -> &Member {
        static EMPTY: Member = Member {
            id: 0,
            name: String::new(),
            peer_urls: Vec::new(),
            client_urls: Vec::new(),
            is_learner: false,
        };
        self.member.as_ref().unwrap_or(&EMPTY)
    }
}

static EMPTY_HEADER: ResponseHeader =
    ResponseHeader { cluster_id: 0, member_id: 0, revision: 0, raft_term: 0 };

/// Gives each of these responses the method `header`.
macro_rules! header_accessors {
    ($($response:ty,)+) => {
        $(impl $response {
            /// Returns the header. If the server has omitted it, all of its fields are 0.
            #[must_use]
            pub fn header(&self) -> &ResponseHeader {
                self.header.as_ref().unwrap_or(&EMPTY_HEADER)
            }
        })+
    };
}

header_accessors! {
    pb::AlarmResponse,
    pb::AuthDisableResponse,
    pb::AuthEnableResponse,
    pb::AuthRoleAddResponse,
    pb::AuthRoleDeleteResponse,
    pb::AuthRoleGetResponse,
    pb::AuthRoleGrantPermissionResponse,
    pb::AuthRoleListResponse,
    pb::AuthRoleRevokePermissionResponse,
    pb::AuthStatusResponse,
    pb::AuthUserAddResponse,
    pb::AuthUserChangePasswordResponse,
    pb::AuthUserDeleteResponse,
    pb::AuthUserGetResponse,
    pb::AuthUserGrantRoleResponse,
    pb::AuthUserListResponse,
    pb::AuthUserRevokeRoleResponse,
    pb::AuthenticateResponse,
    pb::CompactionResponse,
    pb::DefragmentResponse,
    pb::DeleteRangeResponse,
    pb::DowngradeResponse,
    pb::HashKvResponse,
    pb::HashResponse,
    pb::LeaseCheckpointResponse,
    pb::LeaseGrantResponse,
    pb::LeaseKeepAliveResponse,
    pb::LeaseLeasesResponse,
    pb::LeaseRevokeResponse,
    pb::LeaseTimeToLiveResponse,
    pb::MemberAddResponse,
    pb::MemberListResponse,
    pb::MemberPromoteResponse,
    pb::MemberRemoveResponse,
    pb::MemberUpdateResponse,
    pb::MoveLeaderResponse,
    pb::PutResponse,
    pb::RangeResponse,
    pb::SnapshotResponse,
    pb::StatusResponse,
    pb::TxnResponse,
    pb::WatchResponse,
    v3lockpb::LockResponse,
    v3lockpb::UnlockResponse,
}
