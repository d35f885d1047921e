//! A program that declines peers until it has an id, and then serves the pages for self-healing and defragmentation.

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::Arc;
use std::thread;

use platform::{Disk, MemDisk};
use server::tls;
use tokio::sync::oneshot;
use transport::{
    Call, Caller, Config, Declined, Event, Metrics, MinThroughput, Owner, PeerUrl, Request, Socket,
    Tls, Transport,
};
use wal::snap::Snapshotter;

use crate::support::{PATIENCE, run};

methods! { Caller {
    default: fn() -> Self;
    clone: fn(&Self) -> Self;
    eq: fn(&Self, &Self) -> bool;
    address: fn(&Self) -> Option<SocketAddr>;
    common_name: fn(&Self) -> Option<&str>;
} }
methods! { Tls {
    certificates: fn(&Self) -> tls::InUse;
} }
const _: fn(Declined) -> (Option<Vec<String>>, Option<(u64, u64)>) = |it| (it.peer_urls, it.ids);
const _: fn(Socket, &Tls) = |socket, tls| {
    let _ = async move {
        let _: Declined = transport::decline_request(socket, Some(tls), "not yet").await;
    };
};
shared!(Caller, Declined);

struct Pages;

impl Owner for Pages {
    fn event(&self, _event: Event) -> Option<Event> {
        None
    }

    fn request(&self, _request: Request) {}

    fn request_from(&self, request: Request, _caller: Caller) {
        self.request(request);
    }

    fn history(&self) -> Option<oneshot::Receiver<String>> {
        let (reply, history) = oneshot::channel();
        reply.send("{}".to_owned()).ok()?;
        Some(history)
    }

    fn defrag_turn(&self) -> Option<String> {
        Some("idle".to_owned())
    }
}

/// Requests a page on another thread, which returns the status and the body.
fn get(url: &PeerUrl, path: &'static str) -> thread::JoinHandle<(u16, String)> {
    let call = Call::get(url.clone(), path, PATIENCE);
    thread::spawn(move || {
        let answer = call.send_blocking().expect("an answer");
        (answer.status.into(), String::from_utf8_lossy(answer.body.trim_ascii()).into_owned())
    })
}

#[test]
fn a_member_declines_and_then_serves() -> Result<(), Box<dyn std::error::Error>> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let url = PeerUrl::parse(&format!("http://{}", listener.local_addr()?))?;
    let early = get(&url, "/members");
    let socket = Socket::Tcp(listener.accept()?.0);
    run(async {
        let declined = transport::decline_request(socket, None, "not yet").await;
        assert_eq!(declined.clone(), Declined::default());
    });
    assert_eq!(early.join().expect("no panic"), (503, "not yet".to_owned()));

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
    let transport = Transport::start(config, Arc::new(Pages), snapshotter, Metrics::new()?)?;
    for (path, text) in [("/members/history", "{}"), ("/members/defrag", "idle")] {
        let page = get(&url, path);
        transport.serve(Socket::Tcp(listener.accept()?.0), ());
        assert_eq!(page.join().expect("no panic"), (200, text.to_owned()));
    }
    Ok(())
}
