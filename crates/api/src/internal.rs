//! `InternalRaftRequest`, the data of a normal Raft log entry, which contains the bytes of a
//! client's request.
//!
//! A proposal consists of the client's request, in the field for its operation, and a header. The
//! request itself is neither encoded nor decoded here, and apply gets its bytes as a slice. Bytes
//! from a client must go through [`crate::canonical`].

use crate::wire::{DecodeError, Encode, Field, Reader, Sink, Value};

/// Declares [`OpRef`] from rows `Name = field number`.
macro_rules! op_table {
    ($($name:ident = $number:literal, $message:literal;)+) => {
        /// The request inside an [`InternalRequestRef`]: its kind and its encoded message.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum OpRef<'a> {
            $(
                #[doc = concat!("A `", $message, "`.")]
                $name(&'a [u8]),
            )+
        }

        impl<'a> OpRef<'a> {
            /// The operation of a field of `InternalRaftRequest`; `None` for any other number.
            #[must_use]
            pub const fn new(number: u32, message: &'a [u8]) -> Option<Self> {
                match number {
                    $($number => Some(Self::$name(message)),)+
                    _ => None,
                }
            }

            /// The number of its field in `InternalRaftRequest`.
            #[must_use]
            pub const fn number(self) -> u32 {
                match self {
                    $(Self::$name(_) => $number,)+
                }
            }

            /// The encoded request.
            #[must_use]
            pub const fn message(self) -> &'a [u8] {
                match self {
                    $(Self::$name(message) => message,)+
                }
            }
        }
    };
}

op_table! {
    Range = 3, "RangeRequest";
    Put = 4, "PutRequest";
    DeleteRange = 5, "DeleteRangeRequest";
    Txn = 6, "TxnRequest";
    Compaction = 7, "CompactionRequest";
    LeaseGrant = 8, "LeaseGrantRequest";
    LeaseRevoke = 9, "LeaseRevokeRequest";
    Alarm = 10, "AlarmRequest";
    LeaseCheckpoint = 11, "LeaseCheckpointRequest";
    AuthEnable = 1000, "AuthEnableRequest";
    AuthDisable = 1011, "AuthDisableRequest";
    Authenticate = 1012, "InternalAuthenticateRequest";
    AuthStatus = 1013, "AuthStatusRequest";
    AuthUserAdd = 1100, "AuthUserAddRequest";
    AuthUserDelete = 1101, "AuthUserDeleteRequest";
    AuthUserGet = 1102, "AuthUserGetRequest";
    AuthUserChangePassword = 1103, "AuthUserChangePasswordRequest";
    AuthUserGrantRole = 1104, "AuthUserGrantRoleRequest";
    AuthUserRevokeRole = 1105, "AuthUserRevokeRoleRequest";
    AuthUserList = 1106, "AuthUserListRequest";
    AuthRoleList = 1107, "AuthRoleListRequest";
    AuthRoleAdd = 1200, "AuthRoleAddRequest";
    AuthRoleDelete = 1201, "AuthRoleDeleteRequest";
    AuthRoleGet = 1202, "AuthRoleGetRequest";
    AuthRoleGrantPermission = 1203, "AuthRoleGrantPermissionRequest";
    AuthRoleRevokePermission = 1204, "AuthRoleRevokePermissionRequest";
    ClusterVersionSet = 1300, "membershippb.ClusterVersionSetRequest";
    ClusterMemberAttrSet = 1301, "membershippb.ClusterMemberAttrSetRequest";
    DowngradeInfoSet = 1302, "membershippb.DowngradeInfoSetRequest";
    DowngradeVersionTest = 9900, "DowngradeVersionTestRequest";
}

/// The field that holds the header.
pub const HEADER: u32 = 100;

/// An [`crate::etcdserverpb::InternalRaftRequest`] around borrowed bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InternalRequestRef<'a> {
    /// The request ID, by which the proposer finds the RPC that waits for it. It is written into
    /// the header. In entries of the oldest releases it is in a field of its own, which is used if
    /// it is set.
    pub id: u64,
    /// The requesting user, empty without authentication. Members of etcd 3.5 and 3.6 propose names
    /// that are not UTF-8.
    pub username: &'a [u8],
    /// The revision of the auth store at which the user was checked.
    pub auth_revision: u64,
    /// The request; `None` in an entry from a newer release, if this one does not know the request.
    pub op: Option<OpRef<'a>>,
}

impl<'a> InternalRequestRef<'a> {
    /// Reads a Raft log entry's data, without looking into the operation.
    ///
    /// # Errors
    ///
    /// [`DecodeError`] when the bytes are not a valid message, or have two headers or two
    /// operations, which no member writes.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let mut request = Self::default();
        let mut legacy_id = 0;
        let mut header = None;
        let mut reader = Reader::new(bytes);
        while let Some(Field { number, value }) = reader.next_field()? {
            match (number, value) {
                (1, Value::Varint(id)) => legacy_id = id,
                (HEADER, Value::Bytes(_)) if header.is_some() => {
                    return Err(DecodeError::Ambiguous);
                }
                (HEADER, Value::Bytes(message)) => header = Some(message),
                (number, Value::Bytes(message)) => {
                    if let Some(op) = OpRef::new(number, message)
                        && request.op.replace(op).is_some()
                    {
                        return Err(DecodeError::Ambiguous);
                    }
                }
                _ => {}
            }
        }
        request.merge_header(header.unwrap_or_default())?;
        if legacy_id != 0 {
            request.id = legacy_id;
        }
        Ok(request)
    }

    fn merge_header(&mut self, header: &'a [u8]) -> Result<(), DecodeError> {
        let mut reader = Reader::new(header);
        while let Some(Field { number, value }) = reader.next_field()? {
            match (number, value) {
                (1, Value::Varint(id)) => self.id = id,
                (2, Value::Bytes(name)) => self.username = name,
                (3, Value::Varint(revision)) => self.auth_revision = revision,
                _ => {}
            }
        }
        Ok(())
    }
}

/// Writes the operation and the header, whose field number is 100, in the order of their numbers.
/// The operation's bytes are not checked.
impl Encode for InternalRequestRef<'_> {
    fn write(&self, sink: &mut impl Sink) {
        let header = Header { id: self.id, username: self.username, revision: self.auth_revision };
        let (op_before_header, op_after_header) = match self.op {
            Some(op) if op.number() < HEADER => (Some(op), None),
            op => (None, op),
        };
        if let Some(op) = op_before_header {
            sink.present_bytes(op.number(), op.message());
        }
        sink.message(HEADER, &header);
        if let Some(op) = op_after_header {
            sink.present_bytes(op.number(), op.message());
        }
    }
}

/// A `RequestHeader`.
struct Header<'a> {
    id: u64,
    username: &'a [u8],
    revision: u64,
}

impl Encode for Header<'_> {
    fn write(&self, sink: &mut impl Sink) {
        sink.uint64(1, self.id);
        sink.bytes(2, self.username);
        sink.uint64(3, self.revision);
    }
}

#[cfg(test)]
mod tests;
