//! The queue of messages to a reactor: any thread adds to it, and the reactor takes everything at
//! once.

use std::sync::Arc;
use std::task::Waker;

use super::shared_task::{InlinePoll, SharedTask};
use super::sync::Mutex;

/// A message to a reactor.
#[derive(Debug)]
pub enum ReactorMessage {
    /// Outcomes of proposals whose IDs name this reactor.
    Replies(Vec<apply::Reply>),
    /// The outcome of a transaction whose long ranges are still to be read.
    Unfinished(Box<apply::UnfinishedReply>),
    /// Proposals that were not appended to the Raft log, and why.
    Refused(Vec<u64>, api::Error),
    /// Proposals that a former leader has lost. They have had no effect, and may be proposed again.
    Lost(Vec<u64>),
    /// Proposals that will most likely get no reply, but may have an effect.
    InDoubt(Vec<u64>),
    /// The result of a linearizable read index that this reactor has requested.
    ReadReady {
        /// The ID in [`replica::Event::Read`].
        id: u64,
        /// `Ok` if the state is now fresh enough for the reads.
        result: Result<(), api::Error>,
    },
    /// Responses of the watch hub for streams of this reactor.
    Watch(Vec<mvcc::watch::Response>),
    /// The response to an [`apply::Command`] of this reactor.
    Answer {
        /// The token in [`apply::Input::Command`].
        token: u64,
        /// The response.
        answer: apply::Answer,
    },
    /// The state was replaced by a snapshot: reads go to this reader from now on.
    Restored(mvcc::Reader),
    /// The member's settings have changed: calls get these limits from now on.
    Limits(Arc<crate::Limits>),
    /// The leader's response to an [`crate::ForwardedRequest`] of this reactor, or why the leader
    /// gave no response.
    Leader {
        /// The token in the request.
        token: u64,
        /// The response.
        result: Result<crate::LeaderAnswer, api::Error>,
    },
    /// A client's connection, the permit that counts it, and the kind of port that accepted it.
    Socket(Socket, ConnectionPermit, crate::Port),
    /// The same for a port with TLS. The client must complete the handshake first.
    SecureSocket(Socket, ConnectionPermit, crate::Port, Handshake),
    /// Accept no more connections or calls. [`crate::Reactor::run`] returns when the open calls are
    /// done, or after [`crate::Limits::drain_timeout`].
    Shutdown,
}

/// Counts connections: each of them holds a clone of the permit until it is closed.
#[derive(Clone, Debug, Default)]
pub struct ConnectionPermit(Arc<()>);

impl ConnectionPermit {
    /// How many other clones there are.
    #[must_use]
    pub fn others(&self) -> usize {
        Arc::strong_count(&self.0) - 1
    }
}

/// The TLS handshake that a client must complete before it is served.
#[derive(Clone, Debug)]
pub struct Handshake {
    /// Performs the handshake.
    pub acceptor: tls::Acceptor,
    /// Whether a client that does not begin with a handshake is served without TLS.
    pub is_optional: bool,
}

/// An accepted connection that is not registered with a runtime yet.
#[derive(Debug)]
pub enum Socket {
    /// TCP.
    Tcp(std::net::TcpStream),
    /// A unix socket.
    Unix(std::os::unix::net::UnixStream),
}

/// A reactor's queue. The lock is held only while a message is added or the vector is swapped.
///
/// The queue itself has no limit. Everything in it is a response to something that the reactor has
/// requested, and the reactor limits that; the number of sockets is limited by the file descriptors
/// of the process.
#[derive(Debug, Default)]
pub struct Inbox {
    queue: Mutex<Queue>,
    /// The reactor, if [`crate::Reactor::run`] runs it.
    pub(crate) reactor: SharedTask,
}

#[derive(Debug, Default)]
struct Queue {
    messages: Vec<ReactorMessage>,
    /// The reactor's waker, from when the reactor has emptied the queue until the next message
    /// arrives.
    reactor: Option<Waker>,
}

impl Inbox {
    /// An empty inbox.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a message. Wakes the reactor if this is the first one since the reactor has emptied the
    /// queue.
    pub fn push(&self, message: ReactorMessage) {
        let reactor_waker = {
            let mut queue = self.queue.lock();
            queue.messages.push(message);
            queue.reactor.take()
        };
        if let Some(reactor_waker) = reactor_waker {
            reactor_waker.wake();
        }
    }

    /// Acquires the reactor if it is idle. The caller's thread then handles the messages that it
    /// pushes inline, when it drops the guard.
    #[must_use]
    pub fn try_inline(&self) -> Option<InlinePoll> {
        self.reactor.try_inline()
    }

    /// Wakes the reactor's event loop.
    pub fn wake(&self) {
        let reactor_waker = self.queue.lock().reactor.take();
        if let Some(reactor_waker) = reactor_waker {
            reactor_waker.wake();
        }
    }

    /// Swaps all messages into `out`, which must be empty. The next push wakes `reactor_waker`.
    pub(crate) fn take(&self, out: &mut Vec<ReactorMessage>, reactor_waker: &Waker) {
        let mut queue = self.queue.lock();
        std::mem::swap(&mut queue.messages, out);
        queue.reactor = Some(reactor_waker.clone());
    }
}
