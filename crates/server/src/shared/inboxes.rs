//! Delivers messages to the inboxes of the client I/O threads.

use std::sync::Arc;

use rpc::{Inbox, ReactorMessage};

/// Delivers a message to a reactor. The server's own requests have reactor numbers without an
/// inbox.
pub(crate) fn deliver(inboxes: &[Arc<Inbox>], reactor: u8, message: ReactorMessage) {
    if let Some(inbox) = inboxes.get(usize::from(reactor)) {
        inbox.push(message);
    }
}

/// Delivers items, each with its reactor. A reactor gets all its items in one message.
pub(crate) fn deliver_all<T>(
    inboxes: &[Arc<Inbox>],
    items: impl Iterator<Item = (u8, T)>,
    message: fn(Vec<T>) -> ReactorMessage,
) {
    let mut by_reactor: Vec<Vec<T>> = Vec::new();
    by_reactor.resize_with(inboxes.len(), Vec::new);
    for (reactor, item) in items {
        if let Some(items) = by_reactor.get_mut(usize::from(reactor)) {
            items.push(item);
        }
    }
    for (inbox, items) in inboxes.iter().zip(by_reactor) {
        if !items.is_empty() {
            inbox.push(message(items));
        }
    }
}
