//! The web UI of `etcdctl ui`, and the loopback HTTP server that serves its requests through an
//! etcd client.
//!
//! [`Server::bind`] opens the port, [`Server::link`] is the address to open in a browser, and
//! [`Server::run`] serves it. The server uses only etcd's public API, so it works with any etcd.
//! The README describes the requests.
//!
//! A request passes `http`, which checks it and picks its route, and is handled by `keys`,
//! `folder`, [`usage`] or `cluster`. These read the cluster through `store`. `readable` turns
//! values into text.

mod cluster;
mod error;
mod folder;
mod http;
mod keys;
mod readable;
mod reply;
mod store;
pub mod usage;
mod wire;

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use client::Client;
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::http::{App, Guard};
use crate::store::Store;

/// The settings of a [`Server`].
#[derive(Clone, Debug)]
pub struct Options {
    /// The port on 127.0.0.1; 0 picks a free one.
    pub port: u16,
    /// Whether the web UI may change keys, revoke leases, compact, defragment and disarm.
    pub write: bool,
    /// Whether it may also change users and roles. This is separate from `write`, because a new
    /// user outlasts the web UI's token.
    pub manage_users: bool,
    /// The user of the client's password, token or certificate. With it, the web UI can list the
    /// keys of a user who may read only some.
    pub user: Option<String>,
    /// A client of the same endpoints without the password or token, if there is one. The doctor
    /// uses it while no login is possible.
    pub anonymous: Option<Client>,
    /// The timeout for each RPC.
    pub timeout: Duration,
    /// Receives a message about the outcome of each folder operation, which the web UI misses if it
    /// is closed.
    pub report: fn(&str),
}

/// The server of the web UI, with its port open.
pub struct Server {
    listener: TcpListener,
    guard: Guard,
    client: Client,
    options: Options,
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("options", &self.options).finish_non_exhaustive()
    }
}

impl Server {
    /// Binds the port and generates the token.
    ///
    /// # Errors
    /// If the port is in use, or the system's random number generator fails.
    pub async fn bind(client: Client, options: Options) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, options.port)).await?;
        let guard = Guard::new(listener.local_addr()?.port())?;
        Ok(Self { listener, guard, client, options })
    }

    /// The address of the web UI. It contains the token, which gives access to the cluster.
    #[must_use]
    pub fn link(&self) -> String {
        self.guard.link()
    }

    /// Serves the web UI until `stop` is ready. A running folder operation then ends after its
    /// current transaction.
    pub async fn run(self, stop: impl Future<Output = ()>) {
        let Self { listener, guard, client, options } = self;
        let client = client.with_timeout(options.timeout);
        let store = Store::new(&client, options.timeout, options.user.clone());
        let (overview_tx, overview_rx) = watch::channel(None);
        let (traffic_tx, traffic_rx) = watch::channel(cluster::Traffic::default());
        let app = Arc::new(App::new(guard, store, overview_rx.clone(), traffic_rx, &options));
        tokio::select! {
            () = http::serve(listener, Arc::clone(&app)) => {}
            () = cluster::sample(&client, options.timeout, overview_tx) => {}
            () = cluster::record(&client, overview_rx, traffic_tx) => {}
            () = app.doctor.monitor(&app.store) => {}
            () = stop => {}
        }
        app.plans.shut_down().await;
    }
}
