//! The limits on open connections, which keep file descriptors free for the WAL and the database.
//!
//! In a mixed cluster with etcd, each lease request needs a connection between a follower and the
//! leader. So those connections borrow the descriptors that clients do not use.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use replica::relay::RESERVED_ATTEMPTS;
use rpc::ConnectionPermit;

use crate::{Config, LaunchError};

/// etcd does not start with this many descriptors or fewer.
const ETCD_RESERVED_FDS: usize = 150;
/// The descriptors for the member's files, the runtimes of its other threads, name lookups, and the
/// connections that it opens to other members. An idle member has about 30 of these.
const INTERNAL_FDS: usize = 80;
/// The descriptors of the runtime of each client I/O thread.
const THREAD_FDS: usize = 4;
/// The connections that are reserved for other members, which need about a dozen each, unless
/// descriptors are very scarce.
const PEER_CONNECTIONS_RESERVED: usize = 100;
/// The maximum number of connections to the leader that borrow a descriptor. Each uses memory and
/// an ephemeral port.
const BORROWED_TO_LEADER_MAX: usize = 8192;
/// The connections that are reserved for the metrics port, so that probes are answered when clients
/// have used up their own limit.
const METRICS_CONNECTIONS_MIN: usize = 20;
/// With fewer descriptors for connections of all kinds, the member does not start.
const CONNECTIONS_MIN: usize = 60;

/// How the descriptors for connections are divided, and how many are in use.
#[derive(Debug, Default)]
pub(crate) struct FdBudget {
    /// The maximum number of client connections. Other connections may borrow three quarters of
    /// these.
    clients_max: usize,
    /// The descriptors reserved for persistent connections to the peer port.
    persistent_reserved: usize,
    /// The descriptors reserved for peer connections that close after one request or stream. They
    /// guarantee progress when nothing can be borrowed.
    short_lived_max: usize,
    /// Counts the connections of clients, and those to the metrics port.
    clients: ConnectionPermit,
    /// Counts all connections to the peer port, and the short-lived ones among them.
    peers: ConnectionPermit,
    short_lived: ConnectionPermit,
    /// The number of connections to the leader.
    pub(crate) to_leader: Arc<AtomicUsize>,
}

impl FdBudget {
    fn persistent_connections(&self) -> usize {
        self.peers.others().saturating_sub(self.short_lived.others())
    }

    fn borrowed_to_leader(&self) -> usize {
        self.to_leader.load(Ordering::Relaxed).saturating_sub(RESERVED_ATTEMPTS)
    }

    fn borrowed_fds(&self) -> usize {
        self.persistent_connections().saturating_sub(self.persistent_reserved)
            + self.borrowed_to_leader()
    }

    /// How many more descriptors can be borrowed; `None` if the limit is exceeded.
    fn borrowable(&self) -> Option<usize> {
        let client_fds = self.clients.others().max(self.clients_max / 4);
        self.clients_max.checked_sub(client_fds + self.borrowed_fds())
    }

    /// The maximum number of requests to the leader that may be in flight beyond
    /// [`RESERVED_ATTEMPTS`].
    pub(crate) fn extra_attempts_max(&self) -> usize {
        (self.borrowed_to_leader() + self.borrowable().unwrap_or(0)).min(BORROWED_TO_LEADER_MAX)
    }
}

/// The limit on open connections of one kind of port. Further ones wait in the listen backlog until
/// one is closed.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionLimit {
    pub(crate) descriptors: Arc<FdBudget>,
    is_peer_port: bool,
    /// The maximum number of connections, if no others are open.
    pub(crate) max: usize,
}

impl ConnectionLimit {
    pub(crate) fn is_reached(&self) -> bool {
        let descriptors = &self.descriptors;
        if !self.is_peer_port {
            return descriptors.clients.others() + descriptors.borrowed_fds() >= self.max;
        }
        descriptors.persistent_connections() >= descriptors.persistent_reserved
            && descriptors.borrowable().unwrap_or(0) == 0
            && descriptors.short_lived.others() >= descriptors.short_lived_max
    }

    /// Counts a connection until the returned value is dropped.
    pub(crate) fn acquire(&self) -> ConnectionPermit {
        let descriptors = &self.descriptors;
        if self.is_peer_port { descriptors.peers.clone() } else { descriptors.clients.clone() }
    }

    /// Counts the latest peer connection as short-lived if no descriptor is available for a
    /// persistent one.
    pub(crate) fn acquire_if_short_lived(&self) -> Option<ConnectionPermit> {
        let descriptors = &self.descriptors;
        if descriptors.persistent_connections() > descriptors.persistent_reserved
            && descriptors.borrowable().is_none()
        {
            Some(descriptors.short_lived.clone())
        } else {
            None
        }
    }
}

/// The limits of all kinds of ports.
#[derive(Debug)]
pub(crate) struct ConnectionLimits {
    pub(crate) clients: ConnectionLimit,
    pub(crate) metrics: ConnectionLimit,
    pub(crate) peers: ConnectionLimit,
}

impl ConnectionLimits {
    /// Divides the descriptors of this process among the ports.
    pub(crate) fn from_fd_limit(config: &Config) -> Result<Self, LaunchError> {
        let limit = platform::Limits::read().open_files;
        let limit = limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
        Self::with_fd_limit(limit, config)
    }

    fn with_fd_limit(limit: usize, config: &Config) -> Result<Self, LaunchError> {
        let listener_count = config.listen_client_urls.len()
            + config.listen_client_http_urls.len()
            + config.listen_metrics_urls.len()
            + config.listen_peer_urls.len();
        let threads = config.front_door_threads;
        let internal_fds = INTERNAL_FDS + listener_count + THREAD_FDS * threads;
        let required_fds = ETCD_RESERVED_FDS.max(internal_fds + CONNECTIONS_MIN);
        if limit <= required_fds {
            let hint = match required_fds > ETCD_RESERVED_FDS && threads > 1 {
                true => format!(", or set --front-door-threads to less than {threads}"),
                false => String::new(),
            };
            return Err(LaunchError::Resources(format!(
                "file descriptor limit of etcd process is too low; please set higher (limit {limit}, recommended-limit {required_fds}){hint}"
            )));
        }
        let connection_fds = limit - internal_fds;
        let peer_fds = PEER_CONNECTIONS_RESERVED.min(connection_fds / 3);
        let clients_max = connection_fds - peer_fds - METRICS_CONNECTIONS_MIN;
        let descriptors = Arc::new(FdBudget {
            clients_max,
            persistent_reserved: peer_fds - peer_fds / 2,
            short_lived_max: peer_fds / 2,
            ..FdBudget::default()
        });
        let limit = |is_peer_port, max| ConnectionLimit {
            descriptors: Arc::clone(&descriptors),
            is_peer_port,
            max,
        };
        Ok(Self {
            clients: limit(false, clients_max),
            metrics: limit(false, clients_max + METRICS_CONNECTIONS_MIN),
            peers: limit(true, peer_fds + clients_max - clients_max / 4),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_fd_limit(limit: usize, front_door_threads: usize) -> Result<ConnectionLimits, String> {
        let config = Config { front_door_threads, ..Config::default() };
        ConnectionLimits::with_fd_limit(limit, &config).map_err(|err| err.to_string())
    }

    /// Opens all connections that a port takes. Each has its permit, and another if it is
    /// short-lived.
    fn fill(limit: &ConnectionLimit) -> Vec<(ConnectionPermit, Option<ConnectionPermit>)> {
        let mut open = Vec::new();
        while !limit.is_reached() {
            assert!(open.len() < 1 << 16, "the limit is never reached");
            let permit = limit.acquire();
            open.push((
                permit,
                if limit.is_peer_port { limit.acquire_if_short_lived() } else { None },
            ));
        }
        open
    }

    #[test]
    fn connections_leave_descriptors_for_any_number_of_threads() {
        for threads in 1..=Config::FRONT_DOOR_THREADS_MAX {
            assert!(
                with_fd_limit(usize::MAX, threads).is_ok_and(|limits| !limits.peers.is_reached())
            );
            for limit in (0..400).chain([1024, 2000]) {
                for are_peers_first in [false, true] {
                    let Ok(limits) = with_fd_limit(limit, threads) else {
                        assert!(limit < 400, "{threads} threads do not start with {limit}");
                        continue;
                    };
                    let mut peers = if are_peers_first { fill(&limits.peers) } else { Vec::new() };
                    let clients = fill(&limits.clients);
                    let metrics = fill(&limits.metrics);
                    peers.extend(fill(&limits.peers));
                    assert!(limits.clients.max >= 20 && clients.len() >= limits.clients.max / 4);
                    assert!(metrics.len() == 20 && peers.len() >= 20);
                    let open = clients.len() + metrics.len() + peers.len();
                    assert!(limit - open >= INTERNAL_FDS + THREAD_FDS * threads);
                }
            }
        }
    }

    #[test]
    fn the_peer_port_borrows_from_clients_and_keeps_moving_when_it_is_full() {
        let limits = with_fd_limit(1024, 1).expect("enough");
        let mut peers = fill(&limits.peers);
        assert_eq!(peers.len(), limits.peers.max);
        let _clients = fill(&limits.clients);
        peers.retain(|(_, short_lived)| short_lived.is_none());
        assert!(peers.len() > 600);
        let short_lived = fill(&limits.peers);
        assert!(
            short_lived.len() == 50
                && short_lived.iter().all(|(_, short_lived)| short_lived.is_some())
        );
    }

    #[test]
    fn connections_to_the_leader_borrow_what_clients_leave() {
        let limits = with_fd_limit(1024, 1).expect("enough");
        let descriptors = &limits.peers.descriptors;
        let clients = fill(&limits.clients);
        assert_eq!(descriptors.extra_attempts_max(), 0);
        drop(clients);
        let extra_attempts = descriptors.extra_attempts_max();
        assert!(extra_attempts > 600);
        descriptors.to_leader.store(RESERVED_ATTEMPTS + extra_attempts, Ordering::Relaxed);
        assert_eq!(descriptors.extra_attempts_max(), extra_attempts);
        assert_eq!(fill(&limits.clients).len(), limits.clients.max - extra_attempts);
        assert_eq!(fill(&limits.peers).len(), PEER_CONNECTIONS_RESERVED);
    }

    #[test]
    fn too_few_descriptors_are_reported_with_the_ways_out() {
        assert!(with_fd_limit(151, 1).is_ok());
        assert!(with_fd_limit(150, 1).expect_err("too few").ends_with("recommended-limit 150)"));
        let error = with_fd_limit(200, 32).expect_err("too few");
        assert!(
            error.ends_with("limit 270), or set --front-door-threads to less than 32"),
            "{error}"
        );
    }
}
