//! What the responses of real stores prove.

use audit::{Comparison, LocalHash, Options, PeerHash, Plan, Response, Standing, Verdict};
use datadir::findings::Findings;
use mvcc::KvHash;

use crate::{Database, cluster};

impl Database {
    fn respond(&self, revision: i64) -> Response {
        let (hash, revision) = match self.store.reader().hash_kv(revision) {
            Ok((hash, revision)) => (PeerHash::Known(hash), Some(revision)),
            Err(mvcc::Error::Compacted) => (PeerHash::Compacted, None),
            Err(_) => (PeerHash::Future, None),
        };
        Response { revision, ..Response::new(Some(hash), true) }
    }

    /// A comparison in which both other voters have the data of `peer`.
    fn compare(&self, peer: &Self, revision: i64) -> Comparison {
        let local = LocalHash::read(&self.store.reader(), revision).expect("a hash");
        Comparison::new(
            local,
            Standing::Sound,
            [2, 3].map(|id| (id, peer.respond(revision))).into(),
        )
    }
}

#[test]
fn members_at_any_two_points_of_one_history_never_differ() {
    // Some compactions are at a revision without keys.
    let steps: [fn(&mut Database); 9] = [
        |database| database.compact(2),
        Database::delete,
        |database| database.compact(3),
        Database::put,
        Database::put,
        |database| database.compact(4),
        Database::delete,
        Database::put,
        |database| database.compact(6),
    ];
    let after = |count: usize| {
        let mut database = Database::new();
        steps[..count].iter().for_each(|step| step(&mut database));
        database
    };
    for local in (0..=steps.len()).map(after) {
        let reader = local.store.reader();
        let revisions = [Some(Plan::newest(&reader).revision), Some(reader.compact_revision())];
        for peer in (0..=steps.len()).map(after) {
            for revision in revisions.into_iter().flatten().filter(|revision| *revision >= 0) {
                let mut comparison = local.compare(&peer, revision);
                comparison.responses.values_mut().for_each(|peer| peer.is_current = false);
                assert!(comparison.alarms(&cluster()).is_empty(), "{comparison:?}");
            }
        }
    }
}

#[test]
fn a_member_with_more_or_fewer_revisions_is_outvoted_only_once_all_have_caught_up() {
    let short = Database::new();
    let mut long = Database::new();
    long.put();
    let mut compacted = Database::new();
    compacted.put();
    compacted.compact(3);
    for (local, peer) in [(&short, &long), (&long, &short), (&short, &compacted)] {
        let reader = local.store.reader();
        let mut comparison = local.compare(peer, reader.current_revision());
        assert_ne!(comparison.verdict(&cluster()), Verdict::Outvoted);
        comparison.record_read(&reader);
        assert_eq!(comparison.verdict(&cluster()), Verdict::Outvoted);
    }
}

#[test]
fn a_hash_that_a_compaction_can_change_is_not_kept_as_evidence() {
    let mut database = Database::new();
    database.compact(2);
    database.delete();
    let mut member = database.start(Options::default());
    let Comparison { local, responses, .. } = database.compare(&database, 3);
    (member.local, member.responses) = (local, responses);
    member.next_audit();
    assert_eq!(member.auditor.summary().standing, Standing::Sound);
    assert_eq!(Findings::load(&database.files, 1).expect("a disk").confirmation, None);
}

#[test]
fn another_hash_proves_nothing_at_a_revision_that_has_replaced_all_keys() {
    let mut database = Database::new();
    database.put();
    database.compact(3);
    let mut txn = database.store.begin(&mut database.backend, false);
    txn.delete_range(b"k", b"", false).expect("a deletion");
    txn.put(b"k", b"v", 0, false).expect("a put");
    assert!(txn.finish().is_some());
    let mut comparison = database.compare(&database, 4);
    let other = KvHash { hash: 0, ..comparison.local.hash };
    comparison.responses.values_mut().for_each(|peer| peer.hash = Some(PeerHash::Known(other)));
    comparison.record_read(&database.store.reader());
    assert_eq!(comparison.verdict(&cluster()), Verdict::Unknown);
}
