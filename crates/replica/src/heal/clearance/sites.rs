//! Keeps a member that heals or joins from going back to a cluster that a takeover has left.
//!
//! A member without data and journal does not know its cluster, and its flags may name only the first site. So it follows every list
//! of members before it decides. It also asks the *strangers*: processes that dial it, and that no list has. They can show that
//! a takeover has happened. The member follows them only if its flags are outdated, because the old voters go on dialing the members of
//! the new cluster.

use std::collections::BTreeSet;

use cluster::lineage::succeeds;
use cluster::{Cluster, Member};
use known_bugs::known_bug;
use platform::Disk;

use super::first_start::may_have_run;
use super::join::founders;
use super::{Answer, Clearance, Round};
use crate::heal::Obstacle;
use crate::role::Role;

/// More cluster ids than the answers of sound members show.
const SEEN_MAX: usize = 256;

impl<D: Disk> Clearance<D> {
    fn knows_cluster(&self) -> bool {
        self.journal.cluster_id != 0
    }

    /// Notes the cluster ids in a round, and returns it without the answers that the member must not act on.
    pub(super) fn sift(&mut self, round: &Round) -> Round {
        if self.seen_cluster_ids.len() >= SEEN_MAX {
            self.seen_cluster_ids.clear();
        }
        let lists = round.answers.values().filter_map(Answer::cluster);
        self.seen_cluster_ids.extend(lists.map(Cluster::id));
        let mut round = round.clone();
        if !self.knows_cluster() && !self.follows_strangers(&round) {
            round.answers.retain(|url, _| !self.stranger_urls.contains(url));
            round.witnesses.retain(|url, _| !self.stranger_urls.contains(url));
        }
        round
    }

    /// The answers by URL, without the one that an empty founder gives to itself.
    fn answers_of_others<'a>(
        &self,
        round: &'a Round,
    ) -> impl Iterator<Item = (&'a String, &'a Answer)> {
        round.answers.iter().filter(|(url, _)| !self.applicant.peer_urls.contains(url))
    }

    /// Whether strangers answer, and the named members have had their time and do not.
    pub(super) fn has_only_strangers(&self, round: &Round) -> bool {
        round.elapsed >= self.applicant.patience
            && self.answers_of_others(round).next().is_some()
            && self.answers_of_others(round).all(|(url, _)| self.stranger_urls.contains(url))
    }

    /// Whether the strangers take the place of the members in the flags, as after a move, a takeover, a restore on other machines, or
    /// the replacement of all founders.
    fn follows_strangers(&self, round: &Round) -> bool {
        let shows_it = |answer| self.list_in(answer).is_some_and(|it| self.has_outlived_flags(it));
        self.has_only_strangers(round) && self.answers_of_others(round).all(|(_, it)| shows_it(it))
    }

    /// Whether this member has run in `cluster`, and all others that its flags name have left it. Flags that were corrected after a
    /// takeover do not lead back in this way: the old cluster lists the members that they name, or has this one as a standby.
    fn has_outlived_flags(&self, cluster: &Cluster) -> bool {
        let Some(local) = cluster.members().find(|it| self.is_local(it)) else { return false };
        let has_other_name = local.is_started() && local.name != self.applicant.name;
        if has_other_name || !may_have_run(local, cluster) {
            return false;
        }
        let named = &self.applicant.others;
        let listed = cluster.peer_urls();
        if named.iter().flat_map(|member| &member.peer_urls).any(|url| listed.contains(url)) {
            return false;
        }
        // A standby may have taken over alone, and name members that it has added since. Those would not be barred.
        let is_standby = self.applicant.is_standby && Role::after(local) == Role::Learner;
        !is_standby || named.iter().any(|member| cluster.is_barred(&member.peer_urls))
    }

    /// Takes the URLs for the next round from the answers and the calls. Returns whether there is one that `round` has not asked.
    pub(super) fn learn_urls(&mut self, round: &Round) -> bool {
        let asked = self.named_urls();
        let lists: Vec<&Cluster> =
            round.answers.values().filter_map(|answer| self.list_in(answer)).collect();
        self.learned_urls = lists.iter().flat_map(|list| list.peer_urls()).collect();
        let named = self.named_urls();
        let mut strangers = BTreeSet::new();
        // The members in a journal are more recent than the flags, and need no such help.
        for (id, url) in self.caller_urls.iter().filter(|_| self.journal.members.is_empty()) {
            let is_listed = lists.iter().any(|list| list.member(*id).is_some());
            if !is_listed && !named.contains(url) && !self.applicant.peer_urls.contains(url) {
                strangers.insert(url.clone());
            }
        }
        let has_unasked = named.difference(&asked).any(|url| !round.answers.contains_key(url))
            || !strangers.is_subset(&self.stranger_urls);
        self.stranger_urls = strangers;
        has_unasked
    }

    /// What keeps a member that does not know its cluster from taking that of the answers for it.
    pub(super) fn obstacle_to_choice(&self, round: &Round, has_unasked: bool) -> Option<Obstacle> {
        if self.knows_cluster() || known_bug!("heal-two-clusters") {
            return None;
        }
        // A cluster that has never served, such as that of a restored member, is no rival. A follower of a takeover lists no
        // members until it has the data.
        let is_rival =
            |it: &&Cluster| it.members().len() == 0 || it.members().any(Member::is_published);
        let rivals = round.answers.values().filter_map(Answer::cluster).filter(is_rival);
        let ids: BTreeSet<u64> = rivals.map(Cluster::id).collect();
        if ids.len() > 1 {
            return Some(Obstacle::TwoClusters);
        }
        has_unasked.then_some(Obstacle::Unasked)
    }

    /// What keeps a member that may be of the second site from getting new data in `cluster`, where it is `listed`. The voters of
    /// the first site heal regardless, since a takeover may have been a drill.
    pub(super) fn obstacle_to_return(
        &self,
        cluster: &Cluster,
        listed: Option<&Member>,
        round: &Round,
    ) -> Option<Obstacle> {
        let is_learner = listed.is_some_and(|member| Role::after(member) == Role::Learner);
        // A move promotes standbys, and may have ended in a takeover. Founders have voted from the start.
        let has_flag = self.applicant.is_standby && !self.knows_cluster();
        let founders = if has_flag { founders(cluster) } else { Vec::new() };
        let may_be_standby = |member: &Member| has_flag && !founders.contains(&member.id);
        let is_of_first_site = listed.is_some_and(|member| !is_learner && !may_be_standby(member));
        if is_of_first_site || known_bug!("heal-two-clusters") {
            return None;
        }
        if self.is_superseded(cluster, round) {
            return Some(Obstacle::TakenOver);
        }
        if has_flag && round.elapsed < self.applicant.patience / 2 {
            // The calls of strangers may still be on their way.
            return Some(Obstacle::Unasked);
        }
        if self.knows_cluster() || listed.is_none() {
            return None;
        }
        // Once a move is complete, all voters have the flag, and the learners are in the other site.
        let is_moving = cluster.voters().any(|voter| {
            let has_answered = voter.peer_urls.iter().any(|url| round.answers.contains_key(url));
            has_answered && !voter.peer_urls.iter().any(|url| round.standby_urls.contains(url))
        });
        let may_be_partner = |other: &Member| match other.is_learner {
            true => is_learner || is_moving,
            false => may_be_standby(other),
        };
        // A member that knows no cluster either has nothing to tell, and may be waiting for this one.
        let is_heard =
            |url: &String| round.answers.contains_key(url) || round.waiting_urls.contains(url);
        let mut others = cluster.members().filter(|it| it.is_started() && !self.is_local(it));
        let is_in_doubt = others.any(|it| may_be_partner(it) && !it.peer_urls.iter().any(is_heard));
        is_in_doubt.then_some(Obstacle::SilentPartner)
    }

    /// Whether another cluster has taken over from this one.
    fn is_superseded(&self, cluster: &Cluster, round: &Round) -> bool {
        let mut reporters =
            round.superseded_urls.iter().filter_map(|url| round.answers.get(url)?.cluster());
        reporters.any(|theirs| theirs.id() == cluster.id())
            || self.seen_cluster_ids.iter().any(|id| succeeds(*id, cluster.id()))
    }
}
