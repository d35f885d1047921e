//! When a spent `--force-new-cluster` acts again.

use api::etcdserverpb as pb;
use api::membershippb::{Attributes, ClusterMemberAttrSetRequest};
use cluster::lineage::successor_id;
use datadir::boot::ForceFlag;
use datadir::boot::repetition::{Answer, Reason, Repetition};
use datadir::findings::Findings;
use datadir::survey::Access;
use datadir::{Standing, StateFile};
use platform::MemDisk;
use raft::ConfChangeType::{AddLearnerNode, AddNode, RemoveNode, UpdateNode};
use raft::{EntryType, HardState};
use testkit::data_dir::history::{History, as_of_etcd};
use testkit::data_dir::startup::{contents, files, options};

const NAME: &str = "m1";

fn publish(history: History, name: &str) -> History {
    let client_urls = vec!["http://m1:2".to_owned()];
    let member_attributes = Some(Attributes { name: name.to_owned(), client_urls });
    let request = ClusterMemberAttrSetRequest { member_id: 1, member_attributes };
    let cluster_member_attr_set = Some(request);
    history.request(pb::InternalRaftRequest { cluster_member_attr_set, ..Default::default() })
}

/// A cluster of these voters, in which the member 1 has served.
fn served(voters: &[u64]) -> History {
    publish(History::bootstrapped(voters), NAME).puts("a", "1")
}

fn with_learner(history: History, id: u64) -> History {
    let peer_urls = vec![format!("http://m{id}:1")];
    let member = cluster::Member { id, peer_urls, is_learner: true, ..Default::default() };
    let context = member.to_json().into();
    let change = raft::ConfChange { change_type: AddLearnerNode, node_id: id, context, id: 0 };
    history.push(EntryType::ConfChange, change.encode_to_vec())
}

fn stopped(history: &History) -> MemDisk {
    history.beside(history.database(history.entries.len()), 0)
}

/// The disk of a member that has applied `history`, and has logged `later` without committing it.
fn with_uncommitted(history: &History, later: &History) -> MemDisk {
    let disk = stopped(history);
    let opened = wal::Wal::open(disk.clone(), "/wal".as_ref(), &Default::default(), options().log);
    let tail = &later.entries[history.entries.len()..];
    opened.expect("a WAL").0.save(&HardState::default(), tail, true).expect("saved");
    disk
}

fn find(disk: &MemDisk, name: &str) -> Option<Repetition> {
    let before = contents(disk);
    let found = Repetition::find(&files(disk).try_lock(Access::Write).expect("free"), name);
    assert!(contents(disk) == before);
    found
}

/// Why the flag acts although these members of the same cluster answer.
fn reason(disk: &MemDisk, name: &str, answering: &[u64]) -> Option<Reason> {
    let answer = |from: &u64| Answer { from: *from, cluster_id: Some(9) };
    let answers = Vec::from_iter(answering.iter().map(answer));
    find(disk, name).filter(|found| !found.is_refuted_by(&answers)).map(|found| found.reason)
}

#[test]
fn a_member_that_was_renamed_is_forced_again() {
    for voters in [&[1][..], &[1, 2], &[1, 2, 3]] {
        let history = served(voters);
        assert_eq!(reason(&stopped(&history), "new", &[2, 3]), Some(Reason::Renamed));
        // Only the WAL has the name of the last start.
        let renamed = publish(history.clone(), "new");
        let disk = renamed.beside(history.database(history.entries.len()), 0);
        assert_eq!(reason(&disk, "new", &[2]), None);
        assert_eq!(reason(&disk, NAME, &[2]), Some(Reason::Renamed));
    }
}

#[test]
fn a_member_on_which_etcd_has_run_is_forced_again_unless_the_others_have_a_quorum() {
    let acts = Some(Reason::EtcdHasRun);
    for (voters, answering, expected) in [
        (&[1][..], &[][..], acts),
        (&[1, 2], &[2], acts),
        (&[1, 2, 3], &[2], acts),
        (&[1, 2, 3], &[2, 3], None),
        (&[1, 2, 3, 4, 5], &[2, 3], acts),
        (&[1, 2, 3, 4, 5], &[2, 3, 5], None),
    ] {
        let disk = as_of_etcd(stopped(&served(voters)));
        assert_eq!(reason(&disk, NAME, answering), expected, "{voters:?} {answering:?}");
    }
}

#[test]
fn one_of_two_voters_is_forced_again_only_if_the_other_is_silent() {
    let acts = Some(Reason::PeerIsGone);
    for (history, answering, expected) in [
        (served(&[1, 2]), &[][..], acts),
        (served(&[1, 2]), &[2], None),
        (served(&[1, 2, 3]).change(RemoveNode, 3), &[], acts),
        (with_learner(served(&[1, 2]), 3), &[3], acts),
        (served(&[1]), &[], None),
        (with_learner(served(&[1]), 2), &[], None),
        (served(&[1, 2, 3]), &[], None),
    ] {
        assert_eq!(reason(&stopped(&history), NAME, answering), expected);
    }
}

#[test]
fn the_voters_are_those_of_the_log_and_not_of_the_database() {
    for (voters, expected) in [(&[1][..], Some(Reason::PeerIsGone)), (&[1, 2], None)] {
        let history = served(voters);
        let database = history.database(history.entries.len());
        assert_eq!(reason(&history.change(AddNode, 3).beside(database, 0), NAME, &[]), expected);
    }
}

#[test]
fn a_pending_change_keeps_the_flag_spent() {
    let two = served(&[1, 2]);
    for (history, change_type, id) in [
        (two.clone(), AddNode, 3),
        (two.clone(), AddLearnerNode, 3),
        (two.clone(), RemoveNode, 1),
        (two.clone(), UpdateNode, 2),
        (served(&[1, 2, 3]), RemoveNode, 3),
        // These are promotions, the last one of the member itself.
        (with_learner(two.clone(), 3), AddNode, 3),
        (with_learner(served(&[1]), 2), AddNode, 2),
        (publish(with_learner(History::bootstrapped(&[2]), 1), NAME), AddNode, 1),
    ] {
        let disk = with_uncommitted(&history, &history.clone().change(change_type, id));
        assert_eq!(reason(&disk, NAME, &[]), None, "{change_type:?} {id}");
    }
    let disk = with_uncommitted(&two, &two.clone().puts("b", "2"));
    assert_eq!(reason(&disk, NAME, &[]), Some(Reason::PeerIsGone));
}

#[test]
fn a_member_whose_data_is_in_doubt_is_never_forced_again() {
    let contradicted = stopped(&served(&[1, 2]));
    let findings = Findings { standing: Standing::Disputed, ..Findings::default() };
    findings.store(&files(&contradicted), 1).expect("stored");
    let fenced = stopped(&served(&[1, 2]));
    files(&fenced).replace(StateFile::Successor, b"").expect("stored");
    let emptied = stopped(&History::bootstrapped(&[1, 2]));
    let learner = stopped(&publish(with_learner(History::bootstrapped(&[2]), 1), NAME));
    for disk in [contradicted, fenced, emptied, learner] {
        assert!(find(&disk, NAME).is_none() && find(&disk, "new").is_none());
    }
}

#[test]
fn the_flag_stays_spent_if_a_standby_has_taken_over() {
    let disk = stopped(&with_learner(served(&[1, 2]), 3));
    let dir = files(&disk);
    ForceFlag::New.record(&dir).expect("recorded");
    for (cluster_id, expected) in [(successor_id(9, 7), ForceFlag::Spent), (9, ForceFlag::New)] {
        let answers = [Answer { from: 3, cluster_id: Some(cluster_id) }];
        let flag = find(&disk, NAME).expect("two voters").conclude(&dir, &answers);
        assert_eq!(flag.expect("no fault"), expected);
        assert_eq!(ForceFlag::read(&dir, true).expect("no fault"), expected);
    }
}
