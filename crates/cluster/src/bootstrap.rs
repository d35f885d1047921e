//! The cluster at a member's first start: from `--initial-cluster` alone, or with the IDs of a
//! cluster that runs already.

use std::collections::BTreeSet;

use crate::cluster::sorted;
use crate::names::{self, Names};
use crate::{Cluster, InitialCluster, InitialError, Member, cluster_id, member_id};

impl Cluster {
    /// Creates a new cluster with these members. Nothing is written to the backend yet: the members
    /// are added there when the first entries of the log are applied.
    ///
    /// # Errors
    /// If two members get the same ID.
    pub fn bootstrap(initial: &InitialCluster, token: &str) -> Result<Self, InitialError> {
        let mut cluster = Self::default();
        for (name, urls) in &initial.members {
            let id = member_id(urls, token);
            if id == 0 {
                return Err(InitialError::NoId);
            }
            let member =
                Member { id, name: name.clone(), peer_urls: urls.clone(), ..Member::default() };
            if cluster.members.insert(id, member).is_some() {
                return Err(InitialError::IdenticalId(id));
            }
        }
        cluster.cluster_id = cluster_id(cluster.members.keys().copied());
        Ok(cluster)
    }

    /// Returns the names that must be resolved before [`Cluster::assign_ids`]: each `host:port`
    /// whose host is a name, from members for which the other cluster has no member with the same
    /// URLs.
    #[must_use]
    pub fn names_to_resolve(&self, existing: &Self) -> BTreeSet<String> {
        let unmatched = |cluster: &Self, others: &Self| {
            let is_unmatched = |member: &&Member| {
                let mut others = others.members.values();
                !others.any(|other| names::are_same_urls(&member.peer_urls, &other.peer_urls))
            };
            let unmatched = cluster.members.values().filter(is_unmatched);
            names::hostnames_to_resolve(unmatched.flat_map(|member| &member.peer_urls))
        };
        unmatched(self, existing).into_iter().chain(unmatched(existing, self)).collect()
    }

    /// Adopts the IDs of a running cluster's members, which are recognized by their peer URLs.
    ///
    /// # Errors
    /// If the members are not the same.
    pub fn assign_ids(&mut self, existing: &Self, names: &Names) -> Result<(), InitialError> {
        if existing.members.len() != self.members.len() {
            return Err(InitialError::UnequalCount);
        }
        let mut locals: Vec<Member> = std::mem::take(&mut self.members).into_values().collect();
        for member in existing.members.values() {
            let mut reason = String::from("<nil>");
            let matching = locals.iter_mut().find(|local| {
                let same = names.compare(&sorted(&member.peer_urls), &sorted(&local.peer_urls));
                same.map_err(|err| reason = err).is_ok()
            });
            let Some(local) = matching else {
                let urls = member.peer_urls.join(" ");
                return Err(InitialError::NoMatch { id: member.id, urls, reason });
            };
            local.id = member.id;
        }
        self.members = locals.into_iter().map(|member| (member.id, member)).collect();
        Ok(())
    }
}
