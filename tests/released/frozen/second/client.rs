//! A program that uses what the second release has added to the client, and builds all of its messages.

use std::borrow::Cow;
use std::path::PathBuf;
use std::time::Duration;

use api::service::Rpc;
use bytes::Bytes;
use client::concurrency::{self, Isolation};
use client::mirror::{BaseStream, Syncer};
use client::naming::{Endpoint, EndpointWatcher, Manager, Update};
use client::relay::{self, Relay, Retry};
use client::{
    Client, Code, Comparison, Config, Delete, DeleteResponse, Error, EtcdError, Event, EventType,
    Get, GetResponse, HttpResponse, KeyValue, Kv, Op, OpResponse, Put, PutResponse, ResponseHeader,
    ResponseOp, SavedSnapshot, SnapshotProgress, SortOrder, SortTarget, Status, Tls, Txn,
    TxnResponse, WatchResponse, auth, cluster, lease, maintenance, response_op,
};
use serde_json::Value;
use server::tls;

use crate::support::{alone, run};

fields! { HttpResponse { status: u16, body: Bytes } }
fields! { SavedSnapshot { version: String, size_bytes: u64 } }
fields! { SnapshotProgress { received_bytes: u64, total_bytes: u64 } }
fields! { WatchResponse { header: ResponseHeader, events: Vec<Event>, created: bool } }
variants! { Op { Get(Get), Put(Put), Delete(Delete), Txn(Txn) } }
variants! { OpResponse {
    Get(GetResponse), Put(PutResponse), Delete(DeleteResponse), Txn(TxnResponse),
} }
variants! { Isolation { SerializableSnapshot, Serializable, RepeatableReads, ReadCommitted } }
variants! { Update { Add { key: String, endpoint: Endpoint, lease: i64 }, Delete { key: String } } }
variants! { Retry { IfUnavailable, IfUnsent } }
fields! { Endpoint { address: String, metadata: Value } }
methods! { Tls {
    new: fn() -> Self;
    authorities: fn(Self, PathBuf) -> Self;
    certificate: fn(Self, PathBuf, PathBuf) -> Self;
    server_name: fn(Self, String) -> Self;
    skip_verification: fn(Self) -> Self;
    check: fn(&Self) -> client::Result<()>;
} }
fields! { Status { code: Code, message: Cow<'static, str> } }
methods! { Status {
    fixed: fn(Code, &'static str) -> Self;
    new: fn(Code, String) -> Self;
} }
variants! { Code {
    Ok, Canceled, Unknown, InvalidArgument, DeadlineExceeded, NotFound, AlreadyExists,
    PermissionDenied, ResourceExhausted, FailedPrecondition, Aborted, OutOfRange, Unimplemented,
    Internal, Unavailable, DataLoss, Unauthenticated,
} }
variants! { EtcdError {
    WatchCanceled, Canceled, ContextCanceled, MemberNotEnoughStarted, TooManyRequests,
    NoPasswordUser, VerifyOnly, NotPrimary, TimeoutLeaderTransfer, UnknownMethod, MissingLeaderKey,
    ElectionNoLeader, ElectionNotLeader, EmptyKey, KeyNotFound, ValueProvided, LeaseProvided,
    TooManyOps, DuplicateKey, InvalidClientApiVersion, InvalidSortOption, MemberBadUrls,
    RequestTooLarge, UserEmpty, RoleEmpty, AuthFailed, PermissionNotGiven, InvalidAuthMgmt,
    AuthOldRevision, WrongDowngradeVersionFormat, InvalidDowngradeTargetVersion, DeadlineExceeded,
    ContextDeadlineExceeded, LeaseNotFound, MemberNotFound, PermissionDenied, NoSpace, LeaseExist,
    MemberExist, PeerUrlExist, MemberNotLearner, LearnerNotReady, TooManyLearners,
    ClusterIdMismatch, RootUserNotExist, RootRoleNotExist, UserAlreadyExist, UserNotFound,
    RoleAlreadyExist, RoleNotFound, RoleNotGranted, PermissionNotGranted, AuthNotEnabled, NotLeader,
    NotCapable, NotSupportedForLearner, BadLeaderTransferee, ClusterVersionUnavailable,
    DowngradeInProcess, NoInflightDowngrade, Compacted, FutureRev, LeaseTtlTooLarge,
    RangeStreamSort, RangeStreamFilter, NoLeader, LeaderChanged, Stopped, Timeout,
    TimeoutDueToLeaderFail, TimeoutDueToConnectionLost, TimeoutWaitAppliedIndex, Unhealthy,
    AuthUnsupported, Corrupt, InvalidAuthToken,
} }
variants! { Comparison { Equal, Greater, Less, NotEqual } }
fields! { DeleteResponse { header: Option<ResponseHeader>, deleted: i64, prev_kvs: Vec<KeyValue> } }
fields! { Event { r#type: i32, kv: Option<KeyValue>, prev_kv: Option<KeyValue> } }
variants! { EventType { Put, Delete } }
fields! { GetResponse {
    header: Option<ResponseHeader>, kvs: Vec<KeyValue>, more: bool, count: i64,
} }
fields! { KeyValue {
    key: Bytes, create_revision: i64, mod_revision: i64, version: i64, value: Bytes, lease: i64,
} }
fields! { PutResponse { header: Option<ResponseHeader>, prev_kv: Option<KeyValue> } }
fields! { ResponseHeader { cluster_id: u64, member_id: u64, revision: i64, raft_term: u64 } }
fields! { ResponseOp { response: Option<response_op::Response> } }
variants! { SortOrder { None, Ascend, Descend } }
variants! { SortTarget { Key, Version, Create, Mod, Value } }
fields! { TxnResponse {
    header: Option<ResponseHeader>, succeeded: bool, responses: Vec<ResponseOp>,
} }
fields! { auth::AuthDisableResponse { header: Option<ResponseHeader> } }
fields! { auth::AuthEnableResponse { header: Option<ResponseHeader> } }
fields! { auth::AuthRoleAddResponse { header: Option<ResponseHeader> } }
fields! { auth::AuthRoleDeleteResponse { header: Option<ResponseHeader> } }
fields! { auth::AuthRoleGetResponse {
    header: Option<ResponseHeader>, perm: Vec<auth::Permission>,
} }
fields! { auth::AuthRoleGrantPermissionResponse { header: Option<ResponseHeader> } }
fields! { auth::AuthRoleListResponse { header: Option<ResponseHeader>, roles: Vec<String> } }
fields! { auth::AuthRoleRevokePermissionResponse { header: Option<ResponseHeader> } }
fields! { auth::AuthStatusResponse {
    header: Option<ResponseHeader>, enabled: bool, auth_revision: u64,
} }
fields! { auth::AuthUserAddResponse { header: Option<ResponseHeader> } }
fields! { auth::AuthUserChangePasswordResponse { header: Option<ResponseHeader> } }
fields! { auth::AuthUserDeleteResponse { header: Option<ResponseHeader> } }
fields! { auth::AuthUserGetResponse { header: Option<ResponseHeader>, roles: Vec<String> } }
fields! { auth::AuthUserGrantRoleResponse { header: Option<ResponseHeader> } }
fields! { auth::AuthUserListResponse { header: Option<ResponseHeader>, users: Vec<String> } }
fields! { auth::AuthUserRevokeRoleResponse { header: Option<ResponseHeader> } }
fields! { auth::AuthenticateResponse { header: Option<ResponseHeader>, token: String } }
fields! { auth::Permission { perm_type: i32, key: Bytes, range_end: Bytes } }
variants! { auth::PermissionType { Read, Write, Readwrite } }
fields! { cluster::Member {
    id: u64, name: String, peer_urls: Vec<String>, client_urls: Vec<String>, is_learner: bool,
} }
fields! { cluster::MemberAddResponse {
    header: Option<ResponseHeader>, member: Option<cluster::Member>, members: Vec<cluster::Member>,
} }
fields! { cluster::MemberListResponse {
    header: Option<ResponseHeader>, members: Vec<cluster::Member>,
} }
fields! { cluster::MemberPromoteResponse {
    header: Option<ResponseHeader>, members: Vec<cluster::Member>,
} }
fields! { cluster::MemberRemoveResponse {
    header: Option<ResponseHeader>, members: Vec<cluster::Member>,
} }
fields! { cluster::MemberUpdateResponse {
    header: Option<ResponseHeader>, members: Vec<cluster::Member>,
} }
fields! { concurrency::LockResponse { header: Option<ResponseHeader>, key: Bytes } }
fields! { concurrency::UnlockResponse { header: Option<ResponseHeader> } }
fields! { lease::LeaseGrantResponse {
    header: Option<ResponseHeader>, id: i64, ttl: i64, error: String,
} }
fields! { lease::LeaseKeepAliveResponse { header: Option<ResponseHeader>, id: i64, ttl: i64 } }
fields! { lease::LeaseLeasesResponse {
    header: Option<ResponseHeader>, leases: Vec<api::etcdserverpb::LeaseStatus>,
} }
fields! { lease::LeaseRevokeResponse { header: Option<ResponseHeader> } }
fields! { lease::LeaseTimeToLiveResponse {
    header: Option<ResponseHeader>, id: i64, ttl: i64, granted_ttl: i64, keys: Vec<Bytes>,
} }
fields! { maintenance::AlarmMember { member_id: u64, alarm: i32 } }
fields! { maintenance::AlarmResponse {
    header: Option<ResponseHeader>, alarms: Vec<maintenance::AlarmMember>,
} }
variants! { maintenance::AlarmType { None, Nospace, Corrupt } }
fields! { maintenance::DefragmentResponse { header: Option<ResponseHeader> } }
variants! { maintenance::DowngradeAction { Validate, Enable, Cancel } }
fields! { maintenance::DowngradeResponse { header: Option<ResponseHeader>, version: String } }
fields! { maintenance::HashKvResponse {
    header: Option<ResponseHeader>, hash: u32, compact_revision: i64, hash_revision: i64,
} }
fields! { maintenance::HashResponse { header: Option<ResponseHeader>, hash: u32 } }
fields! { maintenance::MoveLeaderResponse { header: Option<ResponseHeader> } }
fields! { maintenance::StatusResponse {
    header: Option<ResponseHeader>, version: String, db_size: i64, leader: u64, raft_index: u64,
    raft_term: u64, raft_applied_index: u64, errors: Vec<String>, db_size_in_use: i64,
    is_learner: bool, storage_version: String, db_size_quota: i64,
    downgrade_info: Option<api::etcdserverpb::DowngradeInfo>,
} }
variants! { response_op::Response {
    ResponseRange(GetResponse), ResponsePut(PutResponse), ResponseDeleteRange(DeleteResponse),
    ResponseTxn(TxnResponse),
} }
fields! { api::etcdserverpb::CompactionResponse { header: Option<ResponseHeader> } }
fields! { api::etcdserverpb::DowngradeInfo { enabled: bool, target_version: String } }
fields! { api::etcdserverpb::LeaseStatus { id: i64 } }
methods! { Code {
    name: fn(Self) -> &'static str;
    http_status: fn(Self) -> u16;
    digits: fn(Self) -> &'static str;
    from_number: fn(u64) -> Self;
} }
methods! { EtcdError {
    code: fn(Self) -> Code;
    declared_code: fn(Self) -> Code;
    message: fn(Self) -> &'static str;
    internal_message: fn(Self) -> &'static str;
    inner_status: fn(Self) -> Status;
    from_message: fn(&str) -> Option<Self>;
} }
methods! { Config {
    tls: fn(Self, Tls) -> Self;
    first_connection_timeout: fn(Self, Duration) -> Self;
} }
const _: ([Code; 17], &[EtcdError], Status) = (Code::ALL, EtcdError::ALL, Status::OK);
const _: fn(&[u8]) -> Bytes = client::prefix_end;
const _: fn(tls::Options) -> Tls = Tls::from;
const _: fn(Error) -> Status = relay::status;
const _: fn(&Client) -> Option<String> = relay::connection_error;
const _: fn(Status, String) -> [Error; 4] = |status, text| {
    [
        Error::NotSent(status),
        Error::Http(text.clone()),
        Error::Tls(text.clone()),
        Error::Unreachable { reason: text },
    ]
};
const _: fn(Client, Relay, tls::Options) = |client, relay, tls| {
    let _ = async move {
        let _: client::Result<bool> = client.change_user("name", "password").await;
        if let Ok(session) = client.session().await {
            session.done().await;
        }
        let _: std::io::Result<(_, String)> = relay::connect(&client, "endpoint", &tls).await;
        let _: Result<relay::Stream, Status> = relay.download(Rpc::KvRange, Bytes::new()).await;
        if let Ok(mut stream) = relay.stream(Rpc::KvRange, [Bytes::new()]).await {
            stream.send(Bytes::new());
            let _: Result<Option<Bytes>, Status> = stream.next().await;
        }
    };
};
shared!(Client, Config, Error, Relay, Tls);

/// A layer that refuses to delete.
struct Keeper(Client);

impl Kv for Keeper {
    async fn execute(&self, op: Op) -> client::Result<OpResponse> {
        match op {
            Op::Delete(_) => Err(EtcdError::PermissionDenied.into()),
            Op::Get(_) | Op::Put(_) | Op::Txn(_) => self.0.execute(op).await,
        }
    }
}

async fn program(client: Client, endpoint: &str) -> client::Result<()> {
    let keeper = Keeper(client.clone());
    keeper.execute(Put::new("a", "1").into()).await?;
    let refusal = keeper.execute(Delete::new("a").into()).await.expect_err("the layer refuses it");
    assert!(refusal.is(EtcdError::PermissionDenied) && !refusal.may_have_taken_effect());

    let mut txn = client.txn().then(Get::new("a")).await?;
    let found = OpResponse::try_from(txn.responses.remove(0));
    assert!(matches!(found, Ok(OpResponse::Get(GetResponse { count: 1, .. }))));

    let relay = Relay::new(&client, None, false);
    assert!(matches!(relay.execute(Get::new("a").into()).await?, OpResponse::Get(_)));
    let no_key = relay.unary(Rpc::KvRange, Retry::IfUnavailable, Bytes::new()).await;
    assert_eq!(no_key.expect_err("a request without a key").code, Code::InvalidArgument);

    let HttpResponse { status, body } = client.http(endpoint, "/version", None).await?;
    let versions: Value = serde_json::from_slice(&body).expect("JSON");
    assert!(status == 200 && versions["etcdserver"].is_string());

    let mut base: BaseStream = Syncer::new(&client, "a").sync_base().await?;
    assert_eq!(base.next().await?.expect("a part").kvs.len(), 1);
    let _: EndpointWatcher = Manager::new(&client, "service")?.watch().await?;
    Ok(())
}

#[test]
fn a_program_of_the_second_release_works() {
    run(async {
        let (cluster, client) = alone().await;
        program(client, &cluster.servers[0].endpoint()).await.expect("the program");
    });
}
