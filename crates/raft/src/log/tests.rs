//! Tests the search for the position where two logs may match.

use super::*;
use crate::rng::Rng;
use crate::storage::MemoryStorage;

/// `find_conflict_by_term` returns what its documentation says, also where the log is compacted.
#[test]
fn find_conflict_by_term_matches_its_specification() {
    for seed in 0..300 {
        let mut rng = Rng::new(seed, 0);
        let mut term = 1;
        let last = 1 + u64::from(rng.below(12));
        let entries: Vec<_> = (1..=last)
            .map(|index| {
                term += u64::from(rng.below(2));
                Entry { term, index, ..Entry::default() }
            })
            .collect();
        let stable = rng.below(last as u32 + 1) as usize;
        let mut storage = MemoryStorage::new();
        storage.append(&entries[..stable]);
        let mut log = RaftLog::new(storage, 0);
        log.append(entries[stable..].to_vec(), stable as u64 + 1, &mut Logger::new(None));
        if stable > 0 {
            // compacting up to 0 is an error, which does not matter here
            let _ = log.storage.compact(u64::from(rng.below(stable as u32 + 1)));
        }
        let before_first = log.first_index() - 1;
        for index in 0..last + 3 {
            for term in 0..term + 2 {
                let term_at = |index: u64| match index {
                    _ if index < before_first || index > last => None,
                    0 => Some(0),
                    _ => Some(entries[index as usize - 1].term),
                };
                let fits = |&at: &u64| at == 0 || term_at(at).is_none_or(|local| local <= term);
                let at = (0..=index).rev().find(fits).unwrap_or(0);
                let expected = EntryId { term: term_at(at).unwrap_or(0), index: at };
                let found = log.find_conflict_by_term(EntryId { term, index });
                assert_eq!(found, expected, "seed {seed}, ({index}, {term})");
            }
        }
    }
}
