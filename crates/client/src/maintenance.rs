//! The Maintenance API. RPCs that concern a single member take its endpoint.

use api::etcdserverpb::alarm_request::AlarmAction;
use api::etcdserverpb::{
    AlarmRequest, DefragmentRequest, DowngradeRequest, HashKvRequest, HashRequest,
    MoveLeaderRequest, StatusRequest,
};

use crate::call::Method;
use crate::client::Client;
use crate::error::Result;
use crate::message::{RequestMessage, ResponseMessage};

pub use api::etcdserverpb::downgrade_request::DowngradeAction;
pub use api::etcdserverpb::{
    AlarmMember, AlarmResponse, AlarmType, DefragmentResponse, DowngradeResponse, HashKvResponse,
    HashResponse, MoveLeaderResponse, StatusResponse,
};

const ALARM: Method = Method::idempotent("/etcdserverpb.Maintenance/Alarm");
const STATUS: Method = Method::read("/etcdserverpb.Maintenance/Status");
const DEFRAGMENT: Method = Method::once("/etcdserverpb.Maintenance/Defragment");
const HASH: Method = Method::read("/etcdserverpb.Maintenance/Hash");
const HASH_KV: Method = Method::read("/etcdserverpb.Maintenance/HashKV");
const MOVE_LEADER: Method = Method::idempotent("/etcdserverpb.Maintenance/MoveLeader");
const DOWNGRADE: Method = Method::once("/etcdserverpb.Maintenance/Downgrade");

impl Client {
    /// Lists the active alarms.
    ///
    /// The future can be dropped at any time.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn alarm_list(&self) -> Result<AlarmResponse> {
        self.unary(ALARM, AlarmRequest::default()).await
    }

    /// Raises an alarm on behalf of a member, for example to try out monitoring. It has the effect
    /// of a real one until it is disarmed: with [`AlarmType::Nospace`], the cluster rejects writes
    /// that need space.
    ///
    /// If the future is dropped, the request may or may not take effect.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn alarm_activate(&self, alarm: AlarmMember) -> Result<AlarmResponse> {
        let AlarmMember { member_id, alarm } = alarm;
        let action = AlarmAction::Activate.into();
        self.unary(ALARM, AlarmRequest { action, member_id, alarm }).await
    }

    /// Disarms an alarm of a member, and returns what was disarmed. Member 0 with
    /// [`AlarmType::None`] means all active alarms.
    ///
    /// If the future is dropped, some of the alarms may be disarmed.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn alarm_disarm(&self, alarm: AlarmMember) -> Result<AlarmResponse> {
        if alarm != AlarmMember::default() {
            return self.disarm(alarm).await;
        }
        let mut all = AlarmResponse::default();
        for alarm in self.alarm_list().await?.alarms {
            all.alarms.extend(self.disarm(alarm).await?.alarms);
        }
        Ok(all)
    }

    async fn disarm(&self, AlarmMember { member_id, alarm }: AlarmMember) -> Result<AlarmResponse> {
        let action = AlarmAction::Deactivate.into();
        self.unary(ALARM, AlarmRequest { action, member_id, alarm }).await
    }

    /// Returns the status of the member at this endpoint.
    ///
    /// The future can be dropped at any time.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn status(&self, endpoint: &str) -> Result<StatusResponse> {
        self.unary_at(endpoint, STATUS, StatusRequest {}).await
    }

    /// Defragments the database of the member at this endpoint: rewrites it without unused space.
    ///
    /// If the future is dropped, the member continues.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn defragment(&self, endpoint: &str) -> Result<DefragmentResponse> {
        self.unary_at(endpoint, DEFRAGMENT, DefragmentRequest {}).await
    }

    /// Returns a hash of the keys up to a revision (0: the current one), from the member at this
    /// endpoint.
    ///
    /// The future can be dropped at any time.
    ///
    /// # Errors
    /// If the revision was compacted or does not exist yet, or the request fails.
    pub async fn hash_kv(&self, endpoint: &str, revision: i64) -> Result<HashKvResponse> {
        self.unary_at(endpoint, HASH_KV, HashKvRequest { revision }).await
    }

    /// Returns a hash of the whole database of the member at this endpoint; for tests.
    ///
    /// The future can be dropped at any time.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn hash(&self, endpoint: &str) -> Result<HashResponse> {
        self.unary_at(endpoint, HASH, HashRequest {}).await
    }

    /// Transfers the leadership to another member. The leader must be the only endpoint of the
    /// client.
    ///
    /// If the future is dropped, the request may or may not take effect.
    ///
    /// # Errors
    /// If the endpoint is not the leader, or the request fails.
    pub async fn move_leader(&self, target_id: u64) -> Result<MoveLeaderResponse> {
        self.unary(MOVE_LEADER, MoveLeaderRequest { target_id }).await
    }

    /// Validates, enables or cancels a downgrade of the cluster to a version.
    ///
    /// If the future is dropped, the request may or may not take effect.
    ///
    /// # Errors
    /// If the cluster rejects it, or the request fails.
    pub async fn downgrade(
        &self,
        action: DowngradeAction,
        version: impl Into<String>,
    ) -> Result<DowngradeResponse> {
        let request = DowngradeRequest { action: action.into(), version: version.into() };
        self.unary(DOWNGRADE, request).await
    }

    /// Makes an RPC to one endpoint, which need not be one of the client's.
    async fn unary_at<Q: RequestMessage, A: ResponseMessage>(
        &self,
        endpoint: &str,
        method: Method,
        request: Q,
    ) -> Result<A> {
        self.caller().for_endpoint(endpoint)?.unary(self.options(), method, request).await
    }
}
