//! The commands.

mod lease;
mod put;
mod range;
mod stm;
mod store;
mod watch;
mod watch_get;
mod watch_latency;

use std::future::Future;
use std::pin::Pin;

use crate::session::{Failure, Session};

/// A running command.
pub(crate) type CommandFuture = Pin<Box<dyn Future<Output = Result<(), Failure>>>>;
/// The function that starts a command.
pub(crate) type Action = fn(Session) -> CommandFuture;

/// Declares each command as a constant, so that the table of commands can contain it.
macro_rules! actions {
    ($($name:ident = $module:ident::$function:ident;)+) => {
        $(pub(crate) const $name: Action =
            |session| Box::pin(async move { $module::$function(&session).await });)+
    };
}

actions! {
    PUT = put::put;
    TXN_PUT = put::txn_put;
    RANGE = range::range;
    TXN_MIXED = range::txn_mixed;
    STM = stm::stm;
    WATCH = watch::watch;
    WATCH_GET = watch_get::watch_get;
    WATCH_LATENCY = watch_latency::watch_latency;
    LEASE_KEEPALIVE = lease::keepalive;
    MVCC_PUT = store::put;
}
