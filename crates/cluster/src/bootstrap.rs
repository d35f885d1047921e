//! The cluster at a member's first start: from `--initial-cluster` alone, or with the IDs of a
//! cluster that runs already.

use std::collections::{BTreeMap, BTreeSet};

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
            let is_unmatched = |member: &&Member| others.member_with_urls_of(member).is_none();
            let unmatched = cluster.members.values().filter(is_unmatched);
            names::hostnames_to_resolve(unmatched.flat_map(|member| &member.peer_urls))
        };
        unmatched(self, existing).into_iter().chain(unmatched(existing, self)).collect()
    }

    /// Adopts the IDs of a running cluster's members, which are recognized by their peer URLs.
    /// `name` is that of the joining member.
    ///
    /// # Errors
    /// If the members are not the same, or the joining one cannot be told from another.
    pub fn assign_ids(
        &mut self,
        existing: &Self,
        name: &str,
        names: &Names,
    ) -> Result<(), InitialError> {
        if existing.members.len() != self.members.len() {
            return Err(InitialError::UnequalCount);
        }
        let is_joining = |local: &&Member| local.name == name;
        let mut matches: BTreeMap<u64, &Member> = BTreeMap::new();
        let mut ambiguity = None;
        for member in existing.members.values() {
            let id = member.id;
            let urls = || member.peer_urls.join(" ");
            let locals = self
                .members_like(member, existing, names)
                .map_err(|reason| InitialError::NoMatch { id, urls: urls(), reason })?;
            // DIFF(etcd): etcd takes the first match, even twice. The member may then run under the
            // ID of another, or under one that the cluster does not know.
            if locals.len() > 1 || matches.values().any(|taken| *taken == locals[0]) {
                let error = InitialError::Ambiguous { id, urls: urls() };
                if locals.iter().any(is_joining) {
                    return Err(error);
                }
                ambiguity = Some(error);
            }
            matches.insert(id, locals[0]);
        }
        if let Some(error) = ambiguity.filter(|_| !matches.values().any(is_joining)) {
            return Err(error);
        }
        let adopt = |(id, local): (u64, &Member)| (id, Member { id, ..local.clone() });
        self.members = matches.into_iter().map(adopt).collect();
        Ok(())
    }

    /// The members that have the peer URLs of `member`, which belongs to `existing`. Resolved names
    /// count only among members that both clusters do not write alike. Without a match, returns how
    /// the last member differs.
    fn members_like(
        &self,
        member: &Member,
        existing: &Self,
        names: &Names,
    ) -> Result<Vec<&Member>, String> {
        if let Some(local) = self.member_with_urls_of(member) {
            return Ok(vec![local]);
        }
        let mut reason = String::from("<nil>");
        let is_match = |local: &&Member| {
            let same = names.compare(&sorted(&member.peer_urls), &sorted(&local.peer_urls));
            same.map_err(|err| reason = err).is_ok()
                && existing.member_with_urls_of(local).is_none()
        };
        let locals: Vec<_> = self.members.values().filter(is_match).collect();
        if locals.is_empty() { Err(reason) } else { Ok(locals) }
    }

    fn member_with_urls_of(&self, other: &Member) -> Option<&Member> {
        self.members
            .values()
            .find(|member| names::are_same_urls(&member.peer_urls, &other.peer_urls))
    }
}
