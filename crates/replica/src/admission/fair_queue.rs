//! A queue that shares the service evenly among clients, and within each client among its
//! connections. Each is served one *quantum*, which is one item, at a time.
//!
//! This is hierarchical self-clocked fair queueing (SCFQ). A traffic class is a client on the upper
//! level, and a connection on the lower. Each backlogged class is served the same total cost, and a
//! cheap request of an idle class goes ahead of the expensive ones of the others. Idle classes use
//! no memory.

use std::collections::{BTreeMap, BTreeSet};

use rustc_hash::FxHashMap;

use super::Flow;

/// A queued proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct QueuedWrite {
    /// The ID of the proposal.
    pub(super) id: u64,
    /// How much of its flow's share it uses.
    pub(super) cost: u64,
    /// The memory that it holds.
    pub(super) bytes: usize,
}

/// Identifies an item in the queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct QueueHandle {
    flow: Flow,
    sequence: u64,
}

/// The queued items of all flows. Those of one flow keep their order.
#[derive(Debug, Default)]
pub(super) struct FairQueue {
    schedule: Schedule,
    /// Invariant: each has a connection, and each connection an item.
    clients: FxHashMap<u32, Client>,
    last_sequence: u64,
    /// The flows that have been paused.
    paused_flows: Vec<Flow>,
}

#[derive(Debug, Default)]
struct Client {
    schedule: Schedule,
    connections: FxHashMap<u32, Connection>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct Connection {
    /// By sequence number.
    items: BTreeMap<u64, QueuedWrite>,
    bytes: usize,
    /// Whether the scheduler skips it.
    is_paused: bool,
}

/// The service order on one level. Virtual time is measured in cost.
#[derive(Debug, Default)]
struct Schedule {
    /// The virtual time: the finish tag of the last quantum served.
    virtual_time: u64,
    /// The tags of each class's next quantum.
    tags_by_class: FxHashMap<u32, Tags>,
    /// The classes, ordered by finish tag.
    by_finish_tag: BTreeSet<ScheduledClass>,
}

/// A class in the schedule. Classes are ordered by finish tag first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ScheduledClass {
    finish: u64,
    class: u32,
}

/// The virtual start and finish times of a quantum.
#[derive(Debug)]
struct Tags {
    start: u64,
    finish: u64,
}

impl FairQueue {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    pub(super) fn push(&mut self, flow: Flow, item: QueuedWrite) -> QueueHandle {
        self.last_sequence += 1;
        let client = self.clients.entry(flow.client).or_default();
        let connection = client.connections.entry(flow.connection).or_default();
        connection.items.insert(self.last_sequence, item);
        connection.bytes += item.bytes;
        client.bytes += item.bytes;
        self.reschedule(flow);
        QueueHandle { flow, sequence: self.last_sequence }
    }

    /// The item that is served next.
    pub(super) fn first(&self) -> Option<QueuedWrite> {
        Some(self.clients.get(&self.schedule.first()?)?.first()?.item)
    }

    /// Skips the next flow until [`FairQueue::resume_all`].
    pub(super) fn pause_first(&mut self) {
        let Some(client) = self.schedule.first() else { return };
        let Some(connection) = self.clients[&client].schedule.first() else { return };
        self.set_paused(Flow { client, connection }, true);
        self.paused_flows.push(Flow { client, connection });
    }

    pub(super) fn resume_all(&mut self) {
        for flow in std::mem::take(&mut self.paused_flows) {
            self.set_paused(flow, false);
        }
    }

    fn set_paused(&mut self, flow: Flow, is_paused: bool) {
        let client = self.clients.get_mut(&flow.client);
        if let Some(connection) =
            client.and_then(|client| client.connections.get_mut(&flow.connection))
        {
            connection.is_paused = is_paused;
            self.reschedule(flow);
        }
    }

    /// Removes the item that is next.
    pub(super) fn pop(&mut self) -> Option<QueuedWrite> {
        let id = self.schedule.first()?;
        let client = self.clients.get_mut(&id)?;
        let Head { connection, sequence, .. } = client.first()?;
        client.schedule.serve_first();
        self.schedule.serve_first();
        self.remove(QueueHandle { flow: Flow { client: id, connection }, sequence })
    }

    /// Removes an item, without a charge to its flow.
    pub(super) fn remove(
        &mut self,
        QueueHandle { flow, sequence }: QueueHandle,
    ) -> Option<QueuedWrite> {
        let client = self.clients.get_mut(&flow.client)?;
        let connection = client.connections.get_mut(&flow.connection)?;
        let item = connection.items.remove(&sequence)?;
        connection.bytes -= item.bytes;
        client.bytes -= item.bytes;
        self.reschedule(flow);
        Some(item)
    }

    /// Whether a flow holds more than its even share of `bytes`, and so does its client.
    pub(super) fn exceeds_share(&self, flow: Flow, bytes: usize) -> bool {
        let Some(client) = self.clients.get(&flow.client) else { return false };
        let Some(connection) = client.connections.get(&flow.connection) else { return false };
        let share = bytes / self.clients.len();
        client.bytes > share && connection.bytes > share / client.connections.len()
    }

    /// Brings the schedules up to date after the items of a flow have changed.
    fn reschedule(&mut self, flow: Flow) {
        let Some(client) = self.clients.get_mut(&flow.client) else { return };
        let Some(connection) = client.connections.get(&flow.connection) else { return };
        let next = if connection.is_paused { None } else { connection.items.values().next() };
        client.schedule.set_cost(flow.connection, next.map(|item| item.cost));
        if connection.items.is_empty() {
            client.connections.remove(&flow.connection);
        }
        self.schedule.set_cost(flow.client, client.first().map(|head| head.item.cost));
        if client.connections.is_empty() {
            self.clients.remove(&flow.client);
        }
    }
}

/// The oldest item of the connection that a client serves next.
struct Head {
    connection: u32,
    sequence: u64,
    item: QueuedWrite,
}

impl Client {
    fn first(&self) -> Option<Head> {
        let id = self.schedule.first()?;
        let (sequence, item) = self.connections.get(&id)?.items.first_key_value()?;
        Some(Head { connection: id, sequence: *sequence, item: *item })
    }
}

impl Schedule {
    fn first(&self) -> Option<u32> {
        self.by_finish_tag.first().map(|scheduled| scheduled.class)
    }

    /// Sets the cost of a class's next quantum; `None` if it needs no more.
    fn set_cost(&mut self, class: u32, cost: Option<u64>) {
        let start = match self.tags_by_class.remove(&class) {
            Some(tags) => {
                self.by_finish_tag.remove(&ScheduledClass { finish: tags.finish, class });
                tags.start
            }
            None => self.virtual_time,
        };
        if let Some(finish) = cost.map(|cost| start.saturating_add(cost)) {
            self.tags_by_class.insert(class, Tags { start, finish });
            self.by_finish_tag.insert(ScheduledClass { finish, class });
        }
    }

    /// Charges the first class for its quantum. [`Schedule::set_cost`] must follow.
    fn serve_first(&mut self) {
        if let Some(&ScheduledClass { finish, class }) = self.by_finish_tag.first() {
            self.virtual_time = self.virtual_time.max(finish);
            self.tags_by_class.insert(class, Tags { start: finish, finish });
        }
    }
}

#[cfg(test)]
mod tests;
