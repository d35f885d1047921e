//! Operations on keys, with their options. They can be awaited or added to a transaction.

mod delete;
mod get;
mod put;
mod range;
mod txn;

use std::future::IntoFuture;
use std::pin::Pin;

use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::response_op::Response;
use api::etcdserverpb::{RequestOp, TxnRequest};

use crate::error::{Error, Result};

pub use api::etcdserverpb::{
    DeleteRangeResponse as DeleteResponse, PutResponse, RangeResponse as GetResponse, ResponseOp,
    TxnResponse,
};
pub use api::range::prefix_end;
pub use delete::Delete;
pub use get::Get;
pub use put::Put;
pub(crate) use range::{NO_END, is_within, to_from_key, to_prefix};
pub use txn::{Compare, Comparison, Txn};

/// An operation of a [`Txn`].
#[derive(Clone, Debug)]
pub enum Op {
    /// Reads keys.
    Get(Get),
    /// Sets a key.
    Put(Put),
    /// Deletes keys.
    Delete(Delete),
    /// A nested transaction.
    Txn(Txn),
}

impl Op {
    /// Whether it reads or changes this key, or has a condition on it.
    pub(crate) fn touches(&self, key: &[u8]) -> bool {
        match self {
            Self::Get(get) => is_within(key, &get.request.key, &get.request.range_end),
            Self::Put(put) => put.request.key == key,
            Self::Delete(delete) => is_within(key, &delete.request.key, &delete.request.range_end),
            Self::Txn(txn) => txn_touches(&txn.request, key),
        }
    }
}

/// Whether a transaction may change something.
pub(crate) fn writes(txn: &TxnRequest) -> bool {
    txn.success.iter().chain(&txn.failure).any(|op| match &op.request {
        Some(Request::RequestRange(_)) | None => false,
        Some(Request::RequestTxn(txn)) => writes(txn),
        Some(Request::RequestPut(_) | Request::RequestDeleteRange(_)) => true,
    })
}

fn txn_touches(txn: &TxnRequest, key: &[u8]) -> bool {
    txn.compare.iter().any(|compare| is_within(key, &compare.key, &compare.range_end))
        || txn.success.iter().chain(&txn.failure).any(|op| match &op.request {
            Some(Request::RequestRange(get)) => is_within(key, &get.key, &get.range_end),
            Some(Request::RequestPut(put)) => put.key == key,
            Some(Request::RequestDeleteRange(delete)) => {
                is_within(key, &delete.key, &delete.range_end)
            }
            Some(Request::RequestTxn(txn)) => txn_touches(txn, key),
            None => false,
        })
}

/// The response to an [`Op`].
#[derive(Clone, Debug, PartialEq)]
pub enum OpResponse {
    /// The response to [`Op::Get`].
    Get(GetResponse),
    /// The response to [`Op::Put`].
    Put(PutResponse),
    /// The response to [`Op::Delete`].
    Delete(DeleteResponse),
    /// The response to [`Op::Txn`].
    Txn(TxnResponse),
}

/// Converts the response to one operation of a transaction, from [`TxnResponse::responses`].
///
/// ```
/// # async fn example(client: client::Client) -> client::Result<()> {
/// use client::{Get, OpResponse};
///
/// let response = client.txn().then(Get::new("a")).then(Get::new("b")).await?;
/// for op in response.responses {
///     if let OpResponse::Get(get) = op.try_into()? {
///         println!("{:?}", get.kvs);
///     }
/// }
/// # Ok(()) }
/// ```
impl TryFrom<ResponseOp> for OpResponse {
    type Error = Error;

    /// # Errors
    /// If it contains no response that this version knows.
    fn try_from(op: ResponseOp) -> Result<Self> {
        match op.response {
            Some(Response::ResponseRange(get)) => Ok(Self::Get(get)),
            Some(Response::ResponsePut(put)) => Ok(Self::Put(put)),
            Some(Response::ResponseDeleteRange(delete)) => Ok(Self::Delete(delete)),
            Some(Response::ResponseTxn(txn)) => Ok(Self::Txn(txn)),
            None => Err(Error::Unexpected("no answer to an operation")),
        }
    }
}

/// Executes operations: a [`Client`](crate::Client), or a layer on top of one, such as
/// [`Leasing`](crate::leasing::Leasing).
pub trait Kv: Send + Sync + 'static {
    /// Executes one operation.
    fn execute(&self, op: Op) -> impl Future<Output = Result<OpResponse>> + Send;
}

/// The future of an operation that is awaited.
pub type OpFuture<T> = Pin<Box<dyn Future<Output = Result<T>> + Send>>;

impl From<Request> for Op {
    fn from(request: Request) -> Self {
        match request {
            Request::RequestRange(request) => Self::Get(Get { request, client: () }),
            Request::RequestPut(request) => Self::Put(Put { request, client: () }),
            Request::RequestDeleteRange(request) => Self::Delete(Delete { request, client: () }),
            Request::RequestTxn(request) => Self::Txn(Txn { request, client: () }),
        }
    }
}

impl From<Op> for RequestOp {
    fn from(op: Op) -> Self {
        let request = match op {
            Op::Get(get) => Request::RequestRange(get.request),
            Op::Put(put) => Request::RequestPut(put.request),
            Op::Delete(delete) => Request::RequestDeleteRange(delete.request),
            Op::Txn(txn) => Request::RequestTxn(txn.request),
        };
        Self { request: Some(request) }
    }
}

/// Lets a builder be converted into an operation, and awaited if it knows where to send that.
macro_rules! operation {
    ($builder:ident, $response:ident) => {
        impl From<$builder> for Op {
            fn from(op: $builder) -> Self {
                Self::$builder(op)
            }
        }

        impl TryFrom<OpResponse> for $response {
            type Error = Error;

            fn try_from(response: OpResponse) -> Result<Self> {
                match response {
                    OpResponse::$builder(response) => Ok(response),
                    _ => Err(Error::Unexpected("the answer to another operation")),
                }
            }
        }

        impl<C: Kv> IntoFuture for $builder<C> {
            type Output = Result<$response>;
            type IntoFuture = OpFuture<$response>;

            fn into_future(self) -> Self::IntoFuture {
                Box::pin(async move {
                    let op = $builder { request: self.request, client: () };
                    self.client.execute(op.into()).await?.try_into()
                })
            }
        }
    };
}

operation!(Get, GetResponse);
operation!(Put, PutResponse);
operation!(Delete, DeleteResponse);
operation!(Txn, TxnResponse);

#[cfg(test)]
mod tests;
