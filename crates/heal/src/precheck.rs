//! Keeps a healthy member from joining a cluster of another history, such as one that was
//! bootstrapped while its volume was detached. Raft cannot tell the two apart, and would mix their
//! logs or overwrite the member's data with a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use audit::PeerReport;
use cluster::Member;
use datadir::DataDir;
use platform::Disk;

use crate::HealFiles;
use crate::journal::{Journal, Stage};

/// The check before an ordinary start. The caller queries [`Precheck::urls`] for their status
/// reports, and waits only briefly unless [`Precheck::is_in_doubt`].
#[derive(Debug)]
pub struct Precheck<D> {
    files: HealFiles<D>,
    journal: Journal,
}

impl<D: Disk> Precheck<D> {
    /// Begins the check.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn new(files: &DataDir<D>) -> io::Result<Self> {
        let files = HealFiles(files.clone());
        Ok(Self { journal: files.load()?, files })
    }

    /// The peer URLs of the voters as the member last saw them.
    pub fn urls(&self) -> Vec<String> {
        self.voters().flat_map(|voter| voter.peer_urls.clone()).collect()
    }

    /// Whether the member would be kept out if all `awaited` URLs reported another history.
    pub fn is_in_doubt(
        &self,
        reports: &BTreeMap<String, PeerReport>,
        awaited: &BTreeSet<String>,
    ) -> bool {
        let may_have_diverged = |voter: &&Member| {
            self.has_diverged(voter, reports)
                || voter.peer_urls.iter().any(|url| awaited.contains(url))
        };
        cluster::is_majority(self.voters().filter(may_have_diverged).count(), self.voters().count())
    }

    fn voters(&self) -> impl Iterator<Item = &Member> {
        self.journal.members.iter().filter(|member| !member.is_learner)
    }

    fn has_diverged(&self, voter: &Member, reports: &BTreeMap<String, PeerReport>) -> bool {
        let mut voter_reports = voter.peer_urls.iter().filter_map(|url| reports.get(url));
        voter_reports.any(|report| report.history.conflicts_with(&self.journal.meta.history))
    }

    /// Takes the status reports by URL, and returns whether the member may start. Otherwise it
    /// needs startup recovery. Only a majority of another history keeps it out. If those voters are
    /// fewer, the others may need it for their quorum.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn finish(mut self, reports: &BTreeMap<String, PeerReport>) -> io::Result<bool> {
        let diverged = self.voters().filter(|voter| self.has_diverged(voter, reports)).count();
        let may_start = !cluster::is_majority(diverged, self.voters().count());
        if diverged > 0 {
            if may_start {
                // A voter of another history may lead, and add its entries to this member's.
                self.journal.meta.has_known_origin = false;
                self.journal.stage = Stage::Healthy;
            } else {
                self.journal.stage = Stage::Isolated;
            }
            match self.files.save(&self.journal) {
                Err(_) if may_start => self.files.revoke_known_origin()?,
                saved => saved?,
            }
        }
        Ok(may_start)
    }
}
