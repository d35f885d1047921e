//! Finds the keys that differ between the cluster and the point, in the order of the keys.

use std::cmp::Ordering;
use std::collections::btree_map::Values;
use std::iter::Peekable;

use api::mvccpb::KeyValue;
use bytes::Bytes;

use super::live::KeyPager;
use super::{Action, Difference, PrefixRestore};
use crate::Result;

/// Whether both keys are absent, or have the same value and lease.
pub(super) fn is_same(left: Option<&KeyValue>, right: Option<&KeyValue>) -> bool {
    left.map(|kv| (&kv.value, kv.lease)) == right.map(|kv| (&kv.value, kv.lease))
}

/// The differences at one revision of the cluster.
pub(super) struct Differences<'a> {
    restore: &'a PrefixRestore<'a>,
    live: KeyPager<'a>,
    desired: Peekable<Values<'a, Bytes, KeyValue>>,
}

impl<'a> Differences<'a> {
    pub(super) fn new(restore: &'a PrefixRestore<'a>, revision: i64) -> Self {
        let live = KeyPager::new(&restore.cluster, revision);
        Self { restore, live, desired: restore.desired.values().peekable() }
    }

    pub(super) async fn next(&mut self) -> Result<Option<Difference>> {
        loop {
            let (order, key) = match (self.live.peek().await?, self.desired.peek()) {
                (None, None) => return Ok(None),
                (Some(live), Some(desired)) if live.key >= desired.key => {
                    (live.key.cmp(&desired.key), desired.key.clone())
                }
                (Some(live), _) => (Ordering::Less, live.key.clone()),
                (None, Some(desired)) => (Ordering::Greater, desired.key.clone()),
            };
            let live = if order.is_le() { self.live.pop() } else { None };
            let mut desired = if order.is_ge() { self.desired.next().cloned() } else { None };
            if let Some(action) = self.decide(&key, live.as_ref(), &mut desired).await? {
                return Ok(Some(Difference { action, key, live, desired }));
            }
        }
    }

    /// Returns `None` if there is nothing to do. Removes an expired or revoked lease from `desired`
    /// if the options require it.
    async fn decide(
        &self,
        key: &[u8],
        live: Option<&KeyValue>,
        desired: &mut Option<KeyValue>,
    ) -> Result<Option<Action>> {
        let PrefixRestore { options, cluster, .. } = self.restore;
        if !self.restore.covers(key) || is_same(live, desired.as_ref()) {
            return Ok(None);
        }
        let may_write = self.restore.may_write(key, live);
        let Some(desired) = desired else {
            return Ok(Some(if may_write { Action::Delete } else { Action::Keep }));
        };
        if desired.lease != 0 && !cluster.has_lease(desired.lease).await? {
            if options.drop_ended_leases {
                desired.lease = 0;
            } else if may_write {
                return Ok(Some(Action::Skip));
            }
        }
        Ok(match live {
            _ if is_same(live, Some(desired)) => None,
            _ if !may_write => Some(Action::Keep),
            None => Some(Action::Put),
            Some(_) => Some(Action::Change),
        })
    }
}

/// How a present difference relates to the preview.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PreviewStatus {
    /// The preview has shown it.
    Planned,
    /// The preview has shown the key, but it was changed since.
    Conflict,
    /// The preview has not shown the key.
    Unplanned,
}

/// The present differences, compared with those of a preview. What an earlier run has written no
/// longer differs.
pub(super) struct RemainingDifferences<'a> {
    current: Differences<'a>,
    /// `None` if the cluster is still at the previewed revision.
    previewed: Option<Differences<'a>>,
    /// The last difference that `previewed` has returned.
    last_previewed: Option<Difference>,
}

impl<'a> RemainingDifferences<'a> {
    pub(super) fn new(restore: &'a PrefixRestore<'a>, previewed: i64, current: i64) -> Self {
        let previewed =
            if previewed == current { None } else { Some(Differences::new(restore, previewed)) };
        Self { current: Differences::new(restore, current), previewed, last_previewed: None }
    }

    pub(super) async fn next(&mut self) -> Result<Option<(PreviewStatus, Difference)>> {
        let Some(current) = self.current.next().await? else { return Ok(None) };
        if !current.action.is_write() {
            return Ok(Some((PreviewStatus::Planned, current)));
        }
        let Some(previewed) = &mut self.previewed else {
            return Ok(Some((PreviewStatus::Planned, current)));
        };
        while self
            .last_previewed
            .as_ref()
            .is_none_or(|last_previewed| last_previewed.key < current.key)
        {
            self.last_previewed = previewed.next().await?;
            if self.last_previewed.is_none() {
                break;
            }
        }
        let state = match self
            .last_previewed
            .as_ref()
            .filter(|last_previewed| last_previewed.key == current.key)
            .filter(|last_previewed| last_previewed.action != Action::Keep)
        {
            Some(last_previewed) if last_previewed.mod_revision() == current.mod_revision() => {
                PreviewStatus::Planned
            }
            Some(_) => PreviewStatus::Conflict,
            None => PreviewStatus::Unplanned,
        };
        Ok(Some((state, current)))
    }
}
