//! Guards the endpoints that show keys or change the member. They are served only to a caller who
//! could use the whole KV API on the same port, and never to a web page.

use std::sync::Arc;

use api::Error;
use auth::Identity;
use http::header::{AUTHORIZATION, CACHE_CONTROL, HeaderValue, X_FRAME_OPTIONS};
use http::request::Parts;
use http::{Method, Request, StatusCode};

use super::{HttpResponse, RequestBody, Shared, access, error, method_not_allowed};
use crate::Port;
use crate::call::users::strip_bearer_prefix;
use crate::transport::Remote;

/// The user of a request if there is one, and whether the request is allowed. An allowed request
/// has a user only if authentication is on, and that user has the role root.
pub(super) struct AccessDecision {
    pub(super) user: Option<Arc<str>>,
    pub(super) result: Result<(), Error>,
}

/// Rejects a request regardless of its user if the port does not serve these endpoints, or if it
/// originates from a web page.
pub(super) fn reject_request(
    shared: &Shared,
    head: &Parts,
    remote: &Remote,
) -> Option<HttpResponse> {
    if shared.state.debug_endpoints.is_disabled {
        return Some(error(StatusCode::NOT_FOUND, "404 page not found"));
    }
    reject_caller(shared, head, remote)
}

/// Like [`reject_request`], for an endpoint that does not depend on `--enable-debug-pages`.
pub(super) fn reject_caller(
    shared: &Shared,
    head: &Parts,
    remote: &Remote,
) -> Option<HttpResponse> {
    let port = head.extensions.get::<Port>().copied();
    let has_kv_api = port.is_some_and(|port| port.has_kv_api(shared.limits.enable_gateway));
    if !has_kv_api {
        return Some(error(StatusCode::NOT_FOUND, "404 page not found"));
    }
    let sender = access::sender(&head.method, &head.uri, &head.headers);
    if let Err(reason) = sender.check_no_page(access::own_names(shared, &head.extensions)) {
        return Some(error(StatusCode::FORBIDDEN, &reason.to_string()));
    }
    // The gateway rejects such a certificate even with a token, and an HTTP-only port offers no
    // other access to keys.
    let is_rejected_by_gateway = port == Some(Port::Http)
        && user_name(shared, remote).is_some()
        && shared.state.auth.read().is_enabled();
    if is_rejected_by_gateway {
        let text = "a port for HTTP alone does not accept a certificate with a common name while authentication is on; send root's token with a certificate that has none";
        return Some(error(StatusCode::FORBIDDEN, text));
    }
    None
}

/// Serves an endpoint that can only be read. `respond` runs only for a GET that passes
/// [`reject_request`] and [`check`].
pub(super) async fn read(
    shared: &Shared,
    request: Request<RequestBody>,
    remote: &Remote,
    respond: impl Future<Output = HttpResponse>,
) -> HttpResponse {
    let (head, _) = request.into_parts();
    if let Some(rejection) = reject_request(shared, &head, remote) {
        return rejection;
    }
    if head.method != Method::GET {
        return method_not_allowed("GET");
    }
    match check(shared, &head.headers, remote).await.result {
        Ok(()) => respond.await,
        Err(reason) => auth_error_response(reason),
    }
}

/// The user that the client's certificate names.
fn user_name<'a>(shared: &Shared, remote: &'a Remote) -> Option<&'a str> {
    remote.common_name().filter(|name| !name.is_empty() && shared.state.login.cert_auth_enabled)
}

/// Checks the token of a request, or else the name in the client's certificate.
pub(super) async fn check(
    shared: &Shared,
    headers: &http::HeaderMap,
    remote: &Remote,
) -> AccessDecision {
    let decision = check_local(shared, headers, remote);
    // Another member may have issued the token a moment ago.
    let may_be_new =
        matches!(decision.result, Err(Error::InvalidAuthToken | Error::AuthOldRevision));
    if may_be_new && shared.linearizable_read().await.is_ok() {
        return check_local(shared, headers, remote);
    }
    decision
}

fn check_local(shared: &Shared, headers: &http::HeaderMap, remote: &Remote) -> AccessDecision {
    let users = shared.state.auth.read().clone();
    if !users.is_enabled() {
        return AccessDecision { user: None, result: Ok(()) };
    }
    let token = headers.get(AUTHORIZATION).map(|value| strip_bearer_prefix(value.as_bytes()));
    let identity = match (token, user_name(shared, remote)) {
        (Some(token), _) => shared.state.identify(token),
        (None, Some(name)) => Ok(Identity::new(name, users.revision())),
        (None, None) => Err(Error::UserEmpty),
    };
    let result = identity.clone().and_then(|identity| {
        users.check_admin(Some(&identity))?;
        // The role check accepts a signed token with a stale auth revision. The KV API does not.
        if identity.revision == users.revision() { Ok(()) } else { Err(Error::AuthOldRevision) }
    });
    AccessDecision { user: identity.ok().map(|identity| identity.name), result }
}

/// The response to a request that [`check`] has rejected.
pub(super) fn auth_error_response(reason: Error) -> HttpResponse {
    let status = match reason {
        Error::PermissionDenied => StatusCode::FORBIDDEN,
        _ => StatusCode::UNAUTHORIZED,
    };
    let advice = "this page needs the token or the certificate of a user with the role root";
    error(status, &format!("{reason}; {advice}"))
}

/// The response to a request that was allowed. It tells browsers not to cache or embed it, so that
/// a web page cannot get at a response to the user's own request.
pub(super) fn json_response(value: &impl serde::Serialize) -> HttpResponse {
    let mut response = super::json_response(value);
    let headers = response.headers_mut();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(X_FRAME_OPTIONS, HeaderValue::from_static("DENY"));
    headers.insert("cross-origin-resource-policy", HeaderValue::from_static("same-origin"));
    response
}
