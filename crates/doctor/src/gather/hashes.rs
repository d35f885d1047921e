//! Requests the KV hash at one revision from the voters and standbys. Other learners do not serve
//! `HashKV`.

use std::time::Duration;

use client::{Client, EtcdError};
use cluster::hashes::{Hash, NEWEST, revision_to_ask};

use crate::state::{
    Failure, Hashes, LAG_SECONDS_METRIC, MAX_STALENESS_METRIC, Member, Observation, is_fenced,
};
use crate::text::size;
use crate::{Check, Options};

/// The minimum timeout for `HashKV`.
const TIMEOUT_MIN: Duration = Duration::from_secs(60);

pub(super) async fn gather(client: &Client, members: &[Member], options: &Options) -> Hashes {
    if options.skip.contains(&Check::Hashes) {
        return Hashes::Skipped("left out".to_owned());
    }
    let observed = members
        .iter()
        .filter_map(|member| Some((&member.entry, member.observation.as_ref().ok()?)));
    let max_revision =
        observed.clone().map(|(_, observation)| observation.first.revision()).max().unwrap_or(0);
    let mut targets: Vec<(u64, &Observation)> = observed
        .filter(|(entry, observation)| {
            !entry.is_learner || is_current_standby(observation, max_revision)
        })
        .map(|(entry, observation)| (entry.id, observation))
        .collect();
    if targets.len() < 2 {
        return Hashes::Skipped("there are no two voters to compare".to_owned());
    }
    let max_db_size =
        targets.iter().map(|(_, observation)| observation.last.status.db_size_in_use).max();
    let limit = i64::try_from(options.hash_bytes_max).unwrap_or(i64::MAX);
    if let Some(bytes) = max_db_size.filter(|bytes| *bytes > limit) {
        return Hashes::Skipped(format!(
            "a database holds {}, more than the {} of --max-hash-bytes",
            size(bytes),
            size(limit)
        ));
    }
    targets.sort_by_key(|(id, observation)| observation.last.status.leader == *id);
    let client = client.with_timeout(options.timeout.max(TIMEOUT_MIN));
    // The revision of a member without a leader may be long compacted.
    let with_leader = targets.iter().filter(|(_, observation)| observation.last.status.leader != 0);
    let common_revision =
        with_leader.map(|(_, observation)| observation.last.revision()).min().unwrap_or(NEWEST);
    let mut responses = fetch_sequentially(&client, &targets, common_revision).await;
    if responses.iter().any(|response| shows_compacted(response, common_revision)) {
        responses = fetch_sequentially(&client, &targets, NEWEST).await;
    }
    let ids = targets.iter().map(|(id, _)| *id);
    Hashes::Requested(
        ids.zip(responses.into_iter().map(|response| response.map_err(Failure::from))).collect(),
    )
}

/// Whether a response shows that `revision` is compacted, which a status does not
/// report. A member then returns an error, or returns the cached hash from before its compaction.
/// After a restart that cached hash is lost, and its new hash is not comparable with it.
fn shows_compacted(response: &client::Result<Hash>, revision: i64) -> bool {
    match response {
        Ok(hash) => revision_to_ask(revision, hash.compact_revision) != revision,
        Err(error) => error.is(EtcdError::Compacted),
    }
}

/// Whether a learner serves reads from its own data, and has `revision`. One that lags must not
/// delay the comparison of the voters.
fn is_current_standby(observation: &Observation, revision: i64) -> bool {
    let Ok(metrics) = &observation.last.metrics else { return false };
    let Some(lag) = metrics.value(LAG_SECONDS_METRIC) else { return false };
    Some(lag) <= metrics.value(MAX_STALENESS_METRIC)
        && !is_fenced(metrics)
        && observation.last.revision() >= revision
}

/// Queries the members sequentially, so that a quorum is never busy hashing.
async fn fetch_sequentially(
    client: &Client,
    targets: &[(u64, &Observation)],
    revision: i64,
) -> Vec<client::Result<Hash>> {
    let mut responses = Vec::new();
    for (_, observation) in targets {
        let response = client.hash_kv(&observation.url, revision).await;
        let hash = response.map(|response| Hash::from_response(revision, &response));
        responses.push(hash.map(Hash::normalized));
    }
    responses
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_that_starts_at_the_requested_revision_shows_its_compaction() {
        let shows = |requested, compact_revision| {
            shows_compacted(&Ok(Hash { value: 7, compact_revision, revision: 3 }), requested)
        };
        assert!(shows(3, 3));
        assert!(!shows(3, 2) && !shows(3, 0) && !shows(NEWEST, 0));
    }
}
