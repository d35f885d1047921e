//! `etcd grpc-proxy start`: a reverse proxy for etcd's gRPC API.
//!
//! ```text
//! client -> port -> connection -> call -> service -+-> kv (cache, leasing) ----+-> members -> client::relay
//!                       |                          +-> watch (broadcasts) -----+
//!                       +-> http_handlers          +-> streams, other calls ---+
//! ```
//!
//! A connection has a task, and so has each RPC. Messages pass through as bytes unless an option
//! needs to change them. The proxy has no credentials of its own: each request goes to a member
//! with its client's token.

mod cache;
mod call;
mod connection;
mod connection_state;
mod http_handlers;
mod keepalive;
mod key_range;
mod kv;
mod leasing;
mod members;
mod memory;
mod metrics;
mod namespace;
mod payload_log;
mod port;
mod registry;
mod security;
mod service;
mod streams;
mod watch;
mod write_summary;

use std::net::SocketAddr;
use std::rc::Rc;

use cobra::Input;
use tracing::{info, warn};

use crate::flags;
use crate::listen::Listener;
use members::MemberClients;
use metrics::Metrics;
use port::Port;
use registry::{Registration, Registry};

/// What all connections share.
struct Proxy {
    members: Rc<MemberClients>,
    metrics: Rc<Metrics>,
    memory: Rc<memory::MemoryLimiter>,
    kv: kv::Kv,
    watch_ranges: Rc<watch::WatchRanges>,
    snapshots: streams::SnapshotLimiter,
    /// `None` if the member list shows the real members.
    registry: Option<Registry>,
    ping_policy: grpc::server::KeepalivePolicy,
    streams_max: u32,
    logs_payloads: bool,
}

pub(crate) async fn start(input: &Input) -> Result<SocketAddr, String> {
    if let Some(seed) = knobs::seed() {
        info!(seed, values = knobs::describe(seed), "drew the knobs of a build for tests");
    }
    let registration = Registration::read(input)?;
    let (acceptor, member_tls) = security::read(input)?;
    let certificates = security::watch_expiry(acceptor.as_ref(), member_tls.as_ref())?;
    let listener = Listener::bind(&input.text("listen-addr"))?;
    let address = listener.address;
    info!(%address, "listening for gRPC proxy client requests");
    if input.bool("enable-pprof") {
        warn!("--enable-pprof has no effect: only members serve profiles");
    }
    let members = Rc::new(MemberClients::connect(input, member_tls).await?);
    let metrics = Rc::new(Metrics::new());
    metrics.register_expiry(certificates);
    let advertised = flags::text(input, "advertise-client-url");
    let proxy = Rc::new(Proxy {
        kv: kv::Kv::start(input, &members, &metrics),
        watch_ranges: Rc::new(watch::WatchRanges::new(&members, &metrics)),
        snapshots: streams::SnapshotLimiter::new(),
        registry: advertised
            .map(|advertised_url| Registry::start(members.client(), advertised_url, registration)),
        ping_policy: keepalive::policy(input),
        streams_max: match u32::try_from(input.uint("max-concurrent-streams")) {
            Ok(0) | Err(_) => u32::MAX,
            Ok(max) => max,
        },
        logs_payloads: input.bool("experimental-enable-grpc-logging"),
        memory: Rc::default(),
        members,
        metrics,
    });
    if let Some(url) = flags::text(input, "metrics-addr") {
        Port::open_for_http(&url, Rc::clone(&proxy), acceptor.clone())?;
    }
    Port { proxy, acceptor, serves_grpc: true }.serve(listener);
    info!(%address, "started gRPC proxy");
    Ok(address)
}
