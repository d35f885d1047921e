//! Finds out whether a member's snapshot may pass for a backup.
//!
//! A member that reaches no quorum is either cut off, while the others go on without it, or it has
//! survived them. Only a refused connection tells these apart: it shows that a machine is reachable
//! and that no member runs there. A timeout or a closed connection may come from a partition.
//!
//! DIFF(etcd): upstream etcdctl takes the snapshot of a member that is cut off for a backup.

use std::io::ErrorKind;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use client::cluster::Member;
use client::{Client, DownloadedSnapshot, Error, EtcdError, SnapshotProgress};
use cluster::Url;
use futures_util::future::{join, join_all};
use platform::{Disk as _, Open, OsDisk};

/// How long the read runs alone. Members log a connection that ends without a request, so those of
/// a healthy cluster are not probed.
const PROBE_DELAY: Duration = Duration::from_secs(1);
/// The first and the longest delay before a download is repeated. Together they outlast an
/// election.
const RETRY_DELAY: Duration = Duration::from_millis(100);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(2);

pub(super) const BEHIND: Error = Error::Unexpected("a snapshot without the latest revision");

/// What is known about a member's data.
pub(super) enum Freshness {
    /// It has every write that was acknowledged before, and so this revision; 0 if that is unknown.
    Current(i64),
    /// Too many voters are down for any quorum, so no cluster goes on without this member.
    Survivor,
    /// It may be stale. The linearizable read has failed with this error.
    Unconfirmed(Error),
}

/// Judges the member at `endpoint`. It fails if the member cannot be reached.
pub(super) async fn check(
    client: &Client,
    endpoint: &str,
    timeout: Duration,
) -> client::Result<Freshness> {
    // This needs no quorum, and waits for a connection as long as the snapshot would. So the time
    // that a member takes to start does not count against the read.
    if let Err(error @ Error::DeadlineExceeded { .. }) = client.member_list_serializable().await {
        return Err(error);
    }
    let client = client.with_timeout(timeout);
    let mut probing = pin!(async {
        tokio::time::sleep(PROBE_DELAY).await;
        let Ok(list) = client.member_list_serializable().await else { return false };
        let own_id = list.header.map_or(0, |header| header.member_id);
        is_quorum_down(&list.members, own_id, async |address| probe(address, timeout).await).await
    });
    let mut read = pin!(catch_up(&client, endpoint));
    let (result, is_survivor) = tokio::select! {
        result = &mut read => {
            let is_survivor = result.is_err() && probing.await;
            (result, is_survivor)
        }
        is_survivor = &mut probing => match is_survivor {
            true => return Ok(Freshness::Survivor),
            false => (read.await, false),
        },
    };
    Ok(match result {
        Ok(revision) => Freshness::Current(revision),
        Err(_) if is_survivor => Freshness::Survivor,
        Err(error) => Freshness::Unconfirmed(error),
    })
}

/// Downloads a snapshot that has `revision`. A proxy or a load balancer may have sent the read to
/// one member, and send this request to another, which is behind or has no leader. Fails with that
/// doubt if it happens again and again.
pub(super) async fn download(
    client: &Client,
    path: &Path,
    revision: i64,
    mut progress: impl FnMut(SnapshotProgress),
) -> client::Result<Result<DownloadedSnapshot, Error>> {
    let client = client.with_require_leader();
    let mut delay = RETRY_DELAY;
    loop {
        let doubt = match client.snapshot_download(path, &mut progress).await {
            Ok(snapshot) if !is_behind(snapshot.path(), revision) => return Ok(Ok(snapshot)),
            Ok(_) => BEHIND,
            Err(error) if error.is(EtcdError::NoLeader) => error,
            Err(error) => return Err(error),
        };
        if delay > RETRY_DELAY_MAX {
            return Ok(Err(doubt));
        }
        tokio::time::sleep(delay).await;
        delay *= 2;
    }
}

/// A mounted bucket lets a file be read only once it is closed, so the saved file is checked again.
pub(super) fn is_behind(snapshot: &Path, revision: i64) -> bool {
    let file = OsDisk.open(snapshot, Open::Read).ok();
    let database = file.and_then(|file| bolt::read_file(file, snapshot).ok());
    let stored =
        database.map(|database| mvcc::stored_revision(&backend::Reader::of_file(database)));
    // A store without records is at revision 1.
    matches!(stored, Some(Ok(stored)) if stored.max(1) < revision)
}

/// Makes a linearizable read, and returns its revision. A learner rejects that RPC, but makes such
/// a read for a health check.
async fn catch_up(client: &Client, endpoint: &str) -> client::Result<i64> {
    match client.get("health").count_only().await {
        Err(error) if error.is(EtcdError::NotSupportedForLearner) => {
            let response = client.http(endpoint, "/readyz/linearizable_read", None).await;
            if response.is_ok_and(|response| response.status == 200) { Ok(0) } else { Err(error) }
        }
        result => Ok(result?.header.map_or(0, |header| header.revision)),
    }
}

/// The result of an attempt to connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Probe {
    Accepted,
    Refused,
    Unanswered,
}

async fn probe(address: &str, timeout: Duration) -> Probe {
    match dial::connect(address, timeout).await {
        Ok(_) => Probe::Accepted,
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => Probe::Refused,
        Err(_) => Probe::Unanswered,
    }
}

/// Whether so many voters refuse connections that the rest are no quorum.
///
/// A voter must refuse at all its URLs. But peer or client URLs count only if the member `own_id`
/// accepts at one of that kind, because a firewall or a tunnel may hide such ports from this
/// machine. A URL that it shares, such as a load balancer's, says nothing about another voter.
async fn is_quorum_down(
    members: &[Member],
    own_id: u64,
    probe: impl AsyncFn(&str) -> Probe,
) -> bool {
    let Some(own) = members.iter().find(|member| member.id == own_id) else { return false };
    let probe_all = async |urls: &[String]| {
        let urls = urls.iter().filter_map(|url| Url::parse(url).ok());
        let urls = Vec::from_iter(urls.filter(|url| !url.is_unix()));
        join_all(urls.iter().map(|url| probe(url.address()))).await
    };
    let is_visible = async |urls: &[String]| probe_all(urls).await.contains(&Probe::Accepted);
    let (sees_peer_urls, sees_client_urls) =
        join(is_visible(&own.peer_urls), is_visible(&own.client_urls)).await;
    let is_down = async |voter: &Member| {
        let peer_urls = voter.peer_urls.iter().filter(|_| sees_peer_urls);
        let client_urls = voter.client_urls.iter();
        let client_urls =
            client_urls.filter(|url| sees_client_urls && !own.client_urls.contains(url));
        let probes = probe_all(&Vec::from_iter(peer_urls.chain(client_urls).cloned())).await;
        !probes.is_empty() && probes.iter().all(|probe| *probe == Probe::Refused)
    };
    let voters = || members.iter().filter(|member| !member.is_learner);
    let others = join_all(voters().filter(|voter| voter.id != own_id).map(is_down)).await;
    let down_count = others.into_iter().filter(|is_down| *is_down).count();
    2 * (voters().count() - down_count) <= voters().count()
}

#[cfg(test)]
mod tests {
    use testkit::etcd::embedded::{self, TestCluster};

    use super::{Client, Member, Probe, download, is_quorum_down};

    /// Behind a load balancer, another member may have confirmed the revision.
    #[test]
    fn a_snapshot_without_the_confirmed_revision_is_not_accepted() {
        let cluster = TestCluster::start(1).expect("a cluster");
        let scratch = testkit::Scratch::new("fresh-snapshot");
        embedded::run(async {
            let client = Client::connect(client::Config::new(cluster.endpoints())).await;
            let client = client.expect("a client");
            let revision = client.put("k", "v").await.expect("a put").header.expect("set").revision;
            for (confirmed, is_accepted) in [(revision, true), (revision + 1, false)] {
                let result = download(&client, &scratch.join("s.db"), confirmed, drop).await;
                assert_eq!(result.expect("a download").is_ok(), is_accepted);
            }
        });
    }

    /// Each word is a member, of which the first is asked. It has a letter for each peer URL, a
    /// slash, and a letter for each client URL. `a` accepts, `r` refuses, `t` times out, `s` is one
    /// shared URL that accepts, and `u` is a Unix socket. A learner begins with `+`.
    fn members(text: &str) -> Vec<Member> {
        let member = |(id, word): (u64, &str)| {
            let url = |letter| match letter {
                's' => "http://a:1".to_owned(),
                'u' => format!("unix://r{id}:1"),
                _ => format!("https://{letter}{id}:1"),
            };
            let (peer, client) = word.trim_start_matches('+').split_once('/').expect("a slash");
            Member {
                id,
                is_learner: word.starts_with('+'),
                peer_urls: peer.chars().map(url).collect(),
                client_urls: client.chars().map(url).collect(),
                ..Member::default()
            }
        };
        (1..).zip(text.split(' ')).map(member).collect()
    }

    #[tokio::test]
    async fn a_quorum_is_down_only_if_enough_voters_refuse_connections() {
        let probe = async |address: &str| match &address[..1] {
            "a" => Probe::Accepted,
            "r" => Probe::Refused,
            _ => Probe::Unanswered,
        };
        for (text, expected) in [
            ("a/a", false),
            ("a/a r/r", true),
            ("a/a r/r r/r", true),
            ("a/a r/r a/a", false),
            ("a/a r/r t/t", false),
            ("a/a r/r r/r t/t", true),
            ("a/a r/r r/r t/t t/t", false),
            ("a/a r/r r/r r/r a/a", true),
            // A voter that has never started counts, and a learner does not.
            ("a/a r/", true),
            ("a/a r/r a/a +r/r +r/r", false),
            ("a/a r/r r/r +a/a +a/a", true),
            ("+a/a r/r r/r a/a", true),
            // Every URL must refuse.
            ("a/a rr/rr r/r", true),
            ("a/a rt/r r/r", false),
            ("a/a r/a r/a", false),
            ("a/a a/r a/r", false),
            ("a/as r/rs r/rs", true),
            ("a/au r/ru r/ru", true),
            ("a/a u/u u/u", false),
            // This machine does not see the ports of a running member either.
            ("r/r r/r r/r", false),
            ("r/s r/s r/s", false),
            ("r/a r/a r/a", false),
            ("t/a t/r t/r", true),
            ("a/t r/t r/t", true),
        ] {
            assert_eq!(is_quorum_down(&members(text), 1, probe).await, expected, "{text}");
        }
    }
}
