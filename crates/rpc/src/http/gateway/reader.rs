//! Reads the messages of a call from the body of an HTTP request.

use api::json::{self, Values};
use api::schema::Route;
use api::service::Rpc;
use api::{Code, Error, Status};
use bytes::Bytes;
use tokio::sync::OwnedSemaphorePermit;

use super::Permits;
use crate::task::reservation::{TOO_MANY_INCOMPLETE, TaskReservation};

/// The body of a request, as it arrives.
pub(crate) trait Source: Send + Sync + 'static {
    /// The next chunk; `None` at the end, or when the memory reservation was revoked.
    fn next(&mut self) -> impl Future<Output = Option<Bytes>> + Send;

    /// Counts the chunks as an incomplete request. A reader that does not keep all of them releases
    /// the others.
    fn reservation(&self) -> &TaskReservation;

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
    reserved_bytes: usize,
    is_eof: bool,
}

impl<S: Source> Reader<S> {
    /// A value may have `max_value_bytes` bytes.
    pub(super) fn new(route: &'static Route, body: S, max_value_bytes: usize) -> Self {
        Self { route, body, values: Values::new(max_value_bytes), reserved_bytes: 0, is_eof: false }
    }

    pub(super) fn reservation(&self) -> &TaskReservation {
        self.body.reservation()
    }

    /// Returns the next message; `None` after the last.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let Route { rpc, input, .. } = *self.route;
        loop {
            let value = if self.is_eof { self.values.finish() } else { self.values.next_value() };
            if let Some(value) = value.map_err(|error| to_status(rpc, &error))? {
                let message =
                    json::decode(input, &value).map_err(|error| to_status(rpc, &error))?;
                return Ok(Some(message.into()));
            }
            if self.is_eof {
                return Ok(None);
            }
            let pending = self.values.pending();
            self.body
                .reservation()
                .release(std::mem::replace(&mut self.reserved_bytes, pending) - pending);
            match self.body.next().await {
                Some(chunk) => {
                    self.reserved_bytes += chunk.len();
                    self.values.push(&chunk);
                }
                None if self.reservation().is_revoked() => return Err(TOO_MANY_INCOMPLETE),
                None => self.is_eof = true,
            }
        }
    }

    /// Returns the request of a method that has only one, and the body, whose reservation counts
    /// that request. Without a value, the message is empty.
    pub(super) async fn single_message(mut self) -> Result<(Bytes, S), Status> {
        Ok((self.next().await?.unwrap_or_default(), self.body))
    }
}

fn to_status(rpc: Rpc, error: &json::Error) -> Status {
    match error {
        json::Error::TooDeep if rpc == Rpc::KvTxn => Error::TooManyOps.into(),
        // DIFF(etcd): in etcd, a value may have any length.
        json::Error::TooLarge(_) => Status::new(Code::ResourceExhausted, error.to_string()),
        _ => Status::new(Code::InvalidArgument, error.to_string()),
    }
}
