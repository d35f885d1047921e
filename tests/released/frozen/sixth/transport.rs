//! A program that learns that its disk has no space for a snapshot.

use std::io::{self, Read};
use std::net::TcpListener;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread;

use platform::{Disk, MemDisk};
use raft::{Message, MessageType, Snapshot, SnapshotMetadata};
use transport::{
    Config, Event, Metrics, MinThroughput, Owner, Request, SnapshotDb, Socket, Transport,
};
use wal::snap::Snapshotter;

use crate::support::PATIENCE;

struct FullDisk(mpsc::Sender<()>);

impl Owner for FullDisk {
    fn event(&self, _event: Event) -> Option<Event> {
        None
    }

    fn request(&self, _request: Request) {}

    fn snapshot_found_no_room(&self) {
        let _ = self.0.send(());
    }
}

struct Database(Vec<u8>);

impl SnapshotDb for Database {
    fn size(&self) -> u64 {
        self.0.len() as u64
    }

    fn read_at(&mut self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        (&self.0[offset as usize..]).read(into)
    }
}

struct Member {
    urls: Vec<String>,
    transport: Arc<Transport>,
    no_room: mpsc::Receiver<()>,
}

fn start(id: u64) -> Result<Member, Box<dyn std::error::Error>> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let urls = vec![format!("http://{}", listener.local_addr()?)];
    let config = Config {
        id,
        cluster_id: 1,
        urls: urls.clone(),
        version: server::ETCD_VERSION.to_owned(),
        dial_timeout: PATIENCE,
        read_timeout: PATIENCE,
        write_timeout: PATIENCE,
        pace: MinThroughput { bytes: 1, window: PATIENCE },
        tls: None,
    };
    let disk = MemDisk::new();
    disk.create_dir_all(Path::new("/snap"), 0o700)?;
    disk.set_capacity(Some(4096));
    let snapshotter = Snapshotter::new(disk, Path::new("/snap"));
    let (sender, no_room) = mpsc::channel();
    let owner = Arc::new(FullDisk(sender));
    let transport = Arc::new(Transport::start(config, owner, snapshotter, Metrics::new()?)?);
    let server = Arc::downgrade(&transport);
    thread::spawn(move || {
        while let Ok((socket, _)) = listener.accept() {
            let Some(server) = server.upgrade() else { return };
            server.serve(Socket::Tcp(socket), ());
        }
    });
    Ok(Member { urls, transport, no_room })
}

#[test]
fn a_snapshot_that_does_not_fit_is_reported() -> Result<(), Box<dyn std::error::Error>> {
    let one = start(1)?;
    let two = start(2)?;
    two.transport.add_peer(1, &one.urls)?;
    one.transport.add_peer(2, &two.urls)?;
    let metadata = SnapshotMetadata { index: 7, term: 1, ..SnapshotMetadata::default() };
    let snapshot = Some(Box::new(Snapshot { data: "{}".into(), metadata }));
    let msg_type = MessageType::Snap;
    let message = Message { msg_type, from: 1, to: 2, term: 1, snapshot, ..Message::default() };
    // The receiver checks bbolt's magic number.
    let mut database = vec![0; 65_536];
    database[16..20].copy_from_slice(&0xED0C_DAED_u32.to_le_bytes());
    one.transport.send_resumable_snapshot(message, Database(database));
    two.no_room.recv_timeout(PATIENCE).expect("a report of the full disk");
    Ok(())
}
