//! When a leader proposes the first cluster version, and what a lower version causes.

use std::time::Duration;

use api::internal::OpRef;
use api::membershippb::ClusterVersionSetRequest;
use apply::Input;
use bytes::Bytes;
use prost::Message as _;
use raft::Entry;

use crate::member::{Member, OTHER, encode};

/// How many versions member 1 proposes. It leads term 2, and learns that after it has applied
/// `applied_before` entries. The first entry has `inherited`, and is of term 1.
fn proposed_versions(inherited: &Bytes, applied_before: usize) -> usize {
    let entry =
        |term, index, data| Input::Entries(vec![Entry { term, index, data, ..Entry::default() }]);
    let mut inputs =
        vec![entry(1, 1, inherited.clone()), entry(2, 2, Bytes::new()), entry(2, 3, Bytes::new())];
    inputs.insert(applied_before, Input::LeaderChanged { term: 2, leader: 1 });
    let mut member = Member::new();
    inputs.into_iter().map(|input| member.handle(input).leader_proposals.len()).sum()
}

#[test]
fn a_version_is_proposed_once_and_only_if_the_log_has_none() {
    let request = ClusterVersionSetRequest { ver: "3.6.0".to_owned() }.encode_to_vec();
    let version = encode(OTHER, OpRef::ClusterVersionSet(&request));
    for applied_before in 0..=3 {
        assert_eq!(proposed_versions(&Bytes::new(), applied_before), 1, "{applied_before}");
        assert_eq!(proposed_versions(&version, applied_before), 0, "{applied_before}");
    }
}

/// The older release would stop at the entry with the higher version if it had to replay it.
#[test]
fn a_lower_version_causes_a_snapshot() {
    let mut member = Member::new();
    let mut snapshot_after = |ver: &str| {
        let request = ClusterVersionSetRequest { ver: ver.to_owned() }.encode_to_vec();
        let mut out = member.propose(OpRef::ClusterVersionSet(&request));
        member.now += Duration::from_secs(60);
        member.applier.tick(member.now, &mut out);
        member.commit(&mut out);
        out.snapshot.map(|snapshot| snapshot.metadata.index)
    };
    assert_eq!(snapshot_after("3.7.0"), None);
    assert_eq!(snapshot_after("3.6.0"), Some(2));
}
