//! Compares URLs where one may have a host name and the other its IP address.

// Only the types of addresses are needed, not sockets.
use core::net::{IpAddr, SocketAddr};
use std::collections::{BTreeMap, BTreeSet};

use urls::Url;

/// The addresses for the names in URLs. The caller resolves the names before it compares URLs.
#[derive(Clone, Debug, Default)]
pub struct Names {
    /// For each `host:port` as it is written in a URL: its address, or why it could not be
    /// resolved.
    addresses: BTreeMap<String, Result<SocketAddr, String>>,
}

impl FromIterator<(String, Result<SocketAddr, String>)> for Names {
    fn from_iter<I: IntoIterator<Item = (String, Result<SocketAddr, String>)>>(
        addresses: I,
    ) -> Self {
        Self { addresses: addresses.into_iter().collect() }
    }
}

impl Names {
    /// Returns the URL with its name replaced by the address, if that is known.
    fn resolve(&self, text: &str) -> Result<String, String> {
        let url = Url::parse(text)?;
        match url.host_port().and_then(|_| self.addresses.get(url.address())) {
            Some(Ok(address)) => Ok(url.with_address(&address.to_string()).to_string()),
            Some(Err(reason)) => Err(format!("failed to resolve {text:?} ({reason})")),
            None => Ok(text.to_owned()),
        }
    }

    /// Checks that two lists of URLs are the same; the errors have etcd's messages. As in etcd,
    /// `localhost` is not resolved.
    pub(crate) fn compare(&self, a: &[String], b: &[String]) -> Result<(), String> {
        if a.len() != b.len() {
            return Err(format!("len({}) != len({})", go_strings(a), go_strings(b)));
        }
        if are_same_urls(a, b) {
            return Ok(());
        }
        let resolved = |urls: &[String]| {
            urls.iter().map(|url| self.resolve(url)).collect::<Result<Vec<_>, _>>().map(sorted)
        };
        let a = resolved(a)?;
        let b = resolved(b)?;
        match a.iter().zip(&b).find(|(a, b)| normalized(a) != normalized(b)) {
            Some((a, b)) => Err(format!("resolved urls: {a:?} != {b:?}")),
            None => Ok(()),
        }
    }
}

/// Whether two lists of URLs are the same without resolving any names.
pub(crate) fn are_same_urls(a: &[String], b: &[String]) -> bool {
    let normalized = |urls: &[String]| sorted(urls.iter().map(|url| normalized(url)).collect());
    normalized(a) == normalized(b)
}

/// Each `host:port` of these URLs whose host is a name.
pub(crate) fn hostnames_to_resolve<'a>(
    urls: impl IntoIterator<Item = &'a String>,
) -> BTreeSet<String> {
    let urls = urls.into_iter().filter_map(|url| Url::parse(url).ok());
    let has_hostname = |url: &Url| {
        url.host_port()
            .is_some_and(|(host, _)| host != "localhost" && host.parse::<IpAddr>().is_err())
    };
    urls.filter(has_hostname).map(|url| url.address().to_owned()).collect()
}

/// Writes the IP address in a URL in its canonical form, so that the same address always gives the
/// same string.
fn normalized(url: &str) -> String {
    let Ok(url) = Url::parse(url) else { return url.to_owned() };
    let address = url.host_port().and_then(|(host, port)| match host.parse().ok()? {
        IpAddr::V4(ip) => Some(format!("{ip}:{port}")),
        IpAddr::V6(ip) => Some(format!("[{ip}]:{port}")),
    });
    address.map_or_else(|| url.to_string(), |address| url.with_address(&address).to_string())
}

fn sorted(mut urls: Vec<String>) -> Vec<String> {
    urls.sort_unstable();
    urls
}

/// A list as Go's `%q` shows it.
fn go_strings(texts: &[String]) -> String {
    let quoted: Vec<String> = texts.iter().map(|text| format!("{text:?}")).collect();
    format!("[{}]", quoted.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn urls(text: &str) -> Vec<String> {
        text.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn host_names_are_compared_by_resolved_address() {
        let lookup = |name: &str, address: Result<&str, &str>| {
            let address = address.map(|text| text.parse().expect("an address"));
            (name.to_owned(), address.map_err(str::to_owned))
        };
        let names = Names::from_iter([
            lookup("a:1", Ok("10.0.0.1:1")),
            lookup("b:1", Ok("10.0.0.2:1")),
            lookup("six:1", Ok("[::1]:1")),
            lookup("none:1", Err("no such host")),
        ]);
        for (a, b, expected) in [
            ("http://a:1", "http://a:1", ""),
            ("http://a:1", "http://10.0.0.1:1", ""),
            ("http://a:1 http://b:1", "http://10.0.0.2:1 http://10.0.0.1:1", ""),
            ("http://six:1", "http://[0:0:0::1]:1", ""),
            ("http://[::1]:1", "http://[0:0:0::1]:1", ""),
            // The same name need not be resolved.
            ("http://none:1", "http://none:1", ""),
            ("unix:///a:1", "unix:///a:1", ""),
            (
                "http://a:1",
                "https://10.0.0.1:1",
                "resolved urls: \"http://10.0.0.1:1\" != \"https://10.0.0.1:1\"",
            ),
            (
                "http://localhost:1",
                "http://127.0.0.1:1",
                "resolved urls: \"http://localhost:1\" != \"http://127.0.0.1:1\"",
            ),
            (
                "http://none:1",
                "http://10.0.0.1:1",
                "failed to resolve \"http://none:1\" (no such host)",
            ),
            (
                "http://a:1 http://b:1",
                "http://a:1",
                "len([\"http://a:1\" \"http://b:1\"]) != len([\"http://a:1\"])",
            ),
        ] {
            let result = names.compare(&urls(a), &urls(b));
            assert_eq!(result.err().unwrap_or_default(), expected, "{a} {b}");
        }
    }

    #[test]
    fn only_names_are_looked_up() {
        let text = "http://b:1 http://10.0.0.1:1 http://[::1]:1 http://localhost:1 unix:///a:1 https://a:2?x";
        assert_eq!(
            hostnames_to_resolve(&urls(text)).into_iter().collect::<Vec<_>>(),
            ["a:2", "b:1"]
        );
    }
}
