//! A client that writes puts and ranges in bursts of its caller's choice, so that a measured server
//! gets the same batches in every run.

use std::io::{self, Read, Write};

use api::Code;
use api::etcdserverpb as pb;
use bytes::{Buf as _, Bytes};
use grpc::{Field, Kind, Next};

const RESPONSE_BYTES_MAX: usize = 4096;

/// The kind of request that the client sends.
#[derive(Clone, Copy, Debug)]
pub enum Request {
    Put { value: &'static [u8] },
    Range { serializable: bool },
}

/// One connection. It uses its socket only in [`Client::flush`] and [`Client::receive`].
#[derive(Debug)]
pub struct Client<S> {
    socket: S,
    connection: grpc::Connection,
}

impl<S: Read + Write> Client<S> {
    pub fn new(socket: S, authority: &str) -> Self {
        Self { socket, connection: grpc::Connection::new(authority) }
    }

    /// Adds a request to the next burst.
    pub fn queue(&mut self, request: Request, key: Bytes) -> io::Result<()> {
        let path = match request {
            Request::Put { .. } => "/etcdserverpb.KV/Put",
            Request::Range { .. } => "/etcdserverpb.KV/Range",
        };
        let metadata = [
            Field::indexed("content-type", b"application/grpc"),
            Field::indexed("te", b"trailers"),
        ];
        let call = self.connection.start(path, &metadata, Kind::Unary, RESPONSE_BYTES_MAX);
        let call =
            call.map_err(|reason| io::Error::other(format!("cannot begin a call: {reason:?}")))?;
        match request {
            Request::Put { value } => {
                let put = pb::PutRequest { key, value: value.into(), ..Default::default() };
                self.connection.send(call, &put, true);
            }
            Request::Range { serializable } => {
                let range = pb::RangeRequest { key, serializable, ..Default::default() };
                self.connection.send(call, &range, true);
            }
        }
        Ok(())
    }

    /// Writes the queued requests and pending HTTP/2 control frames.
    pub fn flush(&mut self) -> io::Result<()> {
        let output = self.connection.output();
        self.socket.write_all(&output.copy_to_bytes(output.remaining()))
    }

    /// Reads from the socket once. A request that has failed is an error.
    pub fn receive(&mut self, now_ms: u64) -> io::Result<()> {
        let mut buffer = [0; 16 << 10];
        let len = self.socket.read(&mut buffer)?;
        if len == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let mut input = &buffer[..len];
        while let Some(call) =
            self.connection.receive(now_ms, &mut input).map_err(io::Error::other)?
        {
            let mut next = self.connection.next(call);
            while let Next::Message(_) = next {
                next = self.connection.next(call);
            }
            if let Next::End(end) = next
                && end.status.code != Code::Ok
            {
                return Err(io::Error::other(format!("a request has failed: {end:?}")));
            }
        }
        Ok(())
    }

    /// Whether all requests are answered.
    pub fn is_idle(&self) -> bool {
        self.connection.is_idle()
    }
}
