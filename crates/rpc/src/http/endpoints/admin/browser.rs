//! Recognizes requests that a web page has caused. Any site that an operator visits can make the
//! browser send requests to a member, and `--cors` and `--host-whitelist` allow all of them by
//! default.

use std::net::IpAddr;

use http::header::{ACCEPT_LANGUAGE, HOST, ORIGIN, REFERER, UPGRADE_INSECURE_REQUESTS, USER_AGENT};
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderMap, Method};

const FROM_WEB_PAGE: &str = "this page does not accept requests from web pages (with an Origin, Referer or Sec-Fetch-Site header, or from a browser's script); use etcdctl or curl";
const UNKNOWN_HOST: &str = "a browser may not open this page under a host name that the member does not know, because of DNS rebinding; use the member's address, add the name to --host-whitelist, or use etcdctl or curl";

/// Accepts the requests of non-browser clients, and an address that the user has typed into a
/// browser. `is_local_host_name` tells whether a host name is certain to belong to this member.
///
/// # Errors
/// The reason for the client.
pub(super) fn check(
    head: &Parts,
    is_local_host_name: impl Fn(&str) -> bool,
) -> Result<(), &'static str> {
    let headers = &head.headers;
    let is_from_site = headers.get_all("sec-fetch-site").iter().any(|site| site != "none");
    if is_from_site || headers.contains_key(ORIGIN) || headers.contains_key(REFERER) {
        return Err(FROM_WEB_PAGE);
    }
    if headers.contains_key("sec-fetch-site") {
        // The user has typed the address, or used a bookmark.
        return if head.method == Method::GET { Ok(()) } else { Err(FROM_WEB_PAGE) };
    }
    // Browsers send Sec-Fetch-Site only over TLS and to localhost, and a page can suppress the
    // Referer of a GET. A script can change the value of Accept-Language, but cannot remove the
    // header.
    let has_language = headers.contains_key(ACCEPT_LANGUAGE) && !is_node_fetch(headers);
    let is_navigation =
        head.method == Method::GET && headers.contains_key(UPGRADE_INSECURE_REQUESTS);
    if has_language && has_browser_user_agent(headers) && !is_navigation {
        return Err(FROM_WEB_PAGE);
    }
    // After DNS rebinding, a site's own name leads to this member, and the browser lets the site
    // read the response.
    let is_local =
        |host: Authority| is_ip_or_localhost(host.host()) || is_local_host_name(host.host());
    if (has_language || has_browser_user_agent(headers)) && !host(head).is_some_and(is_local) {
        return Err(UNKNOWN_HOST);
    }
    Ok(())
}

fn has_browser_user_agent(headers: &HeaderMap) -> bool {
    headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"))
}

/// Whether a request without Sec-Fetch-Site is from `fetch` of Node.js. A browser sends both
/// headers or neither, and its scripts cannot set them.
fn is_node_fetch(headers: &HeaderMap) -> bool {
    !has_browser_user_agent(headers)
        && headers.get("sec-fetch-mode").is_some_and(|mode| mode == "cors")
}

fn host(head: &Parts) -> Option<Authority> {
    let from_header = || Authority::try_from(head.headers.get(HOST)?.as_bytes()).ok();
    head.uri.authority().cloned().or_else(from_header)
}

/// Whether a browser reaches this host without a DNS query.
fn is_ip_or_localhost(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const BROWSER: &str = "user-agent: Mozilla/5.0, accept-language: en";
    const NAVIGATION: &str =
        "user-agent: Mozilla/5.0, accept-language: en, upgrade-insecure-requests: 1";

    fn decision(method: &str, host: &str, headers: &str) -> Result<(), &'static str> {
        let mut request = http::Request::builder().method(method).header(HOST, host);
        for (name, value) in headers.split(", ").filter_map(|line| line.split_once(": ")) {
            request = request.header(name, value);
        }
        check(&request.body(()).expect("a request").into_parts().0, |name| name == "own.example")
    }

    #[test]
    fn non_browser_clients_and_the_address_bar_are_accepted() {
        for (method, host, headers) in [
            ("GET", "any.example:2379", ""),
            ("POST", "any.example", "user-agent: curl/8, accept: */*"),
            ("POST", "any.example", "user-agent: node, accept-language: *, sec-fetch-mode: cors"),
            ("POST", "10.0.0.1:2379", "user-agent: Mozilla/5.0 PowerShell/7"),
            ("GET", "localhost:2379", "sec-fetch-site: none"),
            ("GET", "10.0.0.1:2379", NAVIGATION),
            ("GET", "[::1]:2379", NAVIGATION),
            ("GET", "own.example:2379", NAVIGATION),
        ] {
            assert_eq!(decision(method, host, headers), Ok(()), "{method} {host} {headers}");
        }
    }

    #[test]
    fn web_pages_are_rejected() {
        for (method, headers) in [
            ("POST", "origin: http://site.example"),
            ("POST", "origin: null"),
            ("GET", "referer: http://site.example/"),
            ("GET", "sec-fetch-site: cross-site"),
            ("GET", "sec-fetch-site: same-site"),
            ("GET", "sec-fetch-site: same-origin"),
            ("POST", "sec-fetch-site: none"),
            ("GET", BROWSER),
            ("POST", NAVIGATION),
        ] {
            assert_eq!(decision(method, "10.0.0.1", headers), Err(FROM_WEB_PAGE), "{headers}");
        }
    }

    #[test]
    fn browsers_are_rejected_under_a_name_that_may_be_rebound() {
        for host in ["site.example:2379", "10.0.0.1.site.example", "localhost.site.example", ""] {
            for headers in
                [NAVIGATION, "user-agent: curl/8, accept-language: ", "user-agent: Mozilla/5.0"]
            {
                assert_eq!(decision("GET", host, headers), Err(UNKNOWN_HOST), "{host} {headers}");
            }
        }
    }
}
