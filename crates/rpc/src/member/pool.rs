//! A memory budget shared by all reactors.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Counts the bytes that all reactors hold for one purpose. Each reservation writes to memory that
/// the reactors share, so this suits what is rare or large; [`crate::member::shared_load`] counts
/// what every request changes.
#[derive(Debug, Default)]
pub(crate) struct Pool(Arc<AtomicUsize>);

/// Bytes that count in a [`Pool`] until this is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    used_bytes: Arc<AtomicUsize>,
    bytes: usize,
}

impl Pool {
    pub(crate) fn used_bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Reserves `bytes`, unless all reservations together would then exceed `max_bytes`.
    pub(crate) fn reserve(&self, bytes: usize, max_bytes: usize) -> Option<Reservation> {
        let add = |used: usize| used.checked_add(bytes).filter(|sum| *sum <= max_bytes);
        self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, add).ok()?;
        Some(Reservation { used_bytes: Arc::clone(&self.0), bytes })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.used_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_count_until_their_reservation_is_dropped() {
        let pool = Pool::default();
        let first = pool.reserve(6, 10).expect("room");
        assert!(pool.reserve(5, 10).is_none() && pool.reserve(usize::MAX, usize::MAX).is_none());
        let _second = pool.reserve(4, 10).expect("room");
        drop(first);
        assert!(pool.reserve(7, 10).is_none() && pool.reserve(6, 10).is_some());
    }
}
