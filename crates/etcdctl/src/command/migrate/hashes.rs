//! Compares the members' KV hashes while writes continue.
//!
//! A compaction between two responses makes the hashes incomparable, so the comparison is retried.

use std::time::Duration;

pub(super) use cluster::hashes::Hash;
use cluster::hashes::{NEWEST, revision_to_ask};
use tokio::time::{Instant, sleep};

use super::POLL_INTERVAL;

/// The timeout of one hash, for which a member reads its whole database.
pub(super) const HASH_TIMEOUT: Duration = Duration::from_secs(120);
/// The maximum number of comparisons before concurrent compactions are reported as the cause of
/// failure.
const ATTEMPTS_MAX: usize = 3;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum HashError {
    Compacted,
    /// The member does not have the revision yet.
    FutureRevision,
    Failed(String),
}

/// A member, or the shadow.
pub(crate) trait Replica {
    fn name(&self) -> String;

    async fn applied_index(&self) -> Result<u64, String>;

    /// The hash at a revision; 0 is the current one.
    async fn hash(&self, revision: i64) -> Result<Hash, HashError>;
}

/// The result for one member. The messages name the member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum HashResult {
    Equal,
    Differs(String),
    /// A compaction came between the two hashes.
    Compacted,
    Unknown(String),
}

pub(crate) struct Comparison {
    pub(super) revision: i64,
    /// In the order of the members.
    pub(crate) results: Vec<HashResult>,
}

/// Compares `others` with `reference`, at its current revision. They hash one after the other, so
/// that a quorum is never busy with it. Each has `max_wait` to reach the revision.
pub(crate) async fn compare(
    reference: &impl Replica,
    others: &[&impl Replica],
    max_wait: Duration,
) -> Result<Comparison, String> {
    let mut attempts = 0;
    loop {
        let expected =
            reference.hash(NEWEST).await.map_err(|error| hash_error_message(reference, &error))?;
        let mut results = Vec::new();
        for other in others {
            results.push(check_replica(reference, expected, *other, max_wait).await);
        }
        attempts += 1;
        let differs = results.iter().any(|result| matches!(result, HashResult::Differs(_)));
        if differs || attempts == ATTEMPTS_MAX || !results.contains(&HashResult::Compacted) {
            return Ok(Comparison { revision: expected.revision, results });
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn check_replica(
    reference: &impl Replica,
    expected: Hash,
    other: &impl Replica,
    max_wait: Duration,
) -> HashResult {
    let revision = expected.revision;
    let requested_revision = revision_to_ask(revision, expected.compact_revision);
    let deadline = Instant::now() + max_wait;
    let actual = loop {
        match other.hash(requested_revision).await {
            Ok(actual) => break actual,
            Err(HashError::Compacted) => return HashResult::Compacted,
            Err(HashError::FutureRevision) if Instant::now() < deadline => {
                sleep(POLL_INTERVAL).await
            }
            Err(HashError::FutureRevision) => {
                return check_missing_hash(reference, other, revision).await;
            }
            Err(error) => return HashResult::Unknown(hash_error_message(other, &error)),
        }
    };
    let [actual, expected] = [actual, expected].map(Hash::normalized);
    if actual == expected {
        HashResult::Equal
    } else if !actual.is_comparable(expected) {
        HashResult::Compacted
    } else {
        HashResult::Differs(format!(
            "at revision {revision}, {} has the hash {} and {} has {}",
            other.name(),
            actual.value,
            reference.name(),
            expected.value
        ))
    }
}

/// Classifies a member that does not reach `revision`: either it is slow, or it has applied the
/// same Raft log differently.
async fn check_missing_hash(
    reference: &impl Replica,
    other: &impl Replica,
    revision: i64,
) -> HashResult {
    let name = other.name();
    if let (Ok(reference_applied), Ok(applied)) =
        (reference.applied_index().await, other.applied_index().await)
        && applied >= reference_applied
        && other.hash(revision).await == Err(HashError::FutureRevision)
    {
        let reference = reference.name();
        return HashResult::Differs(format!(
            "{name} has applied the same log as {reference}, but lacks revision {revision}"
        ));
    }
    HashResult::Unknown(format!("{name} has not reached revision {revision}"))
}

fn hash_error_message(replica: &impl Replica, error: &HashError) -> String {
    let reason = match error {
        HashError::Compacted => "the revision is compacted",
        HashError::FutureRevision => "it does not have the revision",
        HashError::Failed(reason) => reason,
    };
    format!("{} gives no hash: {reason}", replica.name())
}

impl HashResult {
    /// Why `name` is not known to be equal; `None` if it is.
    pub(crate) fn failure_reason(&self, name: &str) -> Option<String> {
        match self {
            Self::Equal => None,
            Self::Differs(text) | Self::Unknown(text) => Some(text.clone()),
            Self::Compacted => Some(format!("compactions overtook the comparison with {name}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// Returns these responses in order, and then repeats the last one.
    struct Scripted {
        applied: u64,
        responses: RefCell<Vec<Result<Hash, HashError>>>,
    }

    impl Replica for Scripted {
        fn name(&self) -> String {
            "n".to_owned()
        }

        async fn applied_index(&self) -> Result<u64, String> {
            Ok(self.applied)
        }

        async fn hash(&self, _: i64) -> Result<Hash, HashError> {
            let mut responses = self.responses.borrow_mut();
            if responses.len() > 1 { responses.remove(0) } else { responses[0].clone() }
        }
    }

    fn hash(value: u32, compact_revision: i64) -> Result<Hash, HashError> {
        Ok(Hash { value, revision: 9, compact_revision })
    }

    async fn result(applied: u64, responses: &[Result<Hash, HashError>]) -> HashResult {
        let reference = Scripted { applied: 20, responses: vec![hash(1, 5)].into() };
        let other = Scripted { applied, responses: responses.to_vec().into() };
        compare(&reference, &[&other], Duration::ZERO).await.expect("a hash").results.remove(0)
    }

    #[tokio::test]
    async fn only_hashes_after_the_same_compaction_can_differ() {
        assert!(matches!(result(20, &[hash(2, 5)]).await, HashResult::Differs(_)));
        assert_eq!(result(20, &[hash(2, 7)]).await, HashResult::Compacted);
        let responses = [hash(2, 3), Err(HashError::Compacted), hash(1, 5)];
        assert_eq!(result(20, &responses).await, HashResult::Equal);
    }

    #[tokio::test]
    async fn a_missing_revision_is_a_difference_only_after_the_same_log() {
        assert!(matches!(
            result(19, &[Err(HashError::FutureRevision)]).await,
            HashResult::Unknown(_)
        ));
        assert!(matches!(
            result(20, &[Err(HashError::FutureRevision)]).await,
            HashResult::Differs(_)
        ));
    }
}
