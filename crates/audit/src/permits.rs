//! What a member may do with its data.

use datadir::Standing;

/// Which requests of clients a member's data lets it serve, from the most to the fewest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Service {
    /// All.
    Full,
    /// No keys, because it is in a tie. No other member may be able to give a snapshot or to keep a
    /// lease alive, so it still does that.
    Tied,
    /// Only those with which an operator finds and replaces it, because its data is wrong.
    Outvoted,
}

/// What a member may do. It always votes and stores entries, because its log is not in doubt, and
/// the quorum must not shrink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Permits {
    /// What it serves.
    pub serve: Service,
    /// Whether it may lead. Otherwise it leads only if the others cannot elect a leader.
    pub lead: bool,
    /// Whether it may give its data to another member.
    pub send_snapshots: bool,
    /// Whether it may become a voter.
    pub be_promoted: bool,
}

impl Permits {
    /// The permits of a member with this standing. Its auditor makes two exceptions for
    /// [snapshots](crate::Event::SnapshotWanted).
    #[must_use]
    pub fn of(standing: Standing) -> Self {
        let serve = match standing {
            Standing::Outvoted => Service::Outvoted,
            _ if standing.is_tied() => Service::Tied,
            _ => Service::Full,
        };
        Self {
            serve,
            lead: standing != Standing::Outvoted,
            send_snapshots: !standing.is_contradicted(),
            be_promoted: standing == Standing::Sound,
        }
    }
}
