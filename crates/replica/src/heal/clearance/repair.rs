//! Repairs the database of a member that keeps its WAL, and with it its ID.

use std::io;
use std::time::Duration;

use backend::{Hole, Mender};
use bytes::Bytes;
use cluster::Member;
use platform::Disk;

use super::{Clearance, Contact, Round, Start, Step};
use crate::heal::copy::DatabaseCopy;
use crate::heal::holdings::IntactLog;
use crate::heal::journal::Stage;
use crate::heal::{Obstacle, Witness};

/// After this many copies that have not helped, the cause is not in the database, and the member is
/// replaced.
const COPIES_MAX: u32 = 3;
/// The backoff after an unusable copy. It doubles up to four minutes.
const COPY_PAUSE: Duration = Duration::from_millis(250);
const DOUBLINGS_MAX: u32 = 10;

/// The state of a repair.
#[derive(Debug, Default)]
pub(super) struct Repair {
    /// The database, if it opens. It is locked.
    rows: Option<backend::Reader>,
    /// Set if the member has stopped because of corrupted pages.
    mender: Option<Mender>,
    failed_copies: u32,
    copy_at: Duration,
}

impl Repair {
    pub(super) fn new(file: Option<bolt::ReadTx>, may_mend: bool) -> Self {
        let mender = if may_mend { file.clone().map(Mender::new) } else { None };
        Self {
            rows: file.map(backend::Reader::of_file),
            mender: mender.filter(|mender| !mender.holes().is_empty()),
            ..Self::default()
        }
    }

    pub(super) fn is_repaired(&self) -> bool {
        self.mender.as_ref().is_some_and(|mender| mender.holes().is_empty())
    }
}

impl<D: Disk> Clearance<D> {
    /// A reader from which this member serves other corrupted members while it waits. It cannot
    /// start until the reader is dropped.
    pub fn rows(&self) -> Option<backend::Reader> {
        self.repair.rows.clone()
    }

    /// The ID of the member's cluster; 0 if it is unknown.
    pub fn cluster_id(&self) -> u64 {
        self.intact_log().map_or(self.journal.cluster_id, |log| log.ids.cluster_id)
    }

    /// The pages that are still corrupted.
    pub fn holes(&self) -> &[Hole] {
        self.repair.mender.as_ref().map_or(&[], Mender::holes)
    }

    /// Repairs pages with the records of the other members, and returns them. `ask` takes a URL and
    /// a request, as in [`Mender::mend`]. The owner calls this before each round.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn mend(
        &mut self,
        mut ask: impl FnMut(&str, Bytes) -> Option<Bytes>,
    ) -> io::Result<Vec<Hole>> {
        let mut urls = Vec::from_iter(self.urls());
        urls.retain(|url| !self.applicant.peer_urls.contains(url));
        // Learners come last, since they may be in a site that is distant or down.
        let members = &self.journal.members;
        urls.sort_by_key(|url| {
            members.iter().any(|it| it.is_learner && it.peer_urls.contains(url))
        });
        if self.journal.stage != Stage::Damaged {
            return Ok(Vec::new());
        }
        let Some(mender) = &mut self.repair.mender else { return Ok(Vec::new()) };
        let mut mended = Vec::new();
        for url in urls {
            let holes = mender.mend(|question| ask(&url, question)).map_err(io::Error::other)?;
            mended.extend(holes);
        }
        let pages = &mut self.journal.notes.repairs.pages;
        *pages = pages.saturating_add(mended.len() as u64);
        Ok(mended)
    }

    pub(super) fn intact_log(&self) -> Option<&IntactLog> {
        self.holdings.as_ref()?.log.as_ref()
    }

    /// The step towards a copy; `None` if the member has to be replaced. The others have proved
    /// that they hold all of its data.
    pub(super) fn plan_copy(
        &self,
        listed: &Member,
        contact: &Contact<'_>,
        round: &Round,
    ) -> Option<Step> {
        let (holdings, log) = self.holdings.as_ref().zip(self.intact_log())?;
        let may_copy = self.journal.stage == Stage::Damaged
            && self.journal.notes.copies < COPIES_MAX
            && log.ids.node_id == listed.id
            && log.ids.cluster_id == contact.cluster.id();
        let urls = contact.cluster.voters().flat_map(|voter| &voter.peer_urls);
        let mut donors: Vec<(&String, &Witness)> = urls
            .filter_map(|url| round.witnesses.get_key_value(url))
            .filter(|(_, it)| it.repairs() && !it.conflicts_with(&holdings.history))
            .collect();
        if !may_copy || donors.is_empty() {
            return None;
        }
        donors.retain(|(_, witness)| witness.is_current && witness.is_sound());
        let next = self.repair.failed_copies as usize % donors.len().max(1);
        let is_due = round.elapsed >= self.repair.copy_at;
        Some(match donors.get(next) {
            Some((url, _)) if is_due => Step::Copy(String::clone(url)),
            _ => Step::Wait(Obstacle::NoCopy),
        })
    }

    /// Takes the file of [`Files::receive_copy`](crate::heal::Files::receive_copy), whether it is
    /// complete or not, and returns the next step. The peers in `round` have hashed the revision
    /// that the donor has named.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn take_copy(&mut self, round: &Round) -> io::Result<Step> {
        let log = self.intact_log().expect("a copy is planned for an intact log").clone();
        let copy = DatabaseCopy::read(&self.files, &log);
        let Some(copy) = copy.filter(|copy| self.is_confirmed(copy, round)) else {
            self.files.discard_copy()?;
            let repair = &mut self.repair;
            repair.copy_at =
                round.elapsed + COPY_PAUSE * (1 << repair.failed_copies.min(DOUBLINGS_MAX));
            repair.failed_copies = repair.failed_copies.saturating_add(1);
            return Ok(Step::Wait(Obstacle::NoCopy));
        };
        copy.install(&self.files, &log)?;
        let notes = &mut self.journal.notes;
        notes.history.replace_by(copy.applied);
        let agreeing = round.witnesses.values().filter(|it| it.has_hash(Some(copy.hash)));
        for testimony in agreeing.filter_map(|witness| witness.testimony.as_ref()) {
            notes.history.adopt(&testimony.history);
        }
        notes.confirmed_hash = None;
        notes.copies += 1;
        notes.repairs.databases = notes.repairs.databases.saturating_add(1);
        self.start_repaired()
    }

    /// Whether a majority has the copy's hash. An unverified copy could give the donor's corruption
    /// a majority. In a tie, it is enough that the others have found themselves corrupted, since
    /// they wait for this member's vote.
    fn is_confirmed(&self, copy: &DatabaseCopy, round: &Round) -> bool {
        let Some(Contact { cluster, .. }) = self.contact(round) else { return false };
        let witness = |url: &str| round.witnesses.get(url);
        let agrees = |it: &Witness| it.has_hash(Some(copy.hash));
        let is_corrupted = |it: &Witness| !it.is_sound() && it.has_any_hash();
        let does_not_object = |voter: &Member| {
            let mut answers = voter.peer_urls.iter().filter_map(|url| witness(url));
            answers.any(|it| agrees(it) || is_corrupted(it))
        };
        let has_healthy_backer = round.witnesses.values().any(|it| agrees(it) && it.is_sound());
        let mut others = cluster.voters().filter(|voter| !self.is_local(voter));
        let is_tie_decided = has_healthy_backer && others.all(does_not_object);
        is_tie_decided || self.has_quorum(cluster, round, |_, url| witness(url).is_some_and(agrees))
    }

    pub(super) fn start_repaired(&mut self) -> io::Result<Step> {
        self.journal.notes.reason.clear();
        self.set_stage(Stage::Sound)?;
        Ok(Step::Start(Start::Ordinary))
    }
}
