//! Member records that old releases of etcd stored incorrectly are corrected from the WAL.

use backend::{Backend, Bucket};
use bytes::Bytes;
use cluster::{
    Attributes, Cluster, Correction, Downgrade, LoggedMembers, Member, Version, is_auth_enabled,
    promote_context, save_storage_version,
};
use raft::{ConfChange, ConfChangeType, ConfState};

use crate::{add, backend, change, cluster_of, member};

fn learner(id: u64, name: &str) -> Member {
    Member { is_learner: true, ..member(id, name) }
}

fn voters(ids: &[u64]) -> ConfState {
    ConfState { voters: ids.to_vec(), ..ConfState::default() }
}

fn ids(cluster: &Cluster) -> (Vec<u64>, Vec<u64>) {
    let conf_state = cluster.conf_state();
    (conf_state.voters, conf_state.learners)
}

/// Corrects the members, and checks that the result is stored.
fn correct(
    cluster: &mut Cluster,
    logged: &LoggedMembers,
    backend: &mut Backend,
) -> Vec<Correction> {
    let corrections = cluster.correct(logged, backend).expect("read");
    assert!(Cluster::restore(backend).expect("restored").members().eq(cluster.members()));
    assert_eq!(cluster.correct(logged, backend).expect("read"), [], "once is enough");
    corrections
}

/// 3.5.1 to 3.5.19 did not store promotions: after all members have been replaced one by one, the
/// database has only learners.
#[test]
fn promotions() {
    let mut backend = backend();
    let mut cluster = cluster_of(&[], &mut backend);
    cluster.set_max_learners(3);
    for learner in [learner(1, "a"), learner(2, "b"), learner(3, "c")] {
        cluster.apply_conf_change(&add(&learner), &mut backend).expect("added");
    }
    let mut logged = LoggedMembers::new(&voters(&[1]), &[]);
    logged.change(&add(&learner(2, "b")));
    logged.change(&add(&learner(3, "c")));
    logged.change(&change(ConfChangeType::AddNode, 2, promote_context(2)));
    let corrections = correct(&mut cluster, &logged, &mut backend);
    assert_eq!(corrections, [Correction::Promoted(1), Correction::Promoted(2)]);
    assert_eq!(ids(&cluster), (vec![1, 2], vec![3]));
    assert_eq!(cluster.member(2).map(|member| member.name.as_str()), Some("b"));
}

/// Releases before 3.5.31 and 3.6.12 stored a learner as a voter when its peer URLs were updated.
#[test]
fn updated_learners() {
    let mut backend = backend();
    let members = [member(1, "a"), member(2, "b"), member(3, "c")];
    let mut cluster = cluster_of(&members, &mut backend);
    let bootstrapped = cluster_of(&members[..1], &mut crate::backend());
    let mut logged = LoggedMembers::new(&voters(&[1]), &bootstrapped.v2_snapshot());
    logged.change(&add(&learner(2, "b")));
    // It was rejected as a second learner, and then added as a voter with the same ID.
    logged.change(&add(&learner(3, "c")));
    logged.change(&add(&members[2]));
    assert_eq!(correct(&mut cluster, &logged, &mut backend), [Correction::Demoted(2)]);
    assert_eq!(ids(&cluster), (vec![1, 3], vec![2]));
}

/// 3.4's `snapshot restore` left the old members and did not add the new ones;
/// `--force-new-cluster` left some, too.
#[test]
fn members_that_are_gone_or_missing() {
    let mut backend = backend();
    let old = [member(1, "a"), member(2, "b"), member(3, "c")];
    let mut cluster = cluster_of(&old, &mut backend);
    let mut new = cluster_of(&[member(3, "c"), member(7, "g")], &mut crate::backend());
    new.set_version(Version::new(3, 4, 0), &mut crate::backend());
    let mut conf_state = voters(&[3, 7]);
    conf_state.learners = vec![8];
    let mut logged = LoggedMembers::new(&conf_state, &new.v2_snapshot());
    logged.change(&change(ConfChangeType::RemoveNode, 8, ""));
    logged.change(&add(&learner(9, "i")));
    let corrections = correct(&mut cluster, &logged, &mut backend);
    // The snapshot has the name of a member only if the member has client URLs.
    let added = Member { name: String::new(), ..member(7, "") };
    let expected = [
        Correction::Added(added),
        Correction::Added(learner(9, "i")),
        Correction::Removed(member(1, "a")),
        Correction::Removed(member(2, "b")),
    ];
    assert_eq!(corrections, expected);
    assert_eq!(ids(&cluster), (vec![3, 7], vec![9]));
    assert!(cluster.is_removed(1));
}

fn moved(id: u64, host: u64) -> ConfChange {
    change(ConfChangeType::UpdateNode, id, Member { id, ..member(host, "") }.to_json())
}

/// Early releases of 3.5 wrote a member's record once.
#[test]
fn names_and_urls_that_were_not_stored() {
    let members = [member(1, ""), member(2, ""), member(3, "c")];
    let attributes = |name: &str| Attributes {
        name: name.to_owned(),
        client_urls: vec![format!("http://{name}:2379")],
    };
    let mut snapshot = cluster_of(&members, &mut backend());
    snapshot.update_attributes(1, attributes("a"), &mut backend());
    let mut logged = LoggedMembers::new(&voters(&[1, 2, 3]), &snapshot.v2_snapshot());
    logged.publish(2, attributes("b"));
    logged.change(&moved(2, 9));
    let mut backend = backend();
    let mut cluster = cluster_of(&members, &mut backend);
    assert_eq!(correct(&mut cluster, &logged, &mut backend), []);
    let names: Vec<_> = cluster.members().map(|member| member.name.as_str()).collect();
    assert_eq!(names, ["a", "b", "c"]);
    assert_eq!(cluster.client_urls(), ["http://a:2379", "http://b:2379"]);
    assert_eq!(cluster.member(2).map(|item| &item.peer_urls), Some(&member(9, "").peer_urls));
}

/// A database that has applied the WAL is correct, whichever changes it has rejected, and whatever
/// the snapshot describes.
#[test]
fn rejected_changes_correct_nothing() {
    let at = |id, host, is_learner| add(&Member { id, is_learner, ..member(host, "") });
    let changes = [
        at(3, 1, false),
        at(4, 4, true),
        at(5, 5, true),
        at(6, 4, false),
        moved(2, 1),
        moved(2, 4),
        moved(1, 5),
        change(ConfChangeType::AddNode, 4, promote_context(4)),
        change(ConfChangeType::RemoveNode, 2, ""),
        change(ConfChangeType::RemoveNode, 4, ""),
    ];
    let initial_members = [member(1, "a"), member(2, "b")];
    let mut backend = backend();
    let bootstrapped = cluster_of(&initial_members, &mut backend);
    let snapshots =
        [(bootstrapped.v2_snapshot(), 1), (bootstrapped.v2_snapshot(), 2), (Bytes::new(), 1)];
    // Each number of three digits is a sequence of three changes.
    for (sequence, (snapshot, max_learners)) in
        (0..1000).flat_map(|seed| snapshots.iter().map(move |of| (seed, of)))
    {
        let mut cluster = bootstrapped.clone();
        cluster.set_max_learners(*max_learners);
        let mut logged = LoggedMembers::new(&voters(&[1, 2]), snapshot);
        for digit in [100, 10, 1] {
            let change = &changes[sequence / digit % 10];
            let _rejection = cluster.apply_conf_change(change, &mut backend);
            logged.change(change);
        }
        let before = cluster.clone();
        assert_eq!(cluster.correct(&logged, &mut backend).expect("read"), [], "{sequence:03}");
        assert!(cluster.members().eq(before.members()), "{sequence:03}");
    }
}

#[test]
fn what_must_not_be_corrected() {
    let members = [member(1, "a"), learner(2, "b")];
    // This is the WAL of another cluster, and only the IDs of its members are known.
    let mut backend = backend();
    let mut cluster = cluster_of(&members, &mut backend);
    let other = LoggedMembers::new(&voters(&[7, 8]), b"{\"Root\":{\"Children\":null}}");
    assert_eq!(correct(&mut cluster, &other, &mut backend), []);
    // Since 3.7, the members in the database are right.
    let logged = LoggedMembers::new(&voters(&[1, 2]), &[]);
    save_storage_version(Some(Version::new(3, 7, 0)), &mut backend);
    assert!(!LoggedMembers::count_in(&backend.reader()).expect("read"));
    assert_eq!(correct(&mut cluster, &logged, &mut backend), []);
    save_storage_version(Some(Version::new(3, 6, 0)), &mut backend);
    assert_eq!(correct(&mut cluster, &logged, &mut backend), [Correction::Promoted(2)]);
}

/// After a backup was restored, the record `confState` is still that of the old cluster.
#[test]
fn the_configuration_is_that_of_the_members() {
    let mut backend = backend();
    let cluster = cluster_of(&[member(1, "a"), learner(2, "b"), member(3, "c")], &mut backend);
    cluster::save_conf_state(&voters(&[7, 8, 9]), &mut backend);
    // The file is still empty, as nothing has been committed.
    let file = backend.reader().snapshot();
    assert_eq!(cluster::conf_state_of(&file).expect("read").voters, Vec::<u64>::new());
    assert_eq!(cluster.conf_state().voters, [1, 3]);
    assert_eq!(cluster.conf_state().learners, [2]);
}

#[test]
fn authentication_is_seen() {
    let mut backend = backend();
    for (value, expected) in [(&[0][..], false), (&[], false), (&[1], true)] {
        backend.put(Bucket::Auth, b"authEnabled", Bytes::copy_from_slice(value));
        assert_eq!(is_auth_enabled(&backend.reader()).expect("read"), expected, "{value:?}");
    }
}

#[test]
fn a_downgrade_without_a_target_version_is_ignored() {
    let mut backend = backend();
    let mut cluster = cluster_of(&[member(1, "a")], &mut backend);
    let downgrade = Downgrade { target_version: "x".to_owned(), enabled: true };
    cluster.set_downgrade(downgrade, &mut backend);
    assert_eq!(cluster.downgrade(), &Downgrade::default());
    assert_eq!(Cluster::restore(&backend).expect("restored").downgrade(), &Downgrade::default());
}
