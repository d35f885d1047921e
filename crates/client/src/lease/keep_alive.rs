//! The task that keeps the leases of a client alive.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::etcdserverpb::LeaseKeepAliveRequest;
use api::{Code, Status};
#[cfg(not(test))]
use platform::uptime;
#[cfg(test)]
use tests::uptime;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tracing::debug;

use super::{KEEP_ALIVE, LeaseKeepAliveResponse, RETRY_BACKOFF};
use crate::call::{CallOptions, Caller};
use crate::channel::ResponseStream;
use crate::error::Error;
use crate::on_demand_task::OnDemandTask;

/// The minimum TTL that is assumed until the real one is known (as in clientv3).
///
/// DIFF(etcd): clientv3 assumes this for leases that it has just granted, too, and ends their
/// sessions when no member responds for that long.
const INITIAL_TTL_MIN: Duration = Duration::from_secs(5);

/// The longest sleep. Timers stop while the machine is suspended, but leases expire.
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// The shortest time between two passes over all leases. With a pass for each response, the cost
/// would be quadratic in their number.
const SCAN_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// The shortest backoff before a broken stream is opened again.
const REOPEN_BACKOFF_MIN: Duration = Duration::from_millis(100);

/// How long a lease is assumed to live until its TTL is known. As in clientv3, the dial timeout
/// allows for a distant server.
pub(super) fn assumed_ttl(dial_timeout: Option<Duration>) -> Duration {
    INITIAL_TTL_MIN.max(dial_timeout.unwrap_or_default().saturating_add(Duration::from_secs(1)))
}

/// When a lease expires, as far as the client knows. The task updates it, and the application reads
/// it.
#[derive(Clone, Debug)]
pub(crate) struct Deadline(Arc<AtomicU64>);

impl Deadline {
    /// The deadline of a lease that has `ttl` left.
    pub(super) fn after(ttl: Duration) -> Self {
        let deadline = Self(Arc::default());
        deadline.set(uptime().saturating_add(ttl));
        deadline
    }

    fn set(&self, time: Duration) {
        self.0.store(u64::try_from(time.as_millis()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::Relaxed))
    }

    pub(crate) fn has_passed(&self) -> bool {
        uptime() >= self.get()
    }
}

/// A request to keep a lease alive.
#[derive(Debug)]
pub(super) struct Command {
    pub(super) id: i64,
    pub(super) listener: Listener,
}

/// The task's end of the channels to a [`LeaseKeepAlive`](super::LeaseKeepAlive).
#[derive(Debug)]
pub(super) struct Listener {
    pub(super) responses: mpsc::Sender<LeaseKeepAliveResponse>,
    pub(super) end: mpsc::UnboundedSender<Error>,
    pub(super) requires_leader: bool,
    pub(super) deadline: Deadline,
}

/// The task that keeps leases alive.
#[derive(Debug, Default)]
pub(crate) struct KeepAlives(OnDemandTask<Command>);

impl KeepAlives {
    pub(super) fn commands(&self, caller: &Arc<Caller>) -> mpsc::UnboundedSender<Command> {
        self.0.commands(|commands| run(Arc::clone(caller), commands))
    }
}

/// The leases of a client that are kept alive.
#[derive(Debug, Default)]
struct Leases(BTreeMap<i64, Lease>);

#[derive(Debug)]
struct Lease {
    listeners: Vec<Listener>,
    /// When the lease expires, as far as the client knows. All times in this file are measured by
    /// [`uptime`].
    deadline: Duration,
    /// Whether `deadline` comes from a response. An assumption does not change it then.
    is_confirmed: bool,
    next_keep_alive: Duration,
    /// The TTL of the last response, or the assumed one.
    ttl: Duration,
    /// The send times of the requests in flight.
    in_flight: VecDeque<Duration>,
}

impl Leases {
    fn add(&mut self, Command { id, listener }: Command, now: Duration) {
        let new_lease = || Lease {
            listeners: Vec::new(),
            deadline: now,
            is_confirmed: false,
            next_keep_alive: now,
            ttl: listener.deadline.get().saturating_sub(now),
            in_flight: VecDeque::new(),
        };
        let lease = self.0.entry(id).or_insert_with(new_lease);
        if !lease.is_confirmed {
            lease.deadline = lease.deadline.max(listener.deadline.get());
        }
        listener.deadline.set(lease.deadline);
        lease.listeners.push(listener);
    }

    /// Removes leases without listeners, and ends those that have expired.
    fn remove_ended(&mut self, now: Duration) {
        self.0.retain(|_, lease| {
            lease.listeners.retain(|listener| !listener.responses.is_closed());
            if lease.deadline <= now {
                lease.end(&Error::KeepAliveHalted, |_| true);
            }
            !lease.listeners.is_empty()
        });
    }

    /// Returns the leases to renew now. They are due again after a while, in case there is no
    /// response. Until the stream is open, requests only wait, so one for each lease is enough.
    fn due(&mut self, now: Duration, is_open: bool) -> Vec<i64> {
        let due = self.0.iter_mut().filter(|(_, lease)| lease.next_keep_alive <= now);
        due.filter_map(|(&id, lease)| {
            lease.next_keep_alive = now + RETRY_BACKOFF;
            if !is_open && !lease.in_flight.is_empty() {
                return None;
            }
            lease.in_flight.push_back(now);
            Some(id)
        })
        .collect()
    }

    /// When the next lease has to be renewed, or expires.
    fn next_wakeup(&self) -> Option<Duration> {
        self.0.values().map(|lease| lease.next_keep_alive.min(lease.deadline)).min()
    }

    /// The time until the first lease expires.
    fn time_to_first_expiry(&self, now: Duration) -> Duration {
        self.0.values().map(|lease| lease.deadline.saturating_sub(now)).min().unwrap_or_default()
    }

    /// A lease that waits for a response, and has used up half of its TTL.
    fn overdue(&self, now: Duration) -> Option<i64> {
        let is_overdue =
            |lease: &Lease| !lease.in_flight.is_empty() && lease.deadline < now + lease.ttl / 2;
        self.0.iter().find(|(_, lease)| is_overdue(lease)).map(|(&id, _)| id)
    }

    fn handle_response(&mut self, response: LeaseKeepAliveResponse, now: Duration) {
        let Some(lease) = self.0.get_mut(&response.id) else { return };
        let Some(ttl) = u64::try_from(response.ttl).ok().filter(|&ttl| ttl > 0) else {
            lease.end(&api::Error::LeaseNotFound.into(), |_| true);
            self.0.remove(&response.id);
            return;
        };
        let ttl = Duration::from_secs(ttl.min(u64::from(u32::MAX)));
        // The response may be stale, since the application or the machine may have been suspended.
        // It is only certain that the lease was renewed after the request was sent, so its TTL
        // counts from there.
        let Some(sent_at) = lease.in_flight.pop_front() else { return };
        lease.deadline = lease.deadline.clamp(sent_at + ttl, now.max(sent_at) + ttl);
        lease.is_confirmed = true;
        lease.ttl = ttl;
        // The wait counts from the last request, so that a high RTT is not added to it. It is
        // shorter if the deadline is near.
        let last_requested = lease.in_flight.back().copied().unwrap_or(sent_at);
        let remaining = lease.deadline.saturating_sub(now);
        lease.next_keep_alive = (last_requested + ttl / 3).min(now + remaining / 3);
        for listener in &lease.listeners {
            listener.deadline.set(lease.deadline);
            // A listener with too many unread responses does not get this one.
            let _ = listener.responses.try_send(response);
        }
    }

    /// Ends the leases of listeners that require a leader, because the cluster has lost its leader.
    fn handle_no_leader(&mut self) {
        for lease in self.0.values_mut() {
            lease.end(&api::Error::NoLeader.into(), |listener| listener.requires_leader);
        }
    }

    /// Handles a keep-alive that is denied because the user may not write one of the lease's keys.
    /// The server then closes the whole stream, but the error applies only to the oldest request in
    /// flight. Without this lease, the others can be kept alive.
    fn handle_permission_denied(&mut self, error: &Error) {
        let in_flight =
            self.0.iter().filter_map(|(&id, lease)| Some((*lease.in_flight.front()?, id)));
        if let Some((_, id)) = in_flight.min()
            && let Some(mut lease) = self.0.remove(&id)
        {
            lease.end(error, |_| true);
        }
    }

    /// Prepares for a new stream: all leases are renewed there at once.
    fn on_reopen(&mut self, now: Duration) {
        for lease in self.0.values_mut() {
            lease.next_keep_alive = lease.next_keep_alive.min(now);
            lease.in_flight.clear();
        }
    }
}

impl Lease {
    fn end(&mut self, error: &Error, matches: impl Fn(&Listener) -> bool) {
        self.listeners.retain(|listener| {
            let ends = matches(listener);
            if ends {
                // This fails if the application has dropped the receiver.
                let _ = listener.end.send(error.clone());
            }
            !ends
        });
    }
}

async fn run(caller: Arc<Caller>, mut commands: mpsc::UnboundedReceiver<Command>) {
    let mut leases = Leases::default();
    loop {
        leases.remove_ended(uptime());
        while leases.0.is_empty() {
            let Some(command) = commands.recv().await else { return };
            leases.add(command, uptime());
        }
        let Some(error) = serve(&caller, &mut leases, &mut commands).await else { continue };
        debug!(%error, "the lease stream ended");
        if error.is(api::Error::NoLeader) {
            leases.handle_no_leader();
        }
        if error.is(api::Error::PermissionDenied) {
            leases.handle_permission_denied(&error);
        }
        back_off(&mut leases).await;
        leases.on_reopen(uptime());
    }
}

/// Waits before a new stream is opened, and ends the leases that expire meanwhile. The backoff is
/// shorter when a lease is about to expire, so that it is renewed soon after a leader election.
async fn back_off(leases: &mut Leases) {
    let mut remaining =
        (leases.time_to_first_expiry(uptime()) / 10).clamp(REOPEN_BACKOFF_MIN, RETRY_BACKOFF);
    while !remaining.is_zero() {
        let step = leases.time_to_first_expiry(uptime()).max(SCAN_INTERVAL_MIN).min(remaining);
        tokio::time::sleep(step).await;
        remaining -= step;
        leases.remove_ended(uptime());
    }
}

/// A second stream for hedged keep-alives, whose server has responded.
struct HedgeStream {
    requests: mpsc::UnboundedSender<LeaseKeepAliveRequest>,
    responses: ResponseStream<LeaseKeepAliveResponse>,
}

impl HedgeStream {
    /// Renews a lease at the next endpoint. Time is short, so it authenticates only if the token is
    /// rejected.
    async fn open(caller: Arc<Caller>, id: i64) -> Option<Self> {
        let token = caller.identity().token();
        match Self::open_with_current_token(&caller, id).await {
            Err(error) if caller.should_refresh_token(&error) => {
                caller.refresh_token(token.as_ref()).await.ok()?;
                Self::open_with_current_token(&caller, id).await.ok()?
            }
            result => result.ok()?,
        }
    }

    /// Returns `None` if the server closes the stream.
    async fn open_with_current_token(caller: &Caller, id: i64) -> Result<Option<Self>, Error> {
        let (requests, receiver) = mpsc::unbounded_channel();
        // This can't fail: the receiver still exists.
        let _ = requests.send(LeaseKeepAliveRequest { id });
        let responses =
            caller.streaming_with_current_token(&stream_options(), KEEP_ALIVE, receiver).await?;
        let mut hedge = Self { requests, responses };
        Ok(hedge.responses.next().await?.map(|_| hedge))
    }
}

fn stream_options() -> CallOptions {
    CallOptions { timeout: None, require_leader: true, ..CallOptions::default() }
}

/// Keeps leases alive until their stream breaks or no lease is left.
///
/// DIFF(etcd): clientv3 stays with a member that hangs. Here an overdue lease is renewed at other
/// endpoints, too, and the stream that responds first is kept.
async fn serve(
    caller: &Arc<Caller>,
    leases: &mut Leases,
    commands: &mut mpsc::UnboundedReceiver<Command>,
) -> Option<Error> {
    let options = stream_options();
    let (mut requests, receiver) = mpsc::unbounded_channel();
    let mut opening = Some(Box::pin(caller.streaming(&options, KEEP_ALIVE, receiver)));
    let mut responses: Option<ResponseStream<LeaseKeepAliveResponse>> = None;
    let mut has_handles = true;
    let mut next_scan = Duration::ZERO;
    let mut hedges = JoinSet::new();
    let mut next_hedge = Duration::ZERO;
    loop {
        let now = uptime();
        let wake_at = if now < next_scan {
            next_scan
        } else {
            next_scan = now + SCAN_INTERVAL_MIN;
            leases.remove_ended(now);
            if now >= next_hedge
                && caller.balancer.len() > 1
                && let Some(id) = leases.overdue(now)
            {
                next_hedge = now + RETRY_BACKOFF.max(leases.time_to_first_expiry(now) / 10);
                hedges.spawn(HedgeStream::open(Arc::clone(caller), id));
            }
            for id in leases.due(now, responses.is_some()) {
                // If the stream has ended, reading from it reports that.
                let _ = requests.send(LeaseKeepAliveRequest { id });
            }
            // Requests wait until the stream is open. Their leases are not due again for some time,
            // so this loop does not spin.
            leases.next_wakeup()?
        };
        tokio::select! {
            command = commands.recv(), if has_handles => match command {
                Some(command) => leases.add(command, uptime()),
                // The client's handles are gone, but leases can still be kept alive.
                None => has_handles = false,
            },
            () = tokio::time::sleep(wake_at.saturating_sub(now).min(SLEEP_MAX)) => {}
            Some(opened) = async { Some(opening.as_mut()?.await) } => match opened {
                Ok(opened) => {
                    opening = None;
                    responses = Some(opened);
                }
                Err(error) => return Some(error),
            },
            Some(hedge) = hedges.join_next() => if let Ok(Some(hedge)) = hedge {
                // The first stream may still be authenticating, and other calls would wait for it.
                opening = None;
                hedges = JoinSet::new();
                requests = hedge.requests;
                responses = Some(hedge.responses);
                leases.on_reopen(uptime());
            },
            response = ResponseStream::next_when_open(&mut responses) => match response {
                Ok(Some(response)) => {
                    hedges.abort_all();
                    leases.handle_response(response, uptime());
                }
                Ok(None) => {
                    let text = "the server closed the lease stream";
                    return Some(Status::fixed(Code::Unavailable, text).into());
                }
                Err(status) => return Some(status.into()),
            },
        }
    }
}

#[cfg(test)]
mod tests;
