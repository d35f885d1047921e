//! Non-gRPC requests: the HTTP endpoints, the JSON gateway and its WebSockets. They are served by
//! tasks on the reactor's runtime.

pub(crate) mod endpoints;
pub(crate) mod gateway;
pub(crate) mod streams;
