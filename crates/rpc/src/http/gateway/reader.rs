//! Reads the messages of a call from the body of an HTTP request.

use api::json::{self, Values};
use api::schema::Route;
use api::service::Rpc;
use api::{Code, Error, Status};
use bytes::Bytes;
use tokio::sync::OwnedSemaphorePermit;

use super::Permits;
use crate::task::claim::{Claim, TOO_MANY_INCOMPLETE};

/// The body of a request, as it arrives.
pub(crate) trait Source: Send + Sync + 'static {
    /// The next chunk; `None` at the end, or when the memory reservation was revoked.
    fn next(&mut self) -> impl Future<Output = Option<Bytes>> + Send;

    /// Counts the chunks as an incomplete request. A reader that does not keep all of them releases
    /// the others.
    fn claim(&self) -> &Claim;

    /// The permits of the connection, if it can have many requests at a time.
    fn permits(&self) -> Option<&Permits> {
        None
    }

    /// Leaves a permit with the connection, which returns it when it has capacity for the response.
    fn hold_permit(&self, _permit: OwnedSemaphorePermit) {}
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

    /// Returns the request of a method that has only one, and the body, whose reservation counts
    /// that request. Without a value, the message is empty.
    pub(super) async fn only(mut self) -> Result<(Bytes, S), Status> {
        Ok((self.next().await?.unwrap_or_default(), self.body))
    }
}

fn refusal(rpc: Rpc, error: &json::Error) -> Status {
    match error {
        json::Error::TooDeep if rpc == Rpc::KvTxn => Error::TooManyOps.into(),
        // DIFF(etcd): in etcd, a value may have any length.
        json::Error::TooLarge(_) => Status::new(Code::ResourceExhausted, error.to_string()),
        _ => Status::new(Code::InvalidArgument, error.to_string()),
    }
}
