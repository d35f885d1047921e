//! The responses that commands print: those of the server, with additional information from the
//! command.

use api::etcdserverpb as pb;

/// The state of an endpoint, for `endpoint health`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Health {
    pub(crate) endpoint: String,
    pub(crate) healthy: bool,
    /// The duration of the check; empty if it was not measured.
    pub(crate) took: String,
    pub(crate) error: String,
}

/// Everything that can be printed in the five formats.
#[derive(Debug)]
pub(crate) enum CommandOutput<'a> {
    Put(&'a pb::PutResponse),
    Get(&'a pb::RangeResponse),
    Delete(&'a pb::DeleteRangeResponse),
    Txn(&'a pb::TxnResponse),
    Watch(&'a pb::WatchResponse),
    Grant(&'a pb::LeaseGrantResponse),
    Revoke(i64, &'a pb::LeaseRevokeResponse),
    KeepAlive(&'a pb::LeaseKeepAliveResponse),
    TimeToLive {
        response: &'a pb::LeaseTimeToLiveResponse,
        with_keys: bool,
    },
    Leases(&'a pb::LeaseLeasesResponse),
    MemberAdd(&'a pb::MemberAddResponse),
    MemberRemove(u64, &'a pb::MemberRemoveResponse),
    MemberUpdate(u64, &'a pb::MemberUpdateResponse),
    MemberPromote(u64, &'a pb::MemberPromoteResponse),
    MemberList(&'a pb::MemberListResponse),
    Health(&'a [Health]),
    Status(&'a [(String, pb::StatusResponse)]),
    HashKv(&'a [(String, pb::HashKvResponse)]),
    /// `from` and `to` are the IDs of the old and the new leader.
    MoveLeader {
        from: u64,
        to: u64,
        response: &'a pb::MoveLeaderResponse,
    },
    /// The first value is `validate`, `enable` or `cancel`.
    Downgrade(&'static str, &'a pb::DowngradeResponse),
    Alarm(&'a pb::AlarmResponse),
    /// A line for the simple format, and the header, which is the whole response.
    Done(&'a [u8], Option<pb::ResponseHeader>),
    RoleGet(&'a str, &'a pb::AuthRoleGetResponse),
    RoleList(&'a pb::AuthRoleListResponse),
    UserGet(&'a str, &'a pb::AuthUserGetResponse),
    UserList(&'a pb::AuthUserListResponse),
    AuthStatus(&'a pb::AuthStatusResponse),
}

impl CommandOutput<'_> {
    /// Whether its simple format only says that the command has done its work.
    pub(crate) fn is_confirmation(&self) -> bool {
        match self {
            Self::Put(response) => response.prev_kv.is_none(),
            Self::Delete(response) => response.prev_kvs.is_empty(),
            Self::Revoke(..)
            | Self::KeepAlive(_)
            | Self::MemberRemove(..)
            | Self::MemberUpdate(..)
            | Self::MemberPromote(..)
            | Self::Health(_)
            | Self::MoveLeader { .. }
            | Self::Downgrade(..)
            | Self::Done(..) => true,
            _ => false,
        }
    }
}
