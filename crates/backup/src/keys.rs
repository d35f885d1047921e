//! Reads the keys as of a recovery point.

use std::collections::BTreeMap;
use std::path::Path;

use api::mvccpb::KeyValue;
use bytes::Bytes;

use crate::{Change, Result, Store, Target, base_snapshot, local_db};

/// Selects keys.
#[derive(Clone, Copy, Debug)]
pub enum KeyFilter<'a> {
    /// Only this key.
    Key(&'a [u8]),
    /// The keys that begin with these bytes.
    Prefix(&'a [u8]),
}

impl KeyFilter<'_> {
    /// Whether a key is selected.
    #[must_use]
    pub fn matches(self, key: &[u8]) -> bool {
        match self {
            Self::Key(expected) => key == expected,
            Self::Prefix(prefix) => key.starts_with(prefix),
        }
    }
}

/// Returns the selected keys at a target. The values of the base stay in a mapped file in
/// `work_dir`.
pub async fn keys_at(
    store: &Store,
    target: &Target<'_>,
    filter: KeyFilter<'_>,
    work_dir: &Path,
) -> Result<BTreeMap<Bytes, KeyValue>> {
    let file = local_db::scratch_file(work_dir)?;
    let (_, mut revisions_to_replay) = base_snapshot::download_for(store, target, &file).await?;
    let mut keys = BTreeMap::new();
    let mut apply = |Change { is_delete, kv }| {
        if is_delete {
            keys.remove(&kv.key);
        } else if filter.matches(&kv.key) {
            keys.insert(kv.key.clone(), kv);
        }
    };
    base_snapshot::scan(&local_db::open_checked(&file)?, |_, change| apply(change))?;
    while let Some(revisions) = revisions_to_replay.next().await? {
        for mut change in revisions.into_iter().flat_map(|revision| revision.changes) {
            // Without these copies, one key would keep its whole segment in memory.
            change.kv.key = Bytes::copy_from_slice(&change.kv.key);
            change.kv.value = Bytes::copy_from_slice(&change.kv.value);
            apply(change);
        }
    }
    Ok(keys)
}
