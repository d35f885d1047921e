//! Looks for keys of etcd's v2 API, which quorate does not keep.

use client::Client;
use cluster::Version;

/// The first release without that API.
const REMOVED_IN: Version = Version::new(3, 6, 0);

/// A message about the member at `url`, if it serves the v2 API and has or may have keys there.
/// `release` is that of its status.
pub async fn v2_keys(client: &Client, name: &str, url: &str, release: &str) -> Option<String> {
    if Version::parse(release)? >= REMOVED_IN {
        return None;
    }
    let root = client.http(url, "/v2/keys/", None).await.ok()?;
    match root.status {
        // Only a directory with children has this field.
        200 if String::from_utf8_lossy(&root.body).contains("\"nodes\":") => {
            Some(format!("{name} has keys at {url}/v2/keys/"))
        }
        401 => Some(format!("{name} asks for a user of the API v2 at {url}/v2/keys/")),
        _ => None,
    }
}
