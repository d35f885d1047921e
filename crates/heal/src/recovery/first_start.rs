//! Distinguishes a member's first start from a start on a wiped disk.

use std::io;

use cluster::{Cluster, Member};
use known_bugs::known_bug;
use platform::Disk;
use replica::identity::may_have_run;

use super::{Answer, Round, Start, StartupRecovery, Step};
use crate::Blocker;

impl<D: Disk> StartupRecovery<D> {
    /// A new cluster has no quorum yet, and neither has one that grows to two voters. Then every
    /// other member must confirm that this one has never run. A majority is not enough, because it
    /// may consist of wiped members.
    ///
    /// A member that an operator added to an established cluster waits for all peers only until a
    /// timeout, since the quorum may need it.
    pub(super) fn first_start_without_quorum(&mut self, round: &Round) -> io::Result<Step> {
        let responses = &round.answers;
        let member_lists: Vec<&Cluster> =
            responses.values().filter_map(|response| self.member_list(response)).collect();
        let (local_entries, others): (Vec<&Member>, Vec<&Member>) = member_lists
            .iter()
            .flat_map(|list| list.members())
            .partition(|member| self.is_local(member));
        let mut restored_peer =
            responses.values().find(|response| matches!(response, Answer::Restored(_)));
        if known_bug!("heal-bootstraps-second-cluster") {
            restored_peer = None;
        }
        let wait = |blocker| {
            Step::Wait(if restored_peer.is_some() { Blocker::BesideRestored } else { blocker })
        };
        let shows_earlier_run =
            |list: &&Cluster| local_entries.iter().any(|member| may_have_run(member, list));
        if member_lists.iter().any(shows_earlier_run) {
            return Ok(wait(Blocker::NoQuorum));
        }
        let is_valid = |response: &Answer| {
            matches!(response, Answer::Empty) || self.member_list(response).is_some()
        };
        // A member with `--initial-cluster-state=existing` bootstraps no empty cluster, but waits
        // for the restored data, too.
        let awaits_backup =
            |url: &String| restored_peer.is_some() && round.waiting_urls.contains(url);
        let has_responded = |member: &Member| {
            member
                .peer_urls
                .iter()
                .any(|url| responses.get(url).is_some_and(is_valid) || awaits_backup(url))
        };
        let is_in_all_lists = local_entries.len() == member_lists.len();
        let is_unanimous =
            is_in_all_lists && others.into_iter().chain(&self.config.others).all(has_responded);
        let has_quorum_with_local = |list: &&Cluster| {
            let present_voters =
                list.voters().filter(|voter| self.is_local(voter) || has_responded(voter));
            list.members().any(Member::is_published) && list.is_quorum(present_voters.count())
        };
        let was_added_by_operator = is_in_all_lists
            && local_entries.iter().all(|member| member.id == local_entries[0].id)
            && member_lists.iter().all(has_quorum_with_local);
        if let Some(member) = local_entries.first()
            && was_added_by_operator
            && round.elapsed >= self.config.patience
        {
            return Ok(Step::Start(Start::First(member.id)));
        }
        Ok(
            match (
                local_entries.first(),
                restored_peer.and_then(|response| self.member_list(response)),
            ) {
                _ if !is_unanimous => wait(Blocker::Unanswered),
                // An initial member would have the same log as the restored member, but not its
                // data. Without a log it gets a snapshot.
                (Some(member), Some(cluster)) => self.take_data_from(cluster, member.id, None)?,
                (Some(member), None) => Step::Start(Start::First(member.id)),
                (None, _) if self.config.is_founder => Step::Start(Start::Founder),
                (None, _) => Step::Wait(Blocker::Unanswered),
            },
        )
    }
}
