//! Reads the keys and leases of the running cluster. No RPC needs permissions outside the prefix.

use std::cell::RefCell;
use std::collections::{HashMap, VecDeque};

use api::etcdserverpb::AlarmType;
use api::mvccpb::KeyValue;
use client::mirror::{BaseStream, Syncer};
use client::{Client, EtcdError, RECEIVE_BYTES_MAX, ResponseHeader};

use super::{PREVIEW_AGAIN, PrefixOptions};
use crate::progress::Progress;
use crate::{Error, Result};

#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) client: Client,
    id: u64,
    /// Whether the backup is of this cluster. In another, the same lease ID may belong to another
    /// owner.
    is_source_cluster: bool,
    prefix: Vec<u8>,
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
        let config = options.client.clone().send_bytes_max(RECEIVE_BYTES_MAX);
        let client = Client::connect(config).await?;
        let id = header(&client, options.prefix).await?.cluster_id;
        if id != source_cluster_id && !options.allow_other_cluster {
            return Err(Error::Rejected(format!(
                "the backup is of cluster {source_cluster_id:x}, but the endpoints belong to cluster {id:x}. Check \
                 --endpoints. To restore into another cluster on purpose, add --allow-other-cluster"
            )));
        }
        Ok(Self {
            client,
            id,
            is_source_cluster: id == source_cluster_id,
            prefix: options.prefix.to_vec(),
            leases: RefCell::default(),
        })
    }

    pub(super) async fn revision(&self) -> Result<i64> {
        let header = header(&self.client, &self.prefix).await?;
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

async fn header(client: &Client, prefix: &[u8]) -> Result<ResponseHeader> {
    let key = if prefix.is_empty() { &[0] } else { prefix };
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

/// The keys under the prefix at one revision, in order.
pub(super) struct KeyPager<'a> {
    cluster: &'a Cluster,
    revision: i64,
    /// `None` before the first page.
    pages: Option<BaseStream>,
    page: VecDeque<KeyValue>,
    progress: Option<Progress>,
}

impl<'a> KeyPager<'a> {
    pub(super) fn new(cluster: &'a Cluster, revision: i64) -> Self {
        Self { cluster, revision, pages: None, page: VecDeque::new(), progress: None }
    }

    pub(super) async fn peek(&mut self) -> Result<Option<&KeyValue>> {
        if self.pages.is_none() {
            let Cluster { client, prefix, .. } = self.cluster;
            let mut syncer = Syncer::new(client, prefix.clone()).revision(self.revision);
            self.pages = Some(syncer.sync_base().await.map_err(with_advice)?);
        }
        while self.page.is_empty()
            && let Some(pages) = &mut self.pages
            && let Some(page) = pages.next().await.map_err(with_advice)?
        {
            self.accept(page)?;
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
        let progress = || Progress::new("reading the cluster's keys", total);
        self.progress.get_or_insert_with(progress).advance(keys);
        self.page = response.kvs.into();
        Ok(())
    }
}
