//! The error type for URL lists and for the initial cluster configuration.

/// Why an initial cluster cannot be used. The messages are etcd's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InitialError {
    /// A member has no URL.
    #[error("no valid URLs given")]
    NoUrls,
    /// A URL is not valid; the message is that of [`Url::parse`](crate::Url::parse).
    #[error("{0}")]
    Url(String),
    /// This member is not in the list.
    #[error("couldn't find local name {0:?} in the initial cluster configuration")]
    LocalName(String),
    /// Two members have the same URL.
    #[error("initial cluster {0} has duplicate url")]
    DuplicateUrl(String),
    /// The list has URLs for this member that it does not advertise.
    #[error(
        "--initial-cluster has {missing} but missing from --initial-advertise-peer-urls={advertised} ({reason})"
    )]
    NotAdvertised {
        /// What is missing, as `name=url,...`.
        missing: String,
        /// What is advertised.
        advertised: String,
        /// How the URLs differ.
        reason: String,
    },
    /// This member advertises URLs that the list does not have for it.
    #[error(
        "--initial-advertise-peer-urls has {missing} but missing from --initial-cluster={initial}"
    )]
    NotInCluster {
        /// What is missing.
        missing: String,
        /// What is advertised, as `name=url,...`.
        initial: String,
    },
    /// The URLs in the two lists do not resolve to the same addresses.
    #[error("failed to resolve {advertised} to match --initial-cluster={initial} ({reason})")]
    Unresolved {
        /// What is advertised.
        advertised: String,
        /// What is advertised, as `name=url,...`.
        initial: String,
        /// How the addresses differ, or why a name could not be resolved.
        reason: String,
    },
    /// Two members would get the same ID.
    #[error("member exists with identical ID {0:x}")]
    IdenticalId(u64),
    /// A member would get the ID 0, which Raft uses for "none".
    #[error("cannot use 0 as member id")]
    NoId,
    /// The running cluster has a different number of members.
    #[error("member count is unequal")]
    UnequalCount,
    /// A member of the running cluster is not in the list.
    #[error(
        "PeerURLs: no match found for existing member ({id:x}, [{urls}]), last resolver error ({reason})"
    )]
    NoMatch {
        /// The member.
        id: u64,
        /// Its URLs.
        urls: String,
        /// How the URLs differ from those of the member that was compared last.
        reason: String,
    },
    /// The peer URLs of several members resolve to the same addresses.
    #[error(
        "PeerURLs: existing member ({id:x}, [{urls}]) cannot be told from another with the same addresses; write the peer URLs in --initial-cluster exactly as the running cluster has them"
    )]
    Ambiguous {
        /// One of these members.
        id: u64,
        /// Its URLs.
        urls: String,
    },
}
