//! Mirrors keys: reads all that exist, and then follows their changes.
//!
//! ```
//! # async fn example(client: client::Client) -> client::Result<()> {
//! use client::mirror::Syncer;
//!
//! let mut syncer = Syncer::new(&client, "app/");
//! let mut base = syncer.sync_base().await?;
//! while let Some(batch) = base.next().await? {
//!     println!("{} keys", batch.kvs.len());
//! }
//! let mut updates = syncer.sync_updates().await?;
//! while let Some(update) = updates.next().await {
//!     println!("{:?}", update?.events);
//! }
//! # Ok(()) }
//! ```

mod pager;

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_core::Stream;

use crate::client::Client;
use crate::error::{Error, Result};
use crate::op::{Get, GetResponse};
use crate::step::StepTask;
use crate::watch::Watcher;
use pager::Pager;

/// Reads the keys with a prefix as of one revision, and then follows their changes since.
#[derive(Clone, Debug)]
pub struct Syncer {
    client: Client,
    prefix: Bytes,
    revision: i64,
    is_serializable: bool,
}

impl Syncer {
    /// Mirrors the keys with this prefix, or all keys if it is empty.
    #[must_use]
    pub fn new(client: &Client, prefix: impl Into<Vec<u8>>) -> Self {
        Self {
            client: client.clone(),
            prefix: prefix.into().into(),
            revision: 0,
            is_serializable: false,
        }
    }

    /// Reads the keys as of this revision. By default, or if it is not positive, it is the current
    /// one.
    #[must_use]
    pub fn revision(mut self, revision: i64) -> Self {
        self.revision = revision.max(0);
        self
    }

    /// Reads the keys from the state of the member, which then needs no quorum.
    #[must_use]
    pub fn serializable(mut self) -> Self {
        self.is_serializable = true;
        self
    }

    /// Begins to read all keys.
    ///
    /// The future can be dropped, and the method called again.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn sync_base(&mut self) -> Result<BaseStream> {
        if self.revision == 0 {
            let response =
                self.get(&self.client, self.prefix.clone()).prefix().count_only().await?;
            self.revision = response.header.map_or(0, |header| header.revision);
        }
        Ok(BaseStream { pager: Some(Pager::new(self.clone())), read_task: StepTask::default() })
    }

    /// Watches the changes since the revision of the initial sync.
    ///
    /// The future can be dropped, and the method called again.
    ///
    /// # Errors
    /// If [`Syncer::sync_base`] was not called and no revision was given, or if the watch fails.
    pub async fn sync_updates(&self) -> Result<Watcher> {
        if self.revision == 0 {
            let text = "unexpected revision = 0. Calling SyncUpdates before SyncBase finishes?";
            return Err(Error::Config(text.to_owned()));
        }
        self.client
            .watch(self.prefix.clone())
            .prefix()
            .start_revision(self.revision.saturating_add(1))
            .await
    }

    fn get(&self, client: &Client, key: Bytes) -> Get<Client> {
        let get = client.get(key).revision(self.revision);
        if self.is_serializable { get.serializable() } else { get }
    }
}

/// The keys as of one revision, in chunks; made by [`Syncer::sync_base`]. A chunk has at most
/// 1,000 keys, and at most 4 MiB unless it has a single key.
#[derive(Debug)]
pub struct BaseStream {
    /// Reads the next chunk; `None` after the last.
    pager: Option<Pager>,
    read_task: StepTask<(GetResponse, Pager)>,
}

impl BaseStream {
    /// Returns the next chunk, or `None` after the last.
    ///
    /// If the future is dropped, nothing is lost: the next call continues where it stopped.
    ///
    /// # Errors
    /// If the request fails. Calling this again retries the same chunk.
    pub async fn next(&mut self) -> Result<Option<GetResponse>> {
        self.read_task.cancel();
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await.transpose()
    }
}

/// An error does not end the stream: it then reads the same chunk again.
impl Stream for BaseStream {
    type Item = Result<GetResponse>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Self { pager, read_task } = self.get_mut();
        let Some(current) = pager else { return Poll::Ready(None) };
        let (page, next) = ready!(read_task.poll(context, || current.clone().read()))?;
        *pager = page.more.then_some(next);
        Poll::Ready(Some(Ok(page)))
    }
}
