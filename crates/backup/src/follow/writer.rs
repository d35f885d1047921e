//! Writes to the store for a follower: waits out failures, and notices when another follower has taken over.
//!
//! The follower that started last owns the store, so a killed one leaves no lock behind. The previous owner may complete
//! one more write, which at worst makes two segments overlap.

use std::time::Duration;

use prost::Message;
use tracing::{info, warn};

use super::Backoff;
use crate::name::OWNER;
use crate::{Error, Result, Store, format_time, now};

const PAUSE_MAX: Duration = Duration::from_secs(10);

pub(super) struct Writer<'a> {
    pub(super) store: &'a Store,
    identity: String,
}

impl<'a> Writer<'a> {
    pub(super) async fn claim(store: &'a Store) -> Result<Self> {
        let identity = format!("process {}, started at {}", std::process::id(), format_time(now()));
        store.put(OWNER, &identity).await?;
        Ok(Self { store, identity })
    }

    /// Writes an object, and tries again for as long as the store fails.
    pub(super) async fn put(&self, name: &str, message: &impl Message) -> Result {
        let (mut backoff, mut failures) = (Backoff::up_to(PAUSE_MAX), 0_u64);
        loop {
            match self.try_put(name, message).await {
                Err(error @ Error::Store { .. }) => {
                    warn!(%error, "the backup is falling behind; trying again")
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
        match self.store.get::<String>(OWNER).await {
            Ok(owner) if owner == self.identity => self.store.put(name, message).await,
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
