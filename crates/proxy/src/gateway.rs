//! `etcd gateway start`: connects each client to a member, and copies bytes in both directions.

use std::cell::Cell;
use std::io;
use std::net::SocketAddr;
use std::ops::Deref;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use cobra::Input;
use daemon::log::List;
use dial::srv;
use tokio::net::TcpStream;
use tokio::task::{JoinSet, spawn_local};
use tokio::time::timeout;
use tracing::{debug, info, warn};

use crate::listen::Listener;
use crate::{discover, flags};

/// How long a connection attempt runs before the next member is tried in parallel, as in Happy
/// Eyeballs.
const ATTEMPT_DELAY: Duration = Duration::from_secs(2);
/// The connect timeout. The kernel gives up earlier.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(300);
/// The DNS timeout for an endpoint at startup.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// What `--retry-delay=0` stands for.
const RETRY_DELAY_FOR_ZERO: Duration = Duration::from_secs(300);
/// An endpoint of weight 0 gets one client for this many of an endpoint of weight 1 (RFC 2782).
const WEIGHT_SCALE: u64 = 100;

pub(crate) async fn start(input: &Input) -> Result<SocketAddr, String> {
    let remotes = remotes(input).await?;
    let listener = Listener::bind(&input.text("listen-addr"))?;
    let address = listener.address;
    for remote in &remotes {
        check_target(&remote.address, address).await?;
    }
    let endpoints = List::new(remotes.iter().map(|remote| &remote.address));
    info!(?endpoints, "ready to proxy client requests");
    let remotes = remotes.into_iter().map(Rc::new).collect();
    let gateway = Rc::new(Gateway { remotes, pick_count: Cell::new(0) });
    let delay = flags::duration(input, "retry-delay").unwrap_or(RETRY_DELAY_FOR_ZERO);
    spawn_local(Rc::clone(&gateway).retry_inactive(delay));
    spawn_local(async move {
        loop {
            let (client, _) = listener.accept().await;
            spawn_local(Rc::clone(&gateway).forward(client));
        }
    });
    Ok(address)
}

/// The endpoints from DNS, or else those of `--endpoints`.
async fn remotes(input: &Input) -> Result<Vec<Remote>, String> {
    let checks_records =
        flags::text(input, "discovery-srv").is_some() && !input.bool("insecure-discovery");
    if flags::text(input, "trusted-ca-file").is_some() && !checks_records {
        warn!(
            "--trusted-ca-file has no effect, because the gateway verifies only the endpoints of --discovery-srv, without --insecure-discovery"
        );
    }
    let discovered =
        discover::endpoints(input, "trusted-ca-file", &tls::Options::default()).await?;
    let from_srv = |srv_endpoint: &srv::Endpoint| {
        Remote::new(
            srv_endpoint.address(),
            srv_endpoint.record.priority,
            srv_endpoint.record.weight,
        )
    };
    match (discovered.as_slice(), input.list("endpoints")) {
        ([], []) => Err("no endpoints found".to_owned()),
        ([], configured) => configured.iter().map(|endpoint| Remote::parse(endpoint)).collect(),
        (discovered, _) => Ok(discovered.iter().map(from_srv).collect()),
    }
}

/// Rejects an endpoint that is the gateway itself, since one client would then use up all
/// descriptors.
async fn check_target(endpoint: &str, listen_address: SocketAddr) -> Result<(), String> {
    let resolved = dial::resolve(endpoint, LOOKUP_TIMEOUT).await;
    let resolved = resolved
        .map_err(|error| format!("failed to resolve endpoint host: {endpoint}: {error}"))?;
    // Only an address of this machine can be bound.
    let is_local = |address: &SocketAddr| std::net::UdpSocket::bind((address.ip(), 0)).is_ok();
    let is_gateway = |address: &SocketAddr| {
        *address == listen_address
            || address.port() == listen_address.port()
                && listen_address.ip().is_unspecified()
                && is_local(address)
    };
    if let Some(address) = resolved.into_iter().find(is_gateway) {
        return Err(format!(
            "SRV or endpoint ({endpoint}->{address}) should not resolve to the gateway listen addr ({listen_address})"
        ));
    }
    Ok(())
}

/// The client port of a member.
struct Remote {
    address: String,
    priority: u16,
    weight: u16,
    /// Whether the last attempt to connect succeeded.
    is_active: Cell<bool>,
    /// Whether an attempt has outlasted [`ATTEMPT_DELAY`], and none has ended since.
    is_slow: Cell<bool>,
}

impl Remote {
    fn new(address: String, priority: u16, weight: u16) -> Self {
        Self { address, priority, weight, is_active: Cell::new(true), is_slow: Cell::new(false) }
    }

    /// Reads `host:port` or a URL. The scheme has no meaning, because TLS passes through.
    fn parse(endpoint: &str) -> Result<Self, String> {
        let rest = endpoint.split_once("://").map_or(endpoint, |(_, rest)| rest);
        let address = rest.split('/').next().unwrap_or_default();
        match address.rsplit_once(':').map(|(_, port)| port.parse::<u16>()) {
            Some(Ok(_)) => Ok(Self::new(address.to_owned(), 0, 0)),
            _ => Err(format!("error parsing endpoint {endpoint:?}: expected host:port")),
        }
    }

    async fn connect(self: Rc<Self>) -> Option<TcpStream> {
        self.attempt(dial::connect(&self.address, CONNECT_TIMEOUT))
            .await
            .inspect(platform::limit_unsent)
    }

    async fn retry(self: Rc<Self>) {
        if Rc::clone(&self).connect().await.is_none() {
            warn!(
                address = self.address,
                "failed to activate endpoint (stay inactive for another interval)"
            );
        }
    }

    /// Waits for a connection attempt, and records its outcome.
    async fn attempt<T>(&self, connecting: impl Future<Output = io::Result<T>>) -> Option<T> {
        let address = self.address.as_str();
        let mut connecting = pin!(connecting);
        let result = match timeout(ATTEMPT_DELAY, &mut connecting).await {
            Ok(result) => result,
            Err(_) => {
                self.is_slow.set(true);
                connecting.await
            }
        };
        self.is_slow.set(false);
        match (self.is_active.replace(result.is_ok()), &result) {
            (true, Err(error)) => warn!(address, %error, "deactivated endpoint"),
            (false, Ok(_)) => info!(address, "activated"),
            _ => {}
        }
        result.ok()
    }
}

struct Gateway {
    remotes: Vec<Rc<Remote>>,
    /// Counts the choices, for round robin.
    pick_count: Cell<usize>,
}

impl Gateway {
    /// If no endpoint responds, the client's connection is closed.
    async fn forward(self: Rc<Self>, mut client: TcpStream) {
        if let Some(mut member) = self.connect().await {
            let address = member.peer_addr().ok();
            let result = tokio::io::copy_bidirectional(&mut client, &mut member).await;
            debug!(?address, ?result, "connection ended");
        }
    }

    /// Tries each endpoint at most once, and returns the first connection.
    async fn connect(&self) -> Option<TcpStream> {
        let mut untried = self.remotes.clone();
        let mut attempts = JoinSet::new();
        loop {
            if let Some(remote) = pick(&untried, self.pick_count.get()).cloned() {
                self.pick_count.set(self.pick_count.get().wrapping_add(1));
                untried.retain(|other| other.address != remote.address);
                attempts.spawn_local(remote.connect());
            }
            if let Ok(finished) = timeout(ATTEMPT_DELAY, attempts.join_next()).await
                && let Ok(Some(member)) = finished?
            {
                // The slower attempts continue in the background, and update the health of their
                // endpoints.
                attempts.detach_all();
                return Some(member);
            }
        }
    }

    async fn retry_inactive(self: Rc<Self>, delay: Duration) {
        loop {
            tokio::time::sleep(delay).await;
            // A slow endpoint still has an attempt in flight.
            let is_due = |remote: &&Rc<Remote>| !remote.is_active.get() && !remote.is_slow.get();
            for remote in self.remotes.iter().filter(is_due) {
                spawn_local(Rc::clone(remote).retry());
            }
        }
    }
}

/// Chooses among the active endpoints of the best priority: by weight, or round robin if they have
/// none. Slow ones come after the others.
///
/// DIFF(etcd): if none is active, the inactive ones are tried. etcd rejects clients until
/// `--retry-delay` has elapsed.
fn pick<R: Deref<Target = Remote>>(remotes: &[R], pick_count: usize) -> Option<&R> {
    let rank = |remote: &R| (!remote.is_active.get(), remote.is_slow.get(), remote.priority);
    let best = remotes.iter().map(rank).min()?;
    let best: Vec<&R> = remotes.iter().filter(|&remote| rank(remote) == best).collect();
    if best.iter().all(|remote| remote.weight == 0) {
        return Some(best[pick_count % best.len()]);
    }
    let scaled_weight = |remote: &&R| (u64::from(remote.weight) * WEIGHT_SCALE).max(1);
    let random = fastrand::u64(..best.iter().map(scaled_weight).sum::<u64>());
    let mut sum = 0;
    best.into_iter().find(|remote| {
        sum += scaled_weight(remote);
        random < sum
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn picks(remotes: &[&Remote], count: usize) -> String {
        (0..count)
            .filter_map(|pick_count| Some(pick(remotes, pick_count)?.address.as_str()))
            .collect()
    }

    #[test]
    fn active_endpoints_of_the_best_priority_are_picked_round_robin() {
        let [a, b, c] = [("a", 1), ("b", 1), ("c", 2)]
            .map(|(name, priority)| Remote::new(name.into(), priority, 0));
        assert_eq!(picks(&[&a, &b, &c], 4), "abab");
        for (failed, expected) in [(&a, "bb"), (&b, "cc"), (&c, "ab")] {
            failed.is_active.set(false);
            assert_eq!(picks(&[&a, &b, &c], 2), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_endpoint_is_passed_over_only_until_it_responds() {
        let [a, b] = ["a", "b"].map(|name| Remote::new(name.into(), 0, 0));
        let connecting = async {
            tokio::time::sleep(10 * ATTEMPT_DELAY).await;
            assert!(a.is_active.get());
            assert_eq!(picks(&[&a, &b], 2), "bb");
            Ok(())
        };
        assert_eq!(a.attempt(connecting).await, Some(()));
        assert_eq!(picks(&[&a, &b], 2), "ab");
    }

    #[test]
    fn weights_divide_the_clients() {
        fastrand::seed(1);
        let picked = picks(&[&Remote::new("a".into(), 0, 1), &Remote::new("b".into(), 0, 3)], 1000);
        assert!((200..300).contains(&picked.matches('a').count()));
    }
}
