//! The exchange of reports between restored members, before they run Raft.
//!
//! A report travels in a header of `/members`, in both directions. So one request also shows the
//! cluster of a peer that runs, whatever its release. The handshake of Raft's streams cannot carry
//! it, because that needs equal cluster IDs.
//!
//! DIFF(etcd): etcd has no such header, and ignores it.

use data_encoding::BASE64;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue};
use tokio::sync::{mpsc, oneshot};

use crate::headers::{self, CLUSTER_ID};
use crate::non_member::{serve_one, starting};
use crate::{Answer, Call, Socket, Tls};

pub(crate) const HEADER: HeaderName = HeaderName::from_static("x-quorate-restore");

/// A request to a restored member that does not run Raft yet.
#[derive(Debug)]
pub enum RestoreCall {
    /// A peer sends its report, and waits for that of the member.
    Report(Vec<u8>, oneshot::Sender<Vec<u8>>),
    /// A peer runs Raft.
    Raft {
        /// The ID of its cluster.
        cluster_id: u64,
    },
}

pub(crate) fn encode(report: &[u8]) -> HeaderValue {
    HeaderValue::try_from(BASE64.encode(report)).expect("base64 is ASCII")
}

fn decode(headers: &HeaderMap) -> Option<Vec<u8>> {
    BASE64.decode(headers.get(HEADER)?.as_bytes()).ok()
}

impl Call {
    /// Adds the report of a restored member to a request for `/members`.
    #[must_use]
    pub fn with_restore_report(mut self, report: &[u8]) -> Self {
        self.headers.push((HEADER, encode(report)));
        self
    }
}

impl Answer {
    /// The report in the response to a [`Call::with_restore_report`].
    #[must_use]
    pub fn restore_report(&self) -> Option<Vec<u8>> {
        decode(&self.headers)
    }
}

/// Like [`decline_or_donate`](crate::decline_or_donate), but passes the request to `calls`, unless
/// that is full.
pub async fn decline_while_restoring(
    socket: Socket,
    tls: Option<&Tls>,
    text: &'static str,
    calls: mpsc::Sender<RestoreCall>,
) {
    let calls = &calls;
    let handler = |head: Parts, _, _| async move {
        let mut response = starting(text);
        if let Some(report) = decode(&head.headers) {
            let (sender, reply) = oneshot::channel();
            if calls.try_send(RestoreCall::Report(report, sender)).is_ok()
                && let Ok(report) = reply.await
            {
                response.headers_mut().insert(HEADER, encode(&report));
            }
        } else if let Some(cluster_id) =
            headers::parse_id(headers::text(&head.headers, &CLUSTER_ID))
        {
            let _ = calls.try_send(RestoreCall::Raft { cluster_id });
        }
        response
    };
    serve_one(socket, tls, handler).await;
}
