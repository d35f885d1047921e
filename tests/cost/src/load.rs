//! The loads, and the client that sends them.

use std::io::{self, ErrorKind};
use std::os::unix::net::UnixStream;

use harness::burst::{self, Request};
use mvcc::quota::Rules;

use crate::member::Member;
use crate::stage::{Runner, Stage, counted, uncounted};

/// The requests of each load.
pub(crate) const REQUESTS: usize = 2000;
/// The keys that exist before a load begins.
const KEYS: usize = 2000;
const PREFIX: &str = "/registry/pods/default/";

/// Requests of one kind.
pub(crate) struct Load {
    pub(crate) name: &'static str,
    request: Request,
    /// How many requests arrive together.
    clients: usize,
    /// How many quotas by prefix there are. Each key is below one of them.
    quotas: usize,
    /// The stages that these requests pass.
    pub(crate) stages: &'static [Stage],
}

const PUT: Request = Request::Put { value: &[b'v'; 256] };
const ALL: &[Stage] = &[Stage::ClientIo, Stage::Consensus, Stage::Log, Stage::Apply];

pub(crate) const LOADS: [Load; 5] = [
    Load { name: "put-1", request: PUT, clients: 1, quotas: 0, stages: ALL },
    Load { name: "put-100", request: PUT, clients: 100, quotas: 0, stages: ALL },
    Load { name: "put-100-quotas", request: PUT, clients: 100, quotas: 1000, stages: ALL },
    Load {
        name: "linearizable-range-1",
        request: Request::Range { serializable: false },
        clients: 1,
        quotas: 0,
        stages: &[Stage::ClientIo, Stage::Consensus],
    },
    Load {
        name: "serializable-range-100",
        request: Request::Range { serializable: true },
        clients: 100,
        quotas: 0,
        stages: &[Stage::ClientIo],
    },
];

impl Load {
    /// Starts a member, fills it, and sends the load.
    pub(crate) fn run(&self) -> Result<(), String> {
        harness::runtime()?.block_on(self.send()).map_err(|e| e.to_string())
    }

    /// Quotas with all three limits, none of which is reached.
    fn rules(&self) -> Rules {
        let rule = |number| format!("{PREFIX}{number:08} bytes=1GB keys=1000 written=1GB/1h");
        Rules::parse(&(0..self.quotas).map(rule).collect::<Vec<_>>()).expect("valid rules")
    }

    async fn send(&self) -> io::Result<()> {
        let (socket, accepted) = UnixStream::pair()?;
        socket.set_nonblocking(true)?;
        let mut member = Member::start(accepted, self.rules());
        let mut client = Client { connection: burst::Client::new(socket, "cost"), sent: 0 };
        for _ in 0..KEYS / 100 {
            client.exchange(&mut member, PUT, 100, uncounted).await?;
        }
        for _ in 0..REQUESTS / self.clients {
            client.exchange(&mut member, self.request, self.clients, counted).await?;
        }
        Ok(())
    }
}

struct Client {
    connection: burst::Client<UnixStream>,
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
    ) -> io::Result<()> {
        /// Far more than a request needs.
        const MAX_ITERATIONS: usize = 1000;
        for _ in 0..count {
            self.sent += 1;
            // The factor is a prime, so the keys come in a mixed order.
            let key = format!("{PREFIX}{:09}", self.sent * 7919 % KEYS);
            self.connection.queue(request, key.into())?;
        }
        for _ in 0..MAX_ITERATIONS {
            self.connection.flush()?;
            member.run_iteration(runner).await;
            self.receive_available()?;
            if self.connection.is_idle() {
                return Ok(());
            }
        }
        Err(io::Error::other("some requests were not answered"))
    }

    fn receive_available(&mut self) -> io::Result<()> {
        loop {
            match self.connection.receive(0) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                other => other?,
            }
        }
    }
}
