use std::time::Duration;

use cluster::{Cluster, Member};
use mvcc::KvHash;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use transport::{HashKv, Tls};

use super::compactions::{CheckResult, compare_hashes};
use super::hashes::{Peer, fetch_all};
use super::revisions::find_corrupt;
use super::start::differs;
use crate::peers::http_client::HashError;

/// Hash, compact revision, revision.
fn local(hash: u32, compact_revision: i64, revision: i64) -> KvHash {
    KvHash { hash, compact_revision, revision }
}

/// A member at `revision` that was queried for revision 9.
fn peer(id: u64, hash: u32, compact_revision: i64, revision: i64) -> Peer {
    let response = HashKv { revision, hash, compact_revision, hash_revision: 9 };
    Peer { id, urls: Vec::new(), response: Ok(response) }
}

fn unresponsive(id: u64, reason: HashError) -> Peer {
    Peer { id, urls: Vec::new(), response: Err(reason) }
}

#[test]
fn only_a_hash_mismatch_prevents_a_start() {
    let local_hash = local(7, 3, 9);
    for (remote, expected) in [
        (peer(2, 7, 3, 12), false),
        (peer(2, 8, 3, 9), true),
        // The two have compacted different revisions, so their hashes may differ.
        (peer(2, 8, 5, 9), false),
        (unresponsive(2, HashError::Future), false),
        (unresponsive(2, HashError::Compacted), false),
        (unresponsive(2, HashError::OtherCluster), false),
        (unresponsive(2, HashError::Failed("EOF".to_owned())), false),
    ] {
        assert_eq!(differs("1", local_hash, &remote), expected, "{remote:?}");
    }
}

#[test]
fn the_first_member_inconsistent_with_the_leader_is_found() {
    let before = local(7, 3, 9);
    let after = local(8, 3, 11);
    for (peers, expected) in [
        (vec![], None),
        (vec![peer(2, 7, 3, 9), peer(3, 7, 3, 11)], None),
        (vec![unresponsive(2, HashError::Future), peer(3, 5, 3, 11)], Some(3)),
        // A member may lack the leader's last compaction, but not have one that the leader lacks.
        (vec![peer(2, 5, 2, 9)], None),
        (vec![peer(2, 5, 4, 9)], Some(2)),
        (vec![peer(2, 7, 3, 12)], Some(2)),
        (vec![peer(2, 6, 3, 9), peer(3, 6, 3, 9)], Some(2)),
    ] {
        assert_eq!(find_corrupt(1, before, after, 11, &peers), expected, "{peers:?}");
    }
    // The leader's own data has changed although nothing was written.
    let changed = local(8, 3, 9);
    assert_eq!(find_corrupt(1, before, changed, 9, &[peer(2, 7, 3, 9)]), Some(1));
}

#[test]
fn members_that_differ_from_the_majority_get_an_alarm() {
    let local_hash = local(7, 3, 9);
    for (peers, expected) in [
        (vec![peer(2, 7, 3, 9), peer(3, 7, 3, 9)], CheckResult::Equal),
        (vec![peer(2, 7, 3, 9), unresponsive(3, HashError::Future)], CheckResult::Unknown),
        (vec![peer(2, 7, 3, 9), peer(3, 8, 2, 9)], CheckResult::Unknown),
        (vec![peer(2, 7, 3, 9), peer(3, 8, 3, 9)], CheckResult::Differ(vec![3])),
        (vec![peer(2, 8, 3, 9), peer(3, 8, 3, 9)], CheckResult::Differ(vec![1])),
        (vec![peer(2, 8, 3, 9), peer(3, 9, 3, 9)], CheckResult::Differ(vec![0])),
        (vec![peer(2, 8, 3, 9)], CheckResult::Differ(vec![0])),
        // One member is down and the other differs, so it is unknown which data is right.
        (vec![unresponsive(2, HashError::Future), peer(3, 8, 3, 9)], CheckResult::Differ(vec![0])),
        (
            vec![peer(2, 8, 3, 9), peer(3, 7, 3, 9), peer(4, 9, 3, 9), peer(5, 7, 3, 9)],
            CheckResult::Differ(vec![2, 4]),
        ),
    ] {
        assert_eq!(compare_hashes(1, local_hash, &peers), expected, "{peers:?}");
    }
}

/// Mocks a member whose hash is 8. It responds to `/version` with each of these status lines and
/// headers in turn.
async fn serve_wrong_hash(listener: TcpListener, versions: [&str; 2]) {
    const BODY: &str = r#"{"header":{"revision":9},"hash":8,"compact_revision":3}"#;
    let mut versions = versions.into_iter();
    while let Ok((mut stream, _)) = listener.accept().await {
        let mut start = [0; 12];
        stream.read_exact(&mut start).await.expect("a request");
        let head = if &start == b"GET /version" {
            versions.next().expect("at most two requests")
        } else {
            "200 OK"
        };
        let length = BODY.len();
        let response = format!(
            "HTTP/1.1 {head}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{BODY}"
        );
        stream.write_all(response.as_bytes()).await.expect("a response");
        tokio::spawn(async move { stream.read_to_end(&mut Vec::new()).await });
    }
}

#[tokio::test]
async fn the_hash_of_a_learner_counts_unless_it_says_that_it_is_a_standby() {
    const FAILURE: &str = "503 Service Unavailable";
    const STANDBY: &str = "200 OK\r\nx-quorate-standby: 1";
    let tls = Tls::new(&tls::Options::default()).expect("TLS");
    for (versions, counts) in [
        (["200 OK"; 2], true),
        ([FAILURE; 2], true),
        (["malformed"; 2], true),
        ([STANDBY, FAILURE], false),
        ([FAILURE, STANDBY], false),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let peer_urls = vec![format!("http://{}", listener.local_addr().expect("an address"))];
        tokio::spawn(serve_wrong_hash(listener, versions));
        let learner = Member { id: 2, peer_urls, is_learner: true, ..Member::default() };
        let cluster = Cluster::from_members(1, vec![learner]);
        let local_hash = local(7, 3, 9);
        let responses = fetch_all(&cluster, local_hash, Duration::from_secs(600), &tls).await;
        assert_eq!(
            find_corrupt(1, local_hash, local_hash, 9, &responses.peers).is_some(),
            counts,
            "{versions:?}"
        );
        assert_eq!(responses.differing_learners.is_empty(), counts, "{versions:?}");
    }
}
