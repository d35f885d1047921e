//! `echo ADDRESS`: a front door on one thread, without a member behind it. A serializable Range
//! reads from an empty store, and each proposal is answered as if it were applied. With `echo
//! ADDRESS hand-over` another thread sends these answers, as in a member. `cargo xtask bench --only
//! echo` compares the cost with that of the same server on tonic.

use std::future::poll_fn;
use std::net::TcpListener;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::sync_channel;
use std::task::Poll;

use apply::{Outcome, PutOutcome, Reply};
use backend::Backend;
use mvcc::Store;
use platform::{Clock, MemDisk, OsClock};
use replica::Event;
use rpc::{
    ConnectionPermit, Inbox, Limits, Link, Metrics, Port, Reactor, ReactorMessage, RequestIds,
    Socket, State,
};

/// The capacity of each queue.
const QUEUE_MAX: usize = 1024;

fn main() {
    let mut args = std::env::args().skip(1);
    let address = args.next().expect("usage: echo ADDRESS [hand-over]");
    let hands_over = args.next().is_some_and(|word| word == "hand-over");
    let listener = TcpListener::bind(&address).expect("the address is free");
    let (mut backend, _committer) =
        Backend::open(MemDisk::new(), Path::new("db"), backend::Options::default())
            .expect("memory does not fail");
    let (store, _) = Store::restore(&mut backend).expect("it is empty");
    let state = Arc::new(State::new(7, 1, "3.7.5"));
    state.leader.store(1, Ordering::Relaxed);
    state.term.store(2, Ordering::Relaxed);
    *state.cluster_version.write() = Some("3.7.0".to_owned());
    let inbox = Arc::new(Inbox::new());
    let (consensus, mut events) = tokio::sync::mpsc::channel(QUEUE_MAX);
    // Nothing reads from these queues.
    let (apply, _commands) = sync_channel(QUEUE_MAX);
    let (watch, _watches) = sync_channel(QUEUE_MAX);
    let (leader, _questions) = tokio::sync::mpsc::channel(QUEUE_MAX);
    let link = Link {
        consensus,
        consensus_task: rpc::SharedTask::default(),
        apply,
        watch,
        leader,
        reader: store.reader(),
        leases: lease::Reader::default(),
        state,
        limits: Arc::new(Limits::default()),
        metrics: Arc::new(Metrics::new()),
        tracer: None,
        activity: Arc::new(rpc::Activity::new(None)),
        settings: None,
    };
    let accepted = Arc::clone(&inbox);
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            accepted.push(ReactorMessage::Socket(
                Socket::Tcp(stream),
                ConnectionPermit::default(),
                Port::Client,
            ));
        }
    });
    let ids = RequestIds::new(1, 0, OsClock::new().unix_time());
    let reactor = Reactor::new(link, ids, Arc::clone(&inbox));
    if hands_over {
        std::thread::spawn(move || {
            std::iter::from_fn(|| events.blocking_recv()).for_each(|event| reply(event, &inbox))
        });
        reactor.run().expect("a runtime");
    } else {
        run_with_replies(reactor, &mut events, &inbox).expect("a runtime");
    }
}

/// Runs the reactor, and answers the requests of each turn after it.
fn run_with_replies(
    reactor: Reactor,
    events: &mut tokio::sync::mpsc::Receiver<Event>,
    inbox: &Inbox,
) -> std::io::Result<()> {
    let mut reactor = pin!(reactor.serve());
    let turns = poll_fn(|cx| {
        loop {
            if reactor.as_mut().poll(cx).is_ready() {
                return Poll::Ready(());
            }
            let asked = std::iter::from_fn(|| events.try_recv().ok())
                .map(|event| reply(event, inbox))
                .count();
            if asked == 0 {
                return Poll::Pending;
            }
        }
    });
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build()?;
    runtime.block_on(turns);
    Ok(())
}

/// Answers every proposal and read as done.
fn reply(event: Event, inbox: &Inbox) {
    match event {
        Event::Propose(proposals) => {
            let put = |id| {
                let outcome = PutOutcome { revision: 1, prev_kv: None };
                Reply::new(id, Ok(Outcome::Put(outcome)))
            };
            let replies = proposals.into_iter().map(|it| put(it.id)).collect();
            inbox.push(ReactorMessage::Replies(replies));
        }
        Event::Read { id } => inbox.push(ReactorMessage::ReadReady { id, result: Ok(()) }),
        _ => {}
    }
}
