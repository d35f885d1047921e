//! The IDs of replacements. Such an ID shows that its member is a replacement, and whether it
//! replaces a voter. This survives another loss of the disk, and needs no field that etcd's members
//! would drop.

use cluster::{Cluster, Member, member_id};
use known_bugs::known_bug;
use replica::MemberType;

/// The ID of the member that replaces `old`.
#[must_use]
pub fn id_after(old: &Member) -> u64 {
    MemberType::for_replacement_of(old).id(member_id(&old.peer_urls, &old.id_text()))
}

/// The ID of a member that joins by itself. It has no predecessor, but verifies its data and takes
/// its member type as a replacement does.
#[must_use]
pub fn id_to_join(peer_urls: &[String], seed: u64, member_type: MemberType) -> u64 {
    member_type.id(member_id(peer_urls, &seed.to_string()))
}

/// Whether `remote_view`, the members as another one lists them, has a replacement in the place of
/// the local member of `local_view`. A member that an operator has removed has none.
#[must_use]
pub fn is_replaced(local_view: &Cluster, remote_view: &Cluster) -> bool {
    if known_bug!("heal-ignores-returned-volume") {
        return false;
    }
    let Some(local) = local_view.member(local_view.local_id()) else { return false };
    let is_replacement = |member: &Member| {
        let has_same_url = member.peer_urls.iter().any(|url| local.peer_urls.contains(url));
        has_same_url && member.id != local.id && MemberType::from_id(member.id).is_some()
    };
    remote_view.id() == local_view.id() && remote_view.members().any(is_replacement)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_member_type_survives_a_second_replacement() {
        let after = |id, is_learner| id_after(&Member { id, is_learner, ..Member::default() });
        assert_eq!(MemberType::from_id(7), None);
        for (is_learner, member_type) in [(false, MemberType::Voter), (true, MemberType::Learner)] {
            let first = after(7, is_learner);
            let second = after(first, true);
            assert_ne!(first, second);
            assert_eq!([first, second].map(MemberType::from_id), [Some(member_type); 2]);
        }
    }
}
