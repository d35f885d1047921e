//! A program that gives its data to damaged members, and renews many leases over kept connections.

use std::io::{self, Read};
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use platform::{Disk, MemDisk};
use transport::{
    AWAITS_REDUNDANCY_HEADER, Answer, Call, Config, Connections, Declined, Donor, Download, Event,
    LeaseRefusal, LeasesPerRequest, MAX_LEARNERS_HEADER, Metrics, MinThroughput, Owner, PeerUrl,
    Renewed, Request, STANDBY_HEADER, SnapshotDb, Socket, Tls, Transport, Versions,
};
use wal::snap::Snapshotter;

use crate::support::{PATIENCE, run};

methods! { Call {
    rows: fn(PeerUrl, u64, Bytes, Duration) -> Self;
} }
methods! { Connections {
    new: fn(Option<&Tls>) -> Self;
    clone: fn(&Self) -> Self;
} }
variants! { LeasesPerRequest { One, Many } }
const _: fn(Renewed) -> (usize, Option<i64>) = |it| (it.position, it.ttl);
const _: fn(&Download) -> (i64, u64) = |it| (it.revision, it.bytes);
const _: [&str; 3] = [AWAITS_REDUNDANCY_HEADER, MAX_LEARNERS_HEADER, STANDBY_HEADER];
const _: usize = transport::RENEWALS_PER_REQUEST_MAX;
const _: fn(Socket, &Tls, PeerUrl) = |socket, tls, url| {
    let _ = async move {
        let donor: Arc<dyn Donor> = Arc::new(OnlyRows);
        let _: Declined =
            transport::decline_or_donate(socket, Some(tls), "not yet", Some(donor)).await;
        let _: io::Result<Download> = Download::begin(url, Some(tls), 1_u64, PATIENCE).await;
    };
};
const _: () = {
    const fn is_value<T: Copy + Eq>() {}
    is_value::<(LeasesPerRequest, Renewed)>();
};
shared!(Connections, Download, LeasesPerRequest, Renewed);

const DATABASE: &[u8] = b"all rows";

/// Has only the methods that a donor must have.
struct OnlyRows;

impl Donor for OnlyRows {
    fn cluster_id(&self) -> u64 {
        1
    }

    fn rows(&self, _question: &[u8]) -> Bytes {
        Bytes::new()
    }
}

struct Data;

impl Donor for Data {
    fn cluster_id(&self) -> u64 {
        1
    }

    fn rows(&self, question: &[u8]) -> Bytes {
        [b"rows of ", question].concat().into()
    }

    fn database(&self) -> Option<(Box<dyn SnapshotDb>, i64)> {
        Some((Box::new(Data), 7))
    }
}

impl SnapshotDb for Data {
    fn size(&self) -> u64 {
        DATABASE.len() as u64
    }

    fn read_at(&mut self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        (&DATABASE[offset as usize..]).read(into)
    }
}

struct Leader;

impl Owner for Leader {
    fn event(&self, _event: Event) -> Option<Event> {
        None
    }

    fn request(&self, request: Request) {
        match request {
            Request::LeaseRenew { id, reply } => {
                let _ = reply.send(if id == 1 { Ok(60) } else { Err(LeaseRefusal::NotFound) });
            }
            Request::Version { reply } => {
                let _ = reply.send(Versions { cluster: None, storage: None });
            }
            _ => {}
        }
    }

    fn introduction(&self) -> Bytes {
        Bytes::from_static(b"friend")
    }

    fn admits(&self, _from: u64, introduction: &[u8]) -> bool {
        introduction == b"friend"
    }

    fn expect_snapshot(&self, _introduction: &[u8]) {}

    fn donor(&self) -> Option<Arc<dyn Donor>> {
        Some(Arc::new(Data))
    }

    fn max_learners(&self) -> Option<usize> {
        Some(2)
    }

    fn awaits_redundancy(&self) -> bool {
        true
    }

    fn standby(&self) -> Option<String> {
        Some("far".to_owned())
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
            server.serve(Socket::Tcp(socket), ());
        }
    });
    Ok((url, transport))
}

#[test]
fn a_member_gives_rows_and_its_database() -> Result<(), Box<dyn std::error::Error>> {
    let (url, _transport) = start()?;
    let rows = Call::rows(url.clone(), 1, "a page".into(), PATIENCE).send_blocking()?;
    assert_eq!(rows.body, "rows of a page");
    run(async {
        let download = Download::begin(url, None, 1, PATIENCE).await.expect("a database");
        assert_eq!((download.revision, download.bytes), (7, DATABASE.len() as u64));
        let mut copy = Vec::new();
        let write = |part: &[u8], offset: u64| -> io::Result<()> {
            assert_eq!(offset, copy.len() as u64);
            copy.extend_from_slice(part);
            Ok(())
        };
        let finished: io::Result<()> = download.finish(write).await;
        finished.expect("the whole database");
        assert_eq!(copy, DATABASE);
    });
    Ok(())
}

#[test]
fn kept_connections_carry_pages_and_renewals() -> Result<(), Box<dyn std::error::Error>> {
    let (url, _transport) = start()?;
    run(async {
        let connections = Connections::new(None);
        let page: io::Result<Answer> =
            connections.send(Call::get(url.clone(), "/version", PATIENCE)).await;
        let headers = page.expect("a page").headers;
        assert_eq!(headers[MAX_LEARNERS_HEADER], "2");
        assert_eq!(headers[STANDBY_HEADER], "far");
        assert!(headers.contains_key(AWAITS_REDUNDANCY_HEADER));

        let mut ttls = [Some(0); 2];
        let note = |answers: Vec<Renewed>| answers.iter().for_each(|it| ttls[it.position] = it.ttl);
        let renewed: io::Result<LeasesPerRequest> =
            connections.renew(url, &[1_i64, 2], PATIENCE, note).await;
        assert_eq!(renewed.expect("answers"), LeasesPerRequest::Many);
        assert_eq!(ttls, [Some(60), None]);
    });
    Ok(())
}
