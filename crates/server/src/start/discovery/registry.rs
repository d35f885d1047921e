//! The keys of one token at a discovery service, and what they mean.
//!
//! ```text
//! /_etcd/registry/TOKEN/_config/size   3                          written by the operator
//! /_etcd/registry/TOKEN/members/ID     a=http://10.0.0.1:2380     written by each member
//! ```

use std::num::NonZeroUsize;

use client::KeyValue;
use cluster::InitialCluster;

/// Why a member can't bootstrap a cluster with this token.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("discovery: size key not found")]
    NoSize,
    #[error("discovery: size key is bad")]
    BadSize,
    #[error("discovery: cluster is full")]
    Full,
    #[error("discovery: invalid peer URL in {0:?}")]
    InvalidUrl(String),
    // DIFF(etcd): etcd merges them into one member, whose ID none of them has.
    #[error(
        "discovery: several members are named {0:?}; give each its own --name, and use a new token"
    )]
    DuplicateName(String),
    #[error(transparent)]
    Client(#[from] client::Error),
}

/// The keys that a member uses.
pub(super) struct Keys {
    pub(super) size: String,
    /// The prefix of all registrations.
    pub(super) members: String,
    pub(super) local_member: String,
}

impl Keys {
    pub(super) fn new(token: &str, member_id: u64) -> Self {
        let root = api::path::clean(&format!("/_etcd/registry/{token}"));
        let root = root.trim_end_matches('/');
        Self {
            size: format!("{root}/_config/size"),
            members: format!("{root}/members"),
            local_member: format!("{root}/members/{member_id:x}"),
        }
    }
}

/// The state of a token.
pub(super) struct Registry {
    pub(super) size: usize,
    /// The first `size` registrations. All members agree on them, because the service has ordered
    /// them by revision.
    pub(super) initial_members: Vec<Registration>,
}

/// The key-value pair that a member has written.
pub(super) struct Registration {
    pub(super) key: String,
    pub(super) value: String,
}

impl Registry {
    /// Parses the key-value pairs. As in etcd, a value without `=` is not a registration.
    pub(super) fn new(size: Option<&KeyValue>, mut members: Vec<KeyValue>) -> Result<Self, Error> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        let size = text(&size.ok_or(Error::NoSize)?.value).parse::<NonZeroUsize>();
        let size = size.map_err(|_| Error::BadSize)?.get();
        members.sort_by_key(|kv| kv.create_revision);
        let initial_members = members.iter().filter(|kv| kv.value.contains(&b'=')).take(size);
        Ok(Self {
            size,
            initial_members: initial_members
                .map(|kv| Registration { key: text(&kv.key), value: text(&kv.value) })
                .collect(),
        })
    }

    pub(super) fn is_complete(&self) -> bool {
        self.initial_members.len() == self.size
    }

    /// Whether this is the key of an initial member.
    pub(super) fn contains(&self, key: &str) -> bool {
        self.initial_members.iter().any(|member| member.key == key)
    }

    pub(super) fn initial_cluster(&self) -> Result<InitialCluster, Error> {
        let mut cluster = InitialCluster::default();
        for Registration { value, .. } in &self.initial_members {
            let initial_member =
                InitialCluster::parse(value).map_err(|_| Error::InvalidUrl(value.clone()))?;
            for (name, urls) in initial_member.members {
                if cluster.members.insert(name.clone(), urls).is_some() {
                    return Err(Error::DuplicateName(name));
                }
            }
        }
        Ok(cluster)
    }
}
