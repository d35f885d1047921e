//! A port of the proxy: performs the TLS handshake, and distinguishes HTTP/2 from HTTP/1.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use http_body_util::Full;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use tls::Acceptor;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio::net::UnixListener;
use tokio::task::spawn_local;
use tracing::{debug, info};

use super::members::RETRY_BACKOFF;
use super::{Proxy, connection, http_handlers};
use crate::listen::Listener;

/// How long a client may take to send its first bytes (grpc-go's value).
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(120);
/// The maximum size of HTTP/1 request headers, in bytes.
const HEAD_BYTES_MAX: usize = 64 << 10;

#[derive(Clone)]
pub(super) struct Port {
    pub(super) proxy: Rc<Proxy>,
    pub(super) acceptor: Option<Acceptor>,
    /// If not, the port serves only the HTTP endpoints.
    pub(super) serves_grpc: bool,
}

impl Port {
    /// Opens and serves the port of `--metrics-addr`.
    pub(super) fn open_for_http(
        url: &str,
        proxy: Rc<Proxy>,
        acceptor: Option<Acceptor>,
    ) -> Result<(), String> {
        let (scheme, address) = url.split_once("://").unwrap_or_default();
        let acceptor = match scheme {
            "http" | "unix" => None,
            "https" | "unixs" if acceptor.is_some() => acceptor,
            "https" | "unixs" => return Err(format!("{url} needs --cert-file and --key-file")),
            _ => return Err(format!("cannot parse {url:?}: expected a URL like http://host:port")),
        };
        let port = Self { proxy, acceptor, serves_grpc: false };
        if scheme.starts_with("unix") {
            port.serve_unix(address)?;
        } else {
            port.serve(Listener::bind(address.trim_end_matches('/'))?);
        }
        info!(address = url, "gRPC proxy listening for metrics");
        Ok(())
    }

    pub(super) fn serve(self, listener: Listener) {
        spawn_local(async move {
            loop {
                let (socket, remote) = listener.accept().await;
                spawn_local(self.clone().serve_client(socket, remote));
            }
        });
    }

    fn serve_unix(self, path: &str) -> Result<(), String> {
        let listener = daemon::bind::unix(path).map_err(|error| error.to_string())?;
        let listener = UnixListener::from_std(listener)
            .map_err(|error| format!("listen unix {path}: {error}"))?;
        let unnamed = SocketAddr::from(([0; 4], 0));
        spawn_local(async move {
            loop {
                match listener.accept().await {
                    Ok((socket, _)) => {
                        drop(spawn_local(self.clone().serve_client(socket, unnamed)))
                    }
                    Err(_) => tokio::time::sleep(RETRY_BACKOFF).await,
                }
            }
        });
        Ok(())
    }

    async fn serve_client(self, socket: impl tls::Socket, remote: SocketAddr) {
        let result = match &self.acceptor {
            None => self.serve_http(socket, remote).await,
            Some(acceptor) => match Box::pin(acceptor.accept(socket)).await {
                Ok(stream) => self.serve_http(Box::new(stream), remote).await,
                Err(rejected) => return rejected.log(&remote, "rejected connection"),
            },
        };
        debug!(%remote, ?result, "connection ended");
    }

    async fn serve_http(
        &self,
        mut socket: impl AsyncRead + AsyncWrite + Unpin,
        remote: SocketAddr,
    ) -> io::Result<()> {
        let mut initial_bytes = [0; 4];
        dial::timeout_awake(CONNECTION_TIMEOUT, socket.read_exact(&mut initial_bytes)).await??;
        if initial_bytes == *b"PRI " {
            return connection::serve(
                &self.proxy,
                self.serves_grpc,
                socket,
                remote,
                &initial_bytes,
            )
            .await;
        }
        let (reader, writer) = tokio::io::split(socket);
        let socket = TokioIo::new(tokio::io::join(initial_bytes.chain(reader), writer));
        let service = hyper::service::service_fn(|request| async move {
            let (head, _) = http::Request::into_parts(request);
            let response = http_handlers::get(&self.proxy, &head.method, head.uri.path()).await;
            Ok::<_, Infallible>(response.map(Full::new))
        });
        let serving = http1::Builder::new()
            .timer(TokioTimer::new())
            .max_buf_size(HEAD_BYTES_MAX)
            .serve_connection(socket, service);
        Box::pin(serving).await.map_err(io::Error::other)
    }
}
