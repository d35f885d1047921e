//! `/debug/settings`: lists, reviews and changes the settings of this member.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use http::{Method, Request, StatusCode};
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::{HttpResponse, RequestBody, Shared, admin, error, method_not_allowed};
use crate::http::gateway::Source as _;
use crate::transport::Remote;
use crate::{Requester, SettingsAction, SettingsCall, SettingsRefusal, SettingsRights};

const BODY_BYTES_MAX: usize = 64 << 10;
const USAGE: &str = r#"send {"set": {"NAME": "VALUE"}} or {"reload": true}"#;

/// The body of a POST.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ChangeRequest {
    set: Option<BTreeMap<String, Value>>,
    #[serde(default)]
    reload: bool,
    #[serde(default)]
    force: bool,
}

pub(super) async fn handle(
    shared: &Shared,
    request: Request<RequestBody>,
    remote: Remote,
) -> HttpResponse {
    let (head, body) = request.into_parts();
    if let Some(rejection) = admin::reject_request(shared, &head, &remote) {
        return rejection;
    }
    if !matches!(head.method, Method::GET | Method::POST) {
        return method_not_allowed("GET, POST");
    }
    let mut decision = admin::check(shared, &head.headers, &remote).await;
    let action = match head.uri.query() {
        Some("review") => SettingsAction::Review,
        _ => SettingsAction::List,
    };
    let mut parsed = Ok(ParsedRequest { action, force: false });
    if head.method == Method::POST && decision.result.is_ok() {
        let body = timeout(shared.limits.request_timeout(), read_body(body)).await;
        let body = body.unwrap_or_else(|_| Err("the body has not arrived in time".to_owned()));
        parsed = body.and_then(|body| parse(&body));
        // The client's permissions may have been revoked while it delayed the body.
        decision = admin::check(shared, &head.headers, &remote).await;
    }
    let is_root = decision.user.is_some();
    let requester = Requester::client(remote, decision.user);
    if let Err(reason) = decision.result {
        if let Some(log) = shared.activity.access_log()
            && head.method == Method::POST
        {
            log.record_settings(&requester, &[], &reason.into());
        }
        return admin::auth_error_response(reason);
    }
    let ParsedRequest { action, force } = match parsed {
        Ok(parsed) => parsed,
        Err(reason) => return error(StatusCode::BAD_REQUEST, &format!("{reason}; {USAGE}")),
    };
    let rights = SettingsRights {
        may_change_tls_paths: is_root || shared.state.debug_endpoints.allows_tls_path_changes,
        may_lower_quota: is_root || !shared.state.is_learner.load(Ordering::Relaxed),
    };
    let Some(queue) = &shared.state.debug_endpoints.settings else {
        let text = "this member is part of another program, which takes no changes of its settings";
        return error(StatusCode::NOT_IMPLEMENTED, text);
    };
    let (sender, receiver) = oneshot::channel();
    // A call that the queue rejects is dropped, and that ends the wait for its response.
    drop(queue.try_send(SettingsCall { action, requester, force, rights, answer: Some(sender) }));
    match receiver.await.ok() {
        Some(Ok(reply)) => admin::json_response(&reply),
        Some(Err(SettingsRefusal::Invalid(reason))) => error(StatusCode::BAD_REQUEST, &reason),
        Some(Err(SettingsRefusal::Forbidden(reason))) => error(StatusCode::FORBIDDEN, &reason),
        None => error(StatusCode::SERVICE_UNAVAILABLE, "the member is busy or stops; try again"),
    }
}

pub(super) async fn read_body(mut body: RequestBody) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    while let Some(chunk) = body.next().await {
        if bytes.len() + chunk.len() > BODY_BYTES_MAX {
            return Err(format!(
                "the request has more than {BODY_BYTES_MAX} bytes; put longer values into the configuration file, and reload it"
            ));
        }
        bytes.extend_from_slice(&chunk);
    }
    Ok(bytes)
}

/// A validated request to the settings endpoint.
struct ParsedRequest {
    action: SettingsAction,
    force: bool,
}

fn parse(body: &[u8]) -> Result<ParsedRequest, String> {
    let change = serde_json::from_str(&stdio::encoding::decode(body)?);
    let text = |(name, value): (String, Value)| match value {
        Value::String(text) => Ok((name, text)),
        Value::Number(_) | Value::Bool(_) => Ok((name, value.to_string())),
        _ => Err(format!("the value of {name:?} is not a text, a number or a boolean")),
    };
    match change.map_err(|error| error.to_string().escape_debug().to_string())? {
        ChangeRequest { set: Some(set), reload: false, force } => {
            let values = set.into_iter().map(text).collect::<Result<_, _>>()?;
            Ok(ParsedRequest { action: SettingsAction::Set(values), force })
        }
        ChangeRequest { set: None, reload: true, force } => {
            Ok(ParsedRequest { action: SettingsAction::Reload, force })
        }
        _ => Err("the request must do one thing".to_owned()),
    }
}
