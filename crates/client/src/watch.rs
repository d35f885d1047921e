//! Watches that resume when connections break and members restart.
//!
//! All watchers of a client share one stream, or two if some of them require a leader. When a
//! stream breaks, a new one is opened, and each watcher resumes after the last revision that it was
//! given. If the owner of a watcher does not keep up, the watcher is cancelled on the server, and
//! created again when its queue has capacity. So it neither delays the others nor exhausts memory.

mod queue;
mod watches;

use std::future::{IntoFuture, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use api::Code;
use api::Status;
use api::etcdserverpb::watch_create_request::FilterType;
use api::etcdserverpb::{self as pb, WatchCreateRequest, WatchRequest};
use bytes::Bytes;
use futures_core::Stream;
use tokio::sync::mpsc;
use tracing::debug;

use crate::call::{CallOptions, Caller, Progress};
use crate::channel::ResponseStream;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::namespace;
use crate::on_demand_task::OnDemandTask;
use crate::op::{to_from_key, to_prefix};
use queue::{Popped, Queue};
use watches::Watches;

pub use api::mvccpb::event::EventType;
pub use api::mvccpb::{Event, KeyValue};

const WATCH: &str = "/etcdserverpb.Watch/Watch";

/// The initial backoff before a broken stream is opened again (as in clientv3).
const REOPEN_BACKOFF_MIN: Duration = Duration::from_millis(1);

/// The maximum backoff (as in clientv3).
const REOPEN_BACKOFF_MAX: Duration = Duration::from_millis(100);

/// The key of the next watcher. Keys increase in the order in which watchers are requested.
static NEXT_WATCHER_KEY: AtomicU64 = AtomicU64::new(0);

/// A response to a watcher: events, or one of the notifications that were requested.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WatchResponse {
    /// The header of the server's response, with the member and its revision.
    pub header: pb::ResponseHeader,
    /// The events, in the order of their revisions. All events of a revision are in the same
    /// response.
    pub events: Vec<Event>,
    /// Whether this is the notification that the watcher was created. Only with
    /// [`Watch::created_notify`].
    pub created: bool,
}

impl WatchResponse {
    /// Returns the header, like the method of the other responses.
    #[must_use]
    pub fn header(&self) -> &pb::ResponseHeader {
        &self.header
    }

    /// Whether this is a progress notification, which says that there were no further events up to
    /// the revision in the header.
    #[must_use]
    pub fn is_progress_notify(&self) -> bool {
        self.events.is_empty() && !self.created
    }
}

/// Watches a key, or a range of keys.
///
/// ```
/// # async fn example(client: client::Client) -> client::Result<()> {
/// let mut watcher = client.watch("users/").prefix().prev_kv().await?;
/// while let Some(response) = watcher.next().await {
///     for event in response?.events {
///         println!("{:?} {}", event.r#type(), event.kv().key_lossy());
///     }
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
#[must_use = "nothing is watched until it is awaited"]
pub struct Watch {
    client: Client,
    request: WatchCreateRequest,
    created_notify: bool,
}

impl Watch {
    pub(crate) fn new(client: Client, key: impl Into<Vec<u8>>) -> Self {
        let request =
            WatchCreateRequest { key: key.into().into(), ..WatchCreateRequest::default() };
        Self { client, request, created_notify: false }
    }

    /// Watches all keys with this prefix.
    pub fn prefix(mut self) -> Self {
        to_prefix(&mut self.request.key, &mut self.request.range_end);
        self
    }

    /// Watches this key and all that follow it.
    pub fn from_key(mut self) -> Self {
        to_from_key(&mut self.request.key, &mut self.request.range_end);
        self
    }

    /// Watches the keys from this one up to `end` (exclusive).
    pub fn range(mut self, end: impl Into<Vec<u8>>) -> Self {
        self.request.range_end = end.into().into();
        self
    }

    /// Watches from this revision on. By default the watch begins with the next change.
    pub fn start_revision(mut self, revision: i64) -> Self {
        self.request.start_revision = revision;
        self
    }

    /// Adds the previous version of the key to each event.
    pub fn prev_kv(mut self) -> Self {
        self.request.prev_kv = true;
        self
    }

    /// Requests progress notifications from time to time while there are no events.
    pub fn progress_notify(mut self) -> Self {
        self.request.progress_notify = true;
        self
    }

    /// Requests a first response which says that the watcher was created.
    pub fn created_notify(mut self) -> Self {
        self.created_notify = true;
        self
    }

    /// Allows the server to fragment large responses. The client reassembles them.
    pub fn fragment(mut self) -> Self {
        self.request.fragment = true;
        self
    }

    /// Filters out put events.
    pub fn no_put(mut self) -> Self {
        self.request.filters.push(FilterType::Noput.into());
        self
    }

    /// Filters out delete events.
    pub fn no_delete(mut self) -> Self {
        self.request.filters.push(FilterType::Nodelete.into());
        self
    }

    async fn start(mut self) -> Result<Watcher> {
        let prefix = self.client.prefix();
        namespace::add(&prefix, &mut self.request.key, &mut self.request.range_end)?;
        let watcher_key = NEXT_WATCHER_KEY.fetch_add(1, Ordering::Relaxed);
        let queue =
            Arc::new(Queue::new(watcher_key, self.created_notify, self.client.unread_bytes()));
        let commands = self.client.watch_stream();
        let create = Command::Create(Arc::clone(&queue), self.request);
        commands.send(create).map_err(|_| Error::stopped())?;
        let watcher = Watcher { queue, commands, prefix };
        let caller = self.client.caller();
        let progress = Progress::default();
        let created = poll_fn(|context| watcher.queue.poll_created(context));
        caller.run_with_timeout(self.client.options(), &progress, created).await?;
        Ok(watcher)
    }
}

impl IntoFuture for Watch {
    type Output = Result<Watcher>;
    type IntoFuture = Pin<Box<dyn Future<Output = Result<Watcher>> + Send>>;

    /// Returns when the server has created the watcher, which gets all events from then on.
    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.start())
    }
}

/// A running watch. It is cancelled when this is dropped.
#[derive(Debug)]
pub struct Watcher {
    queue: Arc<Queue>,
    commands: mpsc::UnboundedSender<Command>,
    prefix: Bytes,
}

impl Watcher {
    /// Returns the next response. An error is the last item. If the future is dropped, nothing is
    /// lost: the next call continues where it stopped.
    pub async fn next(&mut self) -> Option<Result<WatchResponse>> {
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }
}

impl Stream for Watcher {
    type Item = Result<WatchResponse>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(Popped { response, should_resume }) = ready!(self.queue.poll_pop(context)) else {
            return Poll::Ready(None);
        };
        if should_resume {
            // Sending fails only if the runtime is shutting down.
            let _ = self.commands.send(Command::Resume(self.queue.key()));
        }
        Poll::Ready(Some(response.map(|mut response| {
            for event in &mut response.events {
                let kvs = event.kv.iter_mut().chain(&mut event.prev_kv);
                kvs.for_each(|kv| namespace::strip(&self.prefix, &mut kv.key));
            }
            response
        })))
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        let _ = self.commands.send(Command::Cancel(self.queue.key()));
    }
}

/// The commands of handles and watchers to the task of a watch stream.
#[derive(Debug)]
pub(crate) enum Command {
    Create(Arc<Queue>, WatchCreateRequest),
    /// Resumes a paused watcher, whose owner has caught up.
    Resume(u64),
    Cancel(u64),
    Progress,
}

/// A watch stream, whose task is started when it is needed.
#[derive(Debug, Default)]
pub(crate) struct WatchStream(OnDemandTask<Command>);

impl WatchStream {
    pub(crate) fn commands(
        &self,
        caller: &Arc<Caller>,
        require_leader: bool,
    ) -> mpsc::UnboundedSender<Command> {
        let options = CallOptions { timeout: None, require_leader, ..CallOptions::default() };
        self.0.commands(|commands| run(Arc::clone(caller), options, commands))
    }
}

/// Why a watch stream has ended.
enum StreamEnd {
    /// All handles and watchers are gone.
    Dropped,
    /// There are no watchers left.
    Idle,
    /// A watcher was denied under credentials that the client has replaced since.
    UserChanged,
    Broken {
        error: Error,
        /// Whether any response arrived on the stream, which resets the backoff.
        has_response: bool,
    },
}

async fn run(
    caller: Arc<Caller>,
    options: CallOptions,
    mut commands: mpsc::UnboundedReceiver<Command>,
) {
    let mut watches = Watches::default();
    let mut backoff = REOPEN_BACKOFF_MIN;
    loop {
        while watches.is_empty() {
            let Some(command) = commands.recv().await else { return };
            watches.handle_command(command);
        }
        let (error, has_response) =
            match serve(&caller, &options, &mut watches, &mut commands).await {
                StreamEnd::Dropped => return,
                StreamEnd::Idle | StreamEnd::UserChanged => {
                    watches.on_stream_end();
                    continue;
                }
                StreamEnd::Broken { error, has_response } => (error, has_response),
            };
        debug!(%error, "the watch stream ended");
        watches.on_stream_end();
        // A stream that requires a leader ends when the cluster loses its leader. Its watchers end,
        // too, because their owners requested that.
        let is_final = !error.is_transient() || error.is(api::Error::NoLeader);
        if is_final && !caller.should_refresh_token(&error) {
            watches.end_all(&error);
        }
        backoff = if has_response {
            REOPEN_BACKOFF_MIN
        } else {
            (backoff * 5 / 4).min(REOPEN_BACKOFF_MAX)
        };
        tokio::time::sleep(backoff).await;
    }
}

/// Serves one stream to its end.
async fn serve(
    caller: &Caller,
    options: &CallOptions,
    watches: &mut Watches,
    commands: &mut mpsc::UnboundedReceiver<Command>,
) -> StreamEnd {
    let (requests, receiver) = mpsc::unbounded_channel::<WatchRequest>();
    let user_changes = caller.user_changes();
    let is_former_user_denied = |error: &Error| {
        error.is(api::Error::PermissionDenied) && caller.user_changes() != user_changes
    };
    let opening = caller.streaming(options, WATCH, receiver);
    let mut opening = std::pin::pin!(opening);
    let mut responses: Option<ResponseStream<pb::WatchResponse>> = None;
    let mut has_response = false;
    loop {
        while let Some(request) = watches.next_request() {
            // If the stream has ended, reading from it reports that.
            let _ = requests.send(request);
        }
        if watches.is_empty() {
            return StreamEnd::Idle;
        }
        let response = tokio::select! {
            command = commands.recv() => {
                let Some(command) = command else { return StreamEnd::Dropped };
                watches.handle_command(command);
                continue;
            }
            opened = &mut opening, if responses.is_none() => match opened {
                Ok(opened) => {
                    responses = Some(opened);
                    continue;
                }
                Err(error) => return StreamEnd::Broken { error, has_response },
            },
            response = ResponseStream::next_when_open(&mut responses) => response,
        };
        match response {
            Ok(Some(response)) => {
                has_response = true;
                let needs_new_token = |error: &Error| {
                    is_former_user_denied(error) || caller.should_refresh_token(error)
                };
                match watches.handle_response(response, needs_new_token) {
                    Ok(()) => {}
                    Err(error) if is_former_user_denied(&error) => return StreamEnd::UserChanged,
                    Err(error) => return StreamEnd::Broken { error, has_response },
                }
            }
            Ok(None) => {
                let status = Status::fixed(Code::Unavailable, "the server closed the watch stream");
                return StreamEnd::Broken { error: status.into(), has_response };
            }
            Err(status) => return StreamEnd::Broken { error: status.into(), has_response },
        }
    }
}
