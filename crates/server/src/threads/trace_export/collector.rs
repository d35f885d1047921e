//! The gRPC connection to a trace collector, with one RPC in flight at a time.

use std::io;
use std::time::{Duration, Instant};

use api::otlp::{EXPORT_PATH, ExportRequest, ExportResponse, PartialSuccess};
use api::{Code, Status};
use bytes::Bytes;
use dial::proxy::{Destination, Protocol, Proxies};
use grpc::{End, Field, Kind, Next};
use prost::Message as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

use super::retry::Failure;

/// The combined timeout for connecting and one RPC.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// This is shorter, so that a lookup without a response fails with its own error.
const DIAL_TIMEOUT: Duration = Duration::from_secs(9);
const RESPONSE_BYTES_MAX: usize = 64 << 10;
const USER_AGENT: &str = concat!("quorate/", env!("CARGO_PKG_VERSION"));

/// A collector and its connection, if one is open.
pub(super) struct Collector<'a> {
    address: &'a str,
    connection: Option<Connection>,
}

impl<'a> Collector<'a> {
    pub(super) fn new(address: &'a str) -> Self {
        Self { address, connection: None }
    }

    /// Sends a batch, and returns the collector's response. After any failure, the next RPC uses a
    /// new connection.
    pub(super) async fn export(
        &mut self,
        request: &ExportRequest,
    ) -> Result<PartialSuccess, Failure> {
        let (connection, (response, end)) =
            tokio::time::timeout(EXPORT_TIMEOUT, self.call(request))
                .await
                .map_err(|_| Status::from(api::Error::ContextDeadlineExceeded))?
                .map_err(|err| Status::new(Code::Unavailable, gotext::os_error(&err)))?;
        if end.status.code != Code::Ok {
            return Err(end.into());
        }
        let response = ExportResponse::decode(response).map_err(|err| {
            Status::new(Code::Internal, format!("the response is not one of OTLP: {err}"))
        })?;
        self.connection = Some(connection);
        Ok(response.partial_success)
    }

    /// Sends the RPC on the open connection, or else on a new one.
    async fn call(&mut self, request: &ExportRequest) -> io::Result<(Connection, (Bytes, End))> {
        // Nothing reads from an idle connection, so only this RPC detects whether the collector has
        // closed it.
        if let Some(mut connection) = self.connection.take()
            && let Ok((response, end)) = connection.call(request).await
            && !end.is_unsent
        {
            return Ok((connection, (response, end)));
        }
        let mut connection = Connection::open(self.address).await?;
        let result = connection.call(request).await?;
        Ok((connection, result))
    }
}

/// A collector's address.
#[derive(Debug, PartialEq, Eq)]
enum Target<'a> {
    Unix(&'a str),
    /// `host:port`.
    Tcp(&'a str),
}

impl<'a> Target<'a> {
    /// Reads an address in one of the forms of gRPC, or a URL with `http`.
    fn parse(address: &'a str) -> Self {
        let strip_scheme =
            |schemes: &[&str]| schemes.iter().find_map(|scheme| address.strip_prefix(scheme));
        match strip_scheme(&["unix://", "unix:"]) {
            Some(path) => Self::Unix(path),
            None => Self::Tcp(
                strip_scheme(&["dns:///", "passthrough:///", "http://"]).unwrap_or(address),
            ),
        }
    }
}

struct Connection {
    socket: Box<dyn transport::Connection>,
    grpc: grpc::Connection,
    opened_at: Instant,
}

impl Connection {
    async fn open(address: &str) -> io::Result<Self> {
        match Target::parse(address) {
            Target::Unix(path) => {
                Self::establish(Box::new(UnixStream::connect(path).await?), "localhost").await
            }
            Target::Tcp(address) => {
                let proxies = Proxies::system();
                let destination = Destination::new(Protocol::Grpc, address, DIAL_TIMEOUT);
                let explain = |error| proxies.explain(Protocol::Grpc, address, error);
                let stream = proxies.connect(destination).await.map_err(explain)?;
                Self::establish(Box::new(stream), address).await.map_err(explain)
            }
        }
    }

    async fn establish(
        socket: Box<dyn transport::Connection>,
        authority: &str,
    ) -> io::Result<Self> {
        let mut connection =
            Self { socket, grpc: grpc::Connection::new(authority), opened_at: Instant::now() };
        while !connection.grpc.is_established() {
            connection.exchange().await?;
        }
        Ok(connection)
    }

    /// Returns the response, which is empty after an error, and the RPC's status.
    async fn call(&mut self, request: &ExportRequest) -> io::Result<(Bytes, End)> {
        let [content_type, te] = grpc::REQUIRED_FIELDS;
        let fields = [content_type, te, Field::indexed("user-agent", USER_AGENT.as_bytes())];
        let call = self.grpc.start(EXPORT_PATH, &fields, Kind::Unary, RESPONSE_BYTES_MAX);
        let call = call.map_err(|_| io::Error::other("the collector takes no calls"))?;
        self.grpc.send(call, request, true);
        let mut response = Bytes::new();
        loop {
            match self.grpc.next(call) {
                Next::Pending => self.exchange().await?,
                Next::Message(message) => response = message,
                Next::End(end) => return Ok((response, end)),
            }
        }
    }

    /// Writes all output, and then reads once.
    async fn exchange(&mut self) -> io::Result<()> {
        while self.grpc.has_output() {
            self.socket.write_all_buf(self.grpc.output()).await?;
        }
        let mut buffer = [0; 1024];
        let mut input = match self.socket.read(&mut buffer).await? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            len => &buffer[..len],
        };
        let now_ms = self.opened_at.elapsed().as_millis() as u64;
        while self.grpc.receive(now_ms, &mut input).map_err(io::Error::other)?.is_some() {}
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Target::{self, Tcp, Unix};

    #[test]
    fn addresses_have_the_forms_of_grpc() {
        for (address, want) in [
            ("otel:4317", Tcp("otel:4317")),
            ("dns:///otel:4317", Tcp("otel:4317")),
            ("passthrough:///[::1]:4317", Tcp("[::1]:4317")),
            ("http://otel:4317", Tcp("otel:4317")),
            ("unix:///run/otel", Unix("/run/otel")),
            ("unix:otel.sock", Unix("otel.sock")),
        ] {
            assert_eq!(Target::parse(address), want);
        }
    }
}
