//! The request with which `etcdctl standby move` removes a voter.

/// etcd's `MemberRemoveRequest` with one more field, which etcd skips.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct RemovalRequest {
    /// The ID of the member.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Whether the removal is permanent: the member must not add itself again with `--join`.
    #[prost(bool, tag = "5000")]
    pub is_for_good: bool,
}
