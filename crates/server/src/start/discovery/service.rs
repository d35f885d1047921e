//! v3 discovery: registers this member at another etcd cluster, and waits until all initial members
//! have done so.

use std::collections::BTreeSet;
use std::time::Duration;

use client::Client;
use cluster::{Cluster, InitialCluster};
use daemon::log::List;
use gotext::std_duration;
use tracing::{info, warn};

use super::registry::{Error, Keys, Registration, Registry};
use crate::shared::spawn::new_runtime;
use crate::{Config, DiscoveryLogin, DiscoveryService, LaunchError};

/// The bounds of the exponential backoff after a failed request, as in etcd.
const BACKOFF_MIN: Duration = Duration::from_secs(2);
const BACKOFF_MAX: Duration = Duration::from_secs(256);
/// Servers disconnect clients that ping too often, and Go's library raises lower values to this,
/// too.
const KEEPALIVE_TIME_MIN: Duration = Duration::from_secs(10);

/// Returns the initial members. Blocks for as long as some are missing, or the service is
/// unavailable.
pub(super) fn members(
    config: &Config,
    settings: &DiscoveryService,
) -> Result<InitialCluster, LaunchError> {
    if config.initial_cluster_existing {
        let text = "v3 discovery only founds new clusters; to join one, use --initial-cluster";
        return Err(LaunchError::Join(text.to_owned()));
    }
    info!("Bootstrapping cluster using v3 discovery.");
    let local_entry =
        InitialCluster { members: [(config.name.clone(), config.peer_urls())].into() };
    let single_member_cluster = Cluster::bootstrap(&local_entry, &settings.token)?;
    let id = single_member_cluster.member_by_name(&config.name).expect("the only member").id;
    let keys = Keys::new(&settings.token, id);
    let result = new_runtime()?.block_on(join(settings, &keys, local_entry.to_string()));
    let cluster = result.map_err(|error| {
        log_advice(&error, settings, &keys);
        LaunchError::Join(format!("failed to join discovery cluster ({error})"))
    })?;
    info!(%cluster, "discovery joined cluster successfully");
    Ok(cluster)
}

async fn join(
    settings: &DiscoveryService,
    keys: &Keys,
    registration: String,
) -> Result<InitialCluster, Error> {
    let client = Client::connect(client_config(settings)).await?;
    let mut registrant = Registrant {
        client,
        keys,
        registration,
        has_registered: false,
        logged_keys: BTreeSet::new(),
    };
    let mut backoff = BACKOFF_MIN;
    loop {
        match registrant.step().await {
            Ok(Some(cluster)) => return Ok(cluster),
            Ok(None) => backoff = BACKOFF_MIN,
            Err(Error::Client(error)) => {
                warn!(%error, backoff = std_duration(backoff), "retry connecting to discovery service");
                tokio::time::sleep(backoff).await;
                backoff = BACKOFF_MAX.min(2 * backoff);
            }
            Err(error) => return Err(error),
        }
    }
}

/// A member that wants to be an initial member.
struct Registrant<'a> {
    client: Client,
    keys: &'a Keys,
    /// The value for its key.
    registration: String,
    /// Whether this run has written the value. An earlier one may have used another name.
    has_registered: bool,
    /// The keys of the initial members that have been logged.
    logged_keys: BTreeSet<String>,
}

impl Registrant<'_> {
    /// Reads the registry. Then returns the cluster, registers, or waits for a change. Each step
    /// begins with what the service has, so that neither a lost connection nor a compaction can
    /// hide an initial member.
    async fn step(&mut self) -> Result<Option<InitialCluster>, Error> {
        let Keys { size, members, local_member } = self.keys;
        let size = self.client.get(size.as_str()).await?;
        let registrations = self.client.get(members.as_str()).prefix().await?;
        let registry = Registry::new(size.kvs.first(), registrations.kvs)?;
        for Registration { key, value } in &registry.initial_members {
            if self.logged_keys.insert(key.clone()) {
                info!(memberKey = key, memberInfo = value, "found peer from discovery service");
            }
        }
        let is_initial_member = registry.contains(local_member);
        if !is_initial_member && registry.is_complete() {
            return Err(Error::Full);
        }
        if !is_initial_member || !self.has_registered {
            self.register().await?;
        } else if registry.is_complete() {
            return registry.initial_cluster().map(Some);
        } else {
            self.wait(&registry, registrations.header.unwrap_or_default().revision).await?;
        }
        Ok(None)
    }

    async fn register(&mut self) -> client::Result<()> {
        let key = self.keys.local_member.as_str();
        let value = self.registration.as_str();
        self.client.put(key, value).await?;
        self.has_registered = true;
        info!(memberKey = key, memberInfo = value, "register member itself successfully");
        Ok(())
    }

    /// Waits for a registration after `revision`.
    async fn wait(&self, registry: &Registry, revision: i64) -> client::Result<()> {
        let peers_found = registry.initial_members.len();
        info!(
            clusterSize = registry.size,
            "found-peers" = peers_found,
            "waiting for peers from discovery service"
        );
        let watch = self.client.watch(self.keys.members.as_str()).prefix();
        let mut watcher = watch.start_revision(revision.saturating_add(1)).await?;
        watcher.next().await.transpose().map(drop)
    }
}

fn client_config(settings: &DiscoveryService) -> client::Config {
    let mut config = client::Config::new(&settings.endpoints).timeout(settings.request_timeout);
    if !settings.dial_timeout.is_zero() {
        config = config.dial_timeout(settings.dial_timeout);
    }
    if !settings.keepalive_time.is_zero() {
        let time = settings.keepalive_time.max(KEEPALIVE_TIME_MIN);
        config = config.keep_alive(time, settings.keepalive_timeout);
    }
    if let Some(tls) = &settings.tls {
        config = config.tls(tls.clone().into());
    }
    match &settings.login {
        Some(DiscoveryLogin::Password(name, password)) => config.user(name, password),
        Some(DiscoveryLogin::Token(token)) => config.token(token),
        None => config,
    }
}

/// Logs how the operator can resolve an error.
fn log_advice(error: &Error, settings: &DiscoveryService, keys: &Keys) {
    match error {
        // DIFF(etcd): etcd gives this advice for every error.
        Error::Full => {
            warn!(
                "discovery-token" = settings.token,
                "discovery-endpoints" = ?List::new(&settings.endpoints),
                "failed to bootstrap; discovery token was already used"
            );
            warn!("do not reuse discovery token; generate a new one to bootstrap a cluster");
        }
        Error::NoSize | Error::BadSize => {
            warn!(
                key = keys.size,
                "put the number of members into this key of the discovery service"
            );
        }
        Error::InvalidUrl(_) | Error::DuplicateName(_) | Error::Client(_) => {
            let advice = format!(
                "check the discovery service with `ETCDCTL_ENDPOINTS={} etcdctl get --prefix {}`, or list the members in --initial-cluster instead",
                shell::word(&settings.endpoints.join(",")),
                shell::word(&keys.members)
            );
            warn!(advice, "the discovery service does not provide the initial cluster");
        }
    }
}
