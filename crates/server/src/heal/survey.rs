//! The requests of a healing member to the others. They use only pages that etcd has, and none needs a user's token.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster::{Cluster, Member};
use replica::heal::Answer;
use tokio::task::JoinSet;
use transport::{Call, PeerUrl, Tls};

/// What a founder without data answers to all requests, with the status 503. Other founders recognize it by this text.
pub(super) const EMPTY: &str = "this member has no data and waits for the other founders";

/// Makes requests to other members.
#[derive(Clone)]
pub(super) struct Survey {
    pub(super) tls: Tls,
    /// The time limit for a request.
    pub(super) timeout: Duration,
}

impl Survey {
    /// Asks all URLs for the members at the same time, until a member gives a current answer. Returns the answers, and why the other URLs gave none.
    pub(super) async fn ask_all(
        &self,
        urls: BTreeSet<String>,
    ) -> (BTreeMap<String, Answer>, Vec<String>) {
        let mut asking = JoinSet::new();
        for url in urls {
            let survey = self.clone();
            asking.spawn(async move { (survey.ask(&url).await, url) });
        }
        let (mut answers, mut failures) = (BTreeMap::new(), Vec::new());
        while let Some(Ok((answer, url))) = asking.join_next().await {
            let is_enough =
                matches!(&answer, Ok(Answer::Current(it)) if it.peer_urls().contains(&url));
            match answer {
                Ok(answer) => drop(answers.insert(url, answer)),
                Err(why) => failures.push(format!("{url}: {why}")),
            }
            if is_enough {
                break;
            }
        }
        (answers, failures)
    }

    async fn ask(&self, url: &str) -> Result<Answer, String> {
        let page = self.get(url, "/members").await?;
        if page.status == 503 && page.body.trim_ascii() == EMPTY.as_bytes() {
            return Ok(Answer::Empty);
        }
        let stale = read_members(page)?;
        // A cluster that is being founded may have no leader, and a read would wait for one.
        if !stale.members().any(Member::is_published) || !self.catch_up(url).await {
            return Ok(Answer::Stale(stale));
        }
        read_members(self.get(url, "/members").await?).map(Answer::Current)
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
        let page = self.send(url, |url| Call::raft(url, cluster_id, message, self.timeout)).await?;
        expect_status(&page, 204)
    }

    async fn get(&self, url: &str, path: &str) -> Result<transport::Answer, String> {
        self.send(url, |url| Call::get(url, path, self.timeout)).await
    }

    async fn send(
        &self,
        url: &str,
        call: impl FnOnce(PeerUrl) -> Call,
    ) -> Result<transport::Answer, String> {
        let url = PeerUrl::parse(url).map_err(|err| err.to_string())?;
        call(url).with_tls(Some(&self.tls)).send().await.map_err(|err| err.to_string())
    }
}

fn expect_status(page: &transport::Answer, status: u16) -> Result<(), String> {
    if page.status == status {
        return Ok(());
    }
    Err(format!("status {}: {:.100}", page.status, String::from_utf8_lossy(&page.body).trim()))
}

fn read_members(page: transport::Answer) -> Result<Cluster, String> {
    expect_status(&page, 200)?;
    let members = cluster::members_from_json(&page.body).map_err(|err| err.to_string())?;
    let id = page.headers.get("x-etcd-cluster-id");
    let id = id.and_then(|id| u64::from_str_radix(id.to_str().ok()?, 16).ok());
    Ok(Cluster::from_members(id.ok_or("no cluster ID")?, members))
}
