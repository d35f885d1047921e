//! Sends requests to a member one by one, and finds the entries of each in the member's WAL.

use std::path::Path;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::internal::{InternalRequestRef, OpRef};
use api::service::Rpc;
use bytes::{Buf, BufMut, Bytes};
use data_encoding::HEXLOWER;
use harness::grpc::{Address, Channel, Failure};
use platform::OsDisk;
use prost::Message;
use prost::encoding::{DecodeContext, WireType, skip_field};
use raft::EntryType;

use super::ROOT;

/// The key of the deletion that follows each request. It separates the requests in the log, and
/// frees all locks.
const SEPARATOR: &[u8] = &[0; 9];
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// A connection to the member. It has root's token while authentication is on.
pub(super) struct Session {
    channel: Channel,
}

impl Session {
    pub(super) async fn open(endpoint: String) -> Result<Self, String> {
        let address = Address { login: Some([ROOT, ROOT]), ..endpoint.into() };
        Ok(Self { channel: Channel::connect_to(&address).await? })
    }

    /// Sends bytes as a request. Returns the text of the error if the member answers with one.
    pub(super) async fn send(&self, rpc: Rpc, bytes: &[u8]) -> Result<Option<String>, String> {
        let failed = |reason| format!("{rpc:?} {}: {reason}", HEXLOWER.encode(bytes));
        let error = self.call(rpc, &Raw(bytes)).await.map_err(failed)?;
        self.separate().await.map_err(failed)?;
        Ok(error)
    }

    /// Ends a group of entries. During an alarm the deletion fails, but only when it is applied.
    pub(super) async fn separate(&self) -> Result<(), String> {
        self.call(Rpc::KvDeleteRange, &separator()).await.map(drop)
    }

    pub(super) async fn enable_auth(&self) -> Result<(), String> {
        let user =
            pb::AuthUserAddRequest { name: ROOT.into(), password: ROOT.into(), ..<_>::default() };
        self.succeed(Rpc::AuthUserAdd, &user).await?;
        let grant = pb::AuthUserGrantRoleRequest { user: ROOT.into(), role: ROOT.into() };
        self.succeed(Rpc::AuthUserGrantRole, &grant).await?;
        self.succeed(Rpc::AuthEnable, &()).await
    }

    /// Also deletes root, so that a later `AuthEnable` fails when it is applied.
    pub(super) async fn disable_auth(&self) -> Result<(), String> {
        self.succeed(Rpc::AuthDisable, &()).await?;
        self.succeed(Rpc::AuthUserDelete, &pb::AuthUserDeleteRequest { name: ROOT.into() }).await
    }

    async fn succeed(&self, rpc: Rpc, request: &impl Message) -> Result<(), String> {
        self.call(rpc, request).await?.map_or(Ok(()), |reason| Err(format!("{rpc:?}: {reason}")))
    }

    async fn call(&self, rpc: Rpc, request: &impl Message) -> Result<Option<String>, String> {
        let call = self.channel.unary(rpc.method().path, request);
        match tokio::time::timeout(CALL_TIMEOUT, call).await {
            Ok(Ok(())) => Ok(None),
            Ok(Err(status @ Failure::Status(..))) => Ok(Some(status.to_string())),
            Ok(Err(failure)) => Err(failure.to_string()),
            Err(_) => Err(format!("no answer in {CALL_TIMEOUT:?}")),
        }
    }
}

fn separator() -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: SEPARATOR.into(), range_end: vec![0].into(), prev_kv: false }
}

/// The data of the normal entries in the WAL of a stopped member, in the groups that the separators
/// end.
pub(super) fn read_groups(dir: &Path) -> Result<Vec<Vec<Bytes>>, String> {
    let wal = wal::open_for_read(&OsDisk, &dir.join("member/wal"), &wal::SnapshotRecord::default());
    let entries = wal.map_err(|error| error.to_string())?.entries.into_iter();
    let normal =
        entries.filter(|record| record.entry_type == EntryType::Normal && !record.data.is_empty());
    let separator = separator().encode_to_vec();
    let mut groups = Vec::new();
    let mut group = Vec::new();
    for entry in normal {
        let op = InternalRequestRef::decode(&entry.data).ok().and_then(|request| request.op);
        if op == Some(OpRef::DeleteRange(&separator)) {
            groups.push(std::mem::take(&mut group));
        } else {
            group.push(entry.data);
        }
    }
    Ok(groups)
}

/// Bytes that are sent as they are.
struct Raw<'a>(&'a [u8]);

impl Message for Raw<'_> {
    fn encode_raw(&self, out: &mut impl BufMut) {
        out.put_slice(self.0);
    }

    fn merge_field(
        &mut self,
        number: u32,
        wire_type: WireType,
        bytes: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), prost::DecodeError> {
        skip_field(wire_type, number, bytes, context)
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    fn clear(&mut self) {
        self.0 = &[];
    }
}
