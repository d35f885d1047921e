//! Reads what backup processes have reported to the members.

use client::Client;
use futures_util::future::join_all;

use crate::state::{BackupReports, Failure, Member};
use crate::{Check, Options};

const PATH: &str = "/debug/backup";

/// The response of each member that was observed, by its ID.
pub(super) async fn gather(
    client: &Client,
    members: &[Member],
    options: &Options,
) -> Vec<(u64, BackupReports)> {
    if options.skip.contains(&Check::Backup) {
        return Vec::new();
    }
    let requests = members.iter().map(async |member| {
        let url = &member.observation.as_ref().ok()?.url;
        Some((member.entry.id, fetch(client, url).await))
    });
    join_all(requests).await.into_iter().flatten().collect()
}

async fn fetch(client: &Client, url: &str) -> BackupReports {
    let response = client.http(url, PATH, None).await?;
    let failure = |reason: &str| Failure::new(format!("no reports at {url}{PATH}: {reason}"));
    match response.status {
        200 => serde_json::from_slice(&response.body).map_err(|_| failure("the JSON is invalid")),
        404 => Ok(None),
        401 | 403 => Err(failure("access is denied; log in as a user with the role root")),
        status => Err(failure(&format!("HTTP status {status}"))),
    }
}
