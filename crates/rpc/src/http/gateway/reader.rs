//! Reads the messages of a call from the body of an HTTP request.

use api::json::{self, Values};
use api::request::RangeRequestRef;
use api::schema::Route;
use api::service::Rpc;
use api::txn::decode_txn_request;
use api::{Code, Error, Status};
use bytes::Bytes;

use crate::task::claim::{Claim, TOO_MANY_INCOMPLETE};

/// The body of a request, as it arrives.
pub(crate) trait Source: Send + Sync + 'static {
    /// The next piece; `None` at the end, or when the claim has ended.
    fn next(&mut self) -> impl Future<Output = Option<Bytes>> + Send;

    /// Counts the pieces as an incomplete request. A reader that does not keep all of them releases the others.
    fn claim(&self) -> &Claim;

    /// Waits until the connection has room for another response that can be large.
    fn wait_for_turn(
        &self,
        _is_serializable: impl FnOnce() -> bool + Send,
    ) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }
}

/// Cuts a body into JSON values, and converts each to a message.
pub(super) struct Reader<S> {
    route: &'static Route,
    body: S,
    values: Values,
    /// The bytes that were taken from the body and not released yet.
    claimed_bytes: usize,
    is_over: bool,
}

impl<S: Source> Reader<S> {
    /// A value may have `max` bytes.
    pub(super) fn new(route: &'static Route, body: S, max: usize) -> Self {
        Self { route, body, values: Values::new(max), claimed_bytes: 0, is_over: false }
    }

    pub(super) fn claim(&self) -> &Claim {
        self.body.claim()
    }

    /// Returns the next message; `None` after the last.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let Route { rpc, input, .. } = *self.route;
        loop {
            let value = if self.is_over { self.values.finish() } else { self.values.next_value() };
            if let Some(value) = value.map_err(|error| refusal(rpc, &error))? {
                let message = json::decode(input, &value).map_err(|error| refusal(rpc, &error))?;
                return Ok(Some(message.into()));
            }
            if self.is_over {
                return Ok(None);
            }
            let pending = self.values.pending();
            self.body
                .claim()
                .release(std::mem::replace(&mut self.claimed_bytes, pending) - pending);
            match self.body.next().await {
                Some(piece) => {
                    self.claimed_bytes += piece.len();
                    self.values.push(&piece);
                }
                None if self.claim().is_ended() => return Err(TOO_MANY_INCOMPLETE),
                None => self.is_over = true,
            }
        }
    }

    /// Returns the request of a method that has only one. Without a value, the message is empty.
    pub(super) async fn only(mut self, max_txn_ops: usize) -> Result<Bytes, Status> {
        let message = self.next().await?.unwrap_or_default();
        if matches!(self.route.rpc, Rpc::KvRange | Rpc::KvTxn) {
            let turn =
                self.body.wait_for_turn(|| is_serializable(self.route.rpc, &message, max_txn_ops));
            self.claim().unless_ended(turn).await.ok_or(TOO_MANY_INCOMPLETE)?;
        }
        Ok(message)
    }
}

/// Whether a range or a transaction is answered without a quorum.
fn is_serializable(rpc: Rpc, request: &Bytes, max_txn_ops: usize) -> bool {
    if rpc == Rpc::KvRange {
        return RangeRequestRef::decode(request).is_ok_and(|range| range.serializable);
    }
    decode_txn_request(request, max_txn_ops).is_ok_and(|txn| apply::is_serializable(&txn))
}

fn refusal(rpc: Rpc, error: &json::Error) -> Status {
    match error {
        json::Error::TooDeep if rpc == Rpc::KvTxn => Error::TooManyOps.into(),
        // DIFF(etcd): in etcd, a value may have any length.
        json::Error::TooLarge(_) => Status::new(Code::ResourceExhausted, error.to_string()),
        _ => Status::new(Code::InvalidArgument, error.to_string()),
    }
}
