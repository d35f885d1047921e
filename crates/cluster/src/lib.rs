//! The replicated state of the cluster itself: its members, its version, and the raised alarms.
//!
//! Start with [`Cluster`], [`Member`], [`Alarms`] and [`Version`]; [`InitialCluster`] is for the
//! first start, and [`Url`] is the type of all URLs. The apply thread owns the state, and other
//! threads read clones. The crate checks and applies changes. It resolves no names and connects to
//! no peers. [`hashes`] compares the data of members.
//!
//! The data in the backend has etcd's format: members are JSON with the same order of fields,
//! escapes and omissions, and IDs are unpadded hexadecimal. [`Cluster::v2_snapshot`] also writes
//! the membership in the form of etcd's retired v2 store, which releases up to 3.6 read from
//! `.snap` files.

mod alarm;
mod bootstrap;
mod cluster;
mod conf_change;
mod contact;
mod denylist;
pub mod hashes;
pub mod hex_id;
mod initial;
mod json;
mod leader_timer;
pub mod lineage;
mod member;
mod names;
pub mod old_peers;
mod persist;
mod proposal;
mod reconfiguration;
pub mod releases;
pub mod remedy;
mod repair;
mod restart_readiness;
mod time_limits;
mod v2store;
mod version;

pub use alarm::Alarms;
pub use cluster::Cluster;
pub use conf_change::{ConfChangeError, MembershipChange, is_member_id};
pub use contact::Contact;
pub use denylist::removal;
pub use initial::{InitialCluster, parse_urls};
pub use leader_timer::LeaderTimer;
pub use member::{
    Attributes, JsonError, Member, SHADOW_NAME, cluster_id, hex, member_id, members_from_json,
    members_to_json, promote_context,
};
pub use names::Names;
pub use persist::{
    CONF_STATE_KEY, Downgrade, MEMBERS_REMOVED_VALUE, RestoreError, conf_state_from_json,
    conf_state_of, conf_state_to_json, is_auth_enabled, is_loadable, load_conf_state, load_members,
    load_storage_version, load_version, save_conf_state, save_storage_version,
};
pub use proposal::{PeerRelease, ProposalError, check_room_for_learner};
pub use reconfiguration::{Connected, ReconfigurationError};
pub use releases::learner_limit;
pub use repair::{Correction, LoggedMembers};
pub use restart_readiness::ReadyPeer;
pub use time_limits::TimeLimits;
pub use urls::{InitialError, Url};
pub use v2store::{is_loadable_v2_store, members as v2_members, v2_keys};
pub use version::Version;

/// Whether `count` members are more than half of `total`.
pub fn is_majority(count: usize, total: usize) -> bool {
    count > total / 2
}

/// Whether the member with this member list has seen the member `id` run.
#[must_use]
pub fn has_seen_run(member_list: &Cluster, id: u64) -> bool {
    member_list.member(id).is_some_and(Member::is_published)
}
