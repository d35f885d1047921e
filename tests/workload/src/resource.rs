//! What a Kubernetes cluster stores: its resources, and the keys of their objects.

/// The number of resources beside the four that have names here.
pub(crate) const OTHERS: u64 = 60;
const PODS_IN_NAMESPACE: u64 = 3000;

/// A kind of object. Each API server has a connection for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    Leases,
    Nodes,
    Pods,
    Events,
    Other(u64),
}

/// One key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Object {
    pub(crate) resource: Resource,
    pub(crate) number: u64,
}

impl Resource {
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        let named = [Self::Leases, Self::Nodes, Self::Pods, Self::Events];
        named.into_iter().chain((0..OTHERS).map(Self::Other))
    }

    /// Whether the API servers watch it.
    pub(crate) fn is_cached(self) -> bool {
        self != Self::Events
    }

    pub(crate) fn prefix(self) -> String {
        match self {
            Self::Leases => "/registry/leases/".to_owned(),
            Self::Nodes => "/registry/minions/".to_owned(),
            Self::Pods => "/registry/pods/".to_owned(),
            Self::Events => "/registry/events/".to_owned(),
            Self::Other(number) => format!("/registry/example.com/kind{number}/"),
        }
    }

    pub(crate) fn object(self, number: u64) -> Object {
        Object { resource: self, number }
    }
}

impl Object {
    pub(crate) fn key(self) -> String {
        let prefix = self.resource.prefix();
        // Multiplying by an odd number scatters the names, and keeps them distinct.
        let name = self.number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        match self.resource {
            Resource::Leases => format!("{prefix}kube-node-lease/node-{name:016x}"),
            Resource::Nodes => format!("{prefix}node-{name:016x}"),
            _ => format!("{prefix}team-{}/web-{name:016x}", self.number / PODS_IN_NAMESPACE),
        }
    }
}
