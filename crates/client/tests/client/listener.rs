//! A port on the loopback device whose connections a test can cut.

use std::sync::{Arc, Mutex};

use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, JoinSet};

/// Serves each connection on a task. The port and all connections are closed when it is dropped.
#[derive(Debug)]
pub(crate) struct Listener {
    pub(crate) endpoint: String,
    acceptor: AbortHandle,
    connections: Arc<Mutex<JoinSet<()>>>,
}

impl Listener {
    pub(crate) async fn start<S, F>(shared: &Arc<S>, serve: fn(TcpStream, Arc<S>) -> F) -> Self
    where
        S: Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let endpoint = format!("http://{}", listener.local_addr().expect("an address"));
        let connections = Arc::new(Mutex::new(JoinSet::new()));
        let shared = Arc::clone(shared);
        let accepted = Arc::clone(&connections);
        let acceptor = tokio::spawn(async move {
            loop {
                let (socket, _) = listener.accept().await.expect("a connection");
                accepted.lock().expect("a list").spawn(serve(socket, Arc::clone(&shared)));
            }
        });
        Self { endpoint, acceptor: acceptor.abort_handle(), connections }
    }

    /// Ends all connections.
    pub(crate) fn cut(&self) {
        self.connections.lock().expect("a list").abort_all();
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.acceptor.abort();
        self.cut();
    }
}
