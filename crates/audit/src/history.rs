//! A summary of the entries that a member has applied, small enough to keep permanently and to
//! compare with other members.
//!
//! Cluster IDs, terms and indexes do not identify a history: a cluster that is bootstrapped again,
//! restored or rolled back repeats them. But every such fork begins with an election, and the first
//! request of the new term has an ID that is never repeated.
//!
//! A restored member can also continue with the Raft log of the old cluster, whose first term is
//! the same as its own. So that term is tagged with the revision that the data had in it.

use bytes::{BufMut, Bytes};
use cluster::Cluster;
use datadir::handshake;
use known_bugs::known_bug;
use raft::{Entry, EntryId};
use replica::{TermStart, term_checksum};
use serde::{Deserialize, Serialize};

use crate::reservation::{Reservation, Reservations};

/// The number of terms that are remembered.
const SPANS_MAX: usize = 256;
/// The number of terms in the handshake summary ([`History::introduction`]), besides the first. It
/// must fit into a request header.
const SUMMARY_TERMS_MAX: usize = 32;
/// The term of the entries that name the initial members. It has no leader, and so no requests.
const BOOTSTRAP_TERM: u64 = 1;
/// The revision of a store without keys.
const EMPTY_REVISION: i64 = 1;
/// Encodes a missing checksum in a handshake summary. It is out of the range of a `u32`.
const NO_CHECKSUM: u64 = u64::MAX;

/// The indexes that are known to belong to a term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct TermSpan {
    term: u64,
    first: u64,
    last: u64,
    /// The checksum of the term's first entry with data, if the member has seen the term begin.
    #[serde(rename = "stamp")]
    checksum: Option<u32>,
}

impl TermSpan {
    fn encode(&self, out: &mut Vec<u8>) {
        [self.term, self.first, self.last].into_iter().for_each(|number| out.put_u64(number));
        out.put_u64(self.checksum.map_or(NO_CHECKSUM, u64::from));
    }

    fn decode(bytes: &[u8; handshake::RECORD_BYTES]) -> Self {
        let field_at = |position: usize| u64::from_be_bytes(bytes.as_chunks().0[position]);
        Self {
            term: field_at(0),
            first: field_at(1),
            last: field_at(2),
            checksum: field_at(3).try_into().ok(),
        }
    }

    /// Whether no log can have both spans.
    fn conflicts_with(&self, other: &Self) -> bool {
        match self.term.cmp(&other.term) {
            std::cmp::Ordering::Less => self.last >= other.first,
            std::cmp::Ordering::Greater => other.last >= self.first,
            std::cmp::Ordering::Equal => checksums_differ(self.checksum, other.checksum),
        }
    }
}

/// The start of the last term and the spans in a [`History::introduction`]; nothing if it has
/// another format version.
fn decode_summary(summary: &[u8]) -> impl Iterator<Item = TermSpan> + Clone {
    handshake::split(summary).0.iter().map(TermSpan::decode)
}

fn checksums_differ(one: Option<u32>, other: Option<u32>) -> bool {
    matches!((one, other), (Some(a), Some(b)) if a != b)
}

/// The last terms of a member's log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub struct History {
    /// One for each term, in order.
    spans: Vec<TermSpan>,
    /// The reservations that these entries leave open.
    reservations: Reservations,
    /// The beginning of the last term in this process's log, which may not be applied yet.
    term_start: TermStart,
    /// The spans of the member whose snapshot has last begun to arrive, or of the cluster that an
    /// empty member has entered.
    offered: Vec<TermSpan>,
    /// The entry that this process has recorded last.
    last_recorded: Option<EntryId>,
    /// Whether the term of `last_recorded` is known to have had only empty entries.
    awaits_checksum: bool,
    /// Whether this process has applied every entry of the log itself.
    is_from_start: bool,
    /// How many times this process has seen entries that contradict the history.
    rewrites: u32,
    /// The last [`apply::Input::Synced`].
    synced: Option<u64>,
}

/// The persistent part of a history, which is also what other members see.
#[derive(Serialize, Deserialize)]
struct Stored {
    spans: Vec<TermSpan>,
    #[serde(rename = "vacancies")]
    reservations: Reservations,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    offered: Vec<TermSpan>,
}

impl From<Stored> for History {
    /// The spans come from a file or from another member, so they may be many and in any order.
    fn from(Stored { spans, reservations, mut offered }: Stored) -> Self {
        offered.truncate(SPANS_MAX);
        let mut history = Self { reservations, offered, ..Self::default() };
        spans.into_iter().rev().take(SPANS_MAX).for_each(|span| history.add_span(span));
        history
    }
}

impl From<History> for Stored {
    fn from(history: History) -> Self {
        Self { spans: history.spans, reservations: history.reservations, offered: history.offered }
    }
}

impl History {
    /// The history of an empty member that gets its data from a cluster with the history `source`.
    /// If the process exits before it has recorded any entry, the next start takes the terms from
    /// here.
    #[must_use]
    pub fn awaiting(source: &Self) -> Self {
        Self { offered: source.spans.clone(), ..Self::default() }
    }

    /// Records that a member has started on data at this entry and revision.
    pub fn start_at(&mut self, entry: EntryId, revision: i64) {
        if self.spans.is_empty() && !self.offered.is_empty() && entry.index > 0 {
            self.install(entry);
        }
        self.jump_to(entry);
        if entry.term == BOOTSTRAP_TERM {
            self.record_bootstrap_revision(entry.index, revision);
        }
    }

    fn record_bootstrap_revision(&mut self, index: u64, revision: i64) {
        // Only equality counts, so the low bits are enough.
        let checksum = Some(revision as u32);
        self.add_span(TermSpan { term: BOOTSTRAP_TERM, first: index, last: index, checksum });
    }

    /// Records that the data is now at this entry.
    pub fn jump_to(&mut self, entry: EntryId) {
        self.last_recorded = Some(entry);
        self.is_from_start = false;
        // Databases of etcd 3.4 do not have the term.
        if entry.index > 0 && entry.term > 0 {
            self.add_span(TermSpan {
                term: entry.term,
                first: entry.index,
                last: entry.index,
                checksum: None,
            });
        }
        // A term begins with the empty entry of its leader.
        let mut others = self.spans.iter().filter(|span| span.term < entry.term);
        self.awaits_checksum = others.any(|span| span.last.checked_add(1) == Some(entry.index));
    }

    /// Records the entries or the snapshot that the applier is about to take.
    pub fn follow(&mut self, input: &apply::Input) {
        match input {
            apply::Input::Entries(entries) => {
                self.record(entries);
                self.reservations.record(entries);
            }
            apply::Input::Install(snapshot) => self.install(snapshot.metadata.entry_id()),
            apply::Input::Synced(index) => self.synced = Some(*index),
            _ => {}
        }
    }

    /// This history as it may be stored: without the entries that were applied before their fsync.
    /// A crash may take those from the WAL, which would then count as rolled back.
    #[must_use]
    pub fn up_to_synced(&self) -> Self {
        let mut history = self.clone();
        // A term's first entry is applied only after its fsync.
        if let (Some(span), Some(synced)) = (history.spans.last_mut(), self.synced) {
            span.last = span.last.min(synced.max(span.first));
        }
        history
    }

    /// Records the [`History::introduction`] of a member that sends a snapshot, which has the
    /// history of its sender.
    pub fn expect_snapshot(&mut self, summary: &[u8]) {
        self.offered = decode_summary(summary).skip(1).take(SPANS_MAX).collect();
    }

    fn install(&mut self, snapshot: EntryId) {
        self.replace_by(snapshot);
        let source_spans = std::mem::take(&mut self.offered);
        let conflicts_with_source =
            |local: &TermSpan| source_spans.iter().any(|span| local.conflicts_with(span));
        if !self.spans.iter().any(conflicts_with_source) {
            self.add_spans_up_to(&source_spans, snapshot.index);
            self.jump_to(snapshot);
        }
    }

    /// Sets [`Replica::term_start`](replica::Replica::term_start). The bootstrap term has no
    /// leader, and another kind of checksum.
    pub fn set_term_start(&mut self, term_start: TermStart) {
        self.term_start =
            if term_start.term > BOOTSTRAP_TERM { term_start } else { TermStart::default() };
    }

    /// This history as it is reported to peers. A removal that was proposed twice can reopen a
    /// reservation whose replacement has already joined and been removed.
    #[must_use]
    pub fn for_peer_report(&self, cluster: &Cluster) -> Self {
        let reservations = self.reservations.without(|id| cluster.is_removed(id));
        Self { reservations, offered: Vec::new(), ..self.clone() }
    }

    /// The reservation for the replacement of the member that had these URLs.
    #[must_use]
    pub fn reservation_for(&self, peer_urls: &[String]) -> Option<Reservation> {
        self.reservations.find(peer_urls)
    }

    /// Records a snapshot. It may come from another history, so the earlier terms say nothing about
    /// the new data. They are adopted again from members with the same data.
    pub fn replace_by(&mut self, snapshot: EntryId) {
        // If the snapshot contradicts the old terms, this counts it in `rewrites` before they are
        // dropped.
        self.jump_to(snapshot);
        self.spans.clear();
        self.reservations = Reservations::default();
        self.jump_to(snapshot);
    }

    /// Records committed entries.
    pub fn record(&mut self, entries: &[Entry]) {
        let Some(last) = entries.last() else { return };
        if let (Some(last_recorded), Some(span)) = (&mut self.last_recorded, self.spans.last_mut())
            && last_recorded.term == last.term
            && span.term == last.term
            && !self.awaits_checksum
        {
            last_recorded.index = last.index;
            span.last = span.last.max(last.index);
            return;
        }
        for term in entries.chunk_by(|a, b| a.term == b.term) {
            self.record_term(term);
        }
    }

    fn record_term(&mut self, entries: &[Entry]) {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return };
        let previous_entry = self.last_recorded.filter(|last_recorded| {
            last_recorded.index + 1 == first.index && last_recorded.term > 0
        });
        self.awaits_checksum = previous_entry
            .is_some_and(|last_recorded| last_recorded.term != first.term || self.awaits_checksum);
        let checksum = if self.awaits_checksum { term_checksum(entries) } else { None };
        if checksum.is_some() {
            self.awaits_checksum = false;
        }
        self.last_recorded = Some(last.id());
        self.add_span(TermSpan {
            term: first.term,
            first: first.index,
            last: last.index,
            checksum,
        });
        if first.id() == (EntryId { term: BOOTSTRAP_TERM, index: 1 }) {
            self.is_from_start = true;
            self.record_bootstrap_revision(first.index, EMPTY_REVISION);
        }
    }

    /// Adds a span. If it contradicts the history, this member's files were replaced, and the
    /// history is reset.
    fn add_span(&mut self, span: TermSpan) {
        if self.spans.iter().any(|existing| existing.conflicts_with(&span)) {
            self.spans.clear();
            self.rewrites = self.rewrites.saturating_add(1);
        }
        match self.spans.binary_search_by_key(&span.term, |existing| existing.term) {
            Ok(position) => {
                let existing = &mut self.spans[position];
                existing.first = existing.first.min(span.first);
                existing.last = existing.last.max(span.last);
                existing.checksum = existing.checksum.or(span.checksum);
            }
            Err(position) => self.spans.insert(position, span),
        }
        if self.spans.len() > SPANS_MAX {
            // The bootstrap term is kept, because its checksum shows which data the cluster
            // started with.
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
        self.add_spans_up_to(&other.spans, end);
    }

    /// Adds what these spans say about the entries up to the index `end`.
    fn add_spans_up_to(&mut self, spans: &[TermSpan], end: u64) {
        for span in spans.iter().filter(|span| span.first <= end) {
            self.add_span(TermSpan { last: span.last.min(end), ..*span });
        }
    }

    /// Whether the two members have applied different entries at some index, or the same entries to
    /// different data.
    #[must_use]
    pub fn conflicts_with(&self, other: &Self) -> bool {
        self.conflicts_with_spans(other.spans.iter().copied())
            || other.cannot_verify_origin_of(self.spans.first())
    }

    fn conflicts_with_spans(&self, spans: impl Iterator<Item = TermSpan> + Clone) -> bool {
        let first = spans.clone().next();
        self.cannot_verify_origin_of(first.as_ref())
            || spans.into_iter().any(|span| self.conflicts_with_span(&span))
    }

    fn conflicts_with_span(&self, span: &TermSpan) -> bool {
        if self.term_start.term == span.term
            && checksums_differ(self.term_start.checksum, span.checksum)
        {
            return true;
        }
        // Indexes rise with the terms, so the nearest spans show any conflict.
        let position = self.spans.partition_point(|local| local.term < span.term);
        let mut nearest = self.spans.iter().skip(position.saturating_sub(1)).take(3);
        nearest.any(|local| local.conflicts_with(span))
    }

    /// Whether this is a restored backup, and the history with this first span does not show which
    /// data it began with.
    fn cannot_verify_origin_of(&self, first: Option<&TermSpan>) -> bool {
        self.is_restored()
            && first.is_some_and(|span| span.term > BOOTSTRAP_TERM || span.checksum.is_none())
    }

    /// Whether the data is a restored backup to which no leader has added anything.
    #[must_use]
    pub fn is_restored(&self) -> bool {
        matches!(self.spans[..], [TermSpan { term: BOOTSTRAP_TERM, checksum: Some(revision), .. }]
            if i64::from(revision) != EMPTY_REVISION)
    }

    /// The handshake summary that peers receive before this member's messages, for
    /// [`History::admits`]. It holds the start of the last term and then the spans, and does not
    /// change while the last term only grows.
    #[must_use]
    pub fn introduction(&self) -> Bytes {
        let Some((newest, earlier)) = self.spans.split_last() else { return Bytes::new() };
        let (old, recent) = earlier.split_at(earlier.len().saturating_sub(SUMMARY_TERMS_MAX));
        let mut out = vec![handshake::VERSION];
        let TermStart { term, index, checksum } = self.term_start;
        TermSpan { term, first: index, last: index, checksum }.encode(&mut out);
        for span in old.first().into_iter().chain(recent) {
            span.encode(&mut out);
        }
        TermSpan { last: newest.first, ..*newest }.encode(&mut out);
        out.into()
    }

    /// Whether Raft may receive the messages of a member with this [`History::introduction`].
    #[must_use]
    pub fn admits(&self, summary: &[u8]) -> bool {
        if known_bug!("heal-accepts-foreign-history") {
            return true;
        }
        let mut spans = decode_summary(summary);
        let term_start = spans.next();
        let has_diverged = term_start.is_some_and(|remote| self.has_other_term_start(&remote))
            || self.conflicts_with_spans(spans);
        !has_diverged
    }

    /// Whether this member knows a different start of the same term, or has applied an earlier term
    /// where a new one begins.
    fn has_other_term_start(&self, remote: &TermSpan) -> bool {
        let TermStart { term, index, checksum } = self.term_start;
        let applied = self.spans.binary_search_by_key(&remote.term, |span| span.term);
        let has_applied_another = applied
            .is_ok_and(|position| checksums_differ(self.spans[position].checksum, remote.checksum));
        let is_new_term = remote.term > term.max(self.last_term());
        let overlaps_applied = is_new_term && remote.first <= self.last_index();
        let has_logged_another = term == remote.term
            && (index != remote.first || checksums_differ(checksum, remote.checksum));
        has_applied_another || overlaps_applied || has_logged_another
    }

    /// Whether both members have applied the same first request of a term, which proves a common
    /// origin.
    #[must_use]
    pub fn shares_a_term_with(&self, other: &Self) -> bool {
        let pairs =
            self.spans.iter().flat_map(|local| other.spans.iter().map(move |other| (local, other)));
        pairs
            .filter(|(local, _)| local.term > BOOTSTRAP_TERM)
            .any(|(a, b)| a.term == b.term && a.checksum.is_some() && a.checksum == b.checksum)
    }

    /// Whether the two differ at most in the length of the last term. That alone is not worth a
    /// disk write.
    #[must_use]
    pub fn has_same_terms(&self, other: &Self) -> bool {
        let without_last_index = |span: &TermSpan| (span.term, span.first, span.checksum);
        self.spans.iter().map(without_last_index).eq(other.spans.iter().map(without_last_index))
            && self.reservations == other.reservations
    }

    /// Whether the first request of this term is known.
    #[must_use]
    pub fn has_checksum(&self, term: u64) -> bool {
        self.spans.iter().any(|span| span.term == term && span.checksum.is_some())
    }

    /// The last index that the member is known to have applied.
    #[must_use]
    pub fn last_index(&self) -> u64 {
        self.spans.last().map_or(0, |span| span.last)
    }

    /// The term of that entry.
    #[must_use]
    pub fn last_term(&self) -> u64 {
        self.spans.last().map_or(0, |span| span.term)
    }

    /// Whether this process built the data from the Raft log alone, starting empty and without a
    /// snapshot.
    pub(crate) fn is_from_start(&self) -> bool {
        self.is_from_start
    }

    /// How many times this process has seen entries that contradict the history.
    #[must_use]
    pub fn rewrites(&self) -> u32 {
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
            restarted.start_at(receiver.last_recorded.expect("installed"), 9);
            prop_assert_eq!(&restarted.spans, &receiver.spans);
            prop_assert!(!receiver.conflicts_with(&sender));
            prop_assert!(receiver.conflicts_with(&other) && !receiver.admits(&other.introduction()));
        }

        #[test]
        fn a_fork_is_found_wherever_it_starts_and_however_far_both_sides_go(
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
        fn any_bytes_can_be_decoded_as_a_handshake_summary(bytes: Vec<u8>, terms in terms(1..5)) {
            let introduction = [&[handshake::VERSION][..], &bytes].concat();
            let admits = history(&log(&[], 0, &terms), 3).admits(&introduction);
            prop_assert!(admits || bytes.len() >= 32);
        }
    }

    #[test]
    fn a_restart_before_the_first_request_of_a_term_does_not_lose_its_checksum() {
        let entries = log(&log(&[], 0, &[3]), 1, &[4]);
        let mut restarted = stored(&history(&entries[..5], 2));
        restarted.start_at(entries[4].id(), 1);
        restarted.record(&entries[5..]);
        assert_eq!(restarted.spans, history(&entries, 2).spans);
    }

    #[test]
    fn a_second_leader_of_a_term_is_rejected_before_anything_of_it_is_applied() {
        let common = log(&[], 0, &[3, 3]);
        let with_log = |log: &[Entry], batch| {
            let mut term_start = TermStart::default();
            for entries in log.chunks(batch) {
                term_start.follow(entries, |index| Some(log[index.checked_sub(2)? as usize].term));
            }
            let mut history = history(&common[..6], 2);
            history.set_term_start(term_start);
            history
        };
        let local = log(&common, 1, &[2]);
        for batch in 1..5 {
            let admits = |remote: &[Entry]| {
                with_log(&local, 3).admits(&with_log(remote, batch).introduction())
            };
            assert!((6..=local.len()).all(|len| admits(&local[..len])));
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
        let initial_member = stored(&history(&entries, 2));
        assert!(initial_member.conflicts_with(&restored(7)));
        assert!(restored(8).conflicts_with(&restored(7)));
        assert!(!restored(7).conflicts_with(&restored(7)));
        assert!(!initial_member.conflicts_with(&restored(EMPTY_REVISION)));
        assert!(!restored(7).admits(&initial_member.introduction()));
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
    fn what_is_stored_is_not_ahead_of_the_wal() {
        let log = log(&[], 0, &[3, 5]);
        for (synced, last) in [(7, 7), (10, 10), (u64::MAX, 10)] {
            let mut history = History::default();
            history.follow(&apply::Input::Synced(synced));
            history.record(&log);
            assert_eq!((history.last_index(), history.up_to_synced().last_index()), (10, last));
            assert!(history.up_to_synced().has_same_terms(&history));
        }
    }

    #[test]
    fn two_bootstraps_share_no_term() {
        let bootstrap = log(&[], 0, &[3]);
        let [one, other] = [1, 2].map(|origin| history(&log(&bootstrap, origin, &[4]), 2));
        assert!(one.shares_a_term_with(&one));
        assert!(!one.shares_a_term_with(&other));
    }

    #[test]
    fn files_that_were_exchanged_under_the_history_are_noticed() {
        let bootstrap = log(&[], 0, &[3]);
        let mut history = stored(&history(&log(&bootstrap, 1, &[4, 4]), 2));
        history.jump_to(bootstrap[3].id());
        history.record(&log(&bootstrap, 2, &[1])[4..]);
        assert_eq!(history.rewrites(), 1);
    }
}
