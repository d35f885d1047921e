//! Asks each member to review its settings, and the files that they name.

use std::collections::BTreeMap;

use client::Client;
use futures_util::future::join_all;

use crate::state::{Failure, Member, Observation, Review};
use crate::{Check, Options};

pub(super) async fn gather(
    client: &Client,
    members: &[Member],
    options: &Options,
) -> BTreeMap<u64, Result<Option<Review>, Failure>> {
    let checks = [Check::Protection, Check::Settings, Check::Restart];
    if checks.iter().all(|check| options.skip.contains(check)) {
        return BTreeMap::new();
    }
    let requests = members.iter().filter_map(|member| {
        let observation = member.observation.as_ref().ok()?;
        Some(async move { (member.entry.id, fetch(client, observation).await) })
    });
    join_all(requests).await.into_iter().collect()
}

async fn fetch(client: &Client, observation: &Observation) -> Result<Option<Review>, Failure> {
    if observation.last.is_quorate() == Some(false) {
        return Ok(None);
    }
    let url = &observation.url;
    let failure =
        |reason: &str| Failure::new(format!("no review at {url}/debug/settings: {reason}"));
    let response = client.http(url, "/debug/settings?review", None).await;
    let response = response.map_err(|error| failure(&Failure::from(error).text))?;
    match response.status {
        200 => serde_json::from_slice(&response.body)
            .map(Some)
            .map_err(|error| failure(&error.to_string())),
        // The debug pages are off, or the member is a part of another program.
        404 | 501 => Ok(None),
        401 | 403 => Err(failure("access is denied; log in as a user with the role root")),
        status => Err(failure(&format!("the status is {status}"))),
    }
}
