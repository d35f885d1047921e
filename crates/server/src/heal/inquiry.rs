//! The requests of a healing member to the others. None needs a user's token, and etcd has all pages but those of the history and of the data.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::{Duration, Instant};

use api::page::PeerPage;
use bytes::Bytes;
use cluster::{Cluster, Member, PeerRelease, hex};
use mvcc::KvHash;
use replica::heal::{Answer, PeerHash, Round, Testimony, Witness};
use tokio::task::JoinSet;
use transport::{Call, Connections, Download, PeerUrl, Tls};

use crate::monitors::corruption::hashes::{self, Refusal};
use crate::peers::version_page;

/// The least speed at which a member is expected to hash its database, in bytes per second.
const HASH_SPEED_MIN: u64 = 20 << 20;
/// The revision of the first write.
const FIRST_WRITE: i64 = 2;

/// What a founder without data answers to all requests, with the status 503. Other founders recognize it by this text.
pub(super) const EMPTY: &str = "this member has no data and waits for the other founders";
/// What any other member without usable data answers in the same way.
pub(super) const WAITING: &str = "this member waits to join";

/// The hashes that a witness is asked for.
#[derive(Clone, Debug)]
pub(super) struct Question {
    pub(super) cluster_id: u64,
    pub(super) revisions: Vec<i64>,
    /// The size of the local database, which is all that is known about the size of theirs.
    pub(super) database_bytes: u64,
}

/// The result of [`Inquiry::ask_all`].
#[derive(Debug, Default)]
pub(super) struct Replies {
    pub(super) round: Round,
    /// Why the other URLs gave no answer.
    pub(super) failures: Vec<String>,
    /// The longest time that a member has spent on its hash.
    pub(super) hashing: Duration,
}

/// Makes requests to other members.
#[derive(Clone)]
pub(super) struct Inquiry {
    tls: Tls,
    connections: Connections,
    /// The time limit for a request.
    pub(super) timeout: Duration,
}

impl Inquiry {
    pub(super) fn new(tls: &Tls, timeout: Duration) -> Self {
        Self { tls: tls.clone(), connections: Connections::new(Some(tls)), timeout }
    }

    /// Asks all URLs for the members at the same time. With a revision and the size of a database, it hears them as witnesses.
    pub(super) async fn ask_all(
        &self,
        urls: BTreeSet<String>,
        compared: Option<(i64, u64)>,
    ) -> Replies {
        let mut asking = JoinSet::new();
        for url in urls {
            let inquiry = self.clone();
            asking.spawn(async move {
                let answer = inquiry.ask(&url).await;
                let begun = Instant::now();
                let witness = inquiry.hear_sender(&url, answer.as_ref().ok(), compared).await;
                (url, answer, witness, begun.elapsed())
            });
        }
        let mut replies = Replies::default();
        for (url, answer, witness, hashing) in asking.join_all().await {
            replies.hashing = replies.hashing.max(hashing);
            replies.round.witnesses.extend(witness.map(|witness| (url.clone(), witness)));
            match answer {
                Ok(answer) => drop(replies.round.answers.insert(url, answer)),
                Err(why) => replies.failures.push(format!("{url}: {why}")),
            }
        }
        replies
    }

    /// Adds to a round where quorate runs, and the cluster's version.
    pub(super) async fn ask_for_releases(&self, urls: BTreeSet<String>, round: &mut Round) {
        let mut asking = JoinSet::new();
        for url in urls {
            let inquiry = self.clone();
            asking.spawn(async move { inquiry.get(&url, "/version").await.map(|it| (url, it)) });
        }
        for (url, page) in asking.join_all().await.into_iter().flatten() {
            let is_healing = page.status == 503
                && [EMPTY, WAITING].map(str::as_bytes).contains(&page.body.trim_ascii());
            let release = version_page::release(&page);
            if is_healing || matches!(release, Some(PeerRelease::Quorate { .. })) {
                round.quorate_urls.insert(url);
            }
            let version = version_page::version(&page, "etcdcluster");
            round.cluster_version = round.cluster_version.max(version);
        }
    }

    /// The testimonies of those members that give one, by URL.
    pub(super) async fn testimonies(&self, urls: Vec<String>) -> BTreeMap<String, Testimony> {
        let mut asking = JoinSet::new();
        for url in urls {
            let inquiry = self.clone();
            asking.spawn(async move { inquiry.testimony(&url).await.map(|it| (url, it)) });
        }
        asking.join_all().await.into_iter().flatten().collect()
    }

    pub(super) async fn testimony(&self, url: &str) -> Option<Testimony> {
        Testimony::from_json(&self.get(url, PeerPage::History.path()).await.ok()?.body)
    }

    async fn ask(&self, url: &str) -> Result<Answer, String> {
        let page = self.get(url, "/members").await?;
        if page.status == 503 && page.body.trim_ascii() == EMPTY.as_bytes() {
            return Ok(Answer::Empty);
        }
        let stale = read_members(page)?;
        // A cluster that is being founded may have no leader, and a read would wait for one.
        if !stale.members().any(Member::is_published) {
            return self.ask_for_data(url, stale).await;
        }
        if !self.catch_up(url).await {
            return Ok(Answer::Stale(stale));
        }
        self.members(url).await.map(Answer::Current)
    }

    /// Finds out whether a member of a cluster that has not served has keys all the same.
    async fn ask_for_data(&self, url: &str, cluster: Cluster) -> Result<Answer, String> {
        // A member with a large database is slow to hash it, but one without keys answers at once.
        let hash =
            hashes::fetch(url, &hex(cluster.id()), FIRST_WRITE, self.timeout, &self.tls).await;
        if hash == Err(Refusal::Future) {
            return Ok(Answer::Stale(cluster));
        }
        // The keys may also have been written since the first answer, or the member may be gone.
        let cluster = self.members(url).await?;
        let has_served = cluster.members().any(Member::is_published);
        Ok(if has_served { Answer::Stale(cluster) } else { Answer::Restored(cluster) })
    }

    /// The members as the one at `url` knows them.
    pub(super) async fn members(&self, url: &str) -> Result<Cluster, String> {
        read_members(self.get(url, "/members").await?)
    }

    async fn hear_sender(
        &self,
        url: &str,
        answer: Option<&Answer>,
        compared: Option<(i64, u64)>,
    ) -> Option<Witness> {
        let (revision, database_bytes) = compared?;
        let (cluster, is_current) = match answer? {
            Answer::Empty => return None,
            Answer::Restored(cluster) | Answer::Stale(cluster) => (cluster, false),
            Answer::Current(cluster) => (cluster, true),
        };
        let question =
            Question { cluster_id: cluster.id(), revisions: vec![revision], database_bytes };
        self.hear(url, &question, is_current).await
    }

    /// Fetches a member's testimony and hashes. `is_current` says whether it has just [caught up](Inquiry::catch_up).
    pub(super) async fn hear(
        &self,
        url: &str,
        question: &Question,
        is_current: bool,
    ) -> Option<Witness> {
        let page = self.get(url, PeerPage::History.path()).await.ok()?;
        let testimony = match page.status {
            200 => Some(Testimony::from_json(&page.body)?),
            404 => None,
            _ => return None,
        };
        let mut hashes = Vec::new();
        for revision in &question.revisions {
            match self.hash(url, question, *revision).await {
                Ok(hash) => hashes.push(Some(PeerHash::Known(hash))),
                Err(Refusal::Compacted) => hashes.push(Some(PeerHash::Compacted)),
                Err(Refusal::Future) => hashes.push(Some(PeerHash::Future)),
                Err(Refusal::Failed(_)) => hashes.push(None),
                Err(Refusal::OtherCluster) => return None,
            }
        }
        Some(Witness { is_current, testimony, hashes })
    }

    async fn hash(&self, url: &str, question: &Question, revision: i64) -> Result<KvHash, Refusal> {
        let limit =
            2 * self.timeout + Duration::from_secs(question.database_bytes / HASH_SPEED_MIN);
        let answer =
            hashes::fetch(url, &hex(question.cluster_id), revision, limit, &self.tls).await?;
        // etcd 3.5 does not say which revision it has hashed.
        let revision = match (answer.hash_revision, revision) {
            (0, 0) => answer.revision,
            (0, asked) => asked,
            (hashed, _) => hashed,
        };
        Ok(KvHash { hash: answer.hash, compact_revision: answer.compact_revision, revision })
    }

    /// Has a member apply everything that is committed; returns whether it did. This is the one page of the peer port that
    /// makes a linearizable read.
    pub(super) async fn catch_up(&self, url: &str) -> bool {
        self.get(url, "/downgrade/enabled").await.is_ok_and(|page| page.status == 200)
    }

    pub(super) async fn propose(
        &self,
        url: &str,
        cluster_id: u64,
        message: &raft::Message,
    ) -> Result<(), String> {
        let url = PeerUrl::parse(url).map_err(|err| err.to_string())?;
        // A proposal must not be sent twice, so it gets a connection of its own.
        let call = Call::raft(url, cluster_id, message, self.timeout).with_tls(Some(&self.tls));
        expect_status(&call.send().await.map_err(|err| err.to_string())?, 204)
    }

    /// Passes the question of a [`backend::Mender`] to a member.
    pub(super) async fn rows(&self, url: &str, cluster_id: u64, question: Bytes) -> Option<Bytes> {
        let call = Call::rows(PeerUrl::parse(url).ok()?, cluster_id, question, self.timeout);
        let page = self.connections.send(call).await.ok()?;
        (page.status == 200).then_some(page.body)
    }

    /// Asks a member for its database.
    pub(super) async fn database(&self, url: &str, cluster_id: u64) -> io::Result<Download> {
        let url = PeerUrl::parse(url).map_err(|err| io::Error::other(err.to_string()))?;
        Download::begin(url, Some(&self.tls), cluster_id, self.timeout).await
    }

    async fn get(&self, url: &str, path: &str) -> Result<transport::Answer, String> {
        let url = PeerUrl::parse(url).map_err(|err| err.to_string())?;
        let call = Call::get(url, path, self.timeout);
        self.connections.send(call).await.map_err(|err| err.to_string())
    }
}

fn expect_status(page: &transport::Answer, status: u16) -> Result<(), String> {
    if page.status == status {
        return Ok(());
    }
    Err(format!("status {}: {:.100}", page.status, String::from_utf8_lossy(&page.body).trim()))
}

fn read_members(page: transport::Answer) -> Result<Cluster, String> {
    if page.status == 404 {
        return Err("status 404: this is not a peer port. Is it the one for clients?".to_owned());
    }
    expect_status(&page, 200)?;
    let members = cluster::members_from_json(&page.body).map_err(|err| err.to_string())?;
    let id = page.headers.get("x-etcd-cluster-id");
    let id = id.and_then(|id| u64::from_str_radix(id.to_str().ok()?, 16).ok());
    Ok(Cluster::from_members(id.ok_or("no cluster ID")?, members))
}
