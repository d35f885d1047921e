//! Remembers the members that have removed themselves and have no replacement yet.
//!
//! If the volume of such a member is replaced, its journal is gone, and the list of members does
//! not show who has removed it. So the removal carries the ID of the replacement, and the other
//! members report it.

use cluster::Member;
use raft::{ConfChange, ConfChangeType, Entry, EntryType};
use replica::MemberType;
use serde::{Deserialize, Serialize};

use crate::replacement;

/// More members than any cluster can lose.
const RESERVATIONS_MAX: usize = 16;

/// The slot of the removed member `old`, reserved for its replacement `new`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reservation {
    /// The ID of the removed member.
    pub old: u64,
    /// The ID of its replacement.
    pub new: u64,
}

impl Reservation {
    /// The change that opens this reservation. etcd uses its ID only to find a waiting client.
    #[must_use]
    pub fn removal(self) -> ConfChange {
        let change_type = ConfChangeType::RemoveNode;
        ConfChange { id: self.new, change_type, node_id: self.old, ..ConfChange::default() }
    }

    /// Whether the member had these URLs, from which the ID of its replacement follows.
    fn matches_peer_urls(self, peer_urls: &[String]) -> bool {
        let old = Member { id: self.old, peer_urls: peer_urls.to_vec(), ..Member::default() };
        let with_role = |is_learner| Member { is_learner, ..old.clone() };
        [false, true]
            .into_iter()
            .any(|is_learner| replacement::id_after(&with_role(is_learner)) == self.new)
    }
}

/// The open reservations, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Reservation>")]
pub(crate) struct Reservations(Vec<Reservation>);

/// A journal or another member may list any number.
impl From<Vec<Reservation>> for Reservations {
    fn from(mut reservations: Vec<Reservation>) -> Self {
        Self(reservations.split_off(reservations.len().saturating_sub(RESERVATIONS_MAX)))
    }
}

impl Reservations {
    /// Takes committed entries.
    pub(crate) fn record(&mut self, entries: &[Entry]) {
        let changes = entries.iter().filter(|entry| entry.entry_type == EntryType::ConfChange);
        for change in changes.filter_map(|entry| ConfChange::decode(entry.data.clone()).ok()) {
            let is_removal = change.change_type == ConfChangeType::RemoveNode;
            if is_removal && MemberType::from_id(change.id).is_some() {
                let reservation = Reservation { old: change.node_id, new: change.id };
                self.0
                    .retain(|existing| *existing != reservation && existing.new != reservation.old);
                self.0.drain(..self.0.len().saturating_sub(RESERVATIONS_MAX - 1));
                self.0.push(reservation);
            } else if MemberType::from_id(change.node_id).is_some() {
                // An addition may be rejected, so only a promotion, an update or a removal shows
                // that the replacement has joined.
                let is_addition = change.change_type == ConfChangeType::AddLearnerNode;
                self.0.retain(|existing| is_addition || existing.new != change.node_id);
            } else if !is_removal {
                // An operator may have given the slot to another member, and may remove that one
                // permanently.
                self.0.clear();
            }
        }
    }

    /// Leaves out those whose replacement meets a condition.
    pub(crate) fn without(&self, is_gone: impl Fn(u64) -> bool) -> Self {
        Self(self.0.iter().copied().filter(|reservation| !is_gone(reservation.new)).collect())
    }

    /// The reservation of the member with these URLs.
    pub(crate) fn find(&self, peer_urls: &[String]) -> Option<Reservation> {
        self.0.iter().copied().rfind(|reservation| reservation.matches_peer_urls(peer_urls))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_reservations_are_read() {
        let reservations: Vec<_> = (0..1000).map(|old| Reservation { old, new: 1 }).collect();
        let text = serde_json::to_string(&reservations).expect("numbers");
        let read: Reservations = serde_json::from_str(&text).expect("a list");
        assert_eq!(read.0, reservations[1000 - RESERVATIONS_MAX..]);
    }

    #[test]
    fn only_a_removal_by_the_member_itself_keeps_its_slot_and_only_until_it_is_taken() {
        let urls = vec!["http://m1:2380".to_owned()];
        let old = Member { id: 7, peer_urls: urls.clone(), ..Member::default() };
        let reservation = Reservation { old: 7, new: replacement::id_after(&old) };
        let after = |changes: &[ConfChange]| {
            let entry = |change: &ConfChange| Entry {
                entry_type: EntryType::ConfChange,
                data: change.encode_to_vec().into(),
                ..Entry::default()
            };
            let mut reservations = Reservations::default();
            reservations.record(&changes.iter().map(entry).collect::<Vec<_>>());
            reservations
        };
        let open = after(&[reservation.removal()]);
        assert_eq!(open.find(&urls), Some(reservation));
        assert_eq!(open.without(|id| id == reservation.new).find(&urls), None);
        assert_eq!(open.find(&["http://m2:2380".to_owned()]), None);
        assert_eq!(after(&[ConfChange { id: 99, ..reservation.removal() }]).find(&urls), None);
        for (change_type, node_id, stays) in [
            (ConfChangeType::AddLearnerNode, reservation.new, true),
            (ConfChangeType::AddNode, reservation.new, false),
            (ConfChangeType::RemoveNode, reservation.new, false),
            (ConfChangeType::AddLearnerNode, 8, false),
        ] {
            let next = ConfChange { change_type, node_id, ..ConfChange::default() };
            assert_eq!(after(&[reservation.removal(), next]).find(&urls).is_some(), stays);
        }
    }
}
