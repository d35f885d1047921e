//! Reads the keys and leases of the running cluster. No RPC needs permissions outside the prefix.

use std::cell::RefCell;
use std::collections::{HashMap, VecDeque};
use std::ops::Range;

use api::etcdserverpb::AlarmType;
use api::mvccpb::KeyValue;
use client::{Client, Code, EtcdError, RECEIVE_BYTES_MAX, ResponseHeader};
use prost::Message;

use super::{PREVIEW_AGAIN, PrefixOptions};
use crate::progress::Progress;
use crate::{Error, Result};

/// The target size of a paginated response. etcd limits a range only by its number of keys, so that
/// number is adapted.
const PAGE_BYTES: usize = 2 << 20;
/// A larger page is dropped, and read again with fewer keys.
const PAGE_BYTES_MAX: usize = 4 << 20;
const FIRST_PAGE_KEYS: usize = 16;
const PAGE_KEYS_MAX: usize = 1000;

#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) client: Client,
    /// Reads pages of several keys. It rejects a large response instead of holding it in memory.
    pager: Client,
    id: u64,
    /// Whether the backup is of this cluster. In another, the same lease ID may belong to another
    /// owner.
    is_source_cluster: bool,
    /// The key range of the prefix, as etcd's API encodes it.
    range: Range<Vec<u8>>,
    /// Whether each lease that was looked up exists.
    leases: RefCell<HashMap<i64, bool>>,
}

impl Cluster {
    pub(super) async fn connect(
        options: &PrefixOptions<'_>,
        source_cluster_id: u64,
    ) -> Result<Self> {
        // The client's default request size limit is too small for a server with a raised
        // `--max-request-bytes`.
        let config = || options.client.clone();
        let client = Client::connect(config().send_bytes_max(RECEIVE_BYTES_MAX)).await?;
        let pager = Client::connect(config().receive_bytes_max(PAGE_BYTES_MAX)).await?;
        let range = match options.prefix {
            [] => vec![0]..vec![0],
            prefix => prefix.to_vec()..client::prefix_end(prefix).into(),
        };
        let id = header(&client, &range.start).await?.cluster_id;
        if id != source_cluster_id && !options.allow_other_cluster {
            return Err(Error::Rejected(format!(
                "the backup is of cluster {source_cluster_id:x}, but the endpoints belong to cluster {id:x}. Check \
                 --endpoints. To restore into another cluster on purpose, add --allow-other-cluster"
            )));
        }
        Ok(Self {
            client,
            pager,
            id,
            is_source_cluster: id == source_cluster_id,
            range,
            leases: RefCell::default(),
        })
    }

    pub(super) async fn revision(&self) -> Result<i64> {
        let header = header(&self.client, &self.range.start).await?;
        self.check_id(Some(header))?;
        Ok(header.revision)
    }

    pub(super) fn check_id(&self, header: Option<ResponseHeader>) -> Result {
        match header.unwrap_or_default().cluster_id {
            id if id == self.id => Ok(()),
            id => Err(Error::Rejected(format!(
                "the endpoints belong to two clusters, {:x} and {id:x}. Correct --endpoints",
                self.id
            ))),
        }
    }

    /// Whether the NOSPACE alarm is active; `None` if unknown.
    pub(super) async fn has_nospace(&self) -> Option<bool> {
        let alarms = self.client.alarm_list().await.ok()?.alarms;
        Some(alarms.iter().any(|alarm| alarm.alarm() == AlarmType::Nospace))
    }

    pub(super) async fn has_lease(&self, id: i64) -> Result<bool> {
        if !self.is_source_cluster {
            return Ok(false);
        }
        let cached = self.leases.borrow().get(&id).copied();
        if let Some(exists) = cached {
            return Ok(exists);
        }
        let exists = self.client.lease_time_to_live(id, false).await.map_err(with_advice)?.ttl >= 0;
        self.leases.borrow_mut().insert(id, exists);
        Ok(exists)
    }
}

async fn header(client: &Client, key: &[u8]) -> Result<ResponseHeader> {
    Ok(client.get(key).count_only().await.map_err(with_advice)?.header.unwrap_or_default())
}

/// Adds advice for the user to a cluster error.
pub(super) fn with_advice(error: client::Error) -> Error {
    let advice = match error {
        client::Error::Etcd(EtcdError::Compacted) => {
            format!("The cluster no longer has the revision that is compared. {PREVIEW_AGAIN}")
        }
        client::Error::Etcd(EtcdError::FutureRev) => {
            "Pass the --previewed-revision that a preview of this cluster prints".to_owned()
        }
        client::Error::Etcd(EtcdError::PermissionDenied | EtcdError::UserEmpty) => {
            "Pass a --user that may read and write the prefix, and all keys that share a lease with it"
                .to_owned()
        }
        client::Error::Etcd(EtcdError::LeaseNotFound) => {
            format!("A lease has ended in the meantime. {PREVIEW_AGAIN}")
        }
        _ => "When the cluster is available, run the same command again".to_owned(),
    };
    Error::Rejected(format!("{error}. {advice}"))
}

/// Whether gRPC has rejected a request or a response for its size.
pub(super) fn is_too_large(error: &client::Error) -> bool {
    !matches!(error, client::Error::Etcd(_)) && error.code() == Code::ResourceExhausted
}

/// The keys under the prefix at one revision, in order.
pub(super) struct KeyPager<'a> {
    cluster: &'a Cluster,
    revision: i64,
    /// The first key of the next page; `None` after the last page.
    next_key: Option<Vec<u8>>,
    limit: usize,
    page: VecDeque<KeyValue>,
    progress: Option<Progress>,
}

impl<'a> KeyPager<'a> {
    pub(super) fn new(cluster: &'a Cluster, revision: i64) -> Self {
        let from = Some(cluster.range.start.clone());
        let page = VecDeque::new();
        Self { cluster, revision, next_key: from, limit: FIRST_PAGE_KEYS, page, progress: None }
    }

    pub(super) async fn peek(&mut self) -> Result<Option<&KeyValue>> {
        while self.page.is_empty()
            && let Some(from) = self.next_key.clone()
        {
            let Cluster { client, pager, range, .. } = self.cluster;
            let reader = if self.limit == 1 { client } else { pager };
            let get = reader.get(from).range(range.end.clone());
            match get.revision(self.revision).limit(self.limit as i64).await {
                Ok(response) => self.accept(response)?,
                Err(error) if is_too_large(&error) && self.limit > 1 => {
                    self.limit = self.limit.div_ceil(8);
                }
                Err(error) => return Err(with_advice(error)),
            }
        }
        Ok(self.page.front())
    }

    /// Takes the key that [`Self::peek`] has returned.
    pub(super) fn pop(&mut self) -> Option<KeyValue> {
        self.page.pop_front()
    }

    fn accept(&mut self, response: client::GetResponse) -> Result {
        self.cluster.check_id(response.header)?;
        let keys = response.kvs.len();
        let total = response.count.unsigned_abs();
        let keys_per_page = PAGE_BYTES.saturating_mul(keys) / response.encoded_len().max(1);
        self.limit = keys_per_page.min(self.limit * 4).clamp(1, PAGE_KEYS_MAX);
        let last = if response.more { response.kvs.last() } else { None };
        self.next_key = last.map(|kv| [&kv.key[..], &[0]].concat());
        let progress = || Progress::new("reading the cluster's keys", total);
        self.progress.get_or_insert_with(progress).advance(keys);
        self.page = response.kvs.into();
        Ok(())
    }
}
