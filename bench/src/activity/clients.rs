//! Clients that send their requests in bursts, so that servers under comparison get batches of the same size.

use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use api::Code;
use api::etcdserverpb as pb;
use bytes::{Buf as _, Bytes};
use grpc::{Field, Kind, Next};

const CONNECTIONS: usize = 100;
const RESPONSE_BYTES_MAX: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(30);

/// What the clients ask for.
#[derive(Clone, Copy)]
pub(super) enum Request {
    Put { value: &'static [u8] },
    LinearizableRange,
}

/// The clients of one server.
pub(super) struct Clients {
    connections: Vec<Connection>,
    /// The number of requests so far. The next request gets its connection and its key from it.
    sent: usize,
    keys: usize,
}

struct Connection {
    socket: TcpStream,
    grpc: grpc::Connection,
    opened: Instant,
}

impl Clients {
    /// Connects to a server. The requests go through this many keys again and again, in a mixed order.
    pub(super) fn connect(endpoint: &str, keys: usize) -> io::Result<Self> {
        let connect = |_| Connection::open(endpoint);
        Ok(Self {
            connections: (0..CONNECTIONS).map(connect).collect::<Result<_, _>>()?,
            sent: 0,
            keys,
        })
    }

    /// Sends `count` requests at once, and waits until all have succeeded.
    pub(super) fn burst(&mut self, request: Request, count: usize) -> io::Result<()> {
        let numbers = self.sent..self.sent + count;
        self.sent += count;
        for number in numbers.clone() {
            // The factor is a prime, so each key comes up once in each pass.
            let key = format!("/registry/pods/default/web-{:09}", number * 7919 % self.keys);
            self.connections[number % CONNECTIONS].queue(request, key.into())?;
        }
        let mut used = numbers.take(CONNECTIONS).map(|number| number % CONNECTIONS);
        used.clone().try_for_each(|at| self.connections[at].flush())?;
        used.try_for_each(|at| self.connections[at].receive_all())
    }
}

impl Connection {
    fn open(endpoint: &str) -> io::Result<Self> {
        let socket = TcpStream::connect(endpoint)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        Ok(Self { socket, grpc: grpc::Connection::new(endpoint), opened: Instant::now() })
    }

    fn queue(&mut self, request: Request, key: Bytes) -> io::Result<()> {
        let path = match request {
            Request::Put { .. } => "/etcdserverpb.KV/Put",
            Request::LinearizableRange => "/etcdserverpb.KV/Range",
        };
        let metadata = [Field::indexed("content-type", b"application/grpc")];
        let call = self.grpc.start(path, &metadata, Kind::Unary, RESPONSE_BYTES_MAX);
        let call = call.map_err(|why| io::Error::other(format!("cannot begin a call: {why:?}")))?;
        match request {
            Request::Put { value } => {
                let put = pb::PutRequest { key, value: value.into(), ..Default::default() };
                self.grpc.send(call, &put, true);
            }
            Request::LinearizableRange => {
                self.grpc.send(call, &pb::RangeRequest { key, ..Default::default() }, true);
            }
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        let output = self.grpc.output();
        self.socket.write_all(&output.copy_to_bytes(output.remaining()))
    }

    fn receive_all(&mut self) -> io::Result<()> {
        let mut buffer = [0; 16 << 10];
        while !self.grpc.is_idle() {
            let len = self.socket.read(&mut buffer)?;
            if len == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let (mut input, now_ms) = (&buffer[..len], self.opened.elapsed().as_millis() as u64);
            while let Some(call) =
                self.grpc.receive(now_ms, &mut input).map_err(io::Error::other)?
            {
                let mut next = self.grpc.next(call);
                while let Next::Message(_) = next {
                    next = self.grpc.next(call);
                }
                if let Next::End(end) = next
                    && end.status.code != Code::Ok
                {
                    return Err(io::Error::other(format!("a request has failed: {end:?}")));
                }
            }
            self.flush()?;
        }
        Ok(())
    }
}
