//! `/debug/settings`: lists and changes the settings of this member.

use std::collections::BTreeMap;

use http::header::{ALLOW, HeaderValue};
use http::{Method, Request, StatusCode};
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::oneshot;

use super::{Page, RequestBody, Shared, admin, error, json_page, method_not_allowed};
use crate::gateway::Source as _;
use crate::transport::Remote;
use crate::{Requester, SettingsAction, SettingsRequest};

pub(super) const PATH: &str = "/debug/settings";
const BODY_BYTES_MAX: usize = 64 << 10;
const USAGE: &str = r#"send {"set": {"NAME": "VALUE"}} or {"reload": true}"#;

/// The body of a POST.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Change {
    set: Option<BTreeMap<String, Value>>,
    #[serde(default)]
    reload: bool,
}

pub(super) async fn page(shared: &Shared, request: Request<RequestBody>, remote: Remote) -> Page {
    let (head, body) = request.into_parts();
    if !matches!(head.method, Method::GET | Method::POST) {
        let mut page = method_not_allowed();
        page.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, POST"));
        return page;
    }
    let admin::Verdict { user, result } = admin::check(shared, &head.headers, &remote).await;
    let requester = Requester::client(remote, user);
    if let Err(why) = result {
        if let Some(log) = shared.activity.access_log().filter(|_| head.method == Method::POST) {
            log.record_settings(&requester, &[], &why.into());
        }
        return admin::refusal(why);
    }
    let action = match head.method {
        Method::GET => Ok(SettingsAction::List),
        _ => read_body(body).await.and_then(|body| parse(&body)),
    };
    match action {
        Ok(action) => ask(shared, action, requester).await,
        Err(why) => error(StatusCode::BAD_REQUEST, &format!("{why}; {USAGE}")),
    }
}

async fn ask(shared: &Shared, action: SettingsAction, requester: Requester) -> Page {
    let Some(queue) = &shared.settings else {
        let text = "this member is part of another program, which takes no changes of its settings";
        return error(StatusCode::NOT_IMPLEMENTED, text);
    };
    let (answer, answered) = oneshot::channel();
    // A request that the queue refuses is dropped, and that ends the wait for its answer.
    drop(queue.try_send(SettingsRequest { action, requester, answer: Some(answer) }));
    match answered.await {
        Ok(Ok(answer)) => json_page(&answer),
        Ok(Err(why)) => error(StatusCode::BAD_REQUEST, &why),
        Err(_) => error(StatusCode::SERVICE_UNAVAILABLE, "the member is busy or stops; try again"),
    }
}

async fn read_body(mut body: RequestBody) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    while let Some(piece) = body.next().await {
        if bytes.len() + piece.len() > BODY_BYTES_MAX {
            return Err(format!("the request has more than {BODY_BYTES_MAX} bytes"));
        }
        bytes.extend_from_slice(&piece);
    }
    Ok(bytes)
}

fn parse(body: &[u8]) -> Result<SettingsAction, String> {
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    let change = serde_json::from_slice(body);
    let text = |(name, value): (String, Value)| match value {
        Value::String(text) => Ok((name, text)),
        Value::Number(_) | Value::Bool(_) => Ok((name, value.to_string())),
        _ => Err(format!("the value of {name:?} is not a text, a number or a boolean")),
    };
    match change.map_err(|error| error.to_string().escape_debug().to_string())? {
        Change { set: Some(set), reload: false } => {
            set.into_iter().map(text).collect::<Result<_, _>>().map(SettingsAction::Set)
        }
        Change { set: None, reload: true } => Ok(SettingsAction::Reload),
        _ => Err("the request must do one thing".to_owned()),
    }
}
