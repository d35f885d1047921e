//! What is known about the destinations of one proxy, so that not every connection waits for a
//! proxy that fails.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::route::Kind;

/// With more destinations, all are forgotten.
const DESTINATIONS_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct History(Mutex<HashMap<String, Entry>>);

#[derive(Debug, Default)]
struct Entry {
    /// Why the proxy has last failed.
    failure: Option<String>,
    /// Whether all routes have failed since one has last worked.
    is_down: bool,
    /// The route that has worked instead of a tunnel, and when a tunnel is tried first again.
    fallback: Option<(Kind, Instant)>,
}

impl History {
    /// The route to try first instead of a tunnel. If its time is over, one caller gets `None`, and
    /// the others keep the route for `extension`.
    pub(super) fn fallback(&self, address: &str, extension: Duration) -> Option<Kind> {
        self.with(address, |entry| {
            let (kind, until) = entry.fallback.as_mut()?;
            let now = Instant::now();
            if now < *until {
                return Some(*kind);
            }
            *until = now + extension;
            None
        })
    }

    pub(super) fn set_fallback(&self, address: &str, kind: Kind, duration: Duration) {
        self.with(address, |entry| {
            entry.fallback = Some((kind, Instant::now() + duration));
            entry.is_down = false;
        });
    }

    pub(super) fn is_down(&self, address: &str) -> bool {
        self.with(address, |entry| entry.is_down)
    }

    pub(super) fn set_down(&self, address: &str) {
        self.with(address, |entry| entry.is_down = true);
    }

    /// Lets the fallback end after `duration` at the latest.
    pub(super) fn limit_fallback(&self, address: &str, duration: Duration) {
        self.with(address, |entry| {
            if let Some((_, until)) = &mut entry.fallback {
                *until = (*until).min(Instant::now() + duration);
            }
        });
    }

    pub(super) fn failure(&self, address: &str) -> String {
        self.with(address, |entry| entry.failure.clone()).unwrap_or_else(|| "no response".into())
    }

    pub(super) fn set_failure(&self, address: &str, failure: String) {
        self.with(address, |entry| entry.failure = Some(failure));
    }

    pub(super) fn forget(&self, address: &str) {
        self.with(address, |entry| *entry = Entry::default());
    }

    fn with<T>(&self, address: &str, access: impl FnOnce(&mut Entry) -> T) -> T {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if entries.len() > DESTINATIONS_MAX {
            entries.clear();
        }
        access(entries.entry(address.to_owned()).or_default())
    }
}
