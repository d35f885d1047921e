//! Decides whether a member serves a request, and says why it does not.
//!
//! A member that has not become ready [waits](Wait), and its clients wait with it. Afterwards every
//! RPC, open stream, HTTP endpoint and health check asks the [`Gate`] with its [`Need`], and may
//! get a [`Denial`]. The gate comes before the check of the caller's permissions, because a
//! member's users are as stale or as wrong as its keys. It is deterministic, so `rpc` and the
//! simulator ask the same one.
//!
//! Beyond the gate, a member rejects what etcd rejects: most requests at a learner, requests that
//! need a leader while there is none, writes under an alarm, and everything until it knows the
//! cluster's version. A member whose disk or apply has stalled counts as having no leader. Single
//! requests also fail under overload, or if they read a corrupted page.

mod need;

use std::time::Duration;

use audit::Service;
use standby::Lag;

pub use need::{Freshness, Need};

/// Why a member is not ready. It cannot check who asks yet, so these texts name no member, address
/// or path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Wait {
    /// It needs nothing but time.
    #[error("etcdserver: this member is starting: it reads its data, or catches up with a leader")]
    Work,
    /// It has reached no majority since it started.
    #[error(
        "etcdserver: this member waits for a quorum; start the other members, or repair the network between the peer URLs"
    )]
    Quorum,
    /// It has reached no majority since it was restored.
    #[error(
        "etcdserver: this member was restored, and waits for a majority that was restored from the same snapshot; start those members, and see its log for any that it keeps out"
    )]
    Restore,
    /// It has no quorum, and rejects its peers.
    #[error(
        "etcdserver: this member is kept out: its peers are in another cluster or began with other data, as after a restore that has missed one side; it may have writes that they lack"
    )]
    OtherCluster,
    /// Self-healing does not discard its data.
    #[error(
        "etcdserver: this member waits for the operator: it may have writes that the other members lack, and keeps them"
    )]
    KeepsData,
    /// Self-healing has another obstacle.
    #[error("etcdserver: this member cannot heal or join yet, and may need the operator")]
    Healing,
}

/// Why a member does not serve a request. The code is `Unavailable`, which makes clients try
/// another endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denial {
    /// Its auditor has found that its data is wrong.
    #[error(
        "etcdserver: this member's data differs from that of a majority; use another member, and see `etcdctl doctor`"
    )]
    Outvoted,
    /// Its auditor has found a voter with other data, and cannot tell which is right.
    #[error(
        "etcdserver: the members have different data, and no majority decides; start the voters that are down, or see `etcdctl doctor`"
    )]
    Tied,
    /// Its [`standby::FailoverDetector`] has found a failover from its cluster to another.
    #[error(
        "etcdserver: another cluster has taken over from this member's; use the members of the new cluster, and see `etcdctl standby status`"
    )]
    Fenced,
    /// It has `--standby`, which opens its ports before it is ready.
    #[error(
        "etcdserver: this member has not caught up with a quorum since its start; use another member"
    )]
    Starting,
    /// It is a standby that may exceed its staleness bound.
    #[error(
        "etcdserver: this standby may be further behind than --standby-max-staleness; use another member"
    )]
    Stale,
}

/// How a request is handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// It is served now.
    Serve,
    /// It waits for a linearizable read, and is then served without asking again.
    AfterRead,
    /// It fails.
    Deny(Denial),
}

/// The state of a member at the moment.
#[derive(Clone, Copy, Debug)]
pub struct Gate {
    /// What its auditor [permits](audit::Permits).
    pub service: Service,
    /// See [`Denial::Fenced`].
    pub is_fenced: bool,
    /// Set with `--standby`. The other fields count only then.
    pub lag: Option<Lag>,
    /// The present time for the methods of `lag`.
    pub now: Duration,
    /// Whether it has applied the Raft log that it found at startup, the cluster knows its name,
    /// self-healing lets it serve, and failover detection [has
    /// run](standby::FailoverDetector::has_looked).
    pub has_started: bool,
    /// Whether its own list has it as a learner.
    pub is_learner: bool,
    /// Whether it knows a leader.
    pub has_leader: bool,
}

impl Gate {
    /// Decides on a new request.
    #[must_use]
    pub fn decide(&self, need: Need) -> Decision {
        if let Some(denial) = self.denials(need).next() {
            return Decision::Deny(denial);
        }
        let Some(lag) = self.lag else { return Decision::Serve };
        let is_fresh_enough = match need.freshness {
            Freshness::Any => true,
            _ if !self.has_started => return Decision::Deny(Denial::Starting),
            Freshness::Started => true,
            _ if !self.is_learner => lag.has_been_current(),
            Freshness::Quorum => lag.is_recently_confirmed(self.now),
            Freshness::LocalData => lag.is_within_bound(self.now),
        };
        if is_fresh_enough {
            Decision::Serve
        } else if need.freshness == Freshness::Quorum
            || (self.has_leader && !lag.has_been_current())
        {
            Decision::AfterRead
        } else {
            Decision::Deny(if self.is_learner { Denial::Stale } else { Denial::Starting })
        }
    }

    /// The reasons that also end a request in progress. Lag does not, because it passes by itself.
    pub fn denials(&self, need: Need) -> impl Iterator<Item = Denial> + use<> {
        let doubt = match self.service {
            Service::Full => None,
            Service::Tied => Some(Denial::Tied),
            Service::Outvoted => Some(Denial::Outvoted),
        };
        let is_fenced = self.is_fenced && !need.tolerates_fencing;
        let doubt = doubt.filter(|_| self.service > need.tolerates);
        doubt.into_iter().chain(is_fenced.then_some(Denial::Fenced))
    }
}
