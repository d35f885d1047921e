//! Requests in the format of etcd's v2 store. Members of etcd before 3.6 still publish their name
//! with them, and much older ones also set the cluster version. They are translated to v3 requests.

use std::collections::BTreeMap;

use api::etcdserverpb::{InternalRaftRequest, RequestHeader};
use api::internal::{InternalRequestRef, OpRef};
use api::membershippb::{self, ClusterMemberAttrSetRequest, ClusterVersionSetRequest};
use api::wire::{Field, Reader, Value};
use bytes::Bytes;
use cluster::{Attributes, Member};
use prost::Message as _;

// DIFF(etcd): releases from v3.7.4 on ignore these requests, and so do not know the names of such
// members.
const CLUSTER_VERSION: &str = "/0/version";
const MEMBERS: &str = "/0/members/";
const ATTRIBUTES: &str = "/attributes";

/// The fields of an `etcdserverpb.Request` that matter here.
#[derive(Default)]
struct StoreRequest<'a> {
    id: u64,
    method: &'a [u8],
    path: &'a [u8],
    value: &'a [u8],
    is_directory: bool,
    /// Whether the request compares the previous value or index.
    is_conditional: bool,
    /// When the key expires, in Unix nanoseconds; 0 for never.
    expiration: u64,
    is_recursive: bool,
    /// The time up to which a `SYNC` removes expired keys.
    time: u64,
}

/// Translates a v2 store request into an encoded `InternalRaftRequest`. `None` if `data` is not
/// such a request, or writes data that members from 3.5 on do not have.
#[must_use]
pub fn translate(data: &[u8]) -> Option<Bytes> {
    let request = StoreRequest::read(data)?;
    let path = std::str::from_utf8(request.path).ok()?;
    if request.method != b"PUT" {
        return None;
    }
    let header = Some(RequestHeader { id: request.id, ..RequestHeader::default() });
    let mut translated = InternalRaftRequest { header, ..InternalRaftRequest::default() };
    if path == CLUSTER_VERSION {
        let ver = String::from_utf8(request.value.to_vec()).ok()?;
        translated.cluster_version_set = Some(ClusterVersionSetRequest { ver });
    } else {
        let id = path.strip_prefix(MEMBERS)?.strip_suffix(ATTRIBUTES)?;
        let Member { name, client_urls, .. } = Member::from_json(request.value).ok()?;
        translated.cluster_member_attr_set = Some(ClusterMemberAttrSetRequest {
            member_id: u64::from_str_radix(id, 16).ok()?,
            member_attributes: Some(membershippb::Attributes { name, client_urls }),
        });
    }
    Some(Bytes::from(translated.encode_to_vec()))
}

/// Whether an entry is any request to the v2 store.
#[must_use]
pub fn is_v2_request(data: &[u8]) -> bool {
    StoreRequest::read(data).is_some_and(|request| !request.method.is_empty())
}

/// The keys that clients have in a v2 store, as far as its log shows them. Conditions are not
/// evaluated, so a key that may exist counts.
#[derive(Debug)]
pub struct V2Keys {
    /// The latest time at which each key may expire.
    expirations: BTreeMap<String, u64>,
    /// The time of the last `SYNC`.
    time: u64,
}

impl V2Keys {
    const NEVER: u64 = u64::MAX;

    /// Begins with the keys of a snapshot.
    pub fn new(names: impl IntoIterator<Item = String>) -> Self {
        Self { expirations: names.into_iter().map(|name| (name, Self::NEVER)).collect(), time: 0 }
    }

    /// Follows an entry of any kind.
    pub fn apply(&mut self, data: &[u8]) {
        let Some(request) = StoreRequest::read(data) else { return };
        if request.method == b"SYNC" {
            self.time = request.time;
        }
        // The other directories are etcd's own, for its members and users.
        let Some(name) = request.path.strip_prefix(b"/1/") else { return };
        let name = format!("/{}", String::from_utf8_lossy(name));
        let directory = format!("{name}/");
        let expiration = if request.expiration == 0 { Self::NEVER } else { request.expiration };
        match request.method {
            b"PUT" | b"POST" if !request.is_directory => {
                // A POST creates a key in the directory, whose name the entry does not have.
                let name = if request.method == b"PUT" { name } else { directory };
                let latest = self.expirations.entry(name).or_default();
                *latest = expiration.max(*latest);
            }
            b"DELETE" if !request.is_conditional => {
                self.expirations.remove(&name);
                if request.is_recursive {
                    self.expirations.retain(|name, _| !name.starts_with(&directory));
                }
            }
            _ => {}
        }
    }

    /// The names of the keys that are left, in order.
    #[must_use]
    pub fn into_names(self) -> Vec<String> {
        let Self { expirations, time } = self;
        expirations.into_iter().filter(|(_, end)| *end > time).map(|(name, _)| name).collect()
    }
}

/// The member and the attributes that an entry publishes, in the v2 or v3 format.
#[must_use]
pub fn published(data: &[u8]) -> Option<(u64, Attributes)> {
    let Ok(request) = InternalRequestRef::decode(data) else { return published(&translate(data)?) };
    let OpRef::ClusterMemberAttrSet(message) = request.op? else { return None };
    attributes(message).ok()
}

/// Reads a `ClusterMemberAttrSetRequest`. Members of 3.6 publish names that are not UTF-8, which
/// the generated message rejects.
pub(crate) fn attributes(message: &[u8]) -> Result<(u64, Attributes), prost::DecodeError> {
    #[derive(prost::Message)]
    struct Request {
        #[prost(uint64, tag = "1")]
        member_id: u64,
        #[prost(message, optional, tag = "2")]
        attributes: Option<StringFields>,
    }
    #[derive(prost::Message)]
    struct StringFields {
        #[prost(bytes = "vec", tag = "1")]
        name: Vec<u8>,
        #[prost(string, repeated, tag = "2")]
        client_urls: Vec<String>,
    }
    let request = Request::decode(message)?;
    let StringFields { name, client_urls } = request.attributes.unwrap_or_default();
    let name = String::from_utf8_lossy(&name).into_owned();
    Ok((request.member_id, Attributes { name, client_urls }))
}

impl<'a> StoreRequest<'a> {
    fn read(data: &'a [u8]) -> Option<Self> {
        let mut request = Self::default();
        let mut reader = Reader::new(data);
        while let Some(Field { number, value }) = reader.next_field().ok()? {
            match (number, value) {
                (1, Value::Varint(id)) => request.id = id,
                (2, Value::Bytes(method)) => request.method = method,
                (3, Value::Bytes(path)) => request.path = path,
                (4, Value::Bytes(value)) => request.value = value,
                (5, Value::Varint(1)) => request.is_directory = true,
                (6, Value::Bytes([_, ..])) | (7, Value::Varint(1..)) => {
                    request.is_conditional = true
                }
                (9, Value::Varint(expiration)) => request.expiration = expiration,
                (12, Value::Varint(1)) => request.is_recursive = true,
                (15, Value::Varint(time)) => request.time = time,
                _ => {}
            }
        }
        Some(request)
    }
}

#[cfg(test)]
mod tests;
