//! Leader election.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use api::mvccpb::event::EventType;
use bytes::Bytes;
use futures_core::Stream;

use super::Session;
use super::attempt::{Enqueued, Turn};
use super::key::{CreatedKey, lease_name};
use super::key_set::KeySet;
use super::session::wait_for_predecessors;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::op::{Compare, Comparison, Put, TxnResponse};
use crate::step::StepTask;
use crate::watch::{Event, KeyValue, Watcher};
use crate::{ResponseHeader, SortTarget};

/// A candidate in an election. The candidate with the oldest key leads.
///
/// The key of a candidate is `<prefix>/<lease in hexadecimal>`, and its value is what the candidate
/// proclaims. Of several values of this type with the same session and name, only one leads: the
/// session lets one at a time use the key.
///
/// ```
/// # async fn example(client: client::Client) -> client::Result<()> {
/// use client::concurrency::Election;
///
/// let session = client.session().ttl(5).await?;
/// let mut election = Election::new(&session, "service/leader");
/// election.campaign("10.0.0.1:8080").await?;
/// println!("this one leads");
/// election.resign().await?;
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Election {
    session: Session,
    candidates: KeySet,
    /// The key with which this candidate has won. [`Election::lead`] says whether it still leads.
    leader_key: Option<CreatedKey>,
    /// Keeps the session's other values waiting while this one leads.
    turn: Option<Turn>,
    header: ResponseHeader,
}

impl Election {
    /// The election of this name.
    #[must_use]
    pub fn new(session: &Session, prefix: &str) -> Self {
        let header = ResponseHeader::default();
        Self {
            session: session.clone(),
            candidates: KeySet::contenders(prefix),
            leader_key: None,
            turn: None,
            header,
        }
    }

    /// Continues the leadership that another process has gained with the same lease. `key` and
    /// `revision` are those that [`Election::lead`] returned before its session was orphaned. With
    /// any other revision, this value can neither proclaim nor end a leadership.
    #[must_use]
    pub fn resume(session: &Session, prefix: &str, key: impl Into<Vec<u8>>, revision: i64) -> Self {
        // No key is created at such a revision, and in a condition, 0 matches a missing key.
        if revision <= 0 {
            return Self::new(session, prefix);
        }
        let key = Bytes::from(key.into());
        let turn = session.keys().hold(session.client(), &key, revision);
        let leader_key = Some(CreatedKey { key, create_revision: revision });
        Self { leader_key, turn, ..Self::new(session, prefix) }
    }

    /// Becomes a candidate with this value, and waits until it leads, as long as the session lives.
    /// A candidate keeps its place when connections break, members restart or the history is
    /// compacted.
    ///
    /// If the future is dropped, the candidacy is given up before the next one of this client
    /// begins. But a candidate that already leads remains the leader, with the old value or the new
    /// one.
    ///
    /// # Errors
    /// [`Error::SessionExpired`] if the session ends; another error if one of the first calls
    /// fails.
    pub async fn campaign(&mut self, value: impl Into<Vec<u8>>) -> Result<()> {
        let value: Vec<u8> = value.into();
        let name = lease_name(self.session.lease());
        let attempt = self.session.attempt(format!("{}{name}", self.candidates.prefix()).into());
        let turn = self.session.turn(&attempt, self.turn.as_ref()).await?;
        let Enqueued { header, create_revision, older_key, .. } = loop {
            let enqueued = attempt.enqueue_key(value.clone(), self.candidates.prefix()).await?;
            let Some(kv) = &enqueued.existing else { break enqueued };
            // The session is already a candidate, perhaps with another value. If its key was
            // deleted since, start again.
            if kv.value == value || self.put(&kv.key, kv.create_revision, &value).await?.succeeded {
                break enqueued;
            }
        };
        if self
            .leader_key
            .as_ref()
            .is_some_and(|created| created.create_revision != create_revision)
        {
            self.leader_key = None;
            self.turn = None;
        }
        if older_key.is_some() {
            wait_for_predecessors(&self.session, &self.candidates, &attempt, create_revision)
                .await?;
        }
        let key = attempt.key().clone();
        self.session.hold(attempt, create_revision)?;
        self.leader_key = Some(CreatedKey { key, create_revision });
        self.turn = Some(turn);
        self.header = header;
        Ok(())
    }

    /// Sets the value of a key that was created at this revision.
    async fn put(&self, key: &Bytes, create_revision: i64, value: &[u8]) -> Result<TxnResponse> {
        let is_same_key = Compare::create_revision(key.clone(), Comparison::Equal, create_revision);
        let put = Put::new(key.clone(), value).lease(self.session.lease());
        self.session.client().txn().when(is_same_key).then(put).await
    }

    /// Changes the value that the leader proclaims.
    ///
    /// If the future is dropped, the leader has the old value or the new one.
    ///
    /// # Errors
    /// [`Error::ElectionNotLeader`] if this candidate does not lead; another error if the request
    /// fails.
    pub async fn proclaim(&mut self, value: impl Into<Vec<u8>>) -> Result<()> {
        let CreatedKey { key, create_revision } =
            self.held_key().ok_or(Error::ElectionNotLeader)?;
        let response = self.put(key, *create_revision, &value.into()).await?;
        if !response.succeeded {
            self.leader_key = None;
            self.turn = None;
            return Err(Error::ElectionNotLeader);
        }
        self.header = response.header.unwrap_or_default();
        Ok(())
    }

    /// Gives up the leadership, so that the next candidate leads. Does nothing if this candidate
    /// does not lead.
    ///
    /// If the future is dropped after it was polled, the leadership still ends, and the next
    /// attempt of this client waits for that.
    ///
    /// # Errors
    /// If the request fails. The client then keeps trying as long as the lease is kept alive, and
    /// another call of this method returns `Ok` only when the key is gone.
    pub async fn resign(&mut self) -> Result<()> {
        let Some(CreatedKey { key, create_revision }) = &self.leader_key else {
            return Ok(());
        };
        // The turn ends only after the release has begun, for which the next value then waits.
        let _turn = self.turn.take();
        let response = self.session.attempt(key.clone()).release(*create_revision).await?;
        self.leader_key = None;
        self.header = response.header.unwrap_or_default();
        Ok(())
    }

    /// Returns the key of the leader, with the value that it proclaims.
    ///
    /// The future can be dropped at any time.
    ///
    /// # Errors
    /// [`Error::ElectionNoLeader`] if there is no leader; another error if the request fails.
    pub async fn leader(&self) -> Result<KeyValue> {
        let first = self.candidates.first_by(self.session.client(), SortTarget::Create);
        first.await?.kv.ok_or(Error::ElectionNoLeader)
    }

    /// Follows the leaders, and the values that they proclaim.
    #[must_use]
    pub fn observe(&self) -> Observer {
        Observer::of_candidates(self.session.client(), self.candidates.clone())
    }

    /// Returns the key with which this candidate leads, and the revision at which the key was
    /// created; `None` if it does not lead: it has not won, it has resigned, or its session
    /// [is done](Session::is_done).
    ///
    /// This sends no request. A revoked lease is noticed at the next keep-alive, and a key that
    /// another client has deleted at the next [`Election::proclaim`]. A write that needs the
    /// leadership should therefore have the condition that the key still has this revision; see
    /// [`Compare::create_revision`].
    #[must_use]
    pub fn lead(&self) -> Option<(&Bytes, i64)> {
        let CreatedKey { key, create_revision } = self.held_key()?;
        (!self.session.is_done()).then_some((key, *create_revision))
    }

    /// The key with which this candidate has won, unless its release has begun.
    fn held_key(&self) -> Option<&CreatedKey> {
        self.leader_key.as_ref().filter(|CreatedKey { key, create_revision }| {
            self.session.keys().is_held(self.session.client(), key, *create_revision)
        })
    }

    /// The header of the response to the last successful change by this value.
    #[must_use]
    pub fn header(&self) -> &ResponseHeader {
        &self.header
    }
}

/// The leaders of an election, one after the other; made by [`Election::observe`] or
/// [`Observer::new`].
#[derive(Debug)]
pub struct Observer {
    client: Client,
    candidates: KeySet,
    /// The watch of the leader's key.
    leader_watcher: Option<Watcher>,
    /// Finds the leader while there is no such watch.
    leader_search: StepTask<(KeyValue, Watcher)>,
    /// The values to return next, in reverse order.
    pending_values: Vec<KeyValue>,
    /// The proclamation that was last returned or is about to be.
    last_observed: Option<Proclamation>,
}

/// Identifies a value that a leader has proclaimed.
#[derive(Debug, PartialEq, Eq)]
struct Proclamation {
    key: Bytes,
    mod_revision: i64,
}

impl From<&KeyValue> for Proclamation {
    fn from(kv: &KeyValue) -> Self {
        Self { key: kv.key.clone(), mod_revision: kv.mod_revision }
    }
}

impl Observer {
    /// Follows the election of this name, for an application that is not a candidate and so needs
    /// no session.
    #[must_use]
    pub fn new(client: &Client, prefix: &str) -> Self {
        Self::of_candidates(client, KeySet::contenders(prefix))
    }

    fn of_candidates(client: &Client, candidates: KeySet) -> Self {
        Self {
            client: client.clone(),
            candidates,
            leader_watcher: None,
            leader_search: StepTask::default(),
            pending_values: Vec::new(),
            last_observed: None,
        }
    }

    /// Returns the next leader, or the next value that a leader proclaims. Leaders that led only
    /// for a short time may be skipped, but never the last one. This continues when connections
    /// break, members restart or the history is compacted.
    ///
    /// If the future is dropped, nothing is lost: the next call continues where it stopped.
    ///
    /// # Errors
    /// If a request fails. The next call starts over.
    pub async fn next(&mut self) -> Result<KeyValue> {
        self.leader_search.cancel();
        poll_fn(|context| self.poll_leader(context)).await
    }

    fn poll_leader(&mut self, context: &mut Context<'_>) -> Poll<Result<KeyValue>> {
        loop {
            if let Some(kv) = self.pending_values.pop() {
                return Poll::Ready(Ok(kv));
            }
            let Some(watcher) = &mut self.leader_watcher else {
                let leader_search = || find_leader(self.client.clone(), self.candidates.clone());
                let (kv, watcher) = ready!(self.leader_search.poll(context, leader_search))?;
                self.follow(kv, watcher);
                continue;
            };
            match ready!(Pin::new(watcher).poll_next(context)) {
                Some(Ok(response)) => self.handle_events(response.events),
                // Only old events were compacted, so read the current leader again.
                None | Some(Err(Error::Compacted { .. })) => self.leader_watcher = None,
                Some(Err(error)) => {
                    self.leader_watcher = None;
                    return Poll::Ready(Err(error));
                }
            }
        }
    }

    fn follow(&mut self, kv: KeyValue, watcher: Watcher) {
        self.leader_watcher = Some(watcher);
        // The leader may have been returned already, before the watch had to restart.
        let current = Some(Proclamation::from(&kv));
        if self.last_observed != current {
            self.last_observed = current;
            self.pending_values.push(kv);
        }
    }

    fn handle_events(&mut self, events: Vec<Event>) {
        for event in events {
            if event.r#type() == EventType::Delete {
                self.leader_watcher = None;
                break;
            }
            self.pending_values.extend(event.kv);
        }
        if let Some(kv) = self.pending_values.last() {
            self.last_observed = Some(Proclamation::from(kv));
        }
        self.pending_values.reverse();
    }
}

/// The stream never ends: after an error, it starts over.
impl Stream for Observer {
    type Item = Result<KeyValue>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_leader(context).map(Some)
    }
}

/// Reads the current leader, or waits for the first candidate. Returns its key, and a watch of that
/// key.
async fn find_leader(client: Client, candidates: KeySet) -> Result<(KeyValue, Watcher)> {
    let (kv, revision) = candidates.wait_first_by(&client, SortTarget::Create).await?;
    let watcher = client.watch(kv.key.clone()).start_revision(revision.saturating_add(1)).await?;
    Ok((kv, watcher))
}
