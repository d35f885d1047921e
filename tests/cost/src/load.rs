//! The loads, and the client that sends them.

use std::io::{ErrorKind, Read as _, Write as _};
use std::os::unix::net::UnixStream;

use api::Code;
use api::etcdserverpb as pb;
use bytes::Buf as _;
use grpc::{CallId, Connection, Field, Kind, Next};

use crate::member::Member;
use crate::stage::{Runner, Stage, counted, uncounted};

/// The requests of each load.
pub(crate) const REQUESTS: usize = 2000;
/// The keys that exist before a load begins.
const KEYS: usize = 2000;

/// Requests of one kind.
pub(crate) struct Load {
    pub(crate) name: &'static str,
    request: Request,
    /// How many requests arrive together.
    clients: usize,
    /// The stages that these requests pass.
    pub(crate) stages: &'static [Stage],
}

#[derive(Clone, Copy)]
enum Request {
    Put,
    Range { serializable: bool },
}

const ALL: &[Stage] = &[Stage::FrontDoor, Stage::Consensus, Stage::Log, Stage::Apply];

pub(crate) const LOADS: [Load; 4] = [
    Load { name: "put-1", request: Request::Put, clients: 1, stages: ALL },
    Load { name: "put-100", request: Request::Put, clients: 100, stages: ALL },
    Load {
        name: "linearizable-range-1",
        request: Request::Range { serializable: false },
        clients: 1,
        stages: &[Stage::FrontDoor, Stage::Consensus],
    },
    Load {
        name: "serializable-range-100",
        request: Request::Range { serializable: true },
        clients: 100,
        stages: &[Stage::FrontDoor],
    },
];

impl Load {
    /// Starts a member, fills it, and sends the load.
    pub(crate) fn run(&self) -> Result<(), String> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.map_err(|e| e.to_string())?.block_on(async {
            let (socket, accepted) = UnixStream::pair().map_err(|e| e.to_string())?;
            socket.set_nonblocking(true).map_err(|e| e.to_string())?;
            let mut member = Member::start(accepted);
            let mut client = Client { socket, connection: Connection::new("cost"), sent: 0 };
            for _ in 0..KEYS / 100 {
                client.exchange(&mut member, Request::Put, 100, uncounted).await?;
            }
            for _ in 0..REQUESTS / self.clients {
                client.exchange(&mut member, self.request, self.clients, counted).await?;
            }
            Ok(())
        })
    }
}

struct Client {
    socket: UnixStream,
    connection: Connection,
    sent: usize,
}

impl Client {
    /// Sends some requests at once, and runs the member until all have succeeded.
    async fn exchange(
        &mut self,
        member: &mut Member,
        request: Request,
        count: usize,
        runner: Runner,
    ) -> Result<(), String> {
        /// Far more than a request needs.
        const TURNS_MAX: usize = 1000;
        let mut open = (0..count).map(|_| self.send(request)).collect::<Result<Vec<_>, _>>()?;
        for _ in 0..TURNS_MAX {
            let output = self.connection.output();
            let bytes = output.copy_to_bytes(output.remaining());
            self.socket.write_all(&bytes).map_err(|e| e.to_string())?;
            member.turn(runner).await;
            self.receive(&mut open)?;
            if open.is_empty() {
                return Ok(());
            }
        }
        Err(format!("{} requests were not answered", open.len()))
    }

    fn send(&mut self, request: Request) -> Result<CallId, String> {
        self.sent += 1;
        // The factor is a prime, so the keys come in a mixed order.
        let key = format!("/registry/pods/default/{:09}", self.sent * 7919 % KEYS).into();
        let method = if matches!(request, Request::Put) { "Put" } else { "Range" };
        let metadata = [
            Field::indexed("content-type", b"application/grpc"),
            Field::indexed("te", b"trailers"),
        ];
        let call = self.connection.start(
            &format!("/etcdserverpb.KV/{method}"),
            &metadata,
            Kind::Unary,
            4096,
        );
        let call = call.map_err(|why| format!("{why:?}"))?;
        match request {
            Request::Put => {
                let put =
                    pb::PutRequest { key, value: vec![b'v'; 256].into(), ..Default::default() };
                self.connection.send(call, &put, true);
            }
            Request::Range { serializable } => {
                let range = pb::RangeRequest { key, serializable, ..Default::default() };
                self.connection.send(call, &range, true);
            }
        }
        Ok(call)
    }

    /// Reads what has arrived, and removes the calls that have ended from `open`.
    fn receive(&mut self, open: &mut Vec<CallId>) -> Result<(), String> {
        let mut bytes = Vec::new();
        match self.socket.read_to_end(&mut bytes) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            other => return Err(format!("the connection has ended: {other:?}")),
        }
        let mut input = bytes.as_slice();
        while let Some(call) = self.connection.receive(0, &mut input).map_err(|e| e.to_string())? {
            loop {
                match self.connection.next(call) {
                    Next::Pending => break,
                    Next::Message(_) => {}
                    Next::End(end) if end.status.code == Code::Ok => open.retain(|it| *it != call),
                    Next::End(end) => return Err(format!("a request has failed: {end:?}")),
                }
            }
        }
        Ok(())
    }
}
