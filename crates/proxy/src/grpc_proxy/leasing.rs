//! `--experimental-leasing-prefix`: the proxy takes leases on the keys that it reads, and serves
//! further reads locally.
//!
//! Leased keys are shared by all clients without a permission check, so leasing is suspended while
//! authentication is on.

use std::cell::RefCell;
use std::rc::Rc;

use api::{Error, Status};
use client::leasing::Leasing;
use client::relay::{self, Relay};
use client::{Client, Kv as _, Op, OpResponse};
use tracing::warn;

use super::cache::AGE_MAX;
use super::members::Caller;

pub(super) struct KeyLeases {
    client: Client,
    prefix: String,
    /// `None` while leasing is suspended.
    leasing: RefCell<Option<Leasing>>,
}

impl KeyLeases {
    pub(super) fn start(client: Client, prefix: String) -> Rc<Self> {
        let leasing = RefCell::new(Some(Leasing::new(&client, prefix.as_str())));
        let leases = Rc::new(Self { client, prefix, leasing });
        let polled = Rc::clone(&leases);
        tokio::task::spawn_local(async move {
            loop {
                polled.follow_auth_status().await;
                tokio::time::sleep(AGE_MAX).await;
            }
        });
        leases
    }

    /// Serves a request through the leases, or relays it if it needs the caller's token.
    pub(super) async fn execute(
        &self,
        caller: &Caller,
        relay: &Relay,
        op: Op,
    ) -> Result<OpResponse, Status> {
        // Another proxy may already have noticed that authentication is off, and hold leases.
        if self.leasing.borrow().is_none() && !matches!(op, Op::Get(_)) {
            self.follow_auth_status().await;
        }
        let leasing = self.leasing.borrow().clone();
        match (leasing, &caller.token) {
            (Some(leasing), None) => return leasing.execute(op).await.map_err(relay::status),
            // While authentication is off, members ignore tokens. Such writes must respect leases.
            (Some(leasing), Some(_)) if !matches!(op, Op::Get(_)) => {
                match leasing.execute(op.clone()).await {
                    Err(error) if is_auth_required(&error) => self.suspend(),
                    result => return result.map_err(relay::status),
                }
            }
            _ => {}
        }
        relay.execute(op).await
    }

    pub(super) fn suspend(&self) {
        if self.leasing.take().is_some() {
            warn!("--experimental-leasing-prefix has no effect while authentication is on");
        }
    }

    async fn follow_auth_status(&self) {
        match self.client.get(self.prefix.as_str()).count_only().await {
            Ok(_) => {
                let resume = || Leasing::new(&self.client, self.prefix.as_str());
                self.leasing.borrow_mut().get_or_insert_with(resume);
            }
            Err(error) if is_auth_required(&error) => self.suspend(),
            Err(_) => {}
        }
    }
}

/// Whether a member has rejected a read without a token because authentication is on.
pub(super) fn is_auth_required(error: &client::Error) -> bool {
    error.is(Error::UserEmpty) || error.is(Error::PermissionDenied)
}
