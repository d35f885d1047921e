//! The thread `scans`: reads the long ranges of applied transactions, so that later entries need
//! not wait for them.

use std::sync::Arc;
use std::sync::mpsc::{self, SyncSender};
use std::thread::JoinHandle;

use apply::{Reply, UnfinishedReply};
use platform::{Clock, Yielder};
use rpc::ReactorMessage;

use crate::LaunchError;
use crate::shared::Shared;
use crate::shared::inboxes::deliver;
use crate::shared::queues::SCANS_MAX;
use crate::shared::spawn::start_thread;

/// Starts the thread. Returns its queue. The thread ends after apply.
pub(crate) fn start(
    shared: &Shared<'_>,
) -> Result<(SyncSender<UnfinishedReply>, JoinHandle<()>), LaunchError> {
    let (queue, inputs) = mpsc::sync_channel(SCANS_MAX);
    let clock = shared.clock;
    let inboxes = Arc::clone(&shared.inboxes);
    let thread = start_thread("scans", move || {
        for unfinished in inputs {
            let reply = finish(unfinished, &clock);
            deliver(&inboxes, rpc::reactor_of(reply.id), ReactorMessage::Replies(vec![reply]));
        }
    })?;
    Ok((queue, thread))
}

/// Reads the ranges of a reply. Its client is charged for the time.
pub(super) fn finish(unfinished: UnfinishedReply, clock: &impl Clock) -> Reply {
    let started_at = clock.monotonic();
    let yielder = Yielder::default();
    let mut reply = unfinished.finish(&|| yielder.yield_if_due());
    reply.took = clock.monotonic() - started_at;
    reply
}
