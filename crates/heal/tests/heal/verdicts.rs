//! Replays the recorded verdicts in `tests/scripts`.

use cluster::Contact;

use crate::*;

fn decide(case: &str) -> String {
    let hash = |value: &str| KvHash {
        hash: value.as_bytes()[0].into(),
        compact_revision: -1,
        revision: 1,
    };
    let members =
        Vec::from_iter((1..).zip(case.split(' ').map(|it| Vec::from_iter(it.split(':')))));
    let mut cluster = Cluster::from_members(
        7,
        members.iter().map(|(id, words)| {
            let is_learner = words.contains(&"learner") || words.contains(&"standby");
            Member { is_learner, ..member(*id) }
        }),
    );
    cluster.set_ids(1, 7);
    let mut comparison = Comparison::of(hash(members[0].1[0]));
    let mut check = HashCheck::default();
    for (id, words) in members.iter().filter(|(_, words)| words[0] != "-") {
        let is_current = !words.contains(&"lagging");
        let mut standings = words.iter().map(|word| Standing::from_header(Some(word.as_bytes())));
        let standing = standings.find(|it| *it != Standing::Unverified).unwrap_or(Standing::Sound);
        if *id == 1 {
            comparison.standing = standing;
            check.is_current = is_current;
            if is_current {
                comparison.record_read(&empty_store());
            }
            continue;
        }
        let hash = match words[0] {
            "?" => None,
            "<" => Some(PeerHash::Future),
            ">" => Some(PeerHash::Known(hash("a"))),
            value => Some(PeerHash::Known(hash(value))),
        };
        let revision = (words[0] == ">").then_some(2);
        let contact =
            if words.contains(&"standby") { Contact::Standby(1) } else { Contact::Ordinary };
        let response = Response { hash, revision, is_current, standing, contact };
        let health = words.iter().find(|word| word.ends_with("healthy"));
        let report =
            health.map(|word| PeerReport { is_sound: *word == "healthy", ..PeerReport::default() });
        comparison.responses.insert(*id, response);
        check.add_peer(*id, response, report, &cluster);
    }
    let alarms = comparison.alarms(&cluster);
    check.comparison = Some(comparison);
    format!("{} {alarms:?}", check.evaluate(&cluster).name())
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
