//! What a member knows about its own data, and tells its peers.

/// What the audits have shown about a member's own data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Standing {
    /// It has not been compared since the member has started. The member serves, but is not
    /// promoted.
    #[default]
    Unverified,
    /// It is a snapshot that has not been compared. The same holds, and its hash decides no
    /// difference, because it only repeats that of the sender.
    Copied,
    /// Nothing contradicts it.
    Sound,
    /// A comparison has contradicted it, and is being repeated. The member serves, but sends no
    /// snapshot.
    Doubted,
    /// Another voter has other data, and nothing shows who is wrong. The member serves no keys.
    Disputed,
    /// It is both [copied](Standing::Copied) and [disputed](Standing::Disputed).
    DisputedCopy,
    /// It is wrong, as a majority of the voters or the member's own files show. The member neither
    /// serves nor leads.
    Outvoted,
}

impl Standing {
    const ALL: [Self; 7] = [
        Self::Unverified,
        Self::Copied,
        Self::Sound,
        Self::Doubted,
        Self::Disputed,
        Self::DisputedCopy,
        Self::Outvoted,
    ];

    /// The header with which a member reports this to its peers. A member of etcd sends none.
    #[must_use]
    pub fn to_header(self) -> Option<&'static str> {
        match self {
            Self::Unverified => Some("unverified"),
            Self::Copied => Some("copied"),
            Self::Sound => None,
            Self::Doubted => Some("doubted"),
            Self::Disputed => Some("disputed"),
            Self::DisputedCopy => Some("disputed-copy"),
            Self::Outvoted => Some("outvoted"),
        }
    }

    /// Parses that header.
    #[must_use]
    pub fn from_header(header: Option<&[u8]>) -> Self {
        let is_meant = |standing: &Self| standing.to_header().map(str::as_bytes) == header;
        Self::ALL.into_iter().find(is_meant).unwrap_or_default()
    }

    /// The standing once a snapshot has replaced the data.
    #[must_use]
    pub fn after_snapshot(self) -> Self {
        match self {
            Self::Unverified | Self::Copied | Self::Sound | Self::Doubted => Self::Copied,
            Self::Disputed | Self::DisputedCopy => Self::DisputedCopy,
            Self::Outvoted => Self::Outvoted,
        }
    }

    /// Whether an audit or a snapshot can lead to that standing. A member that is stopped or a copy
    /// stays so until it is found sound or, as a copy, wrong.
    #[must_use]
    pub fn may_become(self, next: Self) -> bool {
        match next {
            Self::Sound | Self::Outvoted => true,
            _ if self == Self::Outvoted => false,
            _ => self.is_copy() <= next.is_copy() && self.is_tied() <= next.is_tied(),
        }
    }

    /// Whether the data is yet to be compared.
    #[must_use]
    pub fn is_unverified(self) -> bool {
        matches!(self, Self::Unverified | Self::Copied)
    }

    /// Whether a voter has been seen with other data.
    #[must_use]
    pub fn is_contradicted(self) -> bool {
        self == Self::Doubted || self.is_stopped()
    }

    /// Whether the member serves no keys.
    #[must_use]
    pub fn is_stopped(self) -> bool {
        self == Self::Outvoted || self.is_tied()
    }

    /// Whether the member waits for a tie to be decided.
    #[must_use]
    pub fn is_tied(self) -> bool {
        matches!(self, Self::Disputed | Self::DisputedCopy)
    }

    /// Whether the member has found a difference for which its peers may be to blame.
    #[must_use]
    pub fn is_objecting(self) -> bool {
        self == Self::Doubted || self.is_tied()
    }

    /// Whether the data is a snapshot that no other member has confirmed.
    #[must_use]
    pub fn is_copy(self) -> bool {
        matches!(self, Self::Copied | Self::DisputedCopy)
    }
}
