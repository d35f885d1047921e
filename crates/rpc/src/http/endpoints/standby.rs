//! `/standby`: reports a standby's status, and accepts switchover announcements and failover plans.
//!
//! Authentication needs a quorum, and a failover happens without one. So a POST may carry a
//! password instead of a token.

use std::sync::Arc;

use api::{Code, Error, Status};
use auth::Identity;
use http::{Method, Request, StatusCode};
use serde::Deserialize;
use standby::Announcement;
use standby::takeover::Plan;
use tokio::sync::oneshot;
use tokio::time::timeout;
use zeroize::Zeroizing;

use super::admin::{self, AccessDecision};
use super::settings::read_body;
use super::{HttpResponse, RequestBody, Shared, error, method_not_allowed};
use crate::service::auth::PasswordCheck;
use crate::transport::Remote;
use crate::{Requester, Standby, StandbyCall};

/// The body of a POST. With only credentials it requests the report, as a GET does.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct StandbyRequest {
    login: Option<PasswordCredentials>,
    announcement: Option<Announcement>,
    takeover: Option<Plan>,
}

#[derive(Deserialize)]
struct PasswordCredentials {
    name: String,
    password: String,
}

pub(super) async fn handle(
    shared: &Shared,
    request: Request<RequestBody>,
    remote: Remote,
) -> HttpResponse {
    let Some(standby) = shared.state.standby() else {
        return error(StatusCode::NOT_FOUND, "404 page not found");
    };
    let (head, body) = request.into_parts();
    if let Some(rejection) = admin::reject_caller(shared, &head, &remote) {
        return rejection;
    }
    let mut parsed = match head.method {
        Method::GET => Some(StandbyRequest::default()),
        Method::POST => read_request(shared, body).await,
        _ => {
            return method_not_allowed("GET, POST");
        }
    };
    let credentials = parsed.as_mut().and_then(|parsed| parsed.login.take());
    let decision = match credentials {
        Some(credentials) if shared.state.auth.read().is_enabled() => {
            check_password(shared, standby, credentials).await
        }
        _ => admin::check(shared, &head.headers, &remote).await,
    };
    let requester = Requester::client(remote, decision.user);
    match (parsed, decision.result) {
        (Some(StandbyRequest { takeover: Some(plan), .. }), Ok(())) => {
            fail_over(shared, standby, plan, &requester).await
        }
        (Some(StandbyRequest { takeover: Some(plan), .. }), Err(reason)) => {
            log_failover(shared, &requester, plan.cluster_id, &reason.into());
            admin::auth_error_response(reason)
        }
        (_, Err(reason)) => admin::auth_error_response(reason),
        (Some(StandbyRequest { announcement: Some(announcement), .. }), Ok(())) => to_response(
            send_to_standby_task(standby, |reply| StandbyCall::Announce(announcement, reply)).await,
        ),
        (Some(_), Ok(())) => to_response(send_to_standby_task(standby, StandbyCall::Report).await),
        (None, Ok(())) => error(
            StatusCode::BAD_REQUEST,
            "the request is not valid; use `etcdctl standby` of this member's release",
        ),
    }
}

async fn read_request(shared: &Shared, body: RequestBody) -> Option<StandbyRequest> {
    let body = timeout(shared.limits.request_timeout(), read_body(body)).await.ok()?.ok()?;
    serde_json::from_slice(&Zeroizing::new(body)).ok()
}

/// Checks a password against the users as this member last knew them.
async fn check_password(
    shared: &Shared,
    standby: &Standby,
    credentials: PasswordCredentials,
) -> AccessDecision {
    let password = Zeroizing::new(credentials.password);
    let permit = Arc::clone(&standby.password_permit).acquire_owned().await;
    let users = shared.state.auth.read().clone();
    let hash = |name: &str| users.password_hash(name).ok();
    let check = PasswordCheck::new(hash(&credentials.name), hash("root"), &shared.state.login);
    let comparison = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        check.accepts(&password)
    });
    if !comparison.await.unwrap_or(false) || !shared.state.login.allows_passwords() {
        tracing::warn!(user = credentials.name, "invalid authentication was requested");
        return AccessDecision { user: None, result: Err(Error::AuthFailed) };
    }
    let identity = Identity::new(credentials.name.as_str(), users.revision());
    AccessDecision { result: users.check_admin(Some(&identity)), user: Some(identity.name) }
}

async fn fail_over(
    shared: &Shared,
    standby: &Standby,
    plan: Plan,
    requester: &Requester,
) -> HttpResponse {
    let cluster_id = plan.cluster_id;
    let result = send_to_standby_task(standby, |reply| StandbyCall::Takeover(plan, reply)).await;
    let status = match &result {
        Some(Ok(())) => Status::OK,
        Some(Err(rejection)) => Status::new(Code::FailedPrecondition, rejection.to_string()),
        None => Error::Stopped.into(),
    };
    log_failover(shared, requester, cluster_id, &status);
    to_response(result)
}

fn log_failover(shared: &Shared, requester: &Requester, cluster_id: u64, status: &Status) {
    if let Some(log) = shared.activity.access_log() {
        log.record_failover(requester, cluster_id, status);
    }
}

async fn send_to_standby_task<T>(
    standby: &Standby,
    call: impl FnOnce(oneshot::Sender<T>) -> StandbyCall,
) -> Option<T> {
    let (reply, receiver) = oneshot::channel();
    standby.calls.try_send(call(reply)).ok()?;
    receiver.await.ok()
}

fn to_response(value: Option<impl serde::Serialize>) -> HttpResponse {
    match value {
        Some(value) => admin::json_response(&value),
        None => error(StatusCode::SERVICE_UNAVAILABLE, "the member is busy or restarts; try again"),
    }
}
