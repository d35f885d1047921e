use std::time::Duration;

use client::ResponseHeader;
use client::cluster::Member as Entry;
use client::maintenance::StatusResponse;
use cluster::releases::Condition;

use super::*;
use crate::Severity::{self, Critical, Info, Warning};
use crate::facts::{Certificate, Endpoint, Failure, Hashes, Identity, Port, Sample};
use crate::text::{DAY, HOUR};

const NOW: i64 = 2_000_000_000;
const MIB: i64 = 1 << 20;
const SYNCS: &str = "etcd_disk_wal_fsync_duration_seconds";

/// A histogram in which `slow` of `all` observations are between the two bounds.
fn histogram(name: &str, label: &str, [low, high]: [f64; 2], slow: u64, all: u64) -> String {
    let buckets = [(low, all - slow), (high, all), (f64::INFINITY, all)];
    buckets
        .map(|(bound, count)| format!("{name}_bucket{{{label}le=\"{bound}\"}} {count}\n"))
        .concat()
}

/// The metrics of a healthy member, after `lines`, which take precedence.
fn page(lines: &str) -> Result<Readings, Failure> {
    let round_trips = (1..=3).map(|id| {
        let name = "etcd_network_peer_round_trip_time_seconds";
        histogram(name, &format!("To=\"{id}\","), [0.1024, 0.2048], 0, 10)
    });
    Ok(Readings::parse(&format!(
        "{lines}\netcd_server_quota_backend_bytes 2.147483648e+09\nprocess_open_fds 30\nprocess_max_fds 1000\n\
         process_start_time_seconds {}\netcd_server_leader_changes_seen_total 1\netcd_debugging_mvcc_keys_total 10\n\
         etcd_debugging_mvcc_compact_revision 1\netcd_cluster_version{{cluster_version=\"3.7\"}} 1\n{}{}{}",
        NOW - 30 * DAY,
        histogram(SYNCS, "", [0.128, 1.024], 0, 100),
        histogram("etcd_disk_backend_commit_duration_seconds", "", [0.256, 1.024], 0, 100),
        round_trips.collect::<String>(),
    )))
}

fn healthy() -> ClusterState {
    let entry = |id: u64| Entry {
        id,
        name: format!("m{id}"),
        peer_urls: vec![format!("http://m{id}:2380")],
        client_urls: vec![format!("http://m{id}:2379")],
        is_learner: false,
    };
    let member = |id| {
        let header = ResponseHeader { cluster_id: 7, member_id: id, revision: 50, raft_term: 2 };
        let status = StatusResponse {
            header: Some(header),
            version: "3.7.5".to_owned(),
            leader: 1,
            raft_index: 60,
            raft_applied_index: 60,
            db_size: 10 * MIB,
            db_size_in_use: 8 * MIB,
            ..StatusResponse::default()
        };
        let list = Some(Ok([1, 2, 3].map(entry).to_vec()));
        let first = Sample { status, metrics: page(""), list, read: Some(Ok(())) };
        let url = format!("http://m{id}:2379");
        let observation =
            Observation { url, last: first.clone(), first, elapsed: Duration::from_secs(3) };
        Member { entry: entry(id), wrong_urls: Vec::new(), observation: Ok(observation) }
    };
    let identity = Ok(Identity { cluster_id: 7, member_id: 1 });
    ClusterState {
        v2_keys: Vec::new(),
        users: Ok(None),
        endpoints: vec![Endpoint {
            url: "m1:2379".to_owned(),
            identity,
            lacks_leader: false,
            knows_successor: false,
        }],
        cluster_id: 7,
        members: Ok([1, 2, 3].map(member).to_vec()),
        hashes: hashes([(5, 50); 3]),
        ports: Vec::new(),
    }
}

/// The hash and the hashed revision of each member.
fn hashes(responses: [(u32, i64); 3]) -> Hashes {
    let hash =
        |(value, revision)| Ok(cluster::hashes::Hash { value, compact_revision: 1, revision });
    Hashes::Requested((1..).zip(responses.map(hash)).collect())
}

fn member(facts: &mut ClusterState, id: usize) -> &mut Member {
    &mut facts.members.as_mut().expect("listed")[id - 1]
}

/// A cluster state in which the observation of the third member is changed.
fn changed(change: impl FnOnce(&mut Observation)) -> ClusterState {
    let mut facts = healthy();
    change(member(&mut facts, 3).observation.as_mut().expect("observed"));
    facts
}

fn report(facts: &ClusterState) -> Report {
    run_checks(facts, &Options::default(), NOW)
}

fn found(facts: &ClusterState) -> Vec<(&'static str, Severity)> {
    report(facts).findings.iter().map(|finding| (finding.check, finding.severity)).collect()
}

fn failed(facts: &ClusterState) -> Vec<&'static str> {
    let notes = report(facts).not_checked;
    let mut checks: Vec<_> = notes.iter().filter(|it| !it.skipped).map(|it| it.check).collect();
    checks.dedup();
    checks
}

#[test]
fn a_healthy_cluster_passes_all_checks_that_apply() {
    let names = Check::ALL.map(Check::name);
    assert_eq!(report(&healthy()).passed, names[..15]);
    assert!(found(&healthy()).is_empty() && failed(&healthy()).is_empty());
    let options = Options { skip: [Check::Quota].into(), ..Options::default() };
    let skipping = run_checks(&healthy(), &options, NOW);
    assert!(!skipping.passed.contains(&"quota"));
}

#[test]
fn quotas_by_prefix_and_tight_disks_are_judged_and_settings_compared() {
    let tenant = |used: u64, enforced: u8| {
        let lines = [
            "rules_checksum 7".to_owned(),
            format!(r#"used{{prefix="/a/",resource="keys"}} {used}"#),
            r#"limit{prefix="/a/",resource="keys"} 100"#.to_owned(),
            format!(r#"enforced{{prefix="/a/"}} {enforced}"#),
        ];
        lines.map(|line| format!("etcd_server_prefix_quota_{line}\n")).concat()
    };
    let disk = |free: u64| {
        let lines = [
            "retention_seconds 300",
            "disk_full 0",
            "disk_needed_bytes 100",
            &format!("disk_available_bytes {free}"),
        ];
        lines.map(|line| format!("etcd_server_auto_free_{line}\n")).concat()
    };
    // Only one member has the setting, which is the first warning of each case.
    for (lines, expected) in [
        (tenant(79, 1), &[Warning][..]),
        (tenant(80, 1), &[Warning, Info]),
        (tenant(500, 0), &[Warning, Info]),
        (tenant(100, 1), &[Warning, Warning]),
        (disk(150), &[Warning]),
        (disk(149), &[Warning, Warning]),
        (disk(99), &[Critical, Warning]),
    ] {
        let expected: Vec<_> = expected.iter().map(|severity| ("quota", *severity)).collect();
        assert_eq!(found(&changed(|it| it.last.metrics = page(&lines))), expected, "{lines}");
    }
}

#[test]
fn no_history_is_dropped_for_the_alarm_of_a_member_that_is_down() {
    for (alarmed, compacts) in [(1, false), (3, true)] {
        let mut facts = changed(|it| {
            it.last.metrics = page("etcd_server_auto_free_retention_seconds 300");
            it.last.status.errors = vec![format!("memberID:{alarmed} alarm:NOSPACE")];
        });
        (1..=2).for_each(|id| member(&mut facts, id).observation = Err(Failure::new("refused")));
        let found = report(&facts).findings.into_iter().find(|it| it.check == "alarms");
        assert_eq!(found.expect("an alarm").remedy.contains("compaction"), compacts);
    }
}

#[test]
fn no_history_is_dropped_for_the_alarm_of_a_former_member() {
    for (alarmed, compacts) in [(&[9][..], false), (&[9, 3], true), (&[0], true)] {
        let errors = alarmed.iter().map(|id| format!("memberID:{id} alarm:NOSPACE"));
        let facts = changed(|it| it.last.status.errors = errors.clone().collect());
        let remedy = report(&facts).findings.remove(0).remedy;
        assert_eq!(remedy.contains("compaction"), compacts, "{remedy}");
        assert!(remedy.contains("alarm disarm"), "{remedy}");
    }
}

#[test]
fn the_advice_for_an_alarm_begins_with_the_disk_that_has_caused_it() {
    for (alarmed, free, db_size, is_disk) in [
        (3, 10, 10 * MIB, true),
        (3, 10, 2048 * MIB, false),
        (3, 150, 10 * MIB, false),
        (1, 10, 10 * MIB, false),
    ] {
        let facts = changed(|it| {
            it.last.metrics = page(&format!(
                "etcd_server_auto_free_disk_needed_bytes 100\netcd_server_auto_free_disk_available_bytes {free}"
            ));
            it.last.status.db_size = db_size;
            it.last.status.errors = vec![format!("memberID:{alarmed} alarm:NOSPACE")];
        });
        let found = report(&facts).findings.into_iter().find(|it| it.check == "alarms");
        let remedy = found.expect("an alarm").remedy;
        let first = remedy.lines().next().expect("a line");
        assert_eq!(first.contains("The disk of m3"), is_disk, "{remedy}");
        assert_eq!(remedy.contains("--quota-backend-bytes"), !is_disk, "{remedy}");
    }
}

#[test]
fn a_full_disk_is_not_disarmed_and_costs_history_only_if_that_can_help() {
    for (db_size, compacts) in [(MIB, false), (100 * MIB, true)] {
        let facts = changed(|it| {
            it.last.metrics = page(
                "etcd_server_auto_free_disk_full 1\netcd_server_auto_free_disk_available_bytes 5000000",
            );
            it.last.status.db_size = db_size;
            it.last.status.errors = vec!["memberID:3 alarm:NOSPACE".to_owned()];
        });
        assert_eq!(found(&facts), [("alarms", Critical), ("disk", Critical)]);
        let remedy = report(&facts).findings.remove(0).remedy;
        assert_eq!(remedy.contains("compaction"), compacts, "{remedy}");
        assert_eq!(remedy.contains("defrag"), compacts, "{remedy}");
        assert!(!remedy.contains("disarm") && !remedy.contains("# \""), "{remedy}");
    }
}

#[test]
fn the_quota_of_a_standby_concerns_only_that_standby() {
    let earlier = "etcd_server_standby_lag_seconds 0";
    let current = format!("{earlier}\netcd_server_standby_out_of_space{{cause=\"quota\"}} 0");
    for (lines, quota, expected, advice) in [
        (&*current, MIB, &[Warning][..], "m3 --quota-backend-bytes=2147483648"),
        (&*current, 2048 * MIB, &[Warning], "m3:2379 etcdctl defrag"),
        (earlier, MIB, &[Critical, Warning], "compaction"),
    ] {
        let mut facts = changed(|it| {
            it.last.metrics = page(lines);
            it.last.status.db_size = 4 * quota;
            it.last.status.db_size_quota = quota;
        });
        member(&mut facts, 3).entry.is_learner = true;
        let mut findings = report(&facts).findings;
        findings.retain(|it| it.check == "quota");
        assert_eq!(findings.iter().map(|it| it.severity).collect::<Vec<_>>(), expected);
        assert!(findings[0].remedy.contains(advice), "{findings:?}");
        assert_eq!(findings[0].remedy.contains("compaction"), lines == earlier);
    }
}

#[test]
fn no_check_passes_without_the_facts_that_it_needs() {
    let mut facts = healthy();
    member(&mut facts, 2).observation = Err(Failure::new("refused"));
    assert_eq!(found(&facts), [("reachability", Warning)]);
    assert_eq!(failed(&facts), Check::ALL.map(Check::name));

    let facts = changed(|it| it.last.metrics = Err(Failure::new("404")));
    let expected = "versions quota forecast compaction disk network elections descriptors";
    assert_eq!(failed(&facts).join(" "), expected);
}

#[test]
fn a_standby_shows_its_lag_and_is_not_to_be_promoted() {
    for (seconds, revisions, own, severity, text) in [
        ("0.4", "0", 50, Info, "0 revisions and up to 1"),
        ("86400", "+Inf", 8, Warning, "42 revisions and up to"),
        ("+Inf", "+Inf", 50, Warning, "an unknown number of revisions and an unknown time"),
    ] {
        let mut facts = changed(|it| {
            it.last.status.header.as_mut().expect("a header").revision = own;
            it.last.metrics = page(&format!(
                "etcd_server_standby_lag_seconds {seconds}\netcd_server_standby_lag_revisions {revisions}\n\
                 etcd_server_standby_max_staleness_seconds 5"
            ));
        });
        member(&mut facts, 3).entry.is_learner = true;
        let findings = report(&facts).findings;
        let lag = findings.iter().find(|it| it.check == "lag").expect("a finding");
        assert_eq!(lag.severity, severity);
        assert!(lag.summary.contains(text), "{}", lag.summary);
        assert!(findings.iter().all(|it| !it.remedy.contains("member promote")));
    }
}

#[test]
fn a_takeover_that_a_member_or_an_endpoint_knows_of_is_critical() {
    let knowing = |value: u8| {
        changed(|it| {
            it.last.metrics = page(&format!("etcd_server_standby_successor_known {value}"))
        })
    };
    assert_eq!(found(&knowing(1)), [("reachability", Critical)]);
    assert!(found(&knowing(0)).is_empty());
    let mut unlisted = ClusterState { members: Err(Failure::new("refused")), ..healthy() };
    unlisted.endpoints[0].knows_successor = true;
    assert!(found(&unlisted).contains(&("reachability", Critical)));
}

/// A cluster state in which the third member is a learner with this release.
fn with_release(release: &str) -> ClusterState {
    let mut facts = changed(|it| release.clone_into(&mut it.last.status.version));
    member(&mut facts, 3).entry.is_learner = true;
    facts
}

/// The severities of the findings about the release of the third member.
fn about_release(facts: &ClusterState, options: &Options) -> Vec<Severity> {
    let mut findings = run_checks(facts, options, NOW).findings;
    findings.retain(|it| it.check == "versions" && it.evidence.starts_with("m3:"));
    findings.iter().map(|it| it.severity).collect()
}

#[test]
fn a_release_is_judged_by_the_use_of_authentication_unless_it_is_allowed() {
    let allowing = Options { allow_unsafe_release: true, ..Options::default() };
    for (release, without_users, with_users) in [
        ("3.7.1", None, None),
        ("3.7.0", Some(Info), Some(Info)),
        ("3.6.8", Some(Info), Some(Critical)),
        ("3.5.17", Some(Critical), Some(Critical)),
        ("3.7.999", Some(Info), Some(Info)),
        ("3.8.1", Some(Critical), Some(Critical)),
        ("3.7.0-rc.0", Some(Critical), Some(Critical)),
        ("", Some(Critical), Some(Critical)),
        ("new", Some(Critical), Some(Critical)),
    ] {
        for (users, expected) in [(None, without_users), (Some(Condition::Users), with_users)] {
            let facts = ClusterState { users: Ok(users), ..with_release(release) };
            let found = about_release(&facts, &Options::default());
            assert_eq!(found, Vec::from_iter(expected), "{release} {users:?}");
            assert_eq!(about_release(&facts, &allowing), Vec::from_iter(expected.map(|_| Info)));
        }
    }
    let unanswered = ClusterState { users: Err("no answer".to_owned()), ..with_release("3.6.8") };
    assert!(failed(&unanswered).contains(&"versions"));
}

#[test]
fn what_a_member_of_quorate_has_noticed_counts_against_a_release() {
    for (count, expected) in [(0, Info), (1, Critical)] {
        let mut facts = with_release("3.7.0");
        let ours = member(&mut facts, 1).observation.as_mut().expect("observed");
        ours.last.metrics = page(&format!(
            "etcd_server_go_version{{server_go_version=\"rustc\"}} 1\n\
             etcd_server_unsafe_peers_by_condition{{condition=\"nested-transactions\"}} {count}"
        ));
        assert_eq!(about_release(&facts, &Options::default()), [expected]);
    }
}

#[test]
fn only_a_majority_of_all_voters_names_the_member_to_replace() {
    let mut facts = healthy();
    facts.hashes = hashes([(5, 50), (6, 50), (5, 50)]);
    assert!(
        report(&facts).findings[0].remedy.contains("=http://m1:2379 etcdctl member remove 2\n")
    );
    for responses in [[(5, 50), (6, 50), (7, 50)], [(5, 50), (6, 50), (5, 51)]] {
        facts.hashes = hashes(responses);
        assert_eq!(found(&facts), [("hashes", Critical)]);
        assert!(!report(&facts).findings[0].remedy.contains("member remove"));
    }
    facts.hashes = hashes([(5, 50), (6, 51), (5, 50)]);
    assert_eq!((found(&facts), failed(&facts)), (vec![], vec!["hashes"]));
}

#[test]
fn a_member_with_damaged_pages_is_to_be_replaced_only_beside_a_sound_majority() {
    let damage = |it: &mut Observation| {
        it.last.metrics = page("etcd_server_scrub_damaged_pages 2");
        it.last.status.errors.push("a read has met damage".to_owned());
    };
    let mut facts = changed(damage);
    assert_eq!(found(&facts), [("alarms", Critical)]);
    let remedy = &report(&facts).findings[0].remedy;
    assert!(
        remedy.contains("m3:2379 etcdctl defrag\n") && remedy.contains("replace m3"),
        "{remedy}"
    );
    damage(member(&mut facts, 2).observation.as_mut().expect("observed"));
    assert_eq!(found(&facts), [("alarms", Critical); 2]);
    assert!(report(&facts).findings.iter().all(|it| it.remedy.contains("Remove no member")));

    let facts = changed(|it| it.last.metrics = page("etcd_server_scrub_db_sealed 0"));
    assert_eq!(found(&facts), [("alarms", Warning)]);
}

#[test]
fn without_a_quorum_the_advice_begins_with_the_members_and_restores_no_snapshot() {
    let mut without_leader = healthy();
    without_leader.endpoints[0].lacks_leader = true;
    let mut alone = changed(|it| it.last.status.leader = 0);
    for id in [1, 2] {
        member(&mut alone, id).observation = Err(Failure::new("refused"));
    }
    for facts in [without_leader, alone] {
        let findings = report(&facts).findings;
        let remedy = &findings.iter().find(|it| it.check == "quorum").expect("a finding").remedy;
        assert!(remedy.starts_with("# Start the stopped members"), "{remedy}");
        assert!(remedy.contains("docs/tasks/lost-quorum.md"), "{remedy}");
        assert!(findings.iter().all(|it| !it.remedy.contains("snapshot restore")));
    }
}

#[test]
fn among_different_releases_no_member_is_to_be_removed_for_its_data() {
    let mut facts = changed(|it| "3.7.1".clone_into(&mut it.last.status.version));
    facts.hashes = hashes([(5, 50), (6, 50), (5, 50)]);
    let remedy = &report(&facts).findings[0].remedy;
    assert!(remedy.contains("=http://m2:2379 etcdctl snapshot save 2.db\n"), "{remedy}");
    assert!(!remedy.contains("member remove"), "{remedy}");
}

#[test]
fn revisions_must_be_equal_only_at_rest() {
    let lose = |look: &mut Sample| look.status.header.as_mut().expect("a header").revision -= 1;
    assert_eq!(found(&changed(|it| lose(&mut it.first))), []);
    let facts = changed(|it| [&mut it.first, &mut it.last].into_iter().for_each(lose));
    assert_eq!(found(&facts), [("hashes", Critical)]);
}

#[test]
fn a_list_that_differs_only_once_is_a_change_in_progress() {
    let drop_one = |look: &mut Sample| {
        look.list.as_mut().and_then(|list| list.as_mut().ok()).expect("a list").pop();
    };
    assert_eq!(found(&changed(|it| drop_one(&mut it.last))), []);
    let facts = changed(|it| [&mut it.first, &mut it.last].into_iter().for_each(drop_one));
    assert_eq!(found(&facts), [("members", Critical); 2]);
}

#[test]
fn the_count_of_full_prefixes_says_when_the_metrics_omit_some() {
    for (omitted, end) in [(0, "keys: 1"), (7, "keys: at least 1")] {
        let lines = [
            "rules_checksum 1",
            &format!("omitted {omitted}"),
            r#"used{prefix="/a/",resource="keys"} 2"#,
            r#"limit{prefix="/a/",resource="keys"} 2"#,
            r#"enforced{prefix="/a/"} 1"#,
        ];
        let lines = lines.map(|line| format!("etcd_server_prefix_quota_{line}\n")).concat();
        let findings = report(&changed(|it| it.last.metrics = page(&lines))).findings;
        assert!(findings.iter().any(|it| it.summary.ends_with(end)), "{findings:?}");
    }
}

#[test]
fn space_is_judged_by_the_quota_and_by_what_is_free() {
    for (size, in_use, expected) in [
        (1638, 1600, vec![]),
        (1639, 1600, vec![("quota", Warning)]),
        (1946, 1900, vec![("quota", Critical)]),
        (109, 10, vec![]),
        (110, 10, vec![("fragmentation", Warning)]),
        (400, 200, vec![]),
    ] {
        let facts = changed(|it| {
            for status in [&mut it.first.status, &mut it.last.status] {
                status.db_size = size * MIB;
                status.db_size_in_use = in_use * MIB;
            }
        });
        assert_eq!(found(&facts), expected, "{size} {in_use}");
    }
}

#[test]
fn growth_between_compactions_counts_only_if_the_quota_is_near() {
    for (growth, compacted, is_found) in
        [(MIB - 1, 0, false), (MIB, 0, true), (MIB, 9, false), (7 * MIB, 9, true)]
    {
        let facts = changed(|it| {
            it.first.status.db_size_in_use -= growth;
            it.last.metrics = page(&format!("etcd_debugging_mvcc_compact_revision {compacted}"));
        });
        assert_eq!(found(&facts) == [("forecast", Warning)], is_found, "{growth} {compacted}");
    }
}

#[test]
fn a_long_history_is_reported_if_nothing_compacts_it() {
    let last = |age| format!("etcd_debugging_mvcc_db_compaction_last {}", NOW - age);
    let never = "etcd_debugging_mvcc_compact_revision -1";
    let count = "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds_count";
    for (lines, expected) in [
        (never.to_owned(), Some(Warning)),
        (format!("{never}\nprocess_start_time_seconds {}", NOW - HOUR), Some(Info)),
        (format!("{never}\netcd_debugging_mvcc_keys_total 15000"), None),
        (last(DAY), None),
        (last(8 * DAY), Some(Warning)),
        (format!("{count} 0"), Some(Warning)),
        (format!("{count} 3"), None),
    ] {
        let facts = changed(|it| {
            it.last.status.header.as_mut().expect("a header").revision = 20_000;
            it.last.metrics = page(&lines);
        });
        assert_eq!(found(&facts), Vec::from_iter(expected.map(|it| ("compaction", it))), "{lines}");
    }
}

#[test]
fn a_disk_is_slow_by_the_share_of_its_slow_syncs() {
    let syncs = |slow, all| page(&histogram(SYNCS, "", [0.128, 1.024], slow, all));
    for (first, last, is_found) in [
        ((4, 10), (4, 10), false),
        ((10, 1000), (10, 1000), false),
        ((11, 1000), (11, 1000), true),
        ((0, 99_000), (5, 99_010), true),
        // The member has restarted.
        ((50, 99_000), (0, 10), false),
    ] {
        let facts = changed(|it| {
            it.first.metrics = syncs(first.0, first.1);
            it.last.metrics = syncs(last.0, last.1);
        });
        assert_eq!(found(&facts) == [("disk", Warning)], is_found, "{first:?} {last:?}");
    }
}

#[test]
fn dropped_log_lines_are_a_warning_only_while_they_grow() {
    for (before, severity) in [(7, Info), (6, Warning)] {
        let facts = changed(|it| {
            it.first.metrics = page(&format!("etcd_log_dropped_lines_total {before}\n"));
            it.last.metrics = page("etcd_log_dropped_lines_total 7\n");
        });
        assert_eq!(found(&facts), [("disk", severity)]);
    }
}

#[test]
fn the_remedy_for_nospace_has_no_global_flag_no_old_revision_and_covers_learners() {
    let mut facts =
        changed(|it| it.last.status.errors = vec!["memberID:3 alarm:NOSPACE".to_owned()]);
    member(&mut facts, 2).entry.is_learner = true;
    let remedy = report(&facts).findings.remove(0).remedy;
    assert!(!remedy.contains("etcdctl -"), "{remedy}");
    assert!(remedy.contains("compaction --physical \"$("), "{remedy}");
    assert!(remedy.contains("m2:2379 etcdctl defrag"), "{remedy}");
}

#[test]
fn short_lived_certificates_get_less_notice() {
    for (age, left, expected) in [
        (300 * DAY, 31 * DAY, None),
        (300 * DAY, 29 * DAY, Some(Warning)),
        (300 * DAY, 6 * DAY, Some(Critical)),
        (300 * DAY, -1, Some(Critical)),
        (-HOUR, 300 * DAY, Some(Critical)),
        (16 * HOUR, 8 * HOUR, None),
        (19 * HOUR, 5 * HOUR, Some(Warning)),
    ] {
        let validity = x509::Validity { not_before: NOW - age, not_after: NOW + left };
        let chain = Ok(vec![Certificate { common_name: "m".to_owned(), validity }]);
        let ports = vec![Port { url: "https://m1:2379".to_owned(), is_for_peers: false, chain }];
        let expected = Vec::from_iter(expected.map(|it| ("certificates", it)));
        assert_eq!(found(&ClusterState { ports, ..healthy() }), expected, "{age} {left}");
    }
}

#[test]
fn an_authority_that_a_member_reports_is_judged_too() {
    let name = "etcd_tls_certificate_expiration_timestamp_seconds";
    let line = format!("{name}{{common_name=\"ca\",file=\"/ca.crt\",kind=\"authority\"}} {NOW}");
    let facts = changed(|it| it.last.metrics = page(&line));
    assert_eq!(found(&facts), [("certificates", Warning)]);
    assert!(report(&facts).findings[0].evidence.ends_with("m3 has it in /ca.crt"));
}

#[test]
fn a_name_cannot_add_a_command_to_a_remedy() {
    let mut facts = healthy();
    facts.hashes = hashes([(5, 50), (6, 50), (5, 50)]);
    member(&mut facts, 2).entry.name = "x\nreboot\x1b'; $(id)".to_owned();
    let remedy = report(&facts).findings.remove(0).remedy;
    assert!(remedy.lines().all(|line| line.starts_with("# ") || line.starts_with("ETCDCTL_")));
    assert!(remedy.contains(r" -- 'x\nreboot\x1b'\''; $(id)'"), "{remedy}");
}

#[test]
fn a_comment_is_harmless_in_a_shell_that_has_no_comments() {
    for (text, expected) in [
        ("Start m-1, or else:", "# Start m-1, or else:"),
        ("the others' keys; then (a|b) > c", r#"# "the others' keys; then (a|b) > c""#),
        ("b$(id) `id` \"!' x", r#"# 'b$(id) `id` "!'\'' x'"#),
    ] {
        assert_eq!(crate::comment(text), expected);
    }
    let mut facts = healthy();
    facts.hashes = hashes([(5, 50), (6, 50), (5, 50)]);
    member(&mut facts, 2).entry.name = "b$(id)".to_owned();
    let remedy = report(&facts).findings.remove(0).remedy;
    let mut comments = remedy.lines().filter(|line| line.starts_with('#') && line.contains('$'));
    assert!(
        comments.clone().count() > 0 && comments.all(|line| line.starts_with("# '")),
        "{remedy}"
    );
}

#[test]
fn a_shadow_and_keys_of_the_old_api_are_named() {
    let mut facts = healthy();
    let entry = Entry {
        id: 9,
        name: cluster::SHADOW_NAME.to_owned(),
        is_learner: true,
        ..Entry::default()
    };
    let observation = Err(Failure::new("it advertises no URL"));
    facts.members.as_mut().expect("members").push(Member {
        entry,
        wrong_urls: Vec::new(),
        observation,
    });
    assert_eq!(found(&facts), [("members", Info)]);
    assert!(!report(&facts).findings[0].remedy.contains("member remove"));
    let v2_keys = vec!["m1 has keys".to_owned()];
    assert_eq!(found(&ClusterState { v2_keys, ..healthy() }), [("versions", Warning)]);
}

#[test]
fn extreme_numbers_are_judged_without_an_overflow() {
    for number in [i64::MIN, -1, 0, i64::MAX] {
        let names = "process_open_fds process_max_fds process_start_time_seconds etcd_server_leader_changes_seen_total \
            etcd_debugging_mvcc_keys_total etcd_debugging_mvcc_compact_revision etcd_server_quota_backend_bytes";
        let lines: Vec<_> = names.split(' ').map(|name| format!("{name} {number}")).collect();
        let facts = changed(|it| {
            it.last.status.db_size = number;
            it.last.status.db_size_in_use = !number;
            it.last.status.header.as_mut().expect("a header").revision = number;
            it.last.metrics = page(&lines.join("\n"));
        });
        assert!(report(&facts).passed.contains(&"quorum"));
    }
}
