//! etcd's raftexample: a key-value store over HTTP, replicated by the crates `raft`, `wal` and
//! `transport`.
//!
//! It shows how these three crates fit together, and does nothing else. `Member` is one member,
//! `Api` is the HTTP interface, and `KeyValue` is a proposal in the Raft log. The thread `raft`
//! owns the member and all files. `cargo xtask conformance raftexample` runs it in one cluster with
//! etcd's.
//!
//! ```text
//! PUT /key ------> Api --Proposal--> Member --messages--> Transport <--> other members
//! GET /key <-- Store <-- committed entries --+-- entries, snapshots --> wal
//! ```

mod api;
mod files;
mod gob;
mod member;
mod options;
mod store;

use std::hash::{BuildHasher, RandomState};
use std::net::TcpListener;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use cobra::goflag::UsageError;
use platform::OsDisk;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, oneshot};
use transport::{
    Config, DEFAULT_IO_TIMEOUT, Event, Metrics, MinThroughput, Owner, PeerUrl, Request, Socket,
    Transport,
};

use crate::api::Api;
use crate::member::{Inbox, Member, StopReason};
use crate::options::Options;
use crate::store::Store;

const CLUSTER_ID: u64 = 0x1000;
/// The version that the members send to each other.
const VERSION: &str = "3.7.5";
const DIAL_TIMEOUT: Duration = Duration::from_secs(1);
/// The capacities of the member's proposal queue and event queue.
const PROPOSALS_MAX: usize = 256;
const EVENTS_MAX: usize = 4096;

/// Logs a line to standard error.
#[expect(clippy::print_stderr, reason = "the log of an example")]
fn log(text: &str) {
    eprintln!("{text}");
}

fn main() -> ExitCode {
    platform::set_up_process();
    let mut arguments = std::env::args_os().map(|text| text.to_string_lossy().into_owned());
    let program = arguments.next().unwrap_or_default();
    let arguments: Vec<String> = arguments.collect();
    let options = match Options::parse(&arguments) {
        Ok(options) => options,
        Err(UsageError::Help) => {
            log(options::usage(&program).trim_end());
            return ExitCode::SUCCESS;
        }
        Err(UsageError::Message(reason)) => {
            log(&format!("{reason}\n{}", options::usage(&program).trim_end()));
            return ExitCode::from(2);
        }
    };
    match run(&options) {
        Ok(StopReason::Removed) => {
            log(&StopReason::Removed.to_string());
            ExitCode::SUCCESS
        }
        Ok(stop_reason) => {
            log(&stop_reason.to_string());
            ExitCode::FAILURE
        }
        Err(reason) => {
            log(&format!("raftexample: {reason}"));
            ExitCode::FAILURE
        }
    }
}

/// Runs the member until it ends.
fn run(options: &Options) -> Result<StopReason, String> {
    let url = options.local_url().ok_or_else(|| {
        format!("no member {} among the {} of -cluster", options.id, options.cluster.len())
    })?;
    let peer_listener = listen_for_peers(url)?;
    let dir = std::env::current_dir().map_err(|e| format!("the working directory: {e}"))?;
    let recovered = files::open(OsDisk, &dir, options.id, wal::Options::default());
    let recovered = recovered.map_err(|e| e.to_string())?;

    let (proposer, proposals) = mpsc::channel(PROPOSALS_MAX);
    let (event_sender, events) = mpsc::channel(EVENTS_MAX);
    let config = Config {
        id: options.id,
        cluster_id: CLUSTER_ID,
        urls: vec![url.to_owned()],
        version: VERSION.to_owned(),
        dial_timeout: DIAL_TIMEOUT,
        read_timeout: DEFAULT_IO_TIMEOUT,
        write_timeout: DEFAULT_IO_TIMEOUT,
        pace: MinThroughput::default(),
        tls: None,
    };
    let snapshotter = recovered.files.snapshotter.clone();
    let metrics = Metrics::new().map_err(|e| e.to_string())?;
    let owner = Arc::new(Mailbox(event_sender));
    let transport =
        Transport::start(config, owner, snapshotter, metrics).map_err(|e| e.to_string())?;
    let transport = Arc::new(transport);
    for (id, url) in (1..).zip(&options.cluster) {
        transport
            .add_peer(id, std::slice::from_ref(url))
            .map_err(|e| format!("member {id}: {e}"))?;
    }
    let accept_transport = Arc::clone(&transport);
    spawn("accept", move || accept(&peer_listener, &accept_transport))?;

    let store = Arc::new(Store::default());
    let initial_members = if options.join { None } else { Some(options.cluster.len() as u64) };
    let seed = RandomState::new().hash_one(options.id);
    let member =
        Member::new(options.id, seed, initial_members, recovered, transport, Arc::clone(&store));
    let member = member.map_err(|e| e.to_string())?;
    let stop_reason = start(member, Inbox { proposals, events })?;
    serve(options.port, Api { store, proposals: proposer }, stop_reason)
}

fn listen_for_peers(url: &str) -> Result<TcpListener, String> {
    let urls = PeerUrl::parse_all(&[url]).map_err(|e| format!("Failed parsing URL ({e})"))?;
    let address = urls.first().map(PeerUrl::address).unwrap_or_default();
    TcpListener::bind(address).map_err(|e| format!("Failed to listen rafthttp ({address}: {e})"))
}

fn accept(listener: &TcpListener, transport: &Transport) {
    for socket in listener.incoming() {
        match socket {
            Ok(socket) => transport.serve(Socket::Tcp(socket), ()),
            // The usual reason is too many open files. Retry, because others will be closed.
            Err(err) => {
                log(&format!("accept: {err}"));
                std::thread::sleep(Duration::from_millis(100));
            }
        }
    }
}

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Result<(), String> {
    let thread = std::thread::Builder::new().name(name.to_owned()).spawn(work);
    thread.map(drop).map_err(|e| e.to_string())
}

fn runtime() -> Result<Runtime, String> {
    Builder::new_current_thread().enable_all().build().map_err(|e| e.to_string())
}

/// Runs the member on a thread of its own. The receiver gets the reason why it stopped.
fn start(
    member: Member<OsDisk, Transport>,
    inbox: Inbox,
) -> Result<oneshot::Receiver<StopReason>, String> {
    let (sender, stop_reason) = oneshot::channel();
    let runtime = runtime()?;
    spawn("raft", move || {
        // The receiver is gone if the API could not be served.
        let _ = sender.send(runtime.block_on(member.run(inbox)));
    })?;
    Ok(stop_reason)
}

fn serve(
    port: u16,
    api: Api,
    stop_reason: oneshot::Receiver<StopReason>,
) -> Result<StopReason, String> {
    runtime()?.block_on(async {
        // Listen on IPv6 and IPv4 if the system has both, else on IPv4.
        let dual_stack = tokio::net::TcpListener::bind(("::", port)).await;
        let listener = match dual_stack {
            Ok(listener) => Ok(listener),
            Err(_) => tokio::net::TcpListener::bind(("0.0.0.0", port)).await,
        };
        let listener = listener.map_err(|e| format!("listen tcp :{port}: {e}"))?;
        tokio::select! {
            stop_reason = stop_reason => stop_reason.map_err(|_| "the member's thread has panicked".to_owned()),
            Err(err) = api.serve(listener) => Err(err.to_string()),
        }
    })
}

/// Passes the events of the transport to the member.
struct Mailbox(mpsc::Sender<Event>);

impl Owner for Mailbox {
    fn event(&self, event: Event) -> Option<Event> {
        match self.0.try_send(event) {
            Ok(()) | Err(mpsc::error::TrySendError::Closed(_)) => None,
            Err(mpsc::error::TrySendError::Full(event)) => Some(event),
        }
    }

    /// Peers make these requests of an etcd server. They are not supported, so the peer gets an
    /// error.
    fn request(&self, request: Request) {
        drop(request);
    }
}
