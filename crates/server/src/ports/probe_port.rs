//! Serves probes on the metrics ports while a member with `--join` is in startup recovery. That can
//! take arbitrarily long, and a failing liveness probe would get the process killed.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::thread::JoinHandle;
use std::time::Duration;

use rpc::Socket;

use super::connection_limit::ConnectionLimits;
use super::listener::{Listener, Stopper, accept_loop};
use crate::shared::spawn::{join, start_thread};
use crate::{Config, LaunchError, Url};

/// The idle timeout of a connection.
const IO_TIMEOUT: Duration = Duration::from_secs(1);
/// How many requests are handled concurrently, each on a thread.
const CONNECTIONS_MAX: usize = 16;
/// How much of a request is read.
const REQUEST_BYTES_MAX: usize = 8 << 10;
/// How many headers a request may have.
const HEADERS_MAX: usize = 100;

/// The URLs of `--listen-metrics-urls` without TLS. They are served until this is dropped.
#[derive(Debug)]
pub(crate) struct ProbePort {
    stopper: Stopper,
    acceptor: Option<JoinHandle<()>>,
}

impl ProbePort {
    pub(crate) fn open(config: &Config) -> Result<Self, LaunchError> {
        let urls = config.listen_metrics_urls.iter();
        let urls = urls.filter(|url| !url.is_secure() && url.socket_path().is_none());
        let bind = |url: &Url| {
            Listener::bind(url, config.socket_reuse_port).map(|listener| (listener, ()))
        };
        let listeners = urls.map(bind).collect::<Result<Vec<_>, _>>()?;
        let mut limit = ConnectionLimits::from_fd_limit(config)?.metrics;
        limit.max = limit.max.min(CONNECTIONS_MAX);
        let stopper = Stopper::new()?;
        let stopped = stopper.clone();
        let acceptor = start_thread("probe-acceptor", move || {
            accept_loop(&listeners, &limit, &stopped, |socket, permit, ()| {
                let Socket::Tcp(stream) = socket else { return };
                // If either fails, the probe fails and is retried.
                let _ = start_thread("probe", move || {
                    let _ = respond(&stream);
                    drop(permit);
                });
            });
        })?;
        Ok(Self { stopper, acceptor: Some(acceptor) })
    }
}

impl Drop for ProbePort {
    fn drop(&mut self) {
        self.stopper.stop();
        self.acceptor.take().into_iter().for_each(join);
    }
}

/// Handles one request, reporting only that the process is alive.
fn respond(mut stream: &TcpStream) -> io::Result<()> {
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(IO_TIMEOUT))?;
    let (status, body) = match read_path(stream)?.as_str() {
        "/livez" => ("200 OK", "ok\n"),
        _ => ("503 Service Unavailable", "this member waits to join or to heal; see its log\n"),
    };
    stream.write_all(response(status, body).as_bytes())
}

/// The only response on a connection.
pub(super) fn response(status: &str, body: &str) -> String {
    let length = body.len();
    let headers =
        format!("Content-Type: text/plain\r\nContent-Length: {length}\r\nConnection: close");
    format!("HTTP/1.1 {status}\r\n{headers}\r\n\r\n{body}")
}

/// Returns the path of a request, without the query. It reads all headers, since closing a socket
/// with unread bytes would reset the connection.
fn read_path(mut stream: impl Read) -> io::Result<String> {
    let mut bytes = [0; REQUEST_BYTES_MAX];
    let mut len = 0;
    loop {
        let read = platform::fs::retry_interrupted(|| stream.read(&mut bytes[len..]))?;
        len += read;
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut request = httparse::Request::new(&mut headers);
        if request.parse(&bytes[..len]) != Ok(httparse::Status::Partial) || read == 0 {
            let path = request.path.and_then(|target| target.split('?').next());
            return Ok(path.unwrap_or_default().to_owned());
        }
    }
}
