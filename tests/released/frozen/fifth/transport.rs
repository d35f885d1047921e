//! A program that asks a distant leader for the times to live of many leases.

use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;
use std::{io, thread};

use platform::{Disk, MemDisk};
use transport::{
    Config, Connections, Event, LeaseRefusal, LeaseTtl, LeasesPerRequest, Metrics, MinThroughput,
    Owner, PeerUrl, Request, Socket, Transport,
};
use wal::snap::Snapshotter;

use crate::support::{PATIENCE, run};

methods! { Connections {
    with_round_trip: fn(Self, Duration) -> Self;
    counted_in: fn(Self, Arc<AtomicUsize>) -> Self;
} }
const _: &str = transport::SUCCESSOR_HEADER;

struct Leader;

impl Owner for Leader {
    fn event(&self, _event: Event) -> Option<Event> {
        None
    }

    fn request(&self, request: Request) {
        if let Request::LeaseTimeToLive { id, reply, .. } = request {
            let lease = LeaseTtl { ttl: 30, granted_ttl: 60, keys: Vec::new() };
            let _ = reply.send(if id == 1 { Ok(lease) } else { Err(LeaseRefusal::NotFound) });
        }
    }

    fn successor(&self) -> Option<u64> {
        Some(2)
    }
}

fn start() -> Result<(PeerUrl, Arc<Transport>), Box<dyn std::error::Error>> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let url = PeerUrl::parse(&format!("http://{}", listener.local_addr()?))?;
    let config = Config {
        id: 1,
        cluster_id: 1,
        urls: vec![url.to_string()],
        version: server::ETCD_VERSION.to_owned(),
        dial_timeout: PATIENCE,
        read_timeout: PATIENCE,
        write_timeout: PATIENCE,
        pace: MinThroughput { bytes: 1, window: PATIENCE },
        tls: None,
    };
    let disk = MemDisk::new();
    disk.create_dir_all(Path::new("/snap"), 0o700)?;
    let snapshotter = Snapshotter::new(disk, Path::new("/snap"));
    let transport = Transport::start(config, Arc::new(Leader), snapshotter, Metrics::new()?)?;
    let transport = Arc::new(transport);
    let server = Arc::downgrade(&transport);
    thread::spawn(move || {
        while let Ok((socket, _)) = listener.accept() {
            let Some(server) = server.upgrade() else { return };
            server.serve_once(Socket::Tcp(socket), false, ());
        }
    });
    Ok((url, transport))
}

#[test]
fn one_request_asks_about_many_leases() -> Result<(), Box<dyn std::error::Error>> {
    let (url, _transport) = start()?;
    run(async {
        let connections =
            Connections::new(None).with_round_trip(PATIENCE).counted_in(Arc::default());
        let mut ttls = [Some(0); 2];
        let note =
            |position: usize, lease: Option<LeaseTtl>| ttls[position] = lease.map(|it| it.ttl);
        let asked: io::Result<LeasesPerRequest> =
            connections.times_to_live(url, &[(1_i64, true), (2, false)], PATIENCE, note).await;
        assert_eq!(asked.expect("answers"), LeasesPerRequest::Many);
        assert_eq!(ttls, [Some(30), None]);
    });
    Ok(())
}
