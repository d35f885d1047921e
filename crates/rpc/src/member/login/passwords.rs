//! The threads that hash passwords, which is expensive on purpose.
//!
//! A flood of logins cannot starve other requests, because these threads take at most half of the processors, or share
//! the only one evenly. Their queue is limited, and clients are served round-robin, so that a client that logs in 100,000 times at once
//! only delays itself. They have the usual priority: with a lower one, logins would time out on a busy machine.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::thread;

use parking_lot::{Condvar, Mutex};
use platform::Resources;
use rustc_hash::FxHashMap;

use crate::call::{CallInfo, ConnectionKey, Flow};

/// While fewer passwords than this wait, they may all be one client's. A proxy has the logins of many on one connection.
const UNSHARED_MAX: usize = 1024;
/// Beyond that, the most passwords of one client that may wait.
const EACH_MAX: usize = 256;
/// The most passwords of all clients that may wait.
const ALL_MAX: usize = 4096;
/// The most threads, however many processors there are.
const THREADS_MAX: usize = 32;

/// Identifies the connection of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Client {
    reactor: u8,
    connection: ConnectionKey,
    /// Tells the clients of the gateway apart, whose calls all have the same `connection`.
    flow: Flow,
}

impl Client {
    /// The client of a call on the reactor with this number.
    pub(crate) fn of(reactor: u8, call: &CallInfo) -> Self {
        Self { reactor, connection: call.key.connection, flow: call.flow }
    }
}

type Job = Box<dyn FnOnce() + Send>;

/// Passes jobs to the threads. The threads end when this is dropped.
pub(crate) struct Passwords(Arc<Shared>);

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    is_filled: Condvar,
}

#[derive(Default)]
struct Queue {
    jobs: FxHashMap<Client, VecDeque<Job>>,
    /// The order in which clients are served. Each client with a job is listed once.
    order: VecDeque<Client>,
    len: usize,
    is_closed: bool,
}

impl Queue {
    /// Adds a job. Returns whether there was room for it.
    fn push(&mut self, client: Client, job: Job) -> bool {
        let waiting = self.jobs.get(&client).map_or(0, VecDeque::len);
        if (waiting >= EACH_MAX && self.len >= UNSHARED_MAX) || self.len >= ALL_MAX {
            return false;
        }
        if waiting == 0 {
            self.order.push_back(client);
        }
        self.jobs.entry(client).or_default().push_back(job);
        self.len += 1;
        true
    }

    fn pop(&mut self) -> Option<Job> {
        let client = self.order.pop_front()?;
        let jobs = self.jobs.get_mut(&client)?;
        let job = jobs.pop_front()?;
        if jobs.is_empty() {
            self.jobs.remove(&client);
        } else {
            self.order.push_back(client);
        }
        self.len -= 1;
        Some(job)
    }
}

impl Passwords {
    /// Starts one thread for every two processors.
    pub(crate) fn start() -> Self {
        let shared = Arc::new(Shared::default());
        let processors = Resources::read().processors;
        for number in 0..(processors / 2).clamp(1, THREADS_MAX) {
            let shared = Arc::clone(&shared);
            let thread = thread::Builder::new().name(format!("passwords-{number}"));
            if let Err(error) = thread.spawn(move || run(&shared)) {
                tracing::error!(%error, "cannot start a thread for passwords");
            }
        }
        Self(shared)
    }

    /// Runs a job on one of the threads, or refuses it if too many wait.
    pub(crate) fn work(
        &self,
        client: Client,
        job: impl FnOnce() + Send + 'static,
    ) -> Result<(), api::Error> {
        if !self.0.queue.lock().push(client, Box::new(job)) {
            return Err(api::Error::TooManyRequests);
        }
        self.0.is_filled.notify_one();
        Ok(())
    }
}

impl Drop for Passwords {
    fn drop(&mut self) {
        self.0.queue.lock().is_closed = true;
        self.0.is_filled.notify_all();
    }
}

impl fmt::Debug for Passwords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Passwords").field("waiting", &self.0.queue.lock().len).finish()
    }
}

fn run(shared: &Shared) {
    loop {
        let job = {
            let mut queue = shared.queue.lock();
            loop {
                if queue.is_closed {
                    return;
                }
                match queue.pop() {
                    Some(job) => break job,
                    None => shared.is_filled.wait(&mut queue),
                }
            }
        };
        job();
    }
}

#[cfg(test)]
mod tests {
    use api::service::Rpc;
    use grpc::server::Head;
    use http2::StreamId;
    use tokio::time::Instant;

    use super::*;
    use crate::call::CallKey;
    use crate::call::users::CredentialsId;

    /// One of the gateway's clients.
    fn client(number: u32) -> Client {
        let connection = ConnectionKey { index: 0, generation: 0 };
        let key = CallKey { connection, stream: StreamId(number) };
        let flow = Flow { client: 0, connection: number };
        let head = Head::new(Rpc::Authenticate);
        Client::of(0, &CallInfo::new(key, &head, CredentialsId::NONE, flow, Instant::now()))
    }

    #[test]
    fn clients_are_served_round_robin_and_each_has_its_share() {
        let done = Arc::new(Mutex::new(Vec::new()));
        let job = |index: u32| -> Job {
            let done = Arc::clone(&done);
            Box::new(move || done.lock().push(index))
        };
        let mut queue = Queue::default();
        let taken = (0..100_000).filter(|_| queue.push(client(1), job(1))).count();
        assert_eq!(taken, UNSHARED_MAX);
        assert!(queue.push(client(2), job(2)) && queue.push(client(3), job(3)));
        assert!(queue.push(client(2), job(2)));
        for _ in 0..6 {
            queue.pop().expect("a job")();
        }
        assert_eq!(*done.lock(), [1, 2, 3, 1, 2, 1]);
        assert!(queue.push(client(1), job(1)), "there is room again");
        let taken = (0..100_000).filter(|_| queue.push(client(2), job(2))).count();
        assert_eq!(taken, EACH_MAX);
        while let Some(job) = queue.pop() {
            job();
        }
        assert!(queue.jobs.is_empty() && queue.order.is_empty() && queue.len == 0);
        let taken = (0..100_000).filter(|index| queue.push(client(*index), job(0))).count();
        assert_eq!(taken, ALL_MAX);
    }
}
