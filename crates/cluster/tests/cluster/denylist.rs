//! The peer URLs of the voters that a switchover or a failover has left behind.

use backend::Backend;
use cluster::{Cluster, Member, members_from_json, members_to_json, removal};
use raft::ConfChangeType;

use crate::{add, backend, change, cluster_of, member};

/// Those of the members 1 to 4 whose URLs are barred. The database and `/members` must agree.
fn barred(cluster: &Cluster, backend: &Backend) -> Vec<u64> {
    let ids = |cluster: &Cluster| -> Vec<u64> {
        (1..=4).filter(|id| cluster.is_barred(&member(*id, "").peer_urls)).collect()
    };
    let page = cluster.to_page();
    assert!(members_from_json(page.as_bytes()).expect("a list").iter().eq(cluster.members()));
    assert_eq!(ids(&Cluster::from_page(7, page.as_bytes()).expect("a page")), ids(cluster));
    assert_eq!(ids(&Cluster::restore(backend).expect("restored")), ids(cluster));
    ids(cluster)
}

#[test]
fn a_permanent_removal_denylists_the_urls_until_a_member_gets_them() {
    let mut backend = backend();
    let mut cluster = cluster_of(&[1, 2, 3, 4].map(|id| member(id, "m")), &mut backend);
    let again = |id| Member { id: 12, ..member(id, "") };
    let update = change(ConfChangeType::UpdateNode, 12, again(3).to_json());
    for (change, expected) in [
        (removal(4, false), vec![]),
        (removal(2, true), vec![2]),
        (removal(3, true), vec![2, 3]),
        (add(&again(2)), vec![3]),
        (update, vec![]),
        (removal(12, false), vec![]),
    ] {
        cluster.apply_conf_change(&change, &mut backend).expect("applied");
        assert_eq!(barred(&cluster, &backend), expected);
    }
    assert!(cluster.apply_conf_change(&removal(1, true), &mut backend).is_err());
    assert!(barred(&cluster, &backend).is_empty());
    assert_eq!(cluster.to_page(), members_to_json(cluster.members()));
}

#[test]
fn a_restore_clears_the_denylist_and_a_failover_denylists_the_old_voters() {
    let mut backend = backend();
    let learner = |id| Member { is_learner: true, ..member(id, "m") };
    let mut old = cluster_of(&[member(1, "m"), member(2, "m"), member(3, "m")], &mut backend);
    for change in [add(&learner(4)), removal(2, true)] {
        old.apply_conf_change(&change, &mut backend).expect("applied");
    }
    let mut new = Cluster::from_members(8, [member(3, "m")]);
    new.replace_members(&mut backend).expect("replaced");
    assert!(barred(&new, &backend).is_empty());
    new.bar_voters_of(&old, &mut backend);
    assert_eq!(barred(&new, &backend), [1, 2]);
}
