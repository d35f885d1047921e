//! A denylist that keeps the old voters from rejoining with `--join` after a switchover or a
//! failover.
//!
//! Their peer URLs are denied until an operator assigns them to a member. The list is stored in the
//! database, so it survives the replacement of all members' disks and flags. etcd ignores that
//! record, and the marker on the removal that writes it.

use std::collections::BTreeSet;

use backend::{Backend, Bucket, Reader};
use bytes::Bytes;
use raft::{ConfChange, ConfChangeType};
use serde::Deserialize;

use crate::json::put_strings;
use crate::persist::DENYLIST_KEY;
use crate::{Cluster, JsonError, RestoreError, members_from_json, members_to_json};

/// The context of a removal that denylists the member's peer URLs.
pub(crate) const PERMANENT: &[u8] = b"for good";

/// The change that removes a member. If `is_permanent` is set, it denylists the peer URLs.
#[must_use]
pub fn removal(id: u64, is_permanent: bool) -> ConfChange {
    let context = if is_permanent { Bytes::from_static(PERMANENT) } else { Bytes::new() };
    ConfChange { change_type: ConfChangeType::RemoveNode, node_id: id, context, id: 0 }
}

/// What [`Cluster::to_page`] adds to an entry of its list.
#[derive(Deserialize)]
struct DenylistField {
    #[serde(default, rename = "barredPeerURLs")]
    urls: Vec<String>,
}

impl Cluster {
    /// Whether one of these peer URLs is on the denylist, so that the member must not add itself.
    pub fn is_barred(&self, peer_urls: &[String]) -> bool {
        peer_urls.iter().any(|url| self.denylist.contains(url))
    }

    /// Denylists the voters of `old`, the cluster before a failover, that this cluster lacks.
    /// The denylist of `old` is kept.
    pub fn bar_voters_of(&mut self, old: &Self, backend: &mut Backend) {
        let urls = old.voters().flat_map(|voter| &voter.peer_urls);
        self.denylist.extend(urls.chain(&old.denylist).cloned());
        self.save_denylist(backend);
    }

    /// The body of the peer endpoint `/members`. Its last entry also has the denylist, in a
    /// field that other releases skip.
    // DIFF(etcd): etcd bars no URLs.
    pub fn to_page(&self) -> String {
        let list = members_to_json(self.members());
        if self.denylist.is_empty() {
            return list;
        }
        let Some(head) = list.strip_suffix("}]") else { return list };
        format!("{head},\"barredPeerURLs\":{}}}]", self.denylist_to_json())
    }

    /// Reads the endpoint `/members` of any release.
    ///
    /// # Errors
    /// If the bytes are not the JSON of a list of members.
    pub fn from_page(cluster_id: u64, bytes: &[u8]) -> Result<Self, JsonError> {
        let mut cluster = Self::from_members(cluster_id, members_from_json(bytes)?);
        let fields: Option<Vec<DenylistField>> = serde_json::from_slice(bytes)?;
        cluster.denylist = fields.into_iter().flatten().flat_map(|field| field.urls).collect();
        Ok(cluster)
    }

    /// Reads the record. It can name members, if a release that ignores it has applied their
    /// addition.
    pub(crate) fn load_denylist(&mut self, reader: &Reader) -> Result<(), RestoreError> {
        let Some(record) = reader.get(Bucket::Cluster, DENYLIST_KEY)? else { return Ok(()) };
        self.denylist = serde_json::from_slice::<BTreeSet<String>>(&record).unwrap_or_default();
        self.remove_members_from_denylist();
        Ok(())
    }

    /// Writes the record, without the URLs that members have.
    pub(crate) fn save_denylist(&mut self, backend: &mut Backend) {
        self.remove_members_from_denylist();
        if self.denylist.is_empty() {
            backend.delete(Bucket::Cluster, DENYLIST_KEY);
        } else {
            backend.put(Bucket::Cluster, DENYLIST_KEY, self.denylist_to_json().into());
        }
    }

    fn remove_members_from_denylist(&mut self) {
        for url in self.peer_urls() {
            self.denylist.remove(&url);
        }
    }

    fn denylist_to_json(&self) -> String {
        let urls: Vec<String> = self.denylist.iter().cloned().collect();
        let mut json = String::new();
        put_strings(&mut json, &urls);
        json
    }
}
