//! Prevents a healing or joining member from rejoining the old cluster after a failover.
//!
//! A member with neither data nor a journal does not know its cluster, and its flags may name only
//! the primary site. So it follows every member list before it decides. It also queries unlisted
//! peers that dial it, which can reveal a failover. The member joins them only if its
//! flags are outdated, because the old voters keep dialing the members of the new cluster.

use std::collections::BTreeSet;

use cluster::lineage::succeeds;
use cluster::{Cluster, Member};
use known_bugs::known_bug;
use platform::Disk;
use replica::MemberType;
use replica::identity::may_have_run;

use super::join::initial_members;
use super::{Answer, Round, StartupRecovery};
use crate::Blocker;

/// The maximum number of cluster IDs to track. Healthy members never report this many.
const CLUSTER_IDS_MAX: usize = 256;

impl<D: Disk> StartupRecovery<D> {
    fn knows_cluster(&self) -> bool {
        self.journal.cluster_id != 0
    }

    /// Records the cluster IDs in a round, and returns it without the responses that the member
    /// must not act on.
    pub(super) fn filter_responses(&mut self, round: &Round) -> Round {
        if self.seen_cluster_ids.len() >= CLUSTER_IDS_MAX {
            self.seen_cluster_ids.clear();
        }
        let lists = round.answers.values().filter_map(Answer::cluster);
        self.seen_cluster_ids.extend(lists.map(Cluster::id));
        let mut round = round.clone();
        if !self.knows_cluster() && !self.follows_unlisted_peers(&round) {
            round.answers.retain(|url, _| !self.unlisted_urls.contains(url));
            round.peer_responses.retain(|url, _| !self.unlisted_urls.contains(url));
        }
        round
    }

    /// The responses by URL, without the one that an empty initial member gives to itself.
    fn peer_responses<'a>(
        &self,
        round: &'a Round,
    ) -> impl Iterator<Item = (&'a String, &'a Answer)> {
        round.answers.iter().filter(|(url, _)| !self.config.peer_urls.contains(url))
    }

    /// Whether only unlisted peers respond, and the named members have timed out.
    pub(super) fn has_only_unlisted_peers(&self, round: &Round) -> bool {
        round.elapsed >= self.config.patience
            && self.peer_responses(round).next().is_some()
            && self.peer_responses(round).all(|(url, _)| self.unlisted_urls.contains(url))
    }

    /// Whether the unlisted peers replace the members in the flags, as after a switchover, a
    /// failover, a restore on other machines, or the replacement of all initial members.
    fn follows_unlisted_peers(&self, round: &Round) -> bool {
        let is_replacement =
            |response| self.member_list(response).is_some_and(|list| self.are_flags_outdated(list));
        self.has_only_unlisted_peers(round)
            && self.peer_responses(round).all(|(_, response)| is_replacement(response))
    }

    /// Whether this member has run in `cluster`, and all others that its flags name have left it.
    /// Flags that were corrected after a failover do not lead back in this way: the old cluster
    /// lists the members that they name, or has this one as a standby.
    fn are_flags_outdated(&self, cluster: &Cluster) -> bool {
        let Some(local) = cluster.members().find(|member| self.is_local(member)) else {
            return false;
        };
        let has_other_name = local.is_started() && local.name != self.config.name;
        if has_other_name || !may_have_run(local, cluster) {
            return false;
        }
        let configured_members = &self.config.others;
        let listed_urls = cluster.peer_urls();
        if configured_members
            .iter()
            .flat_map(|member| &member.peer_urls)
            .any(|url| listed_urls.contains(url))
        {
            return false;
        }
        // A standby may have taken over alone, and name members that it has added since. Those
        // would not be barred.
        let is_standby =
            self.config.is_standby && MemberType::for_replacement_of(local) == MemberType::Learner;
        !is_standby || configured_members.iter().any(|member| cluster.is_barred(&member.peer_urls))
    }

    /// Collects the URLs for the next round from responses and incoming connections. Returns
    /// whether `round` has not queried one of them.
    pub(super) fn learn_urls(&mut self, round: &Round) -> bool {
        let queried_urls = self.known_urls();
        let member_lists: Vec<&Cluster> =
            round.answers.values().filter_map(|response| self.member_list(response)).collect();
        self.learned_urls = member_lists.iter().flat_map(|list| list.peer_urls()).collect();
        let known_urls = self.known_urls();
        let mut unlisted_urls = BTreeSet::new();
        // The members in a journal are more recent than the flags, and need no such help.
        if self.journal.members.is_empty() {
            for (id, url) in &self.dialer_urls {
                let is_listed = member_lists.iter().any(|list| list.member(*id).is_some());
                if !is_listed && !known_urls.contains(url) && !self.config.peer_urls.contains(url) {
                    unlisted_urls.insert(url.clone());
                }
            }
        }
        let has_unqueried =
            known_urls.difference(&queried_urls).any(|url| !round.answers.contains_key(url))
                || !unlisted_urls.is_subset(&self.unlisted_urls);
        self.unlisted_urls = unlisted_urls;
        has_unqueried
    }

    /// Why a member that does not know its cluster must not adopt the one in the responses.
    pub(super) fn check_cluster_choice(
        &self,
        round: &Round,
        has_unqueried: bool,
    ) -> Option<Blocker> {
        if known_bug!("heal-rejoins-fenced-cluster") {
            return None;
        }
        if self.knows_cluster() {
            return None;
        }
        // A cluster that has never served, such as that of a restored member, does not count. A
        // member that joins a failover lists no members until it has the data.
        let is_candidate =
            |list: &&Cluster| list.members().len() == 0 || list.members().any(Member::is_published);
        let candidates = round.answers.values().filter_map(Answer::cluster).filter(is_candidate);
        let ids: BTreeSet<u64> = candidates.map(Cluster::id).collect();
        if ids.len() > 1 {
            return Some(Blocker::TwoClusters);
        }
        if has_unqueried { Some(Blocker::Unasked) } else { None }
    }

    /// What keeps a member that may be of the standby site from getting new data in `cluster`,
    /// where its entry is `listed_member`. The voters of the primary site heal regardless, since a
    /// failover may be abandoned, and otherwise fences them again.
    pub(super) fn check_rejoin(
        &self,
        cluster: &Cluster,
        listed_member: Option<&Member>,
        round: &Round,
    ) -> Option<Blocker> {
        let is_learner = listed_member
            .is_some_and(|member| MemberType::for_replacement_of(member) == MemberType::Learner);
        // A switchover promotes standbys, and may have ended in a failover. Initial members have
        // voted from the start.
        let is_standby_without_cluster = self.config.is_standby && !self.knows_cluster();
        let initial_ids =
            if is_standby_without_cluster { initial_members(cluster) } else { Vec::new() };
        let may_be_standby =
            |member: &Member| is_standby_without_cluster && !initial_ids.contains(&member.id);
        let is_in_primary_site =
            listed_member.is_some_and(|member| !is_learner && !may_be_standby(member));
        if known_bug!("heal-rejoins-fenced-cluster") {
            return None;
        }
        if is_in_primary_site {
            return None;
        }
        if self.is_fenced(cluster, round) {
            return Some(Blocker::TakenOver);
        }
        if is_standby_without_cluster && round.elapsed < self.config.patience / 2 {
            // Unlisted peers may still be about to connect.
            return Some(Blocker::Unasked);
        }
        if self.knows_cluster() || listed_member.is_none() {
            return None;
        }
        // Once a switchover is complete, all voters have the flag, and the learners are in the
        // other site.
        let is_switching_over = cluster.voters().any(|voter| {
            let has_responded = voter.peer_urls.iter().any(|url| round.answers.contains_key(url));
            has_responded && !voter.peer_urls.iter().any(|url| round.standby_urls.contains(url))
        });
        let may_share_site = |other: &Member| match other.is_learner {
            true => is_learner || is_switching_over,
            false => may_be_standby(other),
        };
        // A member that knows no cluster either has nothing to report, and may be waiting for this
        // one.
        let is_reachable =
            |url: &String| round.answers.contains_key(url) || round.waiting_urls.contains(url);
        let mut others =
            cluster.members().filter(|other| other.is_started() && !self.is_local(other));
        let is_unverified =
            others.any(|other| may_share_site(other) && !other.peer_urls.iter().any(is_reachable));
        if is_unverified { Some(Blocker::SilentPartner) } else { None }
    }

    /// Whether a failover has fenced this cluster.
    fn is_fenced(&self, cluster: &Cluster, round: &Round) -> bool {
        let mut reporters =
            round.superseded_urls.iter().filter_map(|url| round.answers.get(url)?.cluster());
        reporters.any(|remote| remote.id() == cluster.id())
            || self.seen_cluster_ids.iter().any(|id| succeeds(*id, cluster.id()))
    }
}
