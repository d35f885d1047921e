//! The connections of one server, which share each burst of requests.

use std::io;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use harness::burst::{Client, Request};

const CONNECTIONS: usize = 100;
const TIMEOUT: Duration = Duration::from_secs(30);

/// The clients of one server.
pub(super) struct Clients {
    connections: Vec<Client<TcpStream>>,
    opened_at: Instant,
    /// The number of requests so far. The next request gets its connection and its key from it.
    sent: usize,
    keys: usize,
}

impl Clients {
    /// Connects to a server. The requests go through this many keys repeatedly, in a mixed order.
    pub(super) fn connect(endpoint: &str, keys: usize) -> io::Result<Self> {
        let connect = |_| {
            let socket = TcpStream::connect(endpoint)?;
            socket.set_nodelay(true)?;
            socket.set_read_timeout(Some(TIMEOUT))?;
            Ok(Client::new(socket, endpoint))
        };
        let connections = (0..CONNECTIONS).map(connect).collect::<io::Result<_>>()?;
        Ok(Self { connections, opened_at: Instant::now(), sent: 0, keys })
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
        let used = numbers.take(CONNECTIONS).map(|number| number % CONNECTIONS);
        used.clone().try_for_each(|index| self.connections[index].flush())?;
        for index in used {
            let connection = &mut self.connections[index];
            while !connection.is_idle() {
                connection.receive(self.opened_at.elapsed().as_millis() as u64)?;
                connection.flush()?;
            }
        }
        Ok(())
    }
}
