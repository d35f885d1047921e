//! The table of a reactor's connections.

use super::connection::Connection;
use crate::call::ConnectionKey;

/// Connections by index. An index is reused with another generation, so that no key is used twice.
#[derive(Debug, Default)]
pub(super) struct Connections {
    slots: Vec<Slot>,
    free_indices: Vec<u32>,
}

#[derive(Debug)]
struct Slot {
    generation: u32,
    connection: Option<Box<Connection>>,
}

impl Connections {
    pub(super) fn insert(
        &mut self,
        make: impl FnOnce(ConnectionKey) -> Connection,
    ) -> ConnectionKey {
        let index = self.free_indices.pop().unwrap_or_else(|| {
            self.slots.push(Slot { generation: 0, connection: None });
            u32::try_from(self.slots.len() - 1).expect("fewer connections than file descriptors")
        });
        let slot = &mut self.slots[index as usize];
        slot.generation = slot.generation.wrapping_add(1);
        let key = ConnectionKey { index, generation: slot.generation };
        slot.connection = Some(Box::new(make(key)));
        key
    }

    /// The connection that has this index now.
    pub(super) fn at(&mut self, index: u32) -> Option<&mut Connection> {
        self.slots.get_mut(index as usize)?.connection.as_deref_mut()
    }

    pub(super) fn get(&mut self, key: ConnectionKey) -> Option<&mut Connection> {
        self.at(key.index).filter(|connection| connection.key == key)
    }

    pub(super) fn remove(&mut self, key: ConnectionKey) -> Option<Box<Connection>> {
        self.get(key)?;
        self.free_indices.push(key.index);
        self.slots.get_mut(key.index as usize)?.connection.take()
    }

    /// The number of indexes that exist, free ones included.
    pub(super) fn slot_count(&self) -> u32 {
        u32::try_from(self.slots.len()).unwrap_or(u32::MAX)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.free_indices.len() == self.slots.len()
    }
}
