//! Checks whether a request may be served: its host name, against DNS rebinding, and the origin of
//! a browser's script.

use api::http::Sender;
use http::header::{HOST, HeaderName, HeaderValue, ORIGIN};
use http::{Extensions, HeaderMap, Method, Request, StatusCode, Uri, Version};

use super::route::Target;
use super::{HttpResponse, IsSecure, Shared, bad_request, bad_request_for, error};
use crate::Limits;

/// Rejects a request without a valid `Host` header, as Go's HTTP server does.
pub(super) fn reject_missing_host<B>(request: &Request<B>) -> Option<HttpResponse> {
    let mut hosts = request.headers().get_all(HOST).iter();
    match (hosts.next(), hosts.next()) {
        (Some(_), Some(_)) => Some(bad_request()),
        (Some(host), None) if !host.as_bytes().iter().copied().all(is_host_byte) => {
            Some(bad_request_for("malformed Host header"))
        }
        (None, _)
            if request.version() >= Version::HTTP_11 && request.method() != Method::CONNECT =>
        {
            Some(bad_request_for("missing required Host header"))
        }
        _ => None,
    }
}

/// Whether a `Host` header may contain this byte.
fn is_host_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"!$%&'()*+,-.:;=[]_~".contains(&byte)
}

/// Rejects a request for a host name that is not on the whitelist.
pub(super) fn reject_unlisted_host(
    limits: &Limits,
    uri: &Uri,
    headers: &HeaderMap,
) -> Option<HttpResponse> {
    let host = uri.authority().map(|authority| authority.as_str());
    let host = host.or_else(|| headers.get(HOST).and_then(|host| host.to_str().ok()));
    let host = strip_port(host.unwrap_or_default());
    if is_listed(&limits.host_whitelist, host) {
        return None;
    }
    tracing::warn!(host, "rejecting HTTP request to prevent DNS rebinding attacks");
    let quoted = api::error::transport::quote(host.as_bytes());
    Some(error(
        StatusCode::MISDIRECTED_REQUEST,
        &format!(
            "\netcd received your request, but the Host header was unrecognized.\n\n\
             To fix this, choose one of the following options:\n\
             - Enable TLS, then any HTTPS request will be allowed.\n\
             - Add the hostname you want to use to the whitelist in settings.\n  \
             - e.g. etcd --host-whitelist {quoted}\n\n\
             This requirement has been added to help prevent \"DNS Rebinding\" attacks (CVE-2018-5702).\n"
        ),
    ))
}

pub(super) fn sender<'a>(method: &Method, uri: &'a Uri, headers: &'a HeaderMap) -> Sender<'a> {
    let authority = uri.authority().map(|authority| authority.as_str().as_bytes());
    Sender::of(method.as_str(), authority, |name| headers.get(name).map(HeaderValue::as_bytes))
}

/// Returns a test of whether a host name is certain to be this member's. With TLS the client has
/// verified that. Otherwise `--host-whitelist` or `--advertise-client-urls` must have the name.
pub(super) fn own_names(shared: &Shared, extensions: &Extensions) -> impl Fn(&str) -> bool {
    let is_secure = extensions.get().is_some_and(|IsSecure(is_secure)| *is_secure);
    move |name| {
        let is_name = |candidate: &str| candidate != "*" && candidate.eq_ignore_ascii_case(name);
        let has_name =
            |url: &String| url.parse::<Uri>().is_ok_and(|url| url.host().is_some_and(is_name));
        let cluster = shared.state.cluster();
        let member = cluster.member(shared.state.member_id);
        is_secure
            || shared.limits.host_whitelist.iter().any(|listed| is_name(listed))
            || member.is_some_and(|member| member.client_urls.iter().any(has_name))
    }
}

/// Rejects the requests of other sites' pages, unless `--cors` lists their origin.
pub(super) fn reject_page<B>(
    shared: &Shared,
    request: &Request<B>,
    target: &Target<'_>,
) -> Option<HttpResponse> {
    if target.is_monitoring() || has_origin(&shared.limits.cors, origin(request.headers())) {
        return None;
    }
    let sender = sender(request.method(), request.uri(), request.headers());
    let reason = sender.check(own_names(shared, request.extensions())).err()?;
    Some(error(StatusCode::FORBIDDEN, &reason.to_string()))
}

/// Whether a list has `*` or this origin. Browsers leave out the default port, while etcd's flag
/// needs one.
fn has_origin(list: &[String], origin: &str) -> bool {
    let default_port = if origin.starts_with("https:") { ":443" } else { ":80" };
    let is_origin = |rest: &str| rest.is_empty() || rest == default_port;
    list.iter().any(|listed| listed == "*" || listed.strip_prefix(origin).is_some_and(is_origin))
}

fn origin(headers: &HeaderMap) -> &str {
    headers.get(ORIGIN).and_then(|origin| origin.to_str().ok()).unwrap_or_default()
}

/// The origin that may read the response. Without `--cors`, programs get etcd's default.
pub(super) fn allowed_origin<B>(limits: &Limits, request: &Request<B>) -> Option<HeaderValue> {
    let origin = origin(request.headers());
    // A page could take a response to the user's own request from the browser's cache.
    if limits.cors.is_empty()
        && sender(request.method(), request.uri(), request.headers()).is_browser()
    {
        None
    } else if is_listed(&limits.cors, "*") {
        Some(HeaderValue::from_static("*"))
    } else if has_origin(&limits.cors, origin) {
        HeaderValue::from_str(origin).ok()
    } else {
        None
    }
}

/// Adds the CORS headers that tell a browser which scripts may use the server.
pub(super) fn allow_origin(allowed: HeaderValue, response: &mut HttpResponse) {
    for (name, value) in [
        ("methods", HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE")),
        ("origin", allowed),
        ("headers", HeaderValue::from_static("accept, content-type, authorization")),
    ] {
        let name = HeaderName::try_from(format!("access-control-allow-{name}"));
        if let Ok(name) = name {
            response.headers_mut().insert(name, value);
        }
    }
}

/// Whether a list allows a name. An empty list or one with `*` allows every name.
fn is_listed(list: &[String], name: &str) -> bool {
    list.is_empty() || list.iter().any(|listed| listed == "*" || listed == name)
}

/// Removes the port from a host, as Go's `net.SplitHostPort` does. A malformed host is returned as
/// it is.
fn strip_port(host: &str) -> &str {
    let Some((name, port)) = host.rsplit_once(':') else { return host };
    if port.contains(['[', ']']) {
        return host;
    }
    match name.strip_prefix('[') {
        Some(inside) => match inside.strip_suffix(']') {
            Some(address) if !address.contains(['[', ']']) => address,
            _ => host,
        },
        None if name.contains([':', '[', ']']) => host,
        None => name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_without_a_port_has_the_default_of_its_scheme() {
        let list = ["https://a:443", "http://b:80", "https://c", "http://d:443"].map(String::from);
        for origin in ["https://a", "https://a:443", "http://b", "https://c"] {
            assert!(has_origin(&list, origin), "{origin}");
        }
        for origin in ["", "null", "http://a", "https://a:44", "https://c:1", "http://d"] {
            assert!(!has_origin(&list, origin), "{origin}");
        }
    }

    #[test]
    fn ports_are_no_part_of_names() {
        for (host, name) in [
            ("a:1", "a"),
            ("a", "a"),
            ("a:", "a"),
            ("[::1]:2379", "::1"),
            ("[::1]", "[::1]"),
            ("::1", "::1"),
            ("", ""),
            (":80", ""),
        ] {
            assert_eq!(strip_port(host), name, "{host}");
        }
    }
}
