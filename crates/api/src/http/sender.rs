//! Tells the requests of web pages from those of programs.
//!
//! Any site that an operator visits can make the browser send requests to a port. After DNS
//! rebinding, the site's own name leads to that port, and the site can also read the responses.
//! The first is prevented by the rules of Go's `http.CrossOriginProtection`, and the second by a
//! check of the host name. Health checks and metrics have no keys, and need neither.
//!
//! DIFF(etcd): etcd serves all web pages unless `--host-whitelist` is set.

use std::fmt;
use std::net::IpAddr;

/// Why a browser's request is rejected. The text is for the response, whose status is 403.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PageRejection {
    /// A page of another site has caused it.
    OtherSite,
    /// A page has caused it, and the endpoint serves none.
    AnyPage,
    /// The host name may be that of another site.
    UnknownHost,
}

impl fmt::Display for PageRejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::OtherSite => "requests from web pages of other sites are rejected; use etcdctl or curl, or allow the site on a member's client port with --cors",
            Self::AnyPage => "this page does not accept requests from web pages (with an Origin, Referer or Sec-Fetch-Site header, or from a browser's script); use etcdctl or curl",
            Self::UnknownHost => "a browser may not open this page under a host name that the server does not know, because of DNS rebinding; use the server's address, add the name to a member's --host-whitelist, or use etcdctl or curl",
        })
    }
}

/// What the headers of a request say about its sender.
#[derive(Clone, Copy, Debug)]
pub struct Sender<'a> {
    is_get: bool,
    /// Whether the method changes nothing.
    is_safe: bool,
    /// The host with its port.
    authority: &'a [u8],
    origin: Option<&'a [u8]>,
    has_referer: bool,
    /// `Sec-Fetch-Site`, which browsers send only over TLS and to localhost.
    site: Option<&'a [u8]>,
    /// A script can change the value of `Accept-Language`, but cannot remove the header.
    has_language: bool,
    has_browser_agent: bool,
    is_navigation: bool,
    is_upgrade: bool,
}

impl<'a> Sender<'a> {
    /// Reads a request. `authority` is that of its target, if it has one. `header` returns the
    /// value for a name in lower case.
    pub fn of(
        method: &str,
        authority: Option<&'a [u8]>,
        header: impl Fn(&str) -> Option<&'a [u8]>,
    ) -> Self {
        let has_browser_agent =
            header("user-agent").is_some_and(|agent| agent.starts_with(b"Mozilla/"));
        // A browser sends both Sec-Fetch headers or neither, and its scripts cannot set them.
        let is_node_fetch = !has_browser_agent && header("sec-fetch-mode") == Some(b"cors");
        let is_get = method == "GET";
        Self {
            is_get,
            is_safe: is_get || matches!(method, "HEAD" | "OPTIONS"),
            authority: authority.or_else(|| header("host")).unwrap_or_default(),
            origin: header("origin"),
            has_referer: header("referer").is_some(),
            site: header("sec-fetch-site"),
            has_language: header("accept-language").is_some() && !is_node_fetch,
            has_browser_agent,
            is_navigation: is_get && header("upgrade-insecure-requests").is_some(),
            is_upgrade: is_get && header("upgrade").is_some(),
        }
    }

    /// Whether the sender may be a browser.
    #[must_use]
    pub fn is_browser(&self) -> bool {
        // WebSocket libraries send an Origin, too. Scripts cannot change a WebSocket's User-Agent.
        let has_page_origin = self.origin.is_some() && (self.has_browser_agent || !self.is_upgrade);
        // Browsers send an Origin with every request that is not safe.
        self.site.is_some() || has_page_origin || (self.has_language && self.is_safe)
    }

    /// Accepts programs, the server's own pages, and requests that change nothing and whose
    /// response a browser hides from other sites. `is_own_name` tells whether a host name is
    /// certain to be the server's, as any is with TLS.
    ///
    /// # Errors
    /// If a page of another site may change or read something with the request.
    pub fn check(&self, is_own_name: impl Fn(&str) -> bool) -> Result<(), PageRejection> {
        // A reverse proxy may have replaced the host, so the browser's own verdict comes first.
        let is_other_site = match self.site {
            Some(site) => site != b"none" && site != b"same-origin",
            None => self.origin.is_some_and(|origin| !self.is_own_origin(origin)),
        };
        // A WebSocket begins with a GET, but can carry any call.
        if is_other_site && (!self.is_safe || self.is_upgrade) {
            return Err(PageRejection::OtherSite);
        }
        // A browser that sends Sec-Fetch-Site uses localhost, or has verified the name with TLS.
        let may_be_rebound = self.is_browser() && self.site.is_none();
        if may_be_rebound { self.expect_own_host(is_own_name) } else { Ok(()) }
    }

    /// Like [`Sender::check`], but also rejects the server's own pages, and doubts all senders that
    /// call themselves browsers.
    ///
    /// # Errors
    /// If any page may have caused the request.
    pub fn check_no_page(&self, is_own_name: impl Fn(&str) -> bool) -> Result<(), PageRejection> {
        if self.origin.is_some() || self.has_referer {
            return Err(PageRejection::AnyPage);
        }
        if let Some(site) = self.site {
            // The user has typed the address, or used a bookmark.
            let is_typed = site == b"none" && self.is_get;
            return if is_typed { Ok(()) } else { Err(PageRejection::AnyPage) };
        }
        // A page can suppress the Referer of a GET.
        if self.has_language && self.has_browser_agent && !self.is_navigation {
            return Err(PageRejection::AnyPage);
        }
        if self.has_language || self.has_browser_agent {
            return self.expect_own_host(is_own_name);
        }
        Ok(())
    }

    /// Whether an origin has the host and port of the request.
    fn is_own_origin(&self, origin: &[u8]) -> bool {
        let authority =
            origin.strip_prefix(b"http://").or_else(|| origin.strip_prefix(b"https://"));
        authority.is_some_and(|authority| authority.eq_ignore_ascii_case(self.authority))
    }

    fn expect_own_host(&self, is_own_name: impl Fn(&str) -> bool) -> Result<(), PageRejection> {
        let authority = str::from_utf8(self.authority).unwrap_or_default();
        let without_port = authority.rsplit_once(':').filter(|(_, port)| !port.ends_with(']'));
        let host = without_port.map_or(authority, |(host, _)| host);
        // A browser reaches these without a DNS query.
        let is_fixed = host.eq_ignore_ascii_case("localhost")
            || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        if is_fixed || is_own_name(host) { Ok(()) } else { Err(PageRejection::UnknownHost) }
    }
}

#[cfg(test)]
mod tests {
    use PageRejection::{AnyPage, OtherSite, UnknownHost};

    use super::*;

    const BROWSER: &str = "user-agent: Mozilla/5.0, accept-language: en";
    const NAVIGATION: &str =
        "user-agent: Mozilla/5.0, accept-language: en, upgrade-insecure-requests: 1";

    /// The results of [`Sender::check`] and [`Sender::check_no_page`].
    fn decisions(method: &str, host: &str, headers: &str) -> [Option<PageRejection>; 2] {
        let sender = Sender::of(method, Some(host.as_bytes()), |name| {
            let mut fields = headers.split(", ").filter_map(|line| line.split_once(": "));
            fields.find(|(other, _)| *other == name).map(|(_, value)| value.as_bytes())
        });
        let is_own_name = |name: &str| name == "own.example";
        [sender.check(is_own_name).err(), sender.check_no_page(is_own_name).err()]
    }

    #[test]
    fn programs_and_the_address_bar_are_accepted() {
        for (method, host, headers) in [
            ("GET", "any.example:2379", ""),
            ("POST", "any.example", "user-agent: curl/8, accept: */*"),
            ("POST", "any.example", "user-agent: node, accept-language: *, sec-fetch-mode: cors"),
            ("POST", "10.0.0.1:2379", "user-agent: Mozilla/5.0 PowerShell/7"),
            ("GET", "localhost:2379", "sec-fetch-site: none"),
            ("GET", "10.0.0.1:2379", NAVIGATION),
            ("GET", "[::1]:2379", NAVIGATION),
            ("GET", "[::1]", NAVIGATION),
            ("GET", "own.example:2379", NAVIGATION),
        ] {
            assert_eq!(decisions(method, host, headers), [None; 2], "{method} {host} {headers}");
        }
    }

    #[test]
    fn only_the_strict_check_rejects_own_pages_and_programs_that_resemble_browsers() {
        for (method, host, headers) in [
            ("POST", "own.example:1", "origin: http://own.example:1, sec-fetch-site: same-origin"),
            ("POST", "10.0.0.1", "sec-fetch-site: none"),
            ("GET", "10.0.0.1", BROWSER),
            ("POST", "10.0.0.1", NAVIGATION),
            ("GET", "any.example:1", "origin: http://any.example:1, upgrade: websocket"),
            ("GET", "any.example", "referer: http://balancer.example/health"),
            ("GET", "any.example", "user-agent: Mozilla/5.0 PowerShell/7"),
            ("POST", "any.example", "user-agent: Deno/2, accept-language: *"),
            ("POST", "any.example", BROWSER),
            // A reverse proxy has replaced the host, or has kept its own name.
            ("POST", "10.0.0.1:2379", "origin: https://a.example, sec-fetch-site: same-origin"),
            ("POST", "upstream", "origin: https://a.example, sec-fetch-site: same-origin"),
            ("POST", "a.example", "origin: https://a.example, sec-fetch-site: same-origin"),
            // Other sites cannot read the responses to these.
            ("GET", "any.example", "sec-fetch-site: cross-site"),
            ("GET", "10.0.0.1", "referer: http://site.example/, accept-language: en"),
            ("OPTIONS", "10.0.0.1", "origin: http://site.example"),
        ] {
            let decisions = decisions(method, host, headers);
            assert!(matches!(decisions, [None, Some(_)]), "{headers}: {decisions:?}");
        }
    }

    #[test]
    fn pages_of_other_sites_are_rejected() {
        for (method, headers) in [
            ("POST", "origin: http://site.example"),
            ("POST", "origin: http://10.0.0.1:8080"),
            ("POST", "origin: http://10.0.0.1.site.example"),
            ("POST", "origin: null"),
            ("GET", "origin: http://site.example, upgrade: websocket"),
            ("GET", "sec-fetch-site: cross-site, upgrade: websocket"),
            ("POST", "sec-fetch-site: cross-site"),
            ("POST", "origin: http://10.0.0.1, sec-fetch-site: same-site"),
        ] {
            let expected = [Some(OtherSite), Some(AnyPage)];
            assert_eq!(decisions(method, "10.0.0.1", headers), expected, "{headers}");
        }
    }

    #[test]
    fn browsers_are_rejected_under_a_name_that_may_be_rebound() {
        for host in ["site.example:2379", "10.0.0.1.site.example", "localhost.site.example", ""] {
            for headers in [NAVIGATION, "user-agent: curl/8, accept-language: "] {
                assert_eq!(decisions("GET", host, headers), [Some(UnknownHost); 2], "{headers}");
            }
            for (method, headers) in [
                ("POST", format!("origin: http://{host}")),
                (
                    "GET",
                    format!("origin: http://{host}, upgrade: websocket, user-agent: Mozilla/5"),
                ),
            ] {
                assert_eq!(decisions(method, host, &headers)[0], Some(UnknownHost), "{headers}");
            }
        }
    }
}
