//! Reads the page `/version` of another member.

use std::time::Duration;

use cluster::standby::Contact;
use cluster::{Member, PeerRelease, Version};
use tracing::warn;
use transport::{Answer, Call, Connections, MAX_LEARNERS_HEADER, PeerUrl, STANDBY_HEADER};

/// How long a member may take to return its version.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Gets the page from the first URL of a member that answers. The others are logged if `warns` is set.
pub(crate) async fn fetch(
    member: &Member,
    connections: &Connections,
    warns: bool,
) -> Result<Answer, String> {
    let mut error = "it has no peer URL".to_owned();
    for url in PeerUrl::parse_all(&member.peer_urls).map_err(|err| err.to_string())? {
        let address = format!("{url}/version");
        match connections.send(Call::get(url, "/version", ANSWER_TIMEOUT)).await {
            Ok(answer) => return Ok(answer),
            Err(err) => error = err.to_string(),
        }
        if warns {
            let id = format!("{:x}", member.id);
            warn!(address, "remote-member-id" = id, error, "failed to reach the peer URL");
        }
    }
    Err(error)
}

/// What the sender of the page runs; `None` if it is starting or stopping.
pub(crate) fn release(page: &Answer) -> Option<PeerRelease> {
    if page.status >= 500 {
        return None;
    }
    let header = page.headers.get(MAX_LEARNERS_HEADER);
    Some(match header.and_then(|value| value.to_str().ok()?.parse().ok()) {
        Some(max_learners) => PeerRelease::Quorate { max_learners },
        None => version(page, "etcdserver").map_or(PeerRelease::Unnamed, PeerRelease::Other),
    })
}

/// Whether the sender of the page is a standby. An error comes from a proxy, or from a member that takes no part in its cluster.
pub(crate) fn contact(page: &Answer) -> Contact {
    if page.status >= 500 {
        return Contact::Silent;
    }
    Contact::from_header(page.headers.get(STANDBY_HEADER).map(|value| value.as_bytes()))
}

/// The version in the field `name` of the page.
pub(crate) fn version(page: &Answer, name: &str) -> Option<Version> {
    field(&String::from_utf8_lossy(&page.body), name).and_then(Version::parse)
}

/// The value of `name` in a flat JSON object whose strings have no escapes, like a version.
pub(crate) fn field<'a>(json: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = json.split_once(&format!("\"{name}\""))?;
    let rest = rest.trim_start().strip_prefix(':')?.trim_start().strip_prefix('"')?;
    rest.split('"').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_found() {
        let json = r#"{"etcdserver":"3.7.5","etcdcluster": "3.6.0","storage":"3.6.0"}"#;
        assert_eq!(field(json, "etcdcluster"), Some("3.6.0"));
        assert_eq!(field(json, "etcd"), None);
        assert_eq!(field("", "etcdcluster"), None);
    }
}
