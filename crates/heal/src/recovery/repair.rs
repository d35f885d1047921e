//! Repairs the database of a member that keeps its WAL, and with it its ID.

use std::io;
use std::time::Duration;

use audit::{Response, Verdict, tally};
use backend::{CorruptedPage, PageRepairer};
use bytes::Bytes;
use cluster::Member;
use platform::Disk;

use super::{CurrentPeer, Round, Start, StartupRecovery, Step};
use crate::Blocker;
use crate::copy::DatabaseCopy;
use crate::journal::Stage;
use crate::local_data::IntactWal;

/// After this many copies that have not helped, the cause is not in the database, and the member is
/// replaced.
const COPIES_MAX: u32 = 3;
/// The backoff after an unusable copy. It doubles up to four minutes.
const COPY_BACKOFF: Duration = Duration::from_millis(250);
const DOUBLINGS_MAX: u32 = 10;

/// The state of a repair.
#[derive(Debug, Default)]
pub(super) struct Repair {
    /// The database, if it opens. It is locked.
    reader: Option<backend::Reader>,
    /// Set if the member has stopped because of corrupted pages.
    page_repairer: Option<PageRepairer>,
    /// Whether a member has refused to give its database.
    is_copy_refused: bool,
    failed_copies: u32,
    next_copy_at: Duration,
}

impl Repair {
    pub(super) fn new(file: Option<bolt::ReadTx>, may_repair: bool) -> Self {
        let page_repairer = if may_repair { file.clone().map(PageRepairer::new) } else { None };
        Self {
            reader: file.map(backend::Reader::of_file),
            page_repairer: page_repairer.filter(|repairer| !repairer.corrupted_pages().is_empty()),
            ..Self::default()
        }
    }

    pub(super) fn is_repaired(&self) -> bool {
        self.page_repairer.as_ref().is_some_and(|repairer| repairer.corrupted_pages().is_empty())
    }
}

impl<D: Disk> StartupRecovery<D> {
    /// A reader from which this member serves other corrupted members while it waits. It cannot
    /// start until the reader is dropped.
    pub fn records(&self) -> Option<backend::Reader> {
        self.repair.reader.clone()
    }

    /// The ID of the member's cluster; 0 if it is unknown.
    pub fn cluster_id(&self) -> u64 {
        self.intact_wal().map_or(self.journal.cluster_id, |wal_state| wal_state.ids.cluster_id)
    }

    /// The pages that are still corrupted.
    pub fn corrupted_pages(&self) -> &[CorruptedPage] {
        self.repair.page_repairer.as_ref().map_or(&[], PageRepairer::corrupted_pages)
    }

    /// Repairs pages with the records of the other members, and returns them. `send_request` takes
    /// a URL and a request, as in [`PageRepairer::repair`]. The owner calls this before each round.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn repair(
        &mut self,
        mut send_request: impl FnMut(&str, Bytes) -> Option<Bytes>,
    ) -> io::Result<Vec<CorruptedPage>> {
        let mut urls = Vec::from_iter(self.urls());
        urls.retain(|url| !self.config.peer_urls.contains(url));
        // Learners come last, since they may be in a site that is distant or down.
        let members = &self.journal.members;
        urls.sort_by_key(|url| {
            members.iter().any(|member| member.is_learner && member.peer_urls.contains(url))
        });
        if self.journal.stage != Stage::Corrupted {
            return Ok(Vec::new());
        }
        let Some(page_repairer) = &mut self.repair.page_repairer else { return Ok(Vec::new()) };
        let mut repaired = Vec::new();
        for url in urls {
            let rebuilt = page_repairer
                .repair(|request| send_request(&url, request))
                .map_err(io::Error::other)?;
            repaired.extend(rebuilt);
        }
        let pages = &mut self.journal.meta.repairs.pages;
        *pages = pages.saturating_add(repaired.len() as u64);
        Ok(repaired)
    }

    pub(super) fn intact_wal(&self) -> Option<&IntactWal> {
        self.local_data.as_ref()?.wal.as_ref()
    }

    /// The step towards a copy; `None` if the member has to be replaced. The others have proved
    /// that they hold all of its data.
    pub(super) fn plan_copy(
        &self,
        listed_member: &Member,
        current_peer: &CurrentPeer<'_>,
        round: &Round,
    ) -> Option<Step> {
        let local_data = self.local_data.as_ref()?;
        let wal_state = self.intact_wal()?;
        let may_copy = self.journal.stage == Stage::Corrupted
            && self.journal.meta.copies < COPIES_MAX
            && !self.repair.is_copy_refused
            && wal_state.ids.node_id == listed_member.id
            && wal_state.ids.cluster_id == current_peer.cluster.id();
        let urls = current_peer.cluster.voters().flat_map(|voter| &voter.peer_urls);
        let mut sources: Vec<(&String, &Response)> = urls
            .filter_map(|url| round.peer_responses.get_key_value(url))
            .filter(|(_, peer)| peer.repairs() && !peer.conflicts_with(&local_data.history))
            .collect();
        if !may_copy || sources.is_empty() {
            return None;
        }
        sources.retain(|(_, peer)| peer.is_current && peer.is_healthy());
        let source_index = self.repair.failed_copies as usize % sources.len().max(1);
        let is_due = round.elapsed >= self.repair.next_copy_at;
        Some(match sources.get(source_index) {
            Some((url, _)) if is_due => Step::Copy(String::clone(url)),
            _ => Step::Wait(Blocker::NoCopy),
        })
    }

    /// Notes that the source of a [`Step::Copy`] gives this member no database, so that the member
    /// is replaced instead.
    pub fn note_refused_copy(&mut self) {
        self.repair.is_copy_refused = true;
    }

    /// Takes the file of [`HealFiles::receive_copy`](crate::HealFiles::receive_copy), whether it is
    /// complete or not, and returns the next step. The peers in `round` have hashed the revision
    /// that the source has named.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn take_copy(&mut self, round: &Round) -> io::Result<Step> {
        let wal_state = self.intact_wal().expect("a copy is planned for an intact log").clone();
        let copy = DatabaseCopy::read(&self.files, &wal_state);
        let Some(copy) = copy.filter(|copy| self.is_confirmed(copy, round)) else {
            self.files.discard_copy()?;
            let repair = &mut self.repair;
            repair.next_copy_at =
                round.elapsed + COPY_BACKOFF * (1 << repair.failed_copies.min(DOUBLINGS_MAX));
            repair.failed_copies = repair.failed_copies.saturating_add(1);
            return Ok(Step::Wait(Blocker::NoCopy));
        };
        copy.install(&self.files, &wal_state)?;
        let meta = &mut self.journal.meta;
        meta.history.replace_by(copy.applied);
        let peers_with_same_hash =
            round.peer_responses.values().filter(|peer| peer.has_hash(Some(copy.hash)));
        for report in peers_with_same_hash.filter_map(|peer| peer.report.as_ref()) {
            meta.history.adopt(&report.history);
        }
        meta.copies += 1;
        meta.repairs.databases = meta.repairs.databases.saturating_add(1);
        self.start_repaired()
    }

    /// Whether the other voters confirm the copy, which could otherwise give the source's
    /// corruption a majority.
    fn is_confirmed(&self, copy: &DatabaseCopy, round: &Round) -> bool {
        let Some(CurrentPeer { cluster, .. }) = self.current_peer(round) else { return false };
        let Some(local) = cluster.members().find(|member| self.is_local(member)) else {
            return false;
        };
        let vote = |member: &Member| {
            let url = member.peer_urls.iter().find(|url| round.is_current(url, cluster))?;
            let peer = round.peer_responses.get(url)?;
            Some((member.id, peer.vote(peer.known_hash())))
        };
        let votes =
            cluster.voters().filter(|voter| voter.id != local.id).filter_map(vote).collect();
        let mut cluster = cluster.clone();
        cluster.set_ids(local.id, cluster.id());
        tally(&copy.hash, &votes, &cluster) == Verdict::Confirmed
    }

    pub(super) fn start_repaired(&mut self) -> io::Result<Step> {
        self.journal.meta.reason.clear();
        self.set_stage(Stage::Healthy)?;
        Ok(Step::Start(Start::Ordinary))
    }
}
