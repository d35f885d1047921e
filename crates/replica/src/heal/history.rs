//! A summary of the entries that a member has applied, small enough to keep permanently and to
//! compare with other members.
//!
//! Cluster IDs, terms and indexes do not identify a history: a cluster that is bootstrapped again,
//! restored or rolled back repeats them. But every such fork begins with an election, and the first
//! request of the new term has an ID that is never repeated.
//!
//! A restored member can also continue with the Raft log of the old cluster, whose first term is
//! the same as its own. So that term is stamped with the revision that the data had in it.

use bytes::{BufMut, Bytes};
use cluster::Cluster;
use known_bugs::known_bug;
use raft::{Entry, EntryId};
use serde::{Deserialize, Serialize};

use super::vacancy::Vacancies;
use crate::opening::{self, Opening};

/// The number of terms that are remembered.
const SPANS_MAX: usize = 256;
/// The number of terms in the handshake summary ([`History::introduction`]), besides the first. It
/// must fit into a request header.
const INTRODUCED_MAX: usize = 32;
/// The format version, which is the first byte of a handshake summary. Other versions are not
/// compared.
const INTRODUCTION_FORM: u8 = 1;
/// The term of the entries that name the initial members. It has no leader, and so no requests.
const BOOTSTRAP_TERM: u64 = 1;
/// The revision of a store without keys.
const EMPTY_REVISION: i64 = 1;

/// The indexes that are known to belong to a term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Span {
    term: u64,
    first: u64,
    last: u64,
    /// The checksum of the term's first entry with data, if the member has seen the term begin.
    stamp: Option<u32>,
}

impl Span {
    fn encode(&self, out: &mut Vec<u8>) {
        [self.term, self.first, self.last].into_iter().for_each(|number| out.put_u64(number));
        out.put_u64(self.stamp.map_or(u64::MAX, u64::from));
    }

    fn decode(bytes: &[u8; 32]) -> Self {
        let number = |at: usize| u64::from_be_bytes(bytes.as_chunks().0[at]);
        Self {
            term: number(0),
            first: number(1),
            last: number(2),
            stamp: number(3).try_into().ok(),
        }
    }

    /// Whether no log can have both spans.
    fn conflicts_with(&self, other: &Self) -> bool {
        match self.term.cmp(&other.term) {
            std::cmp::Ordering::Less => self.last >= other.first,
            std::cmp::Ordering::Greater => other.last >= self.first,
            std::cmp::Ordering::Equal => differ(self.stamp, other.stamp),
        }
    }
}

/// The start of the last term and the spans in a [`History::introduction`]; nothing if it has
/// another format version.
fn introduced(introduction: &[u8]) -> impl Iterator<Item = Span> + Clone {
    let spans = introduction.strip_prefix(&[INTRODUCTION_FORM]).unwrap_or_default();
    spans.as_chunks().0.iter().map(Span::decode)
}

fn differ(one: Option<u32>, other: Option<u32>) -> bool {
    one.zip(other).is_some_and(|(one, other)| one != other)
}

/// The last terms of a member's log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub struct History {
    /// One for each term, in order.
    spans: Vec<Span>,
    /// The vacancies that these entries leave open.
    pub(super) vacancies: Vacancies,
    /// The beginning of the last term in this process's log, which may not be applied yet.
    opening: Opening,
    /// The spans of the member whose snapshot has last begun to arrive, or of the cluster that an
    /// empty member has entered.
    offered: Vec<Span>,
    /// The entry that this process has recorded last.
    tip: Option<EntryId>,
    /// Whether the term of `tip` is known to have had only empty entries.
    awaits_stamp: bool,
    /// Whether this process has applied every entry of the log itself.
    is_from_start: bool,
    /// How many times this process has seen entries that contradict the history.
    rewrites: u32,
}

/// The persistent part of a history, which is also what other members see.
#[derive(Serialize, Deserialize)]
struct Stored {
    spans: Vec<Span>,
    vacancies: Vacancies,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    offered: Vec<Span>,
}

impl From<Stored> for History {
    /// The spans come from a file or from another member, so they may be many and in any order.
    fn from(Stored { spans, vacancies, mut offered }: Stored) -> Self {
        offered.truncate(SPANS_MAX);
        let mut history = Self { vacancies, offered, ..Self::default() };
        spans.into_iter().rev().take(SPANS_MAX).for_each(|span| history.add(span));
        history
    }
}

impl From<History> for Stored {
    fn from(history: History) -> Self {
        Self { spans: history.spans, vacancies: history.vacancies, offered: history.offered }
    }
}

impl History {
    /// The history of an empty member that gets its data from a cluster with the history `source`.
    /// If the process exits before it has recorded any entry, the next start takes the terms from
    /// here.
    pub(super) fn awaiting(source: &Self) -> Self {
        Self { offered: source.spans.clone(), ..Self::default() }
    }

    /// Records that a member has started on data at this entry and revision.
    pub fn start_at(&mut self, entry: EntryId, revision: i64) {
        if self.spans.is_empty() && !self.offered.is_empty() && entry.index > 0 {
            self.install(entry);
        }
        self.jump_to(entry);
        if entry.term == BOOTSTRAP_TERM {
            self.stamp_bootstrap(entry.index, revision);
        }
    }

    fn stamp_bootstrap(&mut self, index: u64, revision: i64) {
        // Only equality counts, so the low bits are enough.
        let stamp = Some(revision as u32);
        self.add(Span { term: BOOTSTRAP_TERM, first: index, last: index, stamp });
    }

    /// Records that the data is now at this entry.
    pub(super) fn jump_to(&mut self, entry: EntryId) {
        self.tip = Some(entry);
        self.is_from_start = false;
        // Databases of etcd 3.4 do not have the term.
        if entry.index > 0 && entry.term > 0 {
            self.add(Span { term: entry.term, first: entry.index, last: entry.index, stamp: None });
        }
        // A term begins with the empty entry of its leader.
        let mut others = self.spans.iter().filter(|span| span.term < entry.term);
        self.awaits_stamp = others.any(|span| span.last.checked_add(1) == Some(entry.index));
    }

    /// Records the entries or the snapshot that the applier is about to take.
    pub fn follow(&mut self, input: &apply::Input) {
        match input {
            apply::Input::Entries(entries) => {
                self.record(entries);
                self.vacancies.record(entries);
            }
            apply::Input::Install(snapshot) => self.install(snapshot.metadata.entry_id()),
            _ => {}
        }
    }

    /// Records the [`History::introduction`] of a member that sends a snapshot, which has the
    /// history of its sender.
    pub fn expect_snapshot(&mut self, introduction: &[u8]) {
        self.offered = introduced(introduction).skip(1).take(SPANS_MAX).collect();
    }

    fn install(&mut self, snapshot: EntryId) {
        self.replace_by(snapshot);
        let offered = std::mem::take(&mut self.offered);
        let conflicts_with_offered =
            |own: &Span| offered.iter().any(|span| own.conflicts_with(span));
        if !self.spans.iter().any(conflicts_with_offered) {
            self.add_past(&offered, snapshot.index);
            self.jump_to(snapshot);
        }
    }

    /// Sets [`Replica::opening`](crate::Replica::opening). The bootstrap term has no leader, and
    /// another kind of stamp.
    pub fn set_opening(&mut self, opening: Opening) {
        self.opening = if opening.term > BOOTSTRAP_TERM { opening } else { Opening::default() };
    }

    /// This history as it is reported to peers. A removal that was proposed twice can reopen a
    /// vacancy whose successor has already joined and been removed.
    #[must_use]
    pub fn for_testimony(&self, cluster: &Cluster) -> Self {
        let vacancies = self.vacancies.without(|id| cluster.is_removed(id));
        Self { vacancies, offered: Vec::new(), ..self.clone() }
    }

    /// Records a snapshot. It may come from another history, so the earlier terms say nothing about
    /// the new data. They are adopted again from members with the same data.
    pub(super) fn replace_by(&mut self, snapshot: EntryId) {
        // If the snapshot contradicts the old terms, this counts it in `rewrites` before they are
        // dropped.
        self.jump_to(snapshot);
        self.spans.clear();
        self.vacancies = Vacancies::default();
        self.jump_to(snapshot);
    }

    /// Records committed entries.
    pub(super) fn record(&mut self, entries: &[Entry]) {
        let Some(last) = entries.last() else { return };
        if let (Some(tip), Some(span)) = (&mut self.tip, self.spans.last_mut())
            && tip.term == last.term
            && span.term == last.term
            && !self.awaits_stamp
        {
            tip.index = last.index;
            span.last = span.last.max(last.index);
            return;
        }
        for term in entries.chunk_by(|a, b| a.term == b.term) {
            self.record_term(term);
        }
    }

    fn record_term(&mut self, entries: &[Entry]) {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return };
        let before = self.tip.filter(|tip| tip.index + 1 == first.index && tip.term > 0);
        self.awaits_stamp = before.is_some_and(|tip| tip.term != first.term || self.awaits_stamp);
        let stamp = self.awaits_stamp.then(|| opening::stamp(entries)).flatten();
        if stamp.is_some() {
            self.awaits_stamp = false;
        }
        self.tip = Some(last.id());
        self.add(Span { term: first.term, first: first.index, last: last.index, stamp });
        if first.id() == (EntryId { term: BOOTSTRAP_TERM, index: 1 }) {
            self.is_from_start = true;
            self.stamp_bootstrap(first.index, EMPTY_REVISION);
        }
    }

    /// Adds a span. If it contradicts the history, this member's files were replaced, and the
    /// history is reset.
    fn add(&mut self, span: Span) {
        if self.spans.iter().any(|known| known.conflicts_with(&span)) {
            self.spans.clear();
            self.rewrites = self.rewrites.saturating_add(1);
        }
        match self.spans.binary_search_by_key(&span.term, |known| known.term) {
            Ok(at) => {
                let known = &mut self.spans[at];
                known.first = known.first.min(span.first);
                known.last = known.last.max(span.last);
                known.stamp = known.stamp.or(span.stamp);
            }
            Err(at) => self.spans.insert(at, span),
        }
        if self.spans.len() > SPANS_MAX {
            // The bootstrap term is kept, because its stamp shows which data the cluster began
            // with.
            let oldest = if self.spans[0].term == BOOTSTRAP_TERM { 1 } else { 0 };
            self.spans.remove(oldest);
        }
    }

    /// Adopts what a member with the same data knows about the past, such as the terms that a
    /// snapshot has skipped. Where the two contradict each other, the other member's history wins.
    pub fn adopt(&mut self, other: &Self) {
        let end = self.last_index();
        if self.conflicts_with(other) {
            self.spans.clear();
        }
        self.add_past(&other.spans, end);
    }

    /// Adds what these spans say about the entries up to the index `end`.
    fn add_past(&mut self, spans: &[Span], end: u64) {
        for span in spans.iter().filter(|span| span.first <= end) {
            self.add(Span { last: span.last.min(end), ..*span });
        }
    }

    /// Whether the two members have applied different entries at some index, or the same entries to
    /// different data.
    pub(super) fn conflicts_with(&self, other: &Self) -> bool {
        self.contradicts(other.spans.iter().copied()) || other.doubts_origin_of(self.spans.first())
    }

    fn contradicts(&self, spans: impl Iterator<Item = Span> + Clone) -> bool {
        let first = spans.clone().next();
        self.doubts_origin_of(first.as_ref())
            || spans.into_iter().any(|span| self.contradicts_span(&span))
    }

    fn contradicts_span(&self, span: &Span) -> bool {
        if self.opening.term == span.term && differ(self.opening.stamp, span.stamp) {
            return true;
        }
        // Indexes rise with the terms, so the nearest spans show any conflict.
        let at = self.spans.partition_point(|own| own.term < span.term);
        let mut nearest = self.spans.iter().skip(at.saturating_sub(1)).take(3);
        nearest.any(|own| own.conflicts_with(span))
    }

    /// Whether this is a restored backup, and the history with this first span does not show which
    /// data it began with.
    fn doubts_origin_of(&self, first: Option<&Span>) -> bool {
        self.is_restored()
            && first.is_some_and(|span| span.term > BOOTSTRAP_TERM || span.stamp.is_none())
    }

    /// Whether the data is a restored backup to which no leader has added anything.
    pub(super) fn is_restored(&self) -> bool {
        matches!(self.spans[..], [Span { term: BOOTSTRAP_TERM, stamp: Some(revision), .. }]
            if i64::from(revision) != EMPTY_REVISION)
    }

    /// The handshake summary that peers receive before this member's messages, for
    /// [`History::admits`]. It holds the start of the last term and then the spans, and does not
    /// change while the last term only grows.
    #[must_use]
    pub fn introduction(&self) -> Bytes {
        let Some((newest, earlier)) = self.spans.split_last() else { return Bytes::new() };
        let (old, recent) = earlier.split_at(earlier.len().saturating_sub(INTRODUCED_MAX));
        let mut out = vec![INTRODUCTION_FORM];
        let Opening { term, index, stamp } = self.opening;
        Span { term, first: index, last: index, stamp }.encode(&mut out);
        for span in old.first().into_iter().chain(recent) {
            span.encode(&mut out);
        }
        Span { last: newest.first, ..*newest }.encode(&mut out);
        out.into()
    }

    /// Whether Raft may receive the messages of a member with this [`History::introduction`].
    #[must_use]
    pub fn admits(&self, introduction: &[u8]) -> bool {
        if known_bug!("heal-accepts-foreign-history") {
            return true;
        }
        let mut spans = introduced(introduction);
        let opening = spans.next();
        let is_foreign =
            opening.is_some_and(|it| self.has_other_opening(&it)) || self.contradicts(spans);
        !is_foreign
    }

    /// Whether this member knows a different start of the same term, or has applied an earlier term
    /// where a new one begins.
    fn has_other_opening(&self, theirs: &Span) -> bool {
        let Opening { term, index, stamp } = self.opening;
        let applied = self.spans.binary_search_by_key(&theirs.term, |span| span.term);
        let has_applied_another =
            applied.is_ok_and(|at| differ(self.spans[at].stamp, theirs.stamp));
        let is_new_term = theirs.term > term.max(self.last_term());
        let overlaps_applied = is_new_term && theirs.first <= self.last_index();
        let has_logged_another =
            term == theirs.term && (index != theirs.first || differ(stamp, theirs.stamp));
        has_applied_another || overlaps_applied || has_logged_another
    }

    /// Whether both members have applied the same first request of a term, which proves a common
    /// origin.
    pub(super) fn shares_a_term_with(&self, other: &Self) -> bool {
        let pairs = self.spans.iter().flat_map(|own| other.spans.iter().map(move |it| (own, it)));
        pairs
            .filter(|(own, _)| own.term > BOOTSTRAP_TERM)
            .any(|(a, b)| a.term == b.term && a.stamp.is_some() && a.stamp == b.stamp)
    }

    /// Whether the two differ at most in the length of the last term. That alone is not worth a
    /// disk write.
    pub(super) fn has_same_outline(&self, other: &Self) -> bool {
        let outline = |span: &Span| (span.term, span.first, span.stamp);
        self.spans.iter().map(outline).eq(other.spans.iter().map(outline))
            && self.vacancies == other.vacancies
    }

    /// Whether the first request of this term is known.
    pub(super) fn has_stamp(&self, term: u64) -> bool {
        self.spans.iter().any(|span| span.term == term && span.stamp.is_some())
    }

    pub(super) fn last_index(&self) -> u64 {
        self.spans.last().map_or(0, |span| span.last)
    }

    pub(super) fn last_term(&self) -> u64 {
        self.spans.last().map_or(0, |span| span.term)
    }

    /// Whether this process built the data from the Raft log alone, starting empty and without a
    /// snapshot.
    pub(super) fn is_from_start(&self) -> bool {
        self.is_from_start
    }

    pub(super) fn rewrites(&self) -> u32 {
        self.rewrites
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;

    /// Appends a term to a log: the leader's empty entry, and requests whose IDs begin with
    /// `origin`.
    fn add_term(log: &mut Vec<Entry>, origin: u8, requests: usize) {
        let term = log.last().map_or(1, |entry| entry.term + 1);
        for number in 0..=requests {
            let index = log.len() as u64 + 1;
            let data = if number == 0 { Bytes::new() } else { format!("{origin} {index}").into() };
            log.push(Entry { term, index, data, ..Entry::default() });
        }
    }

    fn log(start: &[Entry], origin: u8, terms: &[usize]) -> Vec<Entry> {
        let mut log = start.to_vec();
        terms.iter().for_each(|requests| add_term(&mut log, origin, *requests));
        log
    }

    fn history(log: &[Entry], batch: usize) -> History {
        let mut history = History::default();
        log.chunks(batch).for_each(|entries| history.record(entries));
        history
    }

    fn stored(history: &History) -> History {
        serde_json::from_str(&serde_json::to_string(history).expect("JSON")).expect("a history")
    }

    fn terms(count: std::ops::Range<usize>) -> impl Strategy<Value = Vec<usize>> {
        prop::collection::vec(1..6_usize, count)
    }

    proptest! {
        #[test]
        fn members_of_one_log_agree_whatever_their_batches_restarts_and_snapshots(
            terms in terms(2..8), batch in 1..9_usize, stop in 1..50_usize, skip in 0..9_usize,
        ) {
            let log = log(&[], 0, &terms);
            let whole = history(&log, 1);
            prop_assert_eq!(&history(&log, batch).spans, &whole.spans);

            let stop = stop.min(log.len());
            let resume = (stop + skip).min(log.len());
            let mut other = stored(&history(&log[..stop], batch));
            other.jump_to(log[resume - 1].id());
            log[resume..].chunks(batch).for_each(|entries| other.record(entries));
            prop_assert!(!other.conflicts_with(&whole));
            prop_assert!(other.admits(&whole.introduction()) && whole.admits(&other.introduction()));
            prop_assert_eq!(other.rewrites(), 0);
            other.adopt(&whole);
            prop_assert_eq!(other.spans, whole.spans);
        }

        #[test]
        fn a_snapshot_brings_the_history_of_its_sender(terms in terms(2..6), back in 0..3_usize) {
            let [own, other] = [0, 1].map(|origin| log(&[], origin, &terms));
            let sender = history(&own, 1);
            let other = history(&other, 1);
            let mut receiver = History::default();
            receiver.expect_snapshot(&sender.introduction());
            receiver.install(own[own.len() - 1 - back.min(terms[terms.len() - 1])].id());
            let mut restarted = stored(&History::awaiting(&sender));
            restarted.start_at(receiver.tip.expect("installed"), 9);
            prop_assert_eq!(&restarted.spans, &receiver.spans);
            prop_assert!(!receiver.conflicts_with(&sender));
            prop_assert!(receiver.conflicts_with(&other) && !receiver.admits(&other.introduction()));
        }

        #[test]
        fn a_fork_is_found_wherever_it_begins_and_however_far_both_sides_go(
            terms in terms(2..6), cut in 1..30_usize, after in terms(1..5), batch in 1..9_usize,
        ) {
            let own = log(&[], 0, &terms);
            // At least one request is lost.
            let fork = log(&own[..cut.min(own.len() - 1)], 1, &after);
            let [own, fork] = [own, fork].map(|log| history(&log, batch));
            prop_assert!(own.conflicts_with(&fork));
            prop_assert!(!own.admits(&fork.introduction()));
        }

        #[test]
        fn any_bytes_can_be_taken_for_an_introduction(bytes: Vec<u8>, terms in terms(1..5)) {
            let introduction = [&[INTRODUCTION_FORM][..], &bytes].concat();
            let admits = history(&log(&[], 0, &terms), 3).admits(&introduction);
            prop_assert!(admits || bytes.len() >= 32);
        }
    }

    #[test]
    fn a_restart_before_the_first_request_of_a_term_does_not_lose_its_stamp() {
        let entries = log(&log(&[], 0, &[3]), 1, &[4]);
        let mut restarted = stored(&history(&entries[..5], 2));
        restarted.start_at(entries[4].id(), 1);
        restarted.record(&entries[5..]);
        assert_eq!(restarted.spans, history(&entries, 2).spans);
    }

    #[test]
    fn a_second_leader_of_a_term_is_refused_before_anything_of_it_is_applied() {
        let common = log(&[], 0, &[3, 3]);
        let with_log = |log: &[Entry], batch| {
            let mut opening = Opening::default();
            for entries in log.chunks(batch) {
                opening.follow(entries, |index| Some(log[index.checked_sub(2)? as usize].term));
            }
            let mut history = history(&common[..6], 2);
            history.set_opening(opening);
            history
        };
        let own = log(&common, 1, &[2]);
        for batch in 1..5 {
            let admits = |theirs: &[Entry]| {
                with_log(&own, 3).admits(&with_log(theirs, batch).introduction())
            };
            assert!((6..=own.len()).all(|len| admits(&own[..len])));
            assert!(!admits(&log(&common, 2, &[1])));
            assert!(!admits(&log(&common[..7], 1, &[0])));
            let rolled_back = with_log(&log(&common, 1, &[0]), batch);
            let further = history(&log(&log(&[], 0, &[2]), 0, &[40]), batch);
            assert!(!further.admits(&rolled_back.introduction()));
        }
    }

    #[test]
    fn a_snapshot_ends_the_claim_to_earlier_terms() {
        let entries = log(&log(&[], 0, &[3]), 1, &[4]);
        let before = history(&entries, 2);
        let mut after = history(&entries, 2);
        after.replace_by(EntryId { term: 9, index: 100 });
        assert!(!after.shares_a_term_with(&before));
        assert_eq!((after.last_term(), after.last_index()), (9, 100));
    }

    #[test]
    fn the_same_log_on_top_of_a_backup_is_another_history() {
        let entries = log(&log(&[], 0, &[2]), 1, &[4; SPANS_MAX + 9]);
        let restored = |revision| {
            let mut history = History::default();
            history.start_at(entries[2].id(), revision);
            history.record(&entries[3..]);
            stored(&history)
        };
        let founder = stored(&history(&entries, 2));
        assert!(founder.conflicts_with(&restored(7)));
        assert!(restored(8).conflicts_with(&restored(7)));
        assert!(!restored(7).conflicts_with(&restored(7)));
        assert!(!founder.conflicts_with(&restored(EMPTY_REVISION)));
        assert!(!restored(7).admits(&founder.introduction()));
    }

    #[test]
    fn a_restored_backup_takes_no_entries_of_an_unknown_origin() {
        let [mut restored, mut running] = [History::default(), History::default()];
        restored.start_at(EntryId { term: 1, index: 3 }, 7);
        running.start_at(EntryId { term: 4, index: 30 }, 9);
        assert!(!restored.admits(&running.introduction()));
        assert!(running.conflicts_with(&restored));
        running.spans.insert(0, restored.spans[0]);
        assert!(restored.admits(&running.introduction()));
    }

    #[test]
    fn two_foundings_share_no_term() {
        let founding = log(&[], 0, &[3]);
        let [one, other] = [1, 2].map(|origin| history(&log(&founding, origin, &[4]), 2));
        assert!(one.shares_a_term_with(&one));
        assert!(!one.shares_a_term_with(&other));
    }

    #[test]
    fn files_that_were_exchanged_under_the_history_are_noticed() {
        let founding = log(&[], 0, &[3]);
        let mut history = stored(&history(&log(&founding, 1, &[4, 4]), 2));
        history.jump_to(founding[3].id());
        history.record(&log(&founding, 2, &[1])[4..]);
        assert_eq!(history.rewrites(), 1);
    }
}
