//! Runs DNS lookups on a dedicated thread, which starts with the first lookup.
//!
//! A caller only waits for the result, so it can give up at its timeout, and a lookup never delays
//! runtime shutdown or process exit. Callers with the same query share one lookup, like Go's
//! singleflight. That lets a member reach its peers even if DNS takes longer than the dial timeout.

use std::io;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::dispatcher::{self, Dispatch};

use crate::Reason;

/// How long a lookup is kept for a caller's next attempt, after the last caller has left.
const ABANDONED_LOOKUP_GRACE: Duration = Duration::from_secs(1);

type ResultSender<A> = watch::Sender<Option<A>>;

/// The lookups in flight, by query.
pub(crate) struct SingleFlight<Q, A>(Mutex<Vec<(Q, Weak<ResultSender<A>>)>>);

impl<Q, A> SingleFlight<Q, A>
where
    Q: Clone + PartialEq + Send + Sync,
    A: Clone + Send + Sync,
{
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(Vec::new()))
    }

    /// Waits at most `time_limit` for the response. Starts `look_up`, unless it already runs for
    /// this query.
    pub(crate) async fn lookup_shared<F: Future<Output = A> + Send + 'static>(
        &'static self,
        query: Q,
        time_limit: Duration,
        look_up: fn(Q) -> F,
    ) -> Result<A, Reason> {
        let runtime = runtime().map_err(|error| Reason::from(&error))?;
        let mut receiver = {
            let mut in_flight = self.0.lock();
            let mut matching = in_flight.iter().filter(|(other, _)| *other == query);
            matching.find_map(|(_, sender)| Some(sender.upgrade()?.subscribe())).unwrap_or_else(
                || {
                    let sender = Arc::new(ResultSender::new(None));
                    let receiver = sender.subscribe();
                    in_flight.push((query.clone(), Arc::downgrade(&sender)));
                    runtime.spawn(self.run(look_up(query), sender));
                    receiver
                },
            )
        };
        let result = {
            // The caller may have no runtime, and so no timers.
            let _timers = runtime.enter();
            timeout(time_limit, receiver.wait_for(Option::is_some))
        };
        let result =
            result.await.map_err(|_| Reason::Timeout)?.ok().and_then(|result| result.clone());
        result.ok_or_else(|| Reason::System("the lookup has crashed".to_owned()))
    }

    async fn run(&self, lookup: impl Future<Output = A>, sender: Arc<ResultSender<A>>) {
        let is_other = |(_, other): &(Q, Weak<_>)| other.as_ptr() != Arc::as_ptr(&sender);
        let abandoned = async {
            loop {
                sender.closed().await;
                sleep(ABANDONED_LOOKUP_GRACE).await;
                // Callers join under this lock, so none can join a lookup that is about to be
                // dropped.
                let mut in_flight = self.0.lock();
                if sender.is_closed() {
                    return in_flight.retain(is_other);
                }
            }
        };
        tokio::select! {
            result = lookup => {
                self.0.lock().retain(is_other);
                sender.send_replace(Some(result));
            }
            () = abandoned => {}
        }
    }
}

/// The runtime of the lookups. It lasts as long as the process. If it can't be started, the next
/// lookup tries again.
fn runtime() -> io::Result<Handle> {
    static RUNTIME: Mutex<Option<Handle>> = Mutex::new(None);
    let mut shared_handle = RUNTIME.lock();
    if let Some(handle) = &*shared_handle {
        return Ok(handle.clone());
    }
    let (sender, receiver) = std::sync::mpsc::channel();
    thread::Builder::new().name("resolver".to_owned()).spawn(move || {
        let runtime = Builder::new_current_thread().enable_all().thread_name("resolver").build();
        match runtime {
            Ok(runtime) => {
                let _ = sender.send(Ok(runtime.handle().clone()));
                // hickory logs every stray datagram. Callers log the failures that matter.
                dispatcher::with_default(&Dispatch::none(), || {
                    runtime.block_on(std::future::pending::<()>());
                });
            }
            Err(error) => drop(sender.send(Err(error))),
        }
    })?;
    Ok(shared_handle.insert(receiver.recv().map_err(io::Error::other)??).clone())
}

/// Blocks this thread until a lookup of this crate has ended. It needs no runtime, and also works
/// within one.
pub fn wait<T>(lookup: impl Future<Output = T>) -> T {
    struct Unpark(Thread);

    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }

    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    // Within a task that has used up its cooperative scheduling budget, tokio would otherwise wait
    // for that task to yield.
    let mut lookup = pin!(tokio::task::unconstrained(lookup));
    loop {
        match lookup.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(result) => return result,
            Poll::Pending => thread::park(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::FutureExt as _;
    use tokio::sync::Semaphore;

    use super::*;

    #[test]
    fn callers_with_the_same_query_share_a_lookup() {
        static LOOKUPS: SingleFlight<char, usize> = SingleFlight::new();
        static STARTED: AtomicUsize = AtomicUsize::new(0);
        static ANSWERS: Semaphore = Semaphore::const_new(0);
        let lookup_shared = |query, time_limit| {
            Box::pin(LOOKUPS.lookup_shared(query, time_limit, |_| {
                let number = STARTED.fetch_add(1, Ordering::Relaxed);
                ANSWERS.acquire().map(move |_| number)
            }))
        };
        let mut callers = ['a', 'b', 'a'].map(|query| lookup_shared(query, Duration::MAX));
        for caller in &mut callers {
            assert_eq!(caller.now_or_never(), None);
        }
        assert_eq!(wait(lookup_shared('a', Duration::ZERO)), Err(Reason::Timeout));
        ANSWERS.add_permits(1);
        assert_eq!(callers.map(wait), [Ok(0), Ok(1), Ok(0)]);
        assert_eq!(wait(lookup_shared('a', Duration::MAX)), Ok(2), "answers are not kept");
    }

    #[tokio::test(start_paused = true)]
    async fn a_lookup_is_kept_for_the_next_attempt_and_then_dropped() {
        let lookups = SingleFlight::<(), ()>::new();
        let sender = Arc::new(ResultSender::new(None));
        lookups.0.lock().push(((), Arc::downgrade(&sender)));
        let mut in_flight = pin!(lookups.run(std::future::pending(), Arc::clone(&sender)));
        assert!(timeout(ABANDONED_LOOKUP_GRACE / 2, &mut in_flight).await.is_err());
        let next_attempt = sender.subscribe();
        assert!(timeout(ABANDONED_LOOKUP_GRACE * 60, &mut in_flight).await.is_err());
        drop(next_attempt);
        assert!(timeout(ABANDONED_LOOKUP_GRACE * 2, &mut in_flight).await.is_ok());
        assert!(lookups.0.lock().is_empty());
    }
}
