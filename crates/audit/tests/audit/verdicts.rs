//! Replays the recorded verdicts in `tests/scripts`.

use std::collections::BTreeMap;

use audit::{Comparison, LocalHash, PeerHash, PeerReport, Response, Standing};
use cluster::{Cluster, Contact, Member};

use crate::{Database, hash};

fn standing(words: &[&str]) -> Standing {
    let mut standings = words.iter().map(|word| Standing::from_header(Some(word.as_bytes())));
    standings.find(|standing| *standing != Standing::Unverified).unwrap_or(Standing::Sound)
}

fn response(words: &[&str]) -> Response {
    let known = |letter: &str| Some(PeerHash::Known(hash(letter.as_bytes()[0].into())));
    let health = words.iter().find(|word| word.ends_with("healthy"));
    Response {
        hash: match words[0] {
            "?" => None,
            "<" => Some(PeerHash::Future),
            ">" => known("a"),
            letter => known(letter),
        },
        revision: (words[0] == ">").then_some(3),
        is_current: !words.contains(&"lagging"),
        standing: standing(words),
        contact: if words.contains(&"standby") { Contact::Standby(1) } else { Contact::Ordinary },
        report: health
            .map(|word| PeerReport { is_sound: *word == "healthy", ..PeerReport::default() }),
    }
}

fn decide(case: &str) -> String {
    let members =
        BTreeMap::from_iter((1..).zip(case.split(' ').map(|it| Vec::from_iter(it.split(':')))));
    let member = |(id, words): (&u64, &Vec<&str>)| {
        let is_learner = words.contains(&"learner") || words.contains(&"standby");
        Member { id: *id, is_learner, ..Member::default() }
    };
    let mut cluster = Cluster::from_members(7, members.iter().map(member));
    cluster.set_ids(1, 7);
    let running = members.iter().filter(|(_, words)| words[0] != "-");
    let mut responses = BTreeMap::from_iter(running.map(|(id, words)| (*id, response(words))));
    let own = responses.remove(&1).expect("the first member runs");
    let local = LocalHash { hash: own.known_hash().expect("a hash"), is_ambiguous: false };
    let mut comparison = Comparison::new(local, own.standing, responses);
    if own.is_current {
        comparison.record_read(&Database::new().store.reader());
    }
    format!("{} {:?}", comparison.verdict(&cluster).name(), comparison.alarms(&cluster))
}

#[test]
fn the_verdicts_are_the_recorded_ones() {
    let replay = |line: &str| match line.split("=>").next().unwrap_or_default().trim() {
        case if case.is_empty() || case.starts_with('#') => format!("{line}\n"),
        case => format!("{case:<50} => {}\n", decide(case)),
    };
    let dir = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts");
    testkit::script::check_all(&dir, |script| script.lines().map(replay).collect());
}
