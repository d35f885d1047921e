//! A proxy that holds the web UI in the middle of an operation.

use std::sync::Arc;

use client::{Client, Config};
use testkit::etcd::embedded::{Endpoints as _, TestCluster};
use tokio::io::{self, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::support::{UiServer, options};

#[derive(Clone, Copy, PartialEq)]
enum State {
    Armed,
    Closed,
    Open,
}

/// A value for a key. The web UI sends it to the member only when it writes a copy of that key.
pub(crate) const TRIGGER: &str = "close the gate";

/// Withholds the member's responses from the first request that contains [`TRIGGER`].
pub(crate) struct Gate {
    state: watch::Sender<State>,
}

impl Gate {
    /// Starts a web UI that reaches the first member through a new gate.
    pub(crate) async fn with_ui(cluster: &TestCluster) -> (Arc<Self>, UiServer) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let config = Config::new([listener.local_addr().expect("an address").to_string()]);
        let gate = Arc::new(Self { state: watch::Sender::new(State::Armed) });
        let shared = Arc::clone(&gate);
        let member = cluster.address(0);
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(Arc::clone(&shared).forward(socket, member.clone()));
            }
        });
        let client = Client::connect(config).await.expect("a client");
        (gate, UiServer::start(&client, options()).await)
    }

    pub(crate) fn open(&self) {
        self.state.send_replace(State::Open);
    }

    async fn forward(self: Arc<Self>, mut ui: TcpStream, member: String) -> io::Result<()> {
        let mut member = TcpStream::connect(member).await?;
        ui.set_nodelay(true)?;
        member.set_nodelay(true)?;
        let (mut from_ui, mut to_ui) = ui.split();
        let (mut from_member, mut to_member) = member.split();
        let requests = async {
            let mut seen = Vec::new();
            while let count @ 1.. = from_ui.read_buf(&mut seen).await? {
                let has_trigger =
                    || seen.windows(TRIGGER.len()).any(|bytes| bytes == TRIGGER.as_bytes());
                if *self.state.borrow() == State::Armed && has_trigger() {
                    self.state.send_replace(State::Closed);
                }
                to_member.write_all(&seen[seen.len() - count..]).await?;
            }
            Ok(())
        };
        let responses = async {
            let mut buffer = vec![0; 64 << 10];
            let mut state = self.state.subscribe();
            while let count @ 1.. = from_member.read(&mut buffer).await? {
                state.wait_for(|state| *state != State::Closed).await.expect("the gate exists");
                to_ui.write_all(&buffer[..count]).await?;
            }
            Ok(())
        };
        tokio::select! {
            result = requests => result,
            result = responses => result,
        }
    }
}
