//! One member sends a Raft message to another over TCP:
//! `cargo run -p transport --example heartbeat`.

#![expect(clippy::print_stdout, reason = "an example")]

use std::error::Error;
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Duration;

use platform::MemDisk;
use raft::{Message, MessageType};
use transport::{
    Config, DEFAULT_IO_TIMEOUT, Event, Metrics, MinThroughput, Owner, Request, Socket, Transport,
};
use wal::snap::Snapshotter;

/// Passes the transport's events to the thread that would run Raft.
struct Inbox(Sender<Event>);

impl Owner for Inbox {
    fn event(&self, event: Event) -> Option<Event> {
        self.0.send(event).err().map(|unsent| unsent.0)
    }

    /// Requests are about etcd's leases, members and versions. Dropping one answers it with an
    /// error.
    fn request(&self, _: Request) {}
}

struct Member {
    urls: Vec<String>,
    transport: Arc<Transport>,
    events: Receiver<Event>,
}

fn start(id: u64) -> Result<Member, Box<dyn Error>> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let urls = vec![format!("http://{}", listener.local_addr()?)];
    let config = Config {
        id,
        cluster_id: 1,
        urls: urls.clone(),
        version: "3.7.5".to_owned(),
        dial_timeout: Duration::from_secs(2),
        read_timeout: DEFAULT_IO_TIMEOUT,
        write_timeout: DEFAULT_IO_TIMEOUT,
        pace: MinThroughput::default(),
        tls: None,
    };
    let (sender, events) = mpsc::channel();
    let snapshots = Snapshotter::new(MemDisk::new(), Path::new("snap"));
    let transport =
        Arc::new(Transport::start(config, Arc::new(Inbox(sender)), snapshots, Metrics::new()?)?);

    // The application accepts connections, and the transport serves them.
    let server = Arc::clone(&transport);
    std::thread::spawn(move || {
        while let Ok((socket, _)) = listener.accept() {
            server.serve(Socket::Tcp(socket), ());
        }
    });
    Ok(Member { urls, transport, events })
}

fn main() -> Result<(), Box<dyn Error>> {
    let one = start(1)?;
    let two = start(2)?;
    one.transport.add_peer(2, &two.urls)?;
    two.transport.add_peer(1, &one.urls)?;

    // The transport may drop a message, so the sender retries, as Raft does.
    let heartbeat =
        Message { msg_type: MessageType::Heartbeat, from: 1, to: 2, term: 1, ..Message::default() };
    loop {
        one.transport.send([heartbeat.clone()]);
        if let Ok(Event::Message(message)) = two.events.recv_timeout(Duration::from_millis(100)) {
            println!("member 2 got a {:?} from member {}", message.msg_type, message.from);
            return Ok(());
        }
    }
}
