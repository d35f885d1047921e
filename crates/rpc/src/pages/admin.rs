//! Guards the pages that show keys or change the member: with authentication on, only root may use them.

use std::sync::Arc;

use api::Error;
use auth::Identity;
use http::header::{AUTHORIZATION, ORIGIN};
use http::{Request, StatusCode};

use super::{Page, RequestBody, Shared, error};
use crate::core_state::without_scheme;
use crate::transport::Remote;

/// The user of a request if there is one, and whether the request is allowed.
pub(super) struct Verdict {
    pub(super) user: Option<Arc<str>>,
    pub(super) result: Result<(), Error>,
}

/// Refuses a request that a web page has made. `--cors` allows all origins by default, and any site that an operator visits
/// could otherwise reach a member on that machine.
pub(super) fn refuse_browser(request: &Request<RequestBody>) -> Option<Page> {
    let text = "this page does not accept requests with an Origin header; use etcdctl or curl";
    request.headers().contains_key(ORIGIN).then(|| error(StatusCode::FORBIDDEN, text))
}

/// Checks the token of a request, or else the name in the client's certificate.
pub(super) async fn check(shared: &Shared, headers: &http::HeaderMap, remote: &Remote) -> Verdict {
    let users = || shared.state.auth.read().clone();
    if !users().is_enabled() {
        return Verdict { user: None, result: Ok(()) };
    }
    let token = headers.get(AUTHORIZATION).map(|value| without_scheme(value.as_bytes()));
    let name = remote.common_name().filter(|_| shared.state.login.takes_names);
    let identity = match (token, name) {
        (Some(token), _) => match shared.state.identify(token) {
            // Another member may have given out the token a moment ago.
            Err(_) if shared.linearizable_read().await.is_ok() => shared.state.identify(token),
            identity => identity,
        },
        (None, Some(name)) => Ok(Identity::new(name, users().revision())),
        (None, None) => Err(Error::UserEmpty),
    };
    let result = identity.clone().and_then(|identity| users().check_admin(Some(&identity)));
    Verdict { user: identity.ok().map(|identity| identity.name), result }
}

/// The answer to a request that [`check`] has refused.
pub(super) fn refusal(why: Error) -> Page {
    let status = match why {
        Error::PermissionDenied => StatusCode::FORBIDDEN,
        _ => StatusCode::UNAUTHORIZED,
    };
    let advice = "this page needs the token or the certificate of a user with the role root";
    error(status, &format!("{why}; {advice}"))
}
