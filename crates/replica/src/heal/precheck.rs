//! Keeps a healthy member from joining a cluster of another history, such as one that was
//! bootstrapped while its volume was detached. Raft cannot tell the two apart, and would mix their
//! logs or overwrite the member's data with a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use cluster::Member;
use platform::Disk;

use super::journal::{Journal, Stage};
use super::{Files, Testimony};

/// The check before an ordinary start. The caller queries [`Precheck::urls`] for their status
/// reports, and waits only briefly unless [`Precheck::is_in_doubt`].
#[derive(Debug)]
pub struct Precheck<'a, D> {
    files: &'a Files<D>,
    journal: Journal,
}

impl<'a, D: Disk> Precheck<'a, D> {
    /// Begins the check.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn new(files: &'a Files<D>) -> io::Result<Self> {
        Ok(Self { journal: files.load()?, files })
    }

    /// The peer URLs of the voters as the member last saw them.
    pub fn urls(&self) -> Vec<String> {
        self.voters().flat_map(|voter| voter.peer_urls.clone()).collect()
    }

    /// Whether the member would be kept out if all `awaited` URLs reported another history.
    pub fn is_in_doubt(
        &self,
        testimonies: &BTreeMap<String, Testimony>,
        awaited: &BTreeSet<String>,
    ) -> bool {
        let may_be_foreign = |voter: &&Member| {
            self.is_foreign(voter, testimonies)
                || voter.peer_urls.iter().any(|url| awaited.contains(url))
        };
        cluster::is_majority(self.voters().filter(may_be_foreign).count(), self.voters().count())
    }

    fn voters(&self) -> impl Iterator<Item = &Member> {
        self.journal.members.iter().filter(|member| !member.is_learner)
    }

    fn is_foreign(&self, voter: &Member, testimonies: &BTreeMap<String, Testimony>) -> bool {
        let mut given = voter.peer_urls.iter().filter_map(|url| testimonies.get(url));
        given.any(|it| it.history.conflicts_with(&self.journal.notes.history))
    }

    /// Takes the status reports by URL, and returns whether the member may start. Otherwise it
    /// needs startup recovery. Only a majority of another history keeps it out. If those voters are
    /// fewer, the others may need it for their quorum.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn finish(mut self, testimonies: &BTreeMap<String, Testimony>) -> io::Result<bool> {
        let foreign = self.voters().filter(|voter| self.is_foreign(voter, testimonies)).count();
        let may_start = !cluster::is_majority(foreign, self.voters().count());
        if foreign > 0 {
            if may_start {
                // A voter of another history may lead, and add its entries to this member's.
                self.journal.notes.has_known_origin = false;
                self.journal.stage = Stage::Sound;
            } else {
                self.journal.stage = Stage::Foreign;
            }
            match self.files.save(&self.journal) {
                Err(_) if may_start => self.files.revoke_known_origin()?,
                saved => saved?,
            }
        }
        Ok(may_start)
    }
}
