//! Writes the keys of a folder at one revision as a file, while it reads them.

use std::fmt::Write as _;

use bytes::Bytes;
use data_encoding::BASE64;
use serde::Deserialize;
use serde_json::json;

use super::file::FORMAT;
use crate::error::Result;
use crate::reply::Sink;
use crate::store::{Fields, KeySpan, Scan, Store};
use crate::wire::{Base64, Id, LeaseId, digest};

/// The number of bytes buffered before a chunk is sent.
const CHUNK_BYTES: usize = 2 << 20;

#[derive(Debug, Deserialize)]
pub(crate) struct ExportRequest {
    prefix: Base64,
    revision: Option<i64>,
}

/// An export that is ready to be written.
#[derive(Debug)]
pub(crate) struct Export {
    pub(crate) keys: i64,
    pub(crate) revision: i64,
    cluster_id: Id,
    prefix: Bytes,
}

impl Export {
    /// Counts the keys, which also finds the errors that should come before the file's first byte.
    pub(crate) async fn start(store: &Store, request: ExportRequest) -> Result<Self> {
        let prefix = request.prefix.0;
        let revision = request.revision.filter(|revision| *revision > 0);
        let response = store.count(&KeySpan::of_prefix(&prefix), revision.unwrap_or(0)).await?;
        let header = response.header.unwrap_or_default();
        let revision = revision.unwrap_or(header.revision);
        Ok(Self { keys: response.count, revision, cluster_id: Id(header.cluster_id), prefix })
    }

    pub(crate) async fn write(self, store: &Store, sink: &Sink) -> Result<()> {
        let Self { revision, cluster_id, prefix, .. } = self;
        let mut scan = Scan::new(store, vec![KeySpan::of_prefix(&prefix)], Fields::All, revision);
        let prefix = field("prefix", &prefix);
        let mut out = format!(
            r#"{{"format":"{FORMAT}","cluster_id":"{cluster_id}","revision":{revision},{prefix},"keys":["#
        );
        let mut separator = "\n";
        while let Some(keys) = scan.next().await? {
            for kv in keys {
                let key = field("key", &kv.key);
                let value = field("value", &kv.value);
                let _ =
                    write!(out, r#"{separator}{{{key},{value},"mod_revision":{}"#, kv.mod_revision);
                let _ = write!(out, r#","digest":"{}""#, digest([&kv.value]));
                if kv.lease != 0 {
                    let _ = write!(out, r#","lease":"{}""#, LeaseId(kv.lease));
                }
                out.push('}');
                separator = ",\n";
            }
            if out.len() >= CHUNK_BYTES {
                scan.cancel_stream();
                sink.write(std::mem::take(&mut out)).await;
            }
        }
        sink.write(out + "\n]}\n").await;
        Ok(())
    }
}

/// A field with bytes: as text if they are UTF-8, so that the file can be read and edited.
fn field(name: &str, bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) => format!(r#""{name}":{}"#, json!(text)),
        Err(_) => format!(r#""{name}_base64":"{}""#, BASE64.encode(bytes)),
    }
}
