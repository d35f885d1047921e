//! Reading a WAL without holding its entries.

use raft::Entry;
use wal::Survey;

use crate::support::{create, dir, disk, entry, state};

#[test]
fn a_survey_yields_the_entries_that_count_when_it_is_made() {
    for seed in 0..20 {
        let disk = disk();
        let mut wal = create(&disk, 512);
        let mut log = Vec::<Entry>::new();
        let mut term = 1;
        for step in 1..40 {
            // A new leader overwrites up to three entries.
            if (step * 7 + seed) % 5 == 0 {
                term += 1;
                log.truncate(log.len().saturating_sub((step + seed / 5) % 4));
            }
            log.push(entry(term, log.len() as u64 + 1, format!("step {step}")));
            wal.save(&state(term, 1, 0), &log[log.len() - 1..], true).expect("saved");
        }
        let read = |after| Survey::read(&disk, dir(), after as u64).expect("segments");
        let surveys = Vec::from_iter((0..=log.len()).map(read));
        wal.save(&state(term + 1, 1, 0), &[entry(term + 1, 1, "later")], true).expect("saved");
        for (after, (survey, corruption)) in surveys.into_iter().enumerate() {
            assert!(corruption.is_none() && survey.summary().entries.is_empty());
            assert_eq!(survey.entry_count(), (log.len() - after) as u64);
            let entries: Result<Vec<_>, _> = survey.entries().collect();
            assert_eq!(entries.expect("entries"), log[after..], "seed {seed}, after {after}");
        }
    }
}
