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
        "cmdline": without_logins(arguments),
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

/// Hides the login for discovery, because this page needs no authentication.
// DIFF(etcd): etcd shows it.
fn without_logins(arguments: impl Iterator<Item = String>) -> Vec<String> {
    const HIDDEN: &str = "(secret)";
    let is_login = |flag: &str| {
        ["discovery-user", "discovery-password"].contains(&flag.trim_start_matches('-'))
    };
    let mut follows_login_flag = false;
    let hide = |argument: String| {
        if std::mem::replace(&mut follows_login_flag, is_login(&argument)) {
            return HIDDEN.to_owned();
        }
        match argument.split_once('=') {
            Some((flag, _)) if is_login(flag) => format!("{flag}={HIDDEN}"),
            _ => argument,
        }
    };
    arguments.map(hide).collect()
}

pub(super) fn handle(state: &State) -> HttpResponse {
    let content_type = HeaderValue::from_static("application/json; charset=utf-8");
    super::build_response(StatusCode::OK, content_type, vars(state).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_spelling_of_the_login_for_discovery_is_shown() {
        let line =
            "etcd --discovery-user=a:b -discovery-password -c=d --name=e --discovery-user f:g --x";
        assert_eq!(
            without_logins(line.split(' ').map(str::to_owned)).join(" "),
            "etcd --discovery-user=(secret) -discovery-password (secret) --name=e --discovery-user (secret) --x"
        );
    }
}
