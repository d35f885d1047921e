//! Writes to the store for a backup process: waits out failures, and notices when another backup process has taken over.
//!
//! The backup process that was last to prove that it can do the job owns the store, so a killed one leaves no lock behind.
//! The previous owner may complete one more write, which at worst makes two segments overlap.

use std::cell::Cell;
use std::time::Duration;

use prost::Message;
use tokio::time::Instant;
use tracing::{info, warn};

use super::Backoff;
use super::status::Status;
use crate::name::OWNER;
use crate::{Error, Result, Store, format_time, now};

const PAUSE_MAX: Duration = Duration::from_secs(10);
/// How long the operator has to notice a backup process that was started by mistake, before it removes anything.
const PROBATION: Duration = Duration::from_secs(3600);

pub(super) struct Writer<'a> {
    pub(super) store: &'a Store,
    status: &'a Status,
    identity: String,
    has_claimed: Cell<bool>,
    probation_since: Cell<Option<Instant>>,
}

impl<'a> Writer<'a> {
    pub(super) fn new(store: &'a Store, status: &'a Status) -> Self {
        let identity = format!("process {}, started at {}", std::process::id(), format_time(now()));
        Self {
            store,
            status,
            identity,
            has_claimed: Cell::new(false),
            probation_since: Cell::new(None),
        }
    }

    pub(super) fn has_claimed(&self) -> bool {
        self.has_claimed.get()
    }

    /// Whether this backup process must not prune yet, because its retention or its clock may be wrong.
    pub(super) fn is_on_probation(&self) -> bool {
        self.probation_since.get().is_some_and(|time| time.elapsed() < PROBATION)
    }

    pub(super) fn begin_probation(&self) {
        self.probation_since.set(Some(Instant::now()));
    }

    /// Takes over the store. The previous owner exits when it notices that.
    pub(super) async fn claim(&self, has_rival: bool) -> Result {
        self.store.put(OWNER, &self.identity).await?;
        self.has_claimed.set(true);
        if has_rival {
            self.begin_probation();
            warn!(
                "taking over from a follower that was at work. Retention removes nothing for an hour; check --keep"
            );
        }
        Ok(())
    }

    /// Writes an object, and tries again for as long as the store fails.
    pub(super) async fn put(&self, name: &str, message: &impl Message) -> Result {
        let mut backoff = Backoff::up_to(PAUSE_MAX);
        let mut failures = 0_u64;
        loop {
            match self.try_put(name, message).await {
                Err(error @ Error::Store { .. }) => {
                    self.status.note_failed_write(&error);
                    warn!(%error, "the backup is falling behind; trying again");
                }
                Ok(()) if failures > 0 => break,
                result => return result,
            }
            failures += 1;
            backoff.wait().await;
        }
        info!(failures, "the store works again");
        Ok(())
    }

    async fn try_put(&self, name: &str, message: &impl Message) -> Result {
        self.check_owner().await?;
        self.store.put(name, message).await?;
        self.status.note_write(message.encoded_len());
        Ok(())
    }

    /// Fails unless this backup process still owns the store.
    pub(super) async fn check_owner(&self) -> Result {
        match self.store.get::<String>(OWNER).await {
            Ok(owner) if owner == self.identity => Ok(()),
            Ok(owner) => Err(Error::Refused(format!(
                "another follower has taken over the store: {owner:?}. Give each follower its own store"
            ))),
            Err(error) if error.is_loss() => Err(Error::Refused(format!(
                "{error}. The store may have been emptied or unmounted. Check it, and start the follower again"
            ))),
            Err(error) => Err(error),
        }
    }
}
