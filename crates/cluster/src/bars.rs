//! A denylist that keeps the old voters from rejoining with `--join` after a switchover or a
//! failover.
//!
//! Their peer URLs are barred until an operator assigns them to a member. The list is stored in the
//! database, so it survives the replacement of all members' disks and flags. etcd ignores that
//! record, and the marker on the removal that writes it.

use std::collections::BTreeSet;

use backend::{Backend, Bucket, Reader};
use bytes::Bytes;
use raft::{ConfChange, ConfChangeType};
use serde::Deserialize;

use crate::json::put_strings;
use crate::{Cluster, JsonError, RestoreError, members_from_json, members_to_json};

/// The key in bucket `cluster`.
pub(crate) const BARRED_KEY: &[u8] = b"barredPeerURLs";
/// The context of a removal that bars the member's peer URLs.
pub(crate) const PERMANENT: &[u8] = b"for good";

/// The change that removes a member. If `is_for_good` is set, it also bars the member's peer URLs.
#[must_use]
pub fn removal(id: u64, is_for_good: bool) -> ConfChange {
    let context = if is_for_good { Bytes::from_static(PERMANENT) } else { Bytes::new() };
    ConfChange { change_type: ConfChangeType::RemoveNode, node_id: id, context, id: 0 }
}

/// What [`Cluster::to_page`] adds to an entry of its list.
#[derive(Deserialize)]
struct Addition {
    #[serde(default, rename = "barredPeerURLs")]
    urls: Vec<String>,
}

impl Cluster {
    /// Whether a member with these peer URLs must not add itself.
    pub fn is_barred(&self, peer_urls: &[String]) -> bool {
        peer_urls.iter().any(|url| self.barred.contains(url))
    }

    /// Bars the voters of `old`, the cluster before a failover, that this cluster does not have.
    /// The denylist of `old` is kept.
    pub fn bar_voters_of(&mut self, old: &Self, backend: &mut Backend) {
        let urls = old.voters().flat_map(|voter| &voter.peer_urls);
        self.barred.extend(urls.chain(&old.barred).cloned());
        self.save_bars(backend);
    }

    /// The body of the peer endpoint `/members`. Its last entry also has the barred URLs, in a
    /// field that other releases skip.
    // DIFF(etcd): etcd bars no URLs.
    pub fn to_page(&self) -> String {
        let list = members_to_json(self.members());
        if self.barred.is_empty() {
            return list;
        }
        let Some(head) = list.strip_suffix("}]") else { return list };
        format!("{head},\"barredPeerURLs\":{}}}]", self.bars_to_json())
    }

    /// Reads the endpoint `/members` of any release.
    ///
    /// # Errors
    /// If the bytes are not the JSON of a list of members.
    pub fn from_page(cluster_id: u64, bytes: &[u8]) -> Result<Self, JsonError> {
        let mut cluster = Self::from_members(cluster_id, members_from_json(bytes)?);
        let additions: Option<Vec<Addition>> = serde_json::from_slice(bytes)?;
        cluster.barred = additions.into_iter().flatten().flat_map(|it| it.urls).collect();
        Ok(cluster)
    }

    /// Reads the record. It can name members, if a release that ignores it has applied their
    /// addition.
    pub(crate) fn load_bars(&mut self, reader: &Reader) -> Result<(), RestoreError> {
        let Some(row) = reader.get(Bucket::Cluster, BARRED_KEY)? else { return Ok(()) };
        self.barred = serde_json::from_slice::<BTreeSet<String>>(&row).unwrap_or_default();
        self.lift_bars_of_members();
        Ok(())
    }

    /// Writes the record, without the URLs that members have.
    pub(crate) fn save_bars(&mut self, backend: &mut Backend) {
        self.lift_bars_of_members();
        if self.barred.is_empty() {
            backend.delete(Bucket::Cluster, BARRED_KEY);
        } else {
            backend.put(Bucket::Cluster, BARRED_KEY, self.bars_to_json().into());
        }
    }

    fn lift_bars_of_members(&mut self) {
        for url in self.peer_urls() {
            self.barred.remove(&url);
        }
    }

    fn bars_to_json(&self) -> String {
        let urls: Vec<String> = self.barred.iter().cloned().collect();
        let mut json = String::new();
        put_strings(&mut json, &urls);
        json
    }
}
