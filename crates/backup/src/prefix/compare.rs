//! Finds the keys that differ between the cluster and the point, in the order of the keys.

use std::cmp::Ordering;
use std::collections::btree_map::Values;
use std::iter::Peekable;

use api::mvccpb::KeyValue;
use bytes::Bytes;

use super::live::Pages;
use super::{Action, Difference, PrefixRestore};
use crate::Result;

/// Whether both keys are absent, or have the same value and lease.
pub(super) fn is_same(one: Option<&KeyValue>, other: Option<&KeyValue>) -> bool {
    one.map(|kv| (&kv.value, kv.lease)) == other.map(|kv| (&kv.value, kv.lease))
}

/// The differences at one revision of the cluster.
pub(super) struct Differences<'a> {
    restore: &'a PrefixRestore<'a>,
    live: Pages<'a>,
    wanted: Peekable<Values<'a, Bytes, KeyValue>>,
}

impl<'a> Differences<'a> {
    pub(super) fn new(restore: &'a PrefixRestore<'a>, revision: i64) -> Self {
        let live = Pages::new(&restore.cluster, revision);
        Self { restore, live, wanted: restore.wanted.values().peekable() }
    }

    pub(super) async fn next(&mut self) -> Result<Option<Difference>> {
        loop {
            let (order, key) = match (self.live.peek().await?, self.wanted.peek()) {
                (None, None) => return Ok(None),
                (Some(live), Some(wanted)) if live.key >= wanted.key => {
                    (live.key.cmp(&wanted.key), wanted.key.clone())
                }
                (Some(live), _) => (Ordering::Less, live.key.clone()),
                (None, Some(wanted)) => (Ordering::Greater, wanted.key.clone()),
            };
            let live = if order.is_le() { self.live.pop() } else { None };
            let mut wanted = self.wanted.next_if(|_| order.is_ge()).cloned();
            if let Some(action) = self.decide(live.as_ref(), &mut wanted).await? {
                return Ok(Some(Difference { action, key, live, wanted }));
            }
        }
    }

    /// Returns `None` if there is nothing to do. Removes an expired or revoked lease from `wanted`
    /// if the options require it.
    async fn decide(
        &self,
        live: Option<&KeyValue>,
        wanted: &mut Option<KeyValue>,
    ) -> Result<Option<Action>> {
        let PrefixRestore { options, cluster, .. } = self.restore;
        let Some(wanted) = wanted else {
            return Ok((!options.keep_new_keys).then_some(Action::Delete));
        };
        if wanted.lease != 0
            && !is_same(live, Some(wanted))
            && !cluster.has_lease(wanted.lease).await?
        {
            if !options.drop_ended_leases {
                return Ok(Some(Action::Skip));
            }
            wanted.lease = 0;
        }
        Ok(match live {
            None => Some(Action::Put),
            Some(_) => (!is_same(live, Some(wanted))).then_some(Action::Change),
        })
    }
}

/// How a present difference relates to the preview.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// The preview has shown it.
    Planned,
    /// The preview has shown the key, but it was changed since.
    Conflict,
    /// The preview has not shown the key.
    Unplanned,
}

/// The present differences, compared with those of a preview. What an earlier run has written no
/// longer differs.
pub(super) struct Remaining<'a> {
    current: Differences<'a>,
    /// `None` if the cluster is still at the previewed revision.
    previewed: Option<Differences<'a>>,
    /// The last difference that `previewed` has returned.
    shown: Option<Difference>,
}

impl<'a> Remaining<'a> {
    pub(super) fn new(restore: &'a PrefixRestore<'a>, previewed: i64, current: i64) -> Self {
        let previewed = (previewed != current).then(|| Differences::new(restore, previewed));
        Self { current: Differences::new(restore, current), previewed, shown: None }
    }

    pub(super) async fn next(&mut self) -> Result<Option<(State, Difference)>> {
        let Some(current) = self.current.next().await? else { return Ok(None) };
        if current.action == Action::Skip {
            return Ok(Some((State::Planned, current)));
        }
        let Some(previewed) = &mut self.previewed else {
            return Ok(Some((State::Planned, current)));
        };
        while self.shown.as_ref().is_none_or(|shown| shown.key < current.key) {
            self.shown = previewed.next().await?;
            if self.shown.is_none() {
                break;
            }
        }
        let state = match self.shown.as_ref().filter(|shown| shown.key == current.key) {
            Some(shown) if shown.mod_revision() == current.mod_revision() => State::Planned,
            Some(_) => State::Conflict,
            None => State::Unplanned,
        };
        Ok(Some((state, current)))
    }
}
