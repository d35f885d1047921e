//! Delivers messages to the inboxes of the front-door threads.

use std::sync::Arc;

use rpc::{CoreMessage, Inbox};

/// Delivers a message to a core. The server's own requests have core numbers without an inbox.
pub(crate) fn deliver(inboxes: &[Arc<Inbox>], core: u8, message: CoreMessage) {
    if let Some(inbox) = inboxes.get(usize::from(core)) {
        inbox.push(message);
    }
}

/// Delivers items, each with its core. A core gets all its items in one message.
pub(crate) fn deliver_all<T>(
    inboxes: &[Arc<Inbox>],
    items: impl Iterator<Item = (u8, T)>,
    message: fn(Vec<T>) -> CoreMessage,
) {
    let mut by_core: Vec<Vec<T>> = Vec::new();
    by_core.resize_with(inboxes.len(), Vec::new);
    for (core, item) in items {
        if let Some(items) = by_core.get_mut(usize::from(core)) {
            items.push(item);
        }
    }
    for (inbox, items) in inboxes.iter().zip(by_core) {
        if !items.is_empty() {
            inbox.push(message(items));
        }
    }
}
