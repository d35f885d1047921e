//! The cells, and the scenario that a seed draws for each.

use std::fmt;
use std::time::Duration;

use fastrand::Rng;

/// The numbers of the two members that have clients.
pub(crate) const LEADER: usize = 0;
pub(crate) const FOLLOWER: usize = 1;
/// The rate at which a burst of keep-alives gets its leases. So there are more of them where they
/// last longer, and their keep-alives take the same share of the CPUs in each cell.
pub(crate) const GRANTS_PER_SECOND: usize = 300;
/// The bursts of keep-alives on many streams have this many leases on each.
pub(crate) const LEASES_PER_STREAM: usize = 2;
pub(crate) const LARGE_BYTES: usize = 10_000;
/// The numbers of calls in a burst.
const COUNTS: [usize; 3] = [300, 500, 1100];
const MANY_CONNECTIONS: usize = 300;
const STREAMS_MAX: usize = 1000;

/// The conditions under which a scenario is run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cell {
    pub(crate) name: &'static str,
    pub(crate) round_trip_ms: u64,
    /// The bandwidth of each connection between members.
    pub(crate) bytes_per_second: Option<usize>,
    /// The WAL fsync latency.
    pub(crate) sync_ms: u64,
    /// The limit on open files of each member.
    pub(crate) files: usize,
    pub(crate) members: usize,
}

const NEAR: Cell = Cell {
    name: "near",
    round_trip_ms: 0,
    bytes_per_second: None,
    sync_ms: 0,
    files: 16_384,
    members: 3,
};

pub(crate) const CELLS: [Cell; 9] = [
    NEAR,
    Cell { name: "few-files", files: 1024, members: 5, ..NEAR },
    Cell { name: "zones", round_trip_ms: 20, sync_ms: 20, files: 4096, ..NEAR },
    Cell {
        name: "regions",
        round_trip_ms: 100,
        bytes_per_second: Some(10_000_000),
        members: 7,
        ..NEAR
    },
    Cell { name: "continents", round_trip_ms: 200, files: 1024, ..NEAR },
    Cell { name: "thin", round_trip_ms: 400, bytes_per_second: Some(1_000_000), ..NEAR },
    Cell { name: "satellite", round_trip_ms: 1200, ..NEAR },
    Cell { name: "slow-disk", sync_ms: 1000, ..NEAR },
    Cell {
        name: "far-and-slow",
        round_trip_ms: 200,
        sync_ms: 200,
        files: 1024,
        members: 4,
        ..NEAR
    },
];

impl Cell {
    /// etcd's tuning guide recommends the response time of a peer, which includes its disk latency.
    pub(crate) fn heartbeat_ms(self) -> u64 {
        (self.round_trip_ms + self.sync_ms).max(100)
    }

    pub(crate) fn election_ms(self) -> u64 {
        10 * self.heartbeat_ms()
    }

    /// The TTL of short leases: the least that the members grant, but at least five seconds.
    pub(crate) fn ttl_seconds(self) -> u64 {
        (self.election_ms() * 3 / 2).div_ceil(1000).max(5)
    }
}

/// What each client of a burst does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Calls(Call),
    /// It opens watchers on one stream, and writes a key that all of them watch.
    Watchers,
    /// It keeps all leases alive on one stream.
    OneStream,
    /// It keeps a few leases alive on a stream of its own.
    ManyStreams,
}

/// The calls with one request and one response, which the JSON gateway takes, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Call {
    Put,
    LargePut,
    Range,
    Transaction,
    Lock,
    LockService,
    Deletion,
    Grant,
    TimeToLive,
    Revocation,
    Compaction,
    Status,
    Authenticate,
}

/// The last two end each scenario in this order, because their leases then expire, which would
/// disturb other bursts.
pub(crate) const KINDS: [(&str, Kind); 16] = [
    ("puts", Kind::Calls(Call::Put)),
    ("large-puts", Kind::Calls(Call::LargePut)),
    ("ranges", Kind::Calls(Call::Range)),
    ("transactions", Kind::Calls(Call::Transaction)),
    ("locks", Kind::Calls(Call::Lock)),
    ("lock-service", Kind::Calls(Call::LockService)),
    ("deletions", Kind::Calls(Call::Deletion)),
    ("grants", Kind::Calls(Call::Grant)),
    ("times-to-live", Kind::Calls(Call::TimeToLive)),
    ("watchers", Kind::Watchers),
    ("revocations", Kind::Calls(Call::Revocation)),
    ("compactions", Kind::Calls(Call::Compaction)),
    ("status", Kind::Calls(Call::Status)),
    ("logins", Kind::Calls(Call::Authenticate)),
    ("many-streams", Kind::ManyStreams),
    ("one-stream", Kind::OneStream),
];

/// How clients reach their member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    Direct,
    Gateway,
    Proxy,
}

pub(crate) const ALL_ROUTES: [Route; 3] = [Route::Direct, Route::Gateway, Route::Proxy];

impl Route {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Direct => "direct",
            Self::Gateway => "gateway",
            Self::Proxy => "proxy",
        }
    }
}

/// Many calls, watchers or leases of one kind at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Burst {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    pub(crate) route: Route,
    pub(crate) member: usize,
    pub(crate) count: usize,
    pub(crate) connections: usize,
}

impl Burst {
    /// About the time for which the burst keeps the CPUs busy with one cluster. Keep-alives are
    /// paced, but on many streams two CPUs sustain only those of two clusters. With more, even a
    /// follower of etcd lets short leases expire.
    pub(crate) fn busy_time(self) -> Duration {
        match self.kind {
            Kind::Calls(_) | Kind::Watchers => Duration::from_millis(self.count as u64),
            Kind::ManyStreams => Duration::from_millis(4500),
            Kind::OneStream => Duration::ZERO,
        }
    }

    /// Gives a burst that was drawn a size and a shape that etcd can serve.
    fn fit(mut self, cell: Cell) -> Self {
        // For a call, a member of etcd may need the client's connection, one to the leader, and an
        // idle one of an earlier burst.
        let calls_max = cell.files / 3;
        let leases = GRANTS_PER_SECOND * cell.ttl_seconds() as usize;
        let bytes_max = cell.bytes_per_second.map_or(usize::MAX, |bytes| 2 * bytes);
        let count = self.count.min(calls_max);
        self.count = match self.kind {
            Kind::Calls(Call::LargePut) => count.min(bytes_max / LARGE_BYTES),
            // etcd checks all passwords at once. With hundreds, its heartbeats are so late that it
            // loses the leadership.
            Kind::Calls(Call::Authenticate) if self.member == LEADER => count.min(100),
            // Each of them reads all keys.
            Kind::Calls(Call::Compaction) => count / 50,
            Kind::Calls(_) | Kind::Watchers => count,
            Kind::OneStream => leases,
            Kind::ManyStreams => (leases / 2).min(LEASES_PER_STREAM * calls_max.min(STREAMS_MAX)),
        };
        if self.route == Route::Gateway && !matches!(self.kind, Kind::Calls(_)) {
            self.route = Route::Direct;
        }
        // A follower of etcd takes one RTT for each keep-alive of a stream, and etcd's proxy puts
        // all keep-alives on one stream.
        self.member = match self.kind {
            Kind::ManyStreams if self.route == Route::Direct => FOLLOWER,
            Kind::ManyStreams | Kind::OneStream => LEADER,
            Kind::Calls(_) | Kind::Watchers => self.member,
        };
        // Each call through the gateway also opens a connection of its own.
        if self.kind == Kind::OneStream || self.route == Route::Gateway {
            self.connections = 1;
        }
        self.with_count(self.count)
    }

    pub(crate) fn with_count(self, count: usize) -> Self {
        Self { count, connections: self.connections.min(count), ..self }
    }
}

impl fmt::Display for Burst {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, count, .. } = self;
        let member = if self.member == LEADER { "the leader" } else { "a follower" };
        let connections = if self.route == Route::Gateway { self.count } else { self.connections };
        write!(
            out,
            "{name} ({count} at {member}, {}, connections: {connections})",
            self.route.name()
        )
    }
}

/// The scenario of the cell with this number, which has one burst of each kind. Each kind takes the
/// routes in turn from cell to cell and from seed to seed, unless `route` is given.
pub(crate) fn draw(number: usize, seed: u32, route: Option<Route>) -> Vec<Burst> {
    let mut rng = Rng::with_seed(u64::from(seed) * CELLS.len() as u64 + number as u64);
    let mut bursts = Vec::new();
    for (index, (name, kind)) in KINDS.into_iter().enumerate() {
        let burst = Burst {
            name,
            kind,
            route: route.unwrap_or(ALL_ROUTES[(index + number + seed as usize) % ALL_ROUTES.len()]),
            member: if rng.bool() { LEADER } else { FOLLOWER },
            count: COUNTS[rng.usize(0..COUNTS.len())],
            connections: if rng.bool() { 1 } else { MANY_CONNECTIONS },
        };
        bursts.push(burst.fit(CELLS[number]));
    }
    rng.shuffle(&mut bursts[..KINDS.len() - 2]);
    bursts
}

#[cfg(test)]
mod tests {
    use super::{CELLS, draw};

    #[test]
    fn the_options_that_a_failure_prints_draw_the_same_burst() {
        for seed in 0..10 {
            for number in 0..CELLS.len() {
                for burst in draw(number, seed, None) {
                    assert!(draw(number, seed, Some(burst.route)).contains(&burst), "{burst}");
                    assert!((1..=burst.count).contains(&burst.connections), "{burst}");
                }
            }
        }
    }
}
