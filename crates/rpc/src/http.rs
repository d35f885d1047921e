//! Requests that are not gRPC calls: the pages, the JSON gateway and its WebSockets. Tasks of the reactor answer them.

pub(crate) mod gateway;
pub(crate) mod page_streams;
pub(crate) mod pages;
