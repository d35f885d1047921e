//! `/debug/vars`, in the format of Go's expvar.

use std::sync::atomic::Ordering;

use http::{HeaderValue, StatusCode};
use serde_json::json;

use super::HttpResponse;
use crate::State;

/// The command line, the limit of file descriptors and Raft's status. `memstats` is empty, because
/// there is no Go memory manager.
pub(super) fn vars(state: &State) -> serde_json::Value {
    let leader = state.leader.load(Ordering::Relaxed);
    let raft_state = match leader {
        _ if state.is_learner.load(Ordering::Relaxed) => "StateFollower",
        leader if leader == state.member_id => "StateLeader",
        _ => "StateFollower",
    };
    let (committed, applied) = state.progress();
    let limit = platform::Limits::read().open_files;
    let arguments = std::env::args_os().map(|argument| argument.to_string_lossy().into_owned());
    json!({
        "cmdline": arguments.collect::<Vec<_>>(),
        "file_descriptor_limit": limit,
        "memstats": {},
        "raft.status": {
            "id": format!("{:x}", state.member_id),
            "term": state.term.load(Ordering::Relaxed),
            "commit": committed,
            "lead": format!("{leader:x}"),
            "raftState": raft_state,
            "applied": applied,
            "progress": {},
            "leadtransferee": "0",
        },
    })
}

pub(super) fn handle(state: &State) -> HttpResponse {
    let content_type = HeaderValue::from_static("application/json; charset=utf-8");
    super::build_response(StatusCode::OK, content_type, vars(state).to_string())
}
