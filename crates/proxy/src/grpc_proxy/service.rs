//! Decides how each method is served.

use std::rc::Rc;
use std::time::Duration;

use api::service::Rpc;
use api::{Code, Error, Status};
use bytes::Bytes;
use client::relay::Retry;
use grpc::server::{deadline_error, deadline_grace, is_context_error, may_write};

use super::call::{Call, encode};
use super::{Proxy, namespace, streams, watch};

/// How long a unary RPC without a deadline waits while no member is reachable.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The part of a token that does not count as memory of its request. The limit on calls bounds it.
const UNCOUNTED_TOKEN_BYTES: usize = 1024;

/// Serves a call until it ends or its deadline passes.
pub(super) async fn serve(proxy: Rc<Proxy>, call: Call) {
    let deadline = async {
        match call.head.timeout {
            Some(timeout) => tokio::time::sleep(timeout + deadline_grace(call.head.rpc)).await,
            None => std::future::pending().await,
        }
    };
    let status = tokio::select! {
        biased;
        result = dispatch(&proxy, &call) => result.err().unwrap_or(Status::OK),
        () = deadline => deadline_error(call.head.rpc).into(),
    };
    call.finish(&status);
}

/// The futures of rare calls are boxed, which keeps the task of a put or a range small.
async fn dispatch(proxy: &Proxy, call: &Call) -> Result<(), Status> {
    let token_bytes = call.caller.token.as_deref().map_or(0, str::len);
    let _token = call.reserve_memory(token_bytes.saturating_sub(UNCOUNTED_TOKEN_BYTES))?;
    call.admit().await;
    let members = &proxy.members;
    match call.head.rpc {
        Rpc::Watch => Box::pin(watch::serve(&proxy.watch_ranges, members, call)).await,
        Rpc::LeaseKeepAlive => Box::pin(streams::keep_alive(members, call)).await,
        Rpc::ElectionObserve => Box::pin(streams::observe(members, call)).await,
        Rpc::MaintenanceSnapshot if !members.namespace.is_empty() => Err(namespace::NO_SNAPSHOTS),
        Rpc::MaintenanceSnapshot => Box::pin(proxy.snapshots.serve(members, call)).await,
        Rpc::KvRangeStream => Err(Status::fixed(
            Code::Unimplemented,
            "RangeStream is not supported by the gRPC proxy",
        )),
        _ => {
            // DIFF(etcd): without members, the client gets the reason shortly before its deadline.
            let outage_timeout =
                call.head.timeout.map_or(OUTAGE_TIMEOUT, |timeout| timeout * 4 / 5);
            let response = tokio::select! {
                biased;
                response = unary(proxy, call) => response.map_err(|status| status_for_client(call.head.rpc, status))?,
                status = members.outage(outage_timeout) => return Err(status),
            };
            members.on_response(&response);
            call.send(&response)
        }
    }
}

async fn unary(proxy: &Proxy, call: &Call) -> Result<Bytes, Status> {
    let rpc = call.head.rpc;
    let caller = &call.caller;
    let request = call.request().await?;
    match (rpc, &proxy.registry) {
        (Rpc::KvRange, _) => proxy.kv.range(call, request).await,
        (Rpc::KvPut | Rpc::KvDeleteRange | Rpc::KvTxn, _) => proxy.kv.write(call, request).await,
        (Rpc::ClusterMemberList, Some(registry)) => Ok(encode(&registry.member_list())),
        _ => {
            // The connection to the member keeps a copy until it is sent.
            let _copy = call.reserve_memory(request.len())?;
            let relay = proxy.members.for_calls(caller);
            let retry = if may_write(rpc) { Retry::IfUnsent } else { Retry::IfUnavailable };
            let prefix = &proxy.members.namespace;
            if rpc == Rpc::LeaseRevoke && !prefix.is_empty() {
                Box::pin(namespace::check_revocation(prefix, &relay, request.clone())).await?;
            }
            let request = namespace::add(prefix, rpc, request)?;
            let response = Box::pin(relay.unary(rpc, retry, request)).await?;
            proxy.kv.after_call(rpc);
            namespace::strip(prefix, rpc, response)
        }
    }
}

/// Changes the code of an upstream failure after which the client would retry a write that may have
/// taken effect. For example, a load balancer in front of the member may reset the stream with
/// CANCEL.
fn status_for_client(rpc: Rpc, status: Status) -> Status {
    // The proxy sends no deadline, so a member returns this only if it has found no leader to
    // propose the write to.
    let is_unproposed = status == Error::ContextDeadlineExceeded.into();
    if may_write(rpc) && is_context_error(status.code) && !is_unproposed {
        return Status { code: Code::Unavailable, ..status };
    }
    status
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upstream_failure_invites_a_retry_only_of_a_call_without_effect() {
        for code in [Code::Canceled, Code::DeadlineExceeded] {
            let status = Status::fixed(code, "the load balancer has given up");
            assert_eq!(status_for_client(Rpc::KvPut, status.clone()).code, Code::Unavailable);
            assert_eq!(status_for_client(Rpc::KvRange, status).code, code);
        }
        for rejection in [Error::ContextDeadlineExceeded, Error::InvalidAuthToken] {
            assert_eq!(status_for_client(Rpc::KvPut, rejection.into()), rejection.into());
        }
    }
}
