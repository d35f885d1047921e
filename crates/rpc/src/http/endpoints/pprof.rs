//! `/debug/pprof/`, for `go tool pprof`.
//!
//! As in etcd, these pages need no login, so that a member without a quorum can be profiled. A
//! profile shows no data and no address in memory.
//!
//! DIFF(etcd): etcd also has the other profiles of the Go runtime, has no limit on `seconds`, and
//! serves these pages with `--log-level=debug` too.

use std::thread;
use std::time::Duration;

use http::StatusCode;
use http::header::{CONTENT_DISPOSITION, HeaderValue};
use tokio::sync::oneshot;

use super::{HttpResponse, TEXT, build_response, nosniff, query_values};
use crate::task::CancelFlag;

const DEFAULT_SECONDS: u64 = 30;
/// A profile keeps all others out, and its memory grows with its length.
const SECONDS_MAX: u64 = 300;

const INDEX: &str = "This member has only a CPU profile, at /debug/pprof/profile?seconds=30. \
    A heap profile would need the allocator to record stacks from startup on; \
    see the metrics go_memstats_heap_inuse_bytes and etcd_server_memory_budget_used instead.";

/// Serves the index, and says so at the paths of the profiles that only Go has.
pub(super) fn index(path: &str) -> HttpResponse {
    if path.ends_with('/') {
        nosniff(build_response(StatusCode::OK, TEXT, format!("{INDEX}\n")))
    } else {
        error(StatusCode::NOT_FOUND, &format!("404 page not found. {INDEX}"))
    }
}

/// Takes a CPU profile on a thread of its own, which ends early if the client leaves.
pub(super) async fn profile(query: &str) -> HttpResponse {
    let seconds = seconds(query);
    if seconds > SECONDS_MAX {
        let text = format!("a profile lasts at most {SECONDS_MAX} seconds; ask for fewer");
        return error(StatusCode::BAD_REQUEST, &text);
    }
    let (_cancel_on_drop, cancellation) = CancelFlag::new();
    let (sender, receiver) = oneshot::channel();
    let result = async {
        let profiler = profiler::Profiler::new()?;
        tracing::info!(seconds, "taking a CPU profile");
        thread::Builder::new().name("profiler".to_owned()).spawn(move || {
            let duration = Duration::from_secs(seconds);
            drop(sender.send(profiler.run(duration, || cancellation.is_set())));
        })?;
        receiver.await.map_err(std::io::Error::other)?
    };
    match result.await {
        Ok(profile) => {
            let binary = HeaderValue::from_static("application/octet-stream");
            let mut response = nosniff(build_response(StatusCode::OK, binary, profile));
            let file_name = HeaderValue::from_static(r#"attachment; filename="profile""#);
            response.headers_mut().insert(CONTENT_DISPOSITION, file_name);
            response
        }
        Err(reason) => {
            let text = format!("Could not enable CPU profiling: {reason}");
            error(StatusCode::INTERNAL_SERVER_ERROR, &text)
        }
    }
}

/// As in Go, anything but a positive number means the default.
fn seconds(query: &str) -> u64 {
    let seconds = query_values(query, "seconds").next().and_then(|text| text.parse().ok());
    seconds.filter(|&seconds| seconds > 0).unwrap_or(DEFAULT_SECONDS)
}

/// An error whose text pprof prints.
fn error(status: StatusCode, text: &str) -> HttpResponse {
    let mut response = super::error(status, text);
    response.headers_mut().insert("x-go-pprof", HeaderValue::from_static("1"));
    response
}
