//! The threads that hash passwords, which is expensive on purpose.
//!
//! A flood of `Authenticate` requests cannot starve other requests, because these threads leave a
//! quarter of the CPUs free, or share a single CPU evenly. Clients are served round robin, so one
//! that sends 100,000 requests at once only delays itself. The queue is bounded by memory. One
//! client may fill it, because a proxy multiplexes many users on one connection, but its jobs are
//! then evicted in favour of other clients. The threads run at normal priority: with a lower one,
//! authentication would time out on a busy machine.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::thread;

use api::{Code, Status};
use parking_lot::{Condvar, Mutex};
use platform::Resources;
use rustc_hash::FxHashMap;

use crate::call::{CallInfo, ConnectionKey, Flow};

/// The memory limit for all queued jobs.
const QUEUE_BYTES_MAX: usize = 32 << 20;
/// The memory of a job besides its request.
const JOB_OVERHEAD_BYTES: usize = 512;

/// The status of a job that is rejected because the queue is full.
const TOO_MANY_AUTH_REQUESTS: Status = Status::fixed(
    Code::ResourceExhausted,
    "too many logins of this connection wait for the check of their passwords",
);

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

struct Job {
    /// Called with an error if the job is evicted from the queue.
    run: Box<dyn FnOnce(Result<(), Status>) + Send>,
    bytes: usize,
}

/// Passes jobs to the threads. The threads end when this is dropped.
pub(crate) struct PasswordPool(Arc<Shared>);

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    not_empty: Condvar,
}

#[derive(Default)]
struct Queue {
    client_queues: FxHashMap<Client, ClientQueue>,
    /// The order in which clients are served. Each client with a queue is listed once.
    round_robin: VecDeque<Client>,
    /// Invariant: the sum of the per-client queues' bytes, and at most [`QUEUE_BYTES_MAX`].
    bytes: usize,
    is_closed: bool,
}

/// One client's queue. It can be empty after its jobs were evicted.
#[derive(Default)]
struct ClientQueue {
    jobs: VecDeque<Job>,
    bytes: usize,
}

impl Queue {
    /// Adds a job, and returns the jobs that it evicted. `None` if the queue is full and the client
    /// already has its fair share.
    fn push(&mut self, client: Client, job: Job) -> Option<Vec<Job>> {
        let client_bytes = self.client_queues.get(&client).map(|client_queue| client_queue.bytes);
        let fair_share =
            QUEUE_BYTES_MAX / (self.client_queues.len() + usize::from(client_bytes.is_none()));
        if self.bytes + job.bytes > QUEUE_BYTES_MAX
            && client_bytes.unwrap_or(0) + job.bytes > fair_share
        {
            return None;
        }
        let mut evicted = Vec::new();
        for client_queue in self.client_queues.values_mut() {
            if self.bytes + job.bytes <= QUEUE_BYTES_MAX {
                break;
            }
            while self.bytes + job.bytes > QUEUE_BYTES_MAX
                && client_queue.bytes > fair_share
                && let Some(newest_job) = client_queue.jobs.pop_back()
            {
                client_queue.bytes -= newest_job.bytes;
                self.bytes -= newest_job.bytes;
                evicted.push(newest_job);
            }
        }
        if client_bytes.is_none() {
            self.round_robin.push_back(client);
        }
        let client_queue = self.client_queues.entry(client).or_default();
        client_queue.bytes += job.bytes;
        self.bytes += job.bytes;
        client_queue.jobs.push_back(job);
        Some(evicted)
    }

    fn pop(&mut self) -> Option<Job> {
        loop {
            let client = self.round_robin.pop_front()?;
            let client_queue = self.client_queues.get_mut(&client)?;
            let job = client_queue.jobs.pop_front();
            let bytes = job.as_ref().map_or(0, |job| job.bytes);
            client_queue.bytes -= bytes;
            self.bytes -= bytes;
            if client_queue.jobs.is_empty() {
                self.client_queues.remove(&client);
            } else {
                self.round_robin.push_back(client);
            }
            if job.is_some() {
                return job;
            }
        }
    }
}

impl PasswordPool {
    /// Starts three threads for every four CPUs.
    pub(crate) fn start() -> Self {
        let shared = Arc::new(Shared::default());
        let processors = Resources::read().processors;
        for index in 0..(processors - processors.div_ceil(4)).max(1) {
            let shared = Arc::clone(&shared);
            let thread = thread::Builder::new().name(format!("passwords-{index}"));
            if let Err(error) = thread.spawn(move || run(&shared)) {
                tracing::error!(%error, "cannot start a thread for passwords");
            }
        }
        Self(shared)
    }

    /// Runs a job that holds `request_bytes` on the thread pool, or rejects it if the queue is
    /// full. A job that is later evicted in favour of another client's is called with the error, on
    /// any thread.
    pub(crate) fn submit(
        &self,
        client: Client,
        request_bytes: usize,
        job: impl FnOnce(Result<(), Status>) + Send + 'static,
    ) -> Result<(), Status> {
        let job = Job { run: Box::new(job), bytes: JOB_OVERHEAD_BYTES + request_bytes };
        let evicted = self.0.queue.lock().push(client, job).ok_or(TOO_MANY_AUTH_REQUESTS)?;
        self.0.not_empty.notify_one();
        evicted.into_iter().for_each(|job| (job.run)(Err(TOO_MANY_AUTH_REQUESTS)));
        Ok(())
    }
}

impl Drop for PasswordPool {
    fn drop(&mut self) {
        self.0.queue.lock().is_closed = true;
        self.0.not_empty.notify_all();
    }
}

impl fmt::Debug for PasswordPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Passwords").field("bytes", &self.0.queue.lock().bytes).finish()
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
                    None => shared.not_empty.wait(&mut queue),
                }
            }
        };
        (job.run)(Ok(()));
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

    fn job(bytes: usize) -> Job {
        Job { run: Box::new(drop), bytes }
    }

    /// Adds jobs of this size until one is rejected, and returns their number.
    fn flood(queue: &mut Queue, number: u32, bytes: usize) -> usize {
        std::iter::from_fn(|| queue.push(client(number), job(bytes))).count()
    }

    #[test]
    fn clients_are_served_round_robin() {
        let mut queue = Queue::default();
        for number in [1, 1, 1, 1, 2, 3, 2] {
            assert!(queue.push(client(number), job(number as usize)).is_some());
        }
        let served: Vec<_> = std::iter::from_fn(|| queue.pop()).map(|job| job.bytes).collect();
        assert_eq!(served, [1, 2, 3, 1, 2, 1, 1]);
    }

    #[test]
    fn one_client_may_fill_the_memory_until_others_need_their_shares() {
        for bytes in [JOB_OVERHEAD_BYTES, 1 << 20] {
            let mut queue = Queue::default();
            for number in 1..=20 {
                assert_eq!(
                    flood(&mut queue, number, bytes),
                    QUEUE_BYTES_MAX / number as usize / bytes
                );
                assert_eq!(queue.bytes, QUEUE_BYTES_MAX);
            }
            assert_eq!(std::iter::from_fn(|| queue.pop()).count(), QUEUE_BYTES_MAX / bytes);
            assert!(
                queue.client_queues.is_empty() && queue.round_robin.is_empty() && queue.bytes == 0
            );
        }
    }

    #[test]
    fn an_evicted_job_gets_the_error() {
        let password_pool = PasswordPool(Arc::default());
        let (sender, reported) = std::sync::mpsc::channel();
        let huge = move |result: Result<(), Status>| sender.send(result).expect("the test waits");
        assert_eq!(
            password_pool.submit(client(1), QUEUE_BYTES_MAX - JOB_OVERHEAD_BYTES, huge),
            Ok(())
        );
        assert_eq!(password_pool.submit(client(1), 0, drop), Err(TOO_MANY_AUTH_REQUESTS));
        assert_eq!(password_pool.submit(client(2), 0, drop), Ok(()));
        assert_eq!(reported.try_recv(), Ok(Err(TOO_MANY_AUTH_REQUESTS)));
        assert_eq!(
            password_pool.0.queue.lock().pop().map(|job| job.bytes),
            Some(JOB_OVERHEAD_BYTES)
        );
    }
}
