//! The limits on open connections, which keep file descriptors free for the log and the database.

use std::sync::Arc;

use rpc::ConnectionPermit;

use crate::{Config, LaunchError};

/// etcd does not start with this many descriptors or fewer.
const TOO_FEW_FDS: usize = 150;
/// The descriptors for the member's files, the runtimes of its other threads, name lookups, and the connections that it
/// opens to other members. An idle member has about 30 of these.
const OWN_FDS: usize = 80;
/// The descriptors of the runtime of each front-door thread.
const THREAD_FDS: usize = 4;
/// The connections from other members, which need about a dozen each, unless descriptors are very scarce. Without a limit,
/// connections to the peer port could keep the log from opening its next segment.
const PEER_CONNECTIONS_USUAL: usize = 100;
/// The most connections from other members if descriptors are plentiful. A follower that runs etcd keeps one for each stream
/// whose renewals it forwards at the same time, and these must not keep raft's connections waiting.
const PEER_CONNECTIONS_MAX: usize = 4096;
/// The peer port gets a quarter of the descriptors beyond this number. Below it, clients may need them all.
const PLENTIFUL_FDS: usize = 30_000;
/// The connections that are reserved for the metrics port, so that probes are answered when clients have used up their own
/// limit.
const METRICS_CONNECTIONS_MIN: usize = 20;
/// With fewer descriptors for connections of all kinds, the member does not start.
const CONNECTIONS_MIN: usize = 60;

/// The limit on open connections of one kind of port. Further ones wait in the kernel's queue until one is closed.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionLimit {
    permit: Arc<ConnectionPermit>,
    pub(crate) max: usize,
}

impl ConnectionLimit {
    pub(crate) fn is_reached(&self) -> bool {
        self.permit.others() >= self.max
    }

    /// Counts a connection until the returned value is dropped.
    pub(crate) fn count(&self) -> ConnectionPermit {
        ConnectionPermit::clone(&self.permit)
    }
}

/// The limits of all kinds of ports.
pub(crate) struct ConnectionLimits {
    pub(crate) clients: ConnectionLimit,
    pub(crate) metrics: ConnectionLimit,
    pub(crate) peers: ConnectionLimit,
}

impl ConnectionLimits {
    /// Divides the descriptors of this process among the ports.
    pub(crate) fn by_descriptors(config: &Config) -> Result<Self, LaunchError> {
        let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        let limit = limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
        Self::divide(limit, config)
    }

    fn divide(limit: usize, config: &Config) -> Result<Self, LaunchError> {
        let listeners = config.listen_client_urls.len()
            + config.listen_client_http_urls.len()
            + config.listen_metrics_urls.len()
            + config.listen_peer_urls.len();
        let threads = config.front_door_threads;
        let own = OWN_FDS + listeners + THREAD_FDS * threads;
        let too_few = TOO_FEW_FDS.max(own + CONNECTIONS_MIN);
        if limit <= too_few {
            let hint = match too_few > TOO_FEW_FDS && threads > 1 {
                true => format!(", or set --front-door-threads to less than {threads}"),
                false => String::new(),
            };
            return Err(LaunchError::Resources(format!(
                "file descriptor limit of etcd process is too low; please set higher (limit {limit}, recommended-limit {too_few}){hint}"
            )));
        }
        let connections = limit - own;
        let spare = connections.saturating_sub(PLENTIFUL_FDS) / 4;
        let peers_max = (PEER_CONNECTIONS_USUAL + spare).min(PEER_CONNECTIONS_MAX);
        let peers_max = peers_max.min(connections / 3);
        let metrics_max = connections - peers_max;
        let max = metrics_max - METRICS_CONNECTIONS_MIN;
        let permit = Arc::new(ConnectionPermit::default());
        Ok(Self {
            clients: ConnectionLimit { permit: Arc::clone(&permit), max },
            metrics: ConnectionLimit { permit, max: metrics_max },
            peers: ConnectionLimit { permit: Arc::default(), max: peers_max },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn divide(limit: usize, front_door_threads: usize) -> Result<[usize; 3], String> {
        let config = Config { front_door_threads, ..Config::default() };
        let limits = ConnectionLimits::divide(limit, &config).map_err(|err| err.to_string())?;
        Ok([limits.clients.max, limits.metrics.max, limits.peers.max])
    }

    #[test]
    fn connections_leave_descriptors_for_any_number_of_threads() {
        for threads in 1..=Config::FRONT_DOOR_THREADS_MAX {
            for limit in (0..2000).chain([usize::MAX]) {
                let Ok([clients, with_metrics, peers]) = divide(limit, threads) else {
                    assert!(limit < 400, "{threads} threads do not start with {limit}");
                    continue;
                };
                assert!(clients >= 20 && with_metrics == clients + 20 && peers >= 20);
                assert!(limit - with_metrics - peers >= OWN_FDS + THREAD_FDS * threads);
            }
        }
    }

    #[test]
    fn the_peer_port_gets_more_only_of_plentiful_descriptors() {
        let peers = |limit| divide(limit, 1).expect("enough")[2];
        assert_eq!(peers(1024), PEER_CONNECTIONS_USUAL);
        assert_eq!(peers(30_000), PEER_CONNECTIONS_USUAL);
        assert!(peers(40_000) > 2000);
        assert_eq!(peers(usize::MAX), PEER_CONNECTIONS_MAX);
    }

    #[test]
    fn too_few_descriptors_are_reported_with_the_ways_out() {
        assert!(divide(151, 1).is_ok());
        assert!(divide(150, 1).expect_err("too few").ends_with("recommended-limit 150)"));
        let error = divide(200, 32).expect_err("too few");
        assert!(
            error.ends_with("limit 270), or set --front-door-threads to less than 32"),
            "{error}"
        );
    }
}
