//! Asks the voters for the hashes of their keys at one revision. etcd's learners do not answer this.

use std::time::Duration;

use client::{Client, EtcdError};
use cluster::hashes::{Hash, NEWEST, hashed_revision};

use crate::facts::{Failure, Hashes, Member, Observation};
use crate::text::size;
use crate::{Check, Options};

/// The least time that a member gets for its hash.
const TIMEOUT_MIN: Duration = Duration::from_secs(60);

pub(super) async fn gather(client: &Client, members: &[Member], options: &Options) -> Hashes {
    if options.skip.contains(&Check::Hashes) {
        return Hashes::Skipped("left out".to_owned());
    }
    let voters = members.iter().filter(|member| !member.entry.is_learner);
    let mut voters: Vec<(u64, &Observation)> =
        voters.filter_map(|it| Some((it.entry.id, it.observation.as_ref().ok()?))).collect();
    if voters.len() < 2 {
        return Hashes::Skipped("there are no two voters to compare".to_owned());
    }
    let largest = voters.iter().map(|(_, seen)| seen.last.status.db_size_in_use).max();
    let limit = i64::try_from(options.hash_bytes_max).unwrap_or(i64::MAX);
    if let Some(bytes) = largest.filter(|bytes| *bytes > limit) {
        return Hashes::Skipped(format!(
            "a database holds {}, more than the {} of --max-hash-bytes",
            size(bytes),
            size(limit)
        ));
    }
    voters.sort_by_key(|(id, seen)| seen.last.status.leader == *id);
    let client = client.with_timeout(options.timeout.max(TIMEOUT_MIN));
    // The revision of a member without a leader may be long compacted.
    let current = voters.iter().filter(|(_, seen)| seen.last.status.leader != 0);
    let common = current.map(|(_, seen)| seen.last.revision()).min().unwrap_or(NEWEST);
    let mut answers = ask_in_turn(&client, &voters, common).await;
    // A status does not name the compact revision, so only a refusal shows that it was asked for.
    if answers.iter().any(|answer| answer.as_ref().is_err_and(|it| it.is(EtcdError::Compacted))) {
        answers = ask_in_turn(&client, &voters, NEWEST).await;
    }
    let ids = voters.iter().map(|(id, _)| *id);
    Hashes::Asked(ids.zip(answers.into_iter().map(|it| it.map_err(Failure::from))).collect())
}

/// Asks one member after the other, so that a majority is never busy.
async fn ask_in_turn(
    client: &Client,
    voters: &[(u64, &Observation)],
    revision: i64,
) -> Vec<client::Result<Hash>> {
    let mut answers = Vec::new();
    for (_, seen) in voters {
        answers.push(client.hash_kv(&seen.url, revision).await.map(|answer| Hash {
            value: answer.hash,
            // A store that was never compacted reports -1 or 0.
            compact_revision: answer.compact_revision.max(0),
            revision: hashed_revision(revision, answer.header.unwrap_or_default().revision),
        }));
    }
    answers
}
