//! The member list that clients get. It names proxies, so that clients which update their endpoints
//! stay with them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use api::etcdserverpb::{Member, MemberListResponse, ResponseHeader};
use client::Client;
use client::naming::{Endpoint, Manager, Update};
use cobra::Input;
use serde_json::{Value, json};
use tokio::task::spawn_local;
use tracing::{info, warn};

use crate::flags;

const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// The registered proxies, by their keys.
type Proxies = RefCell<BTreeMap<String, Endpoint>>;

/// `--resolver-prefix` and `--resolver-ttl`.
#[derive(Clone)]
pub(super) struct Registration {
    prefix: String,
    ttl: i64,
}

impl Registration {
    pub(super) fn read(input: &Input) -> Result<Option<Self>, String> {
        match (flags::text(input, "resolver-prefix"), input.int("resolver-ttl")) {
            (None, ..=0) => Ok(None),
            (None, _) => Err("invalid resolver-prefix \"\"".to_owned()),
            (Some(_), ttl @ ..=0) => Err(format!("invalid resolver-ttl {ttl}")),
            _ if input.bytes("advertise-client-url").is_empty() => {
                Err("invalid advertise-client-url \"\"".to_owned())
            }
            (Some(prefix), ttl) => Ok(Some(Self { prefix, ttl })),
        }
    }

    /// Registers this proxy, and returns when its lease has ended.
    async fn register(&self, client: &Client, local: &Endpoint) -> client::Result<()> {
        let session = client.session().ttl(self.ttl).await?;
        let key = format!("{}/{}", self.prefix, local.address);
        Manager::new(client, &self.prefix)?
            .add_endpoint(key, local.clone(), session.lease())
            .await?;
        info!(addr = local.address, "lease-ttl" = self.ttl, "registered session with lease");
        session.done().await;
        warn!("session expired; possible network partition or server restart");
        Ok(())
    }

    async fn watch_proxies(&self, client: &Client, proxies: &Proxies) -> client::Result<()> {
        let mut watcher = Manager::new(client, &self.prefix)?.watch().await?;
        proxies.take();
        while let Some(updates) = watcher.next().await {
            for update in updates? {
                match update {
                    Update::Add { key, endpoint, .. } => proxies.borrow_mut().insert(key, endpoint),
                    Update::Delete { key } => proxies.borrow_mut().remove(&key),
                };
            }
        }
        Ok(())
    }
}

pub(super) struct Registry {
    local: Endpoint,
    proxies: Rc<Proxies>,
}

impl Registry {
    pub(super) fn start(
        client: &Client,
        address: String,
        registration: Option<Registration>,
    ) -> Self {
        let name = platform::host_name();
        // etcd's proxies expect a string with JSON in it.
        let local = Endpoint { address, metadata: json!({ "name": name }).to_string().into() };
        let proxies: Rc<Proxies> = Rc::default();
        if let Some(registration) = registration {
            let client = client.clone();
            let local = local.clone();
            let proxies = Rc::clone(&proxies);
            spawn_local(async move {
                tokio::join!(
                    retry_forever("register this proxy", async || registration
                        .register(&client, &local)
                        .await),
                    retry_forever("watch the proxies", async || registration
                        .watch_proxies(&client, &proxies)
                        .await),
                )
            });
        }
        Self { local, proxies }
    }

    /// The registered proxies, or this one if none is known.
    pub(super) fn member_list(&self) -> MemberListResponse {
        let proxies = self.proxies.borrow();
        let fallback = if proxies.is_empty() { Some(&self.local) } else { None };
        let listed = proxies.values().chain(fallback);
        MemberListResponse {
            header: Some(ResponseHeader::default()),
            members: listed.map(member).collect(),
        }
    }
}

fn member(proxy: &Endpoint) -> Member {
    let metadata = proxy.metadata.as_str().unwrap_or_default();
    let metadata: Value = serde_json::from_str(metadata).unwrap_or_default();
    let name = metadata["name"].as_str().unwrap_or_default().to_owned();
    Member { name, client_urls: vec![proxy.address.clone()], ..Member::default() }
}

async fn retry_forever(action: &str, work: impl AsyncFn() -> client::Result<()>) {
    loop {
        if let Err(error) = Box::pin(work()).await {
            warn!(%error, "failed to {action}; trying again");
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
}
