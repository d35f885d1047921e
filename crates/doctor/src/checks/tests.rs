mod backup;
mod protection;

use std::time::Duration;

use client::ResponseHeader;
use client::cluster::Member as Entry;
use client::maintenance::StatusResponse;
use cluster::releases::Condition;

use super::*;
use crate::Severity::{self, Critical, Info, Warning};
use crate::state::{Certificate, Endpoint, Failure, Hashes, Identity, Review, Sample, TlsListener};
use crate::text::{DAY, HOUR};

const NOW: i64 = 2_000_000_000;
const MIB: i64 = 1 << 20;
const WAL_FSYNC_METRIC: &str = "etcd_disk_wal_fsync_duration_seconds";

/// A histogram in which `slow` of `all` observations are between the two bounds.
fn histogram(name: &str, label: &str, [low, high]: [f64; 2], slow: u64, all: u64) -> String {
    let buckets = [(low, all - slow), (high, all), (f64::INFINITY, all)];
    buckets
        .map(|(bound, count)| format!("{name}_bucket{{{label}le=\"{bound}\"}} {count}\n"))
        .concat()
}

/// The metrics of a healthy member, after `lines`, which take precedence.
fn parse_metrics(lines: &str) -> Result<Readings, Failure> {
    let round_trips = (1..=3).map(|id| {
        let name = "etcd_network_peer_round_trip_time_seconds";
        histogram(name, &format!("To=\"{id}\","), [0.1024, 0.2048], 0, 10)
    });
    Ok(Readings::parse(&format!(
        "{lines}\netcd_server_quota_backend_bytes 2.147483648e+09\nprocess_open_fds 30\nprocess_max_fds 1000\n\
         process_start_time_seconds {}\netcd_server_leader_changes_seen_total 1\netcd_debugging_mvcc_keys_total 10\n\
         etcd_debugging_mvcc_compact_revision 1\netcd_cluster_version{{cluster_version=\"3.7\"}} 1\n{}{}{}",
        NOW - 30 * DAY,
        histogram(WAL_FSYNC_METRIC, "", [0.128, 1.024], 0, 100),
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
        let first = Sample {
            status,
            metrics: parse_metrics(""),
            member_list: list,
            linearizable_read: Some(Ok(())),
        };
        let url = format!("http://m{id}:2379");
        let observation =
            Observation { url, last: first.clone(), first, elapsed: Duration::from_secs(3) };
        Member { entry: entry(id), misrouted_urls: Vec::new(), observation: Ok(observation) }
    };
    let identity = Ok(Identity { cluster_id: 7, member_id: 1 });
    ClusterState {
        own_certificates: Vec::new(),
        reviews: [1, 2, 3].map(|id| (id, Ok(Some(Review::default())))).into(),
        v2_keys: Vec::new(),
        forced_by_flag: Vec::new(),
        auth_condition: Ok(None),
        endpoints: vec![Endpoint {
            url: "m1:2379".to_owned(),
            identity,
            lacks_leader: false,
            is_fenced: false,
        }],
        cluster_id: 7,
        members: Ok([1, 2, 3].map(member).to_vec()),
        hashes: hashes([(5, 50); 3]),
        backup_reports: Vec::new(),
        tls_listeners: Vec::new(),
    }
}

/// The hash and the hashed revision of each member.
fn hashes(responses: [(u32, i64); 3]) -> Hashes {
    let hash =
        |(value, revision)| Ok(cluster::hashes::Hash { value, compact_revision: 1, revision });
    Hashes::Requested((1..).zip(responses.map(hash)).collect())
}

fn member(state: &mut ClusterState, id: usize) -> &mut Member {
    &mut state.members.as_mut().expect("listed")[id - 1]
}

fn observation(state: &mut ClusterState, id: usize) -> &mut Observation {
    member(state, id).observation.as_mut().expect("observed")
}

/// A cluster state in which the observation of the third member is changed.
fn with_third_member(change: impl FnOnce(&mut Observation)) -> ClusterState {
    let mut state = healthy();
    change(observation(&mut state, 3));
    state
}

/// A cluster state in which the third member has these further metrics.
fn with_metrics(lines: &str) -> ClusterState {
    with_third_member(|observation| observation.last.metrics = parse_metrics(lines))
}

/// The healthy cluster has no protections, so that check is left to its own tests.
fn report(state: &ClusterState) -> Report {
    run_checks(state, &Options { skip: [Check::Protection].into(), ..Options::default() }, NOW)
}

fn findings_of(state: &ClusterState) -> Vec<(&'static str, Severity)> {
    report(state).findings.iter().map(|finding| (finding.check, finding.severity)).collect()
}

fn finding_about(state: &ClusterState, summary: &str) -> crate::Finding {
    let mut findings = report(state).findings.into_iter();
    findings.find(|finding| finding.summary.contains(summary)).expect("a finding")
}

fn failed_checks(state: &ClusterState) -> Vec<&'static str> {
    let not_checked = report(state).not_checked;
    let mut checks: Vec<_> =
        not_checked.iter().filter(|check| !check.skipped).map(|check| check.check).collect();
    checks.dedup();
    checks
}

#[test]
fn a_healthy_cluster_passes_all_checks_that_apply() {
    let mut names = Check::ALL.map(Check::name).to_vec();
    names.retain(|name| *name != "protection" && !name.ends_with("certificates"));
    assert_eq!(report(&healthy()).passed, names);
    assert!(findings_of(&healthy()).is_empty() && failed_checks(&healthy()).is_empty());
    let options = Options { skip: [Check::Quota].into(), ..Options::default() };
    let skipping = run_checks(&healthy(), &options, NOW);
    assert!(!skipping.passed.contains(&"quota"));
}

#[test]
fn prefix_quotas_and_low_disk_space_are_checked_and_settings_compared() {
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
        assert_eq!(findings_of(&with_metrics(&lines)), expected, "{lines}");
    }
}

#[test]
fn no_history_is_dropped_for_the_alarm_of_a_member_that_is_down() {
    for (alarmed, compacts) in [(1, false), (3, true)] {
        let mut state = with_third_member(|observation| {
            observation.last.metrics = parse_metrics("etcd_server_auto_free_retention_seconds 300");
            observation.last.status.errors = vec![format!("memberID:{alarmed} alarm:NOSPACE")];
        });
        (1..=2).for_each(|id| member(&mut state, id).observation = Err(Failure::new("refused")));
        let remedy = finding_about(&state, "the alarm NOSPACE").remedy;
        assert_eq!(remedy.contains("compaction"), compacts);
    }
}

#[test]
fn no_history_is_dropped_for_the_alarm_of_a_former_member() {
    for (alarmed, compacts) in [(&[9][..], false), (&[9, 3], true), (&[0], true)] {
        let errors = alarmed.iter().map(|id| format!("memberID:{id} alarm:NOSPACE"));
        let state = with_third_member(|observation| {
            observation.last.status.errors = errors.clone().collect()
        });
        let remedy = report(&state).findings.remove(0).remedy;
        assert_eq!(remedy.contains("compaction"), compacts, "{remedy}");
        assert!(remedy.contains("alarm disarm"), "{remedy}");
    }
}

#[test]
fn the_advice_for_an_alarm_begins_with_the_disk_that_has_caused_it() {
    for (alarmed, free, is_full, db_size, is_disk) in [
        (3, 10, true, 10 * MIB, true),
        (3, 10, false, 2048 * MIB, false),
        (3, 150, false, 10 * MIB, false),
        (1, 10, true, 10 * MIB, false),
    ] {
        let state = with_third_member(|observation| {
            observation.last.metrics = parse_metrics(&format!(
                "etcd_server_auto_free_disk_full {}\netcd_server_auto_free_disk_available_bytes {free}",
                u8::from(is_full)
            ));
            observation.last.status.db_size = db_size;
            observation.last.status.errors = vec![format!("memberID:{alarmed} alarm:NOSPACE")];
        });
        let remedy = finding_about(&state, "the alarm NOSPACE").remedy;
        let first = remedy.lines().next().expect("a line");
        assert_eq!(first.contains("The disk of m3"), is_disk, "{remedy}");
        assert_eq!(remedy.contains("--quota-backend-bytes"), !is_disk, "{remedy}");
    }
}

#[test]
fn a_full_disk_is_not_disarmed_and_costs_history_only_if_that_can_help() {
    for (db_size, compacts) in [(MIB, false), (100 * MIB, true)] {
        let state = with_third_member(|observation| {
            observation.last.metrics = parse_metrics(
                "etcd_server_auto_free_disk_full 1\netcd_server_auto_free_disk_available_bytes 5000000",
            );
            observation.last.status.db_size = db_size;
            observation.last.status.errors = vec!["memberID:3 alarm:NOSPACE".to_owned()];
        });
        assert_eq!(findings_of(&state), [("alarms", Critical), ("disk", Critical)]);
        let remedy = report(&state).findings.remove(0).remedy;
        assert_eq!(remedy.contains("compaction"), compacts, "{remedy}");
        assert_eq!(remedy.contains("defrag"), compacts, "{remedy}");
        assert!(!remedy.contains("disarm") && !remedy.contains("# \""), "{remedy}");
    }
}

#[test]
fn the_quota_of_a_standby_applies_only_to_that_standby() {
    let standby = "etcd_server_standby_lag_seconds 0";
    let learner = "etcd_server_has_leader 1";
    for (lines, quota, expected, advice) in [
        (standby, MIB, &[Warning][..], "m3 --quota-backend-bytes=2147483648"),
        (standby, 2048 * MIB, &[Warning], "m3:2379 etcdctl defrag"),
        (learner, MIB, &[Critical, Warning], "compaction"),
    ] {
        let mut state = with_third_member(|observation| {
            observation.last.metrics = parse_metrics(lines);
            observation.last.status.db_size = 4 * quota;
            observation.last.status.db_size_quota = quota;
        });
        member(&mut state, 3).entry.is_learner = true;
        let mut findings = report(&state).findings;
        findings.retain(|finding| finding.check == "quota");
        assert_eq!(findings.iter().map(|finding| finding.severity).collect::<Vec<_>>(), expected);
        assert!(findings[0].remedy.contains(advice), "{findings:?}");
        assert_eq!(findings[0].remedy.contains("compaction"), lines == learner);
    }
}

#[test]
fn no_check_passes_without_its_input_data() {
    let mut state = healthy();
    member(&mut state, 2).observation = Err(Failure::new("refused"));
    assert_eq!(findings_of(&state), [("reachability", Warning)]);
    let complete = run_checks(&state, &Options::default(), NOW);
    let failed = complete.not_checked.iter().filter(|check| !check.skipped);
    assert_eq!(Vec::from_iter(failed.map(|check| check.check)), Check::ALL.map(Check::name));

    let state =
        with_third_member(|observation| observation.last.metrics = Err(Failure::new("404")));
    let expected = "versions quota forecast compaction disk network elections descriptors";
    assert_eq!(failed_checks(&state).join(" "), expected);
}

#[test]
fn a_standby_shows_its_lag_and_is_not_to_be_promoted() {
    for (seconds, revisions, standby_revision, severity, text) in [
        ("0.4", "0", 50, Info, "0 revisions and up to 1"),
        ("86400", "+Inf", 8, Warning, "42 revisions and up to"),
        ("+Inf", "+Inf", 50, Warning, "an unknown number of revisions and an unknown time"),
    ] {
        let mut state = with_third_member(|observation| {
            observation.last.status.header.as_mut().expect("a header").revision = standby_revision;
            observation.last.metrics = parse_metrics(&format!(
                "etcd_server_standby_lag_seconds {seconds}\netcd_server_standby_lag_revisions {revisions}\n\
                 etcd_server_standby_max_staleness_seconds 5"
            ));
        });
        member(&mut state, 3).entry.is_learner = true;
        let findings = report(&state).findings;
        let lag = findings.iter().find(|finding| finding.check == "lag").expect("a finding");
        assert_eq!(lag.severity, severity);
        assert!(lag.summary.contains(text), "{}", lag.summary);
        assert!(findings.iter().all(|finding| !finding.remedy.contains("member promote")));
    }
}

#[test]
fn a_failover_reported_by_a_member_or_an_endpoint_is_critical() {
    let with_successor =
        |value: u8| with_metrics(&format!("etcd_server_standby_successor_known {value}"));
    assert_eq!(findings_of(&with_successor(1)), [("reachability", Critical)]);
    assert!(findings_of(&with_successor(0)).is_empty());
    let mut unlisted = ClusterState { members: Err(Failure::new("refused")), ..healthy() };
    unlisted.endpoints[0].is_fenced = true;
    assert!(findings_of(&unlisted).contains(&("reachability", Critical)));
}

/// A cluster state in which the third member is a learner with this release.
fn with_release(release: &str) -> ClusterState {
    let mut state =
        with_third_member(|observation| release.clone_into(&mut observation.last.status.version));
    member(&mut state, 3).entry.is_learner = true;
    state
}

/// The severities of the findings about the release of the third member.
fn release_severities(state: &ClusterState, options: &Options) -> Vec<Severity> {
    let mut findings = run_checks(state, options, NOW).findings;
    findings.retain(|finding| finding.check == "versions" && finding.evidence.starts_with("m3:"));
    findings.iter().map(|finding| finding.severity).collect()
}

#[test]
fn release_safety_depends_on_authentication_unless_unsafe_releases_are_allowed() {
    let allowing = Options { allow_unsafe_release: true, ..Options::default() };
    for (release, without_auth, with_auth) in [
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
        for (auth_condition, expected) in
            [(None, without_auth), (Some(Condition::Users), with_auth)]
        {
            let state =
                ClusterState { auth_condition: Ok(auth_condition), ..with_release(release) };
            let severities = release_severities(&state, &Options::default());
            assert_eq!(severities, Vec::from_iter(expected), "{release} {auth_condition:?}");
            assert_eq!(
                release_severities(&state, &allowing),
                Vec::from_iter(expected.map(|_| Info))
            );
        }
    }
    let unreachable =
        ClusterState { auth_condition: Err("no answer".to_owned()), ..with_release("3.6.8") };
    assert!(failed_checks(&unreachable).contains(&"versions"));
}

#[test]
fn conditions_observed_by_a_quorate_member_make_a_release_unsafe() {
    for (count, expected) in [(0, Info), (1, Critical)] {
        let mut state = with_release("3.7.0");
        observation(&mut state, 1).last.metrics = parse_metrics(&format!(
            "etcd_server_go_version{{server_go_version=\"rustc\"}} 1\n\
             etcd_server_unsafe_peers_by_condition{{condition=\"nested-transactions\"}} {count}"
        ));
        assert_eq!(release_severities(&state, &Options::default()), [expected]);
    }
}

#[test]
fn only_a_majority_of_all_voters_names_the_member_to_replace() {
    let mut state = healthy();
    state.hashes = hashes([(5, 50), (6, 50), (5, 50)]);
    assert!(
        report(&state).findings[0].remedy.contains("=http://m1:2379 etcdctl member remove 2\n")
    );
    for responses in [[(5, 50), (6, 50), (7, 50)], [(5, 50), (6, 50), (5, 51)]] {
        state.hashes = hashes(responses);
        assert_eq!(findings_of(&state), [("hashes", Critical)]);
        assert!(!report(&state).findings[0].remedy.contains("member remove"));
    }
    state.hashes = hashes([(5, 50), (6, 51), (5, 50)]);
    assert_eq!((findings_of(&state), failed_checks(&state)), (vec![], vec!["hashes"]));
}

#[test]
fn a_corrupted_member_is_replaced_only_if_a_majority_is_healthy() {
    let corrupt = |observation: &mut Observation| {
        observation.last.metrics = parse_metrics("etcd_server_scrub_damaged_pages 2");
        observation.last.status.errors.push("a read has met damage".to_owned());
    };
    let mut state = with_third_member(corrupt);
    assert_eq!(findings_of(&state), [("alarms", Critical)]);
    let remedy = &report(&state).findings[0].remedy;
    assert!(
        remedy.contains("m3:2379 etcdctl defrag\n") && remedy.contains("replace m3"),
        "{remedy}"
    );
    corrupt(observation(&mut state, 2));
    assert_eq!(findings_of(&state), [("alarms", Critical); 2]);
    assert!(
        report(&state).findings.iter().all(|finding| finding.remedy.contains("Remove no member"))
    );

    let state = with_metrics("etcd_server_scrub_db_sealed 0");
    assert_eq!(findings_of(&state), [("alarms", Warning)]);
}

/// A cluster with a member for each letter: `v` is a voter, `l` a learner, and `c` a voter that is
/// cut off. A capital letter is a member that is down.
fn cluster_of(letters: &str) -> ClusterState {
    let mut state = healthy();
    let model = member(&mut state, 1).clone();
    let members = (1..).zip(letters.chars()).map(|(id, letter)| {
        let mut member = model.clone();
        member.entry.id = id;
        member.entry.name = format!("m{id}");
        member.entry.is_learner = letter.eq_ignore_ascii_case(&'l');
        if letter.is_uppercase() {
            member.observation = Err(Failure::new("connection refused"));
        } else if letter == 'c' {
            member.observation.as_mut().expect("observed").last.status.leader = 0;
        }
        member
    });
    state.members = Ok(members.collect());
    state
}

#[test]
fn a_member_that_has_announced_the_loss_of_its_data_is_named() {
    let mut state = with_metrics("etcd_server_peer_lost_data{To=\"2\"} 1\n");
    assert!(findings_of(&state).is_empty(), "a copy of a running member was refused");
    member(&mut state, 2).observation = Err(Failure::new("connection refused"));
    let finding = finding_about(&state, "m2 has lost its data");
    assert!(finding.remedy.contains("etcdctl member remove 2"), "{finding:?}");
}

#[test]
fn a_member_that_is_down_is_reported_with_the_failures_that_remain() {
    for (letters, expected) in [
        ("vvV", "can bear no more failures"),
        ("vvVll", "can bear no more failures"),
        ("vvvV", "can bear no more failures"),
        ("vvvL", "can bear 1 more failure"),
        ("vvvvV", "can bear 1 more failure"),
        ("vvvcV", "can bear no more failures"),
        ("vvvvvvV", "can bear 2 more failures"),
        ("cVV", "may have lost its quorum"),
        ("vVV", "may bear no more failures"),
    ] {
        let finding = finding_about(&cluster_of(letters), "does not answer");
        assert!(finding.evidence.ends_with(expected), "{letters}: {finding:?}");
        assert!(finding.remedy.contains("docs/operate/members.md"), "{finding:?}");
    }
}

#[test]
fn a_learner_that_is_there_is_not_added_again() {
    for (letters, has_learner) in [("vv", false), ("vvl", true), ("vvL", true), ("vVl", true)] {
        let remedy = finding_about(&cluster_of(letters), "voters is even").remedy;
        assert_eq!(remedy.contains("member promote 3"), has_learner, "{remedy}");
        assert_eq!(remedy.contains("member add"), !has_learner, "{remedy}");
    }
}

#[test]
fn without_a_quorum_the_advice_begins_with_the_members_and_restores_no_snapshot() {
    let mut without_leader = healthy();
    without_leader.endpoints[0].lacks_leader = true;
    let mut alone = with_third_member(|observation| observation.last.status.leader = 0);
    for id in [1, 2] {
        member(&mut alone, id).observation = Err(Failure::new("refused"));
    }
    for state in [without_leader, alone] {
        let findings = report(&state).findings;
        let remedy =
            &findings.iter().find(|finding| finding.check == "quorum").expect("a finding").remedy;
        assert!(remedy.starts_with("# Start the stopped members"), "{remedy}");
        assert!(remedy.contains("docs/incidents/quorum.md"), "{remedy}");
        assert!(findings.iter().all(|finding| !finding.remedy.contains("snapshot restore")));
    }
}

#[test]
fn among_different_releases_no_member_is_to_be_removed_for_its_data() {
    let mut state =
        with_third_member(|observation| "3.7.1".clone_into(&mut observation.last.status.version));
    state.hashes = hashes([(5, 50), (6, 50), (5, 50)]);
    let remedy = &report(&state).findings[0].remedy;
    assert!(remedy.contains("=http://m2:2379 etcdctl snapshot save 2.db\n"), "{remedy}");
    assert!(!remedy.contains("member remove"), "{remedy}");
}

#[test]
fn revisions_must_be_equal_only_when_idle() {
    let lose = |sample: &mut Sample| sample.status.header.as_mut().expect("a header").revision -= 1;
    assert_eq!(findings_of(&with_third_member(|observation| lose(&mut observation.first))), []);
    let state = with_third_member(|observation| {
        [&mut observation.first, &mut observation.last].into_iter().for_each(lose)
    });
    assert_eq!(findings_of(&state), [("hashes", Critical)]);
}

#[test]
fn a_list_that_differs_only_once_is_a_change_in_progress() {
    let drop_one = |sample: &mut Sample| {
        sample.member_list.as_mut().and_then(|list| list.as_mut().ok()).expect("a list").pop();
    };
    assert_eq!(findings_of(&with_third_member(|observation| drop_one(&mut observation.last))), []);
    let state = with_third_member(|observation| {
        [&mut observation.first, &mut observation.last].into_iter().for_each(drop_one)
    });
    assert_eq!(findings_of(&state), [("members", Critical); 2]);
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
        let findings = report(&with_metrics(&lines)).findings;
        assert!(findings.iter().any(|finding| finding.summary.ends_with(end)), "{findings:?}");
    }
}

#[test]
fn space_checks_use_the_quota_and_the_free_space() {
    for (size, in_use, expected) in [
        (1638, 1600, vec![]),
        (1639, 1600, vec![("quota", Warning)]),
        (1946, 1900, vec![("quota", Critical)]),
        (109, 10, vec![]),
        (110, 10, vec![("fragmentation", Warning)]),
        (500, 200, vec![]),
        (501, 200, vec![("fragmentation", Warning)]),
    ] {
        let state = with_third_member(|observation| {
            for status in [&mut observation.first.status, &mut observation.last.status] {
                status.db_size = size * MIB;
                status.db_size_in_use = in_use * MIB;
            }
        });
        assert_eq!(findings_of(&state), expected, "{size} {in_use}");
    }
}

#[test]
fn the_forecast_uses_a_longer_observation_of_the_caller() {
    let state = with_metrics("etcd_debugging_mvcc_compact_revision 0");
    let mut history = crate::SizeHistory::default();
    for second in [0, 30, 60] {
        history.add(crate::Size { time: second as f64, size: 0, in_use: second * MIB / 4 });
    }
    let options = Options { size_histories: [(3, history)].into(), ..Options::default() };
    let findings = run_checks(&state, &options, NOW).findings;
    assert!(findings.iter().any(|finding| finding.check == "forecast"), "{findings:?}");
}

#[test]
fn growth_between_compactions_counts_only_if_the_quota_is_near() {
    for (growth, compacted, is_reported) in
        [(MIB - 1, 0, false), (MIB, 0, true), (MIB, 9, false), (7 * MIB, 9, true)]
    {
        let state = with_third_member(|observation| {
            observation.first.status.db_size_in_use -= growth;
            observation.last.metrics =
                parse_metrics(&format!("etcd_debugging_mvcc_compact_revision {compacted}"));
        });
        assert_eq!(
            findings_of(&state) == [("forecast", Warning)],
            is_reported,
            "{growth} {compacted}"
        );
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
        let state = with_third_member(|observation| {
            observation.last.status.header.as_mut().expect("a header").revision = 20_000;
            observation.last.metrics = parse_metrics(&lines);
        });
        assert_eq!(
            findings_of(&state),
            Vec::from_iter(expected.map(|severity| ("compaction", severity))),
            "{lines}"
        );
    }
}

#[test]
fn a_disk_is_slow_by_its_fraction_of_slow_fsyncs() {
    let syncs =
        |slow, all| parse_metrics(&histogram(WAL_FSYNC_METRIC, "", [0.128, 1.024], slow, all));
    for (first, last, is_reported) in [
        ((4, 10), (4, 10), false),
        ((10, 1000), (10, 1000), false),
        ((11, 1000), (11, 1000), true),
        ((0, 99_000), (5, 99_010), true),
        // The member has restarted.
        ((50, 99_000), (0, 10), false),
    ] {
        let state = with_third_member(|observation| {
            observation.first.metrics = syncs(first.0, first.1);
            observation.last.metrics = syncs(last.0, last.1);
        });
        assert_eq!(findings_of(&state) == [("disk", Warning)], is_reported, "{first:?} {last:?}");
    }
}

#[test]
fn a_black_hole_names_both_members_and_the_mtu() {
    let state_with =
        |peer: &str| with_metrics(&format!("etcd_network_peer_black_hole{{To=\"{peer}\"}} 1\n"));
    let state = state_with("2");
    assert_eq!(findings_of(&state), [("network", Critical)]);
    let finding = report(&state).findings.remove(0);
    assert!(finding.summary.contains("MTU"), "{finding:?}");
    assert!(finding.evidence.contains("from m3 have reached m2"), "{finding:?}");
    assert!(findings_of(&state_with("9")).is_empty(), "that member has been removed");
}

#[test]
fn metrics_that_always_time_out_suggest_a_black_hole() {
    for (first, last, count) in [(true, true, 1), (false, true, 0), (false, false, 0)] {
        let state = with_third_member(|observation| {
            let failure = |is_timeout| Err(Failure { is_timeout, ..Failure::new("no metrics") });
            observation.first.metrics = failure(first);
            observation.last.metrics = failure(last);
        });
        assert_eq!(findings_of(&state), vec![("network", Warning); count]);
    }
}

#[test]
fn dropped_log_lines_are_a_warning_only_while_they_grow() {
    for (before, severity) in [(7, Info), (6, Warning)] {
        let state = with_third_member(|observation| {
            observation.first.metrics =
                parse_metrics(&format!("etcd_log_dropped_lines_total {before}\n"));
            observation.last.metrics = parse_metrics("etcd_log_dropped_lines_total 7\n");
        });
        assert_eq!(findings_of(&state), [("disk", severity)]);
    }
}

#[test]
fn the_remedy_for_nospace_has_no_global_flag_no_old_revision_and_covers_learners() {
    let mut state = with_third_member(|observation| {
        observation.last.status.errors = vec!["memberID:3 alarm:NOSPACE".to_owned()]
    });
    member(&mut state, 2).entry.is_learner = true;
    let remedy = report(&state).findings.remove(0).remedy;
    assert!(!remedy.contains("etcdctl -"), "{remedy}");
    assert!(remedy.contains("compaction --physical \"$("), "{remedy}");
    assert!(remedy.contains("m2:2379 etcdctl defrag"), "{remedy}");
}

#[test]
fn short_lived_certificates_get_less_notice() {
    for (age, remaining, expected) in [
        (300 * DAY, 31 * DAY, None),
        (300 * DAY, 29 * DAY, Some(Warning)),
        (300 * DAY, 6 * DAY, Some(Critical)),
        (300 * DAY, -1, Some(Critical)),
        (-HOUR, 300 * DAY, Some(Critical)),
        (16 * HOUR, 8 * HOUR, None),
        (19 * HOUR, 5 * HOUR, Some(Warning)),
    ] {
        let validity = x509::Validity { not_before: NOW - age, not_after: NOW + remaining };
        let chain = Ok(vec![Certificate { common_name: "m".to_owned(), validity }]);
        let tls_listeners =
            vec![TlsListener { url: "https://m1:2379".to_owned(), is_peer_listener: false, chain }];
        let expected = Vec::from_iter(expected.map(|severity| ("certificates", severity)));
        assert_eq!(
            findings_of(&ClusterState { tls_listeners, ..healthy() }),
            expected,
            "{age} {remaining}"
        );
    }
}

#[test]
fn a_ca_that_a_member_reports_is_checked_too() {
    let name = "etcd_tls_certificate_expiration_timestamp_seconds";
    let line = format!("{name}{{common_name=\"ca\",file=\"/ca.crt\",kind=\"authority\"}} {NOW}");
    let state = with_metrics(&line);
    assert_eq!(findings_of(&state), [("certificates", Warning)]);
    assert!(report(&state).findings[0].evidence.ends_with("m3 has it in /ca.crt"));
}

#[test]
fn a_name_cannot_add_a_command_to_a_remedy() {
    let mut state = healthy();
    state.hashes = hashes([(5, 50), (6, 50), (5, 50)]);
    member(&mut state, 2).entry.name = "x\nreboot\x1b'; $(id)".to_owned();
    let remedy = report(&state).findings.remove(0).remedy;
    assert!(remedy.lines().all(|line| line.starts_with("# ") || line.starts_with("ETCDCTL_")));
    let name = shell::word(&member(&mut state, 2).entry.name);
    assert!(remedy.contains(&format!(" -- {name}\n")), "{remedy}");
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
    let mut state = healthy();
    state.hashes = hashes([(5, 50), (6, 50), (5, 50)]);
    member(&mut state, 2).entry.name = "b$(id)".to_owned();
    let remedy = report(&state).findings.remove(0).remedy;
    let mut comments = remedy.lines().filter(|line| line.starts_with('#') && line.contains('$'));
    assert!(
        comments.clone().count() > 0 && comments.all(|line| line.starts_with("# '")),
        "{remedy}"
    );
}

#[test]
fn a_shadow_and_v2_keys_are_reported() {
    let mut state = healthy();
    let entry = Entry {
        id: 9,
        name: cluster::SHADOW_NAME.to_owned(),
        is_learner: true,
        ..Entry::default()
    };
    let observation = Err(Failure::new("it advertises no URL"));
    state.members.as_mut().expect("members").push(Member {
        entry,
        misrouted_urls: Vec::new(),
        observation,
    });
    assert_eq!(findings_of(&state), [("members", Info)]);
    assert!(!report(&state).findings[0].remedy.contains("member remove"));
    let v2_keys = vec!["m1 has keys".to_owned()];
    assert_eq!(findings_of(&ClusterState { v2_keys, ..healthy() }), [("versions", Warning)]);
}

#[test]
fn extreme_numbers_do_not_overflow() {
    for number in [i64::MIN, -1, 0, i64::MAX] {
        let names = "process_open_fds process_max_fds process_start_time_seconds etcd_server_leader_changes_seen_total \
            etcd_debugging_mvcc_keys_total etcd_debugging_mvcc_compact_revision etcd_server_quota_backend_bytes";
        let lines: Vec<_> = names.split(' ').map(|name| format!("{name} {number}")).collect();
        let state = with_third_member(|observation| {
            observation.last.status.db_size = number;
            observation.last.status.db_size_in_use = !number;
            observation.last.status.header.as_mut().expect("a header").revision = number;
            observation.last.metrics = parse_metrics(&lines.join("\n"));
        });
        assert!(report(&state).passed.contains(&"quorum"));
    }
}

#[test]
fn a_forced_member_is_reported_only_if_it_runs_etcd() {
    for (compiler, expected) in [("go1.26", &[("members", Warning)][..]), ("rustc 1.90", &[])] {
        let mut state =
            with_metrics(&format!("etcd_server_go_version{{server_go_version=\"{compiler}\"}} 1"));
        state.forced_by_flag = vec![3];
        let mut findings = findings_of(&state);
        findings.retain(|(check, _)| *check == "members");
        assert_eq!(findings, expected);
    }
}

#[test]
fn no_remedy_replaces_the_data_of_a_newer_release() {
    for responses in [[(5, 50), (5, 50), (6, 50)], [(5, 50), (6, 50), (7, 50)]] {
        let mut state = ClusterState { hashes: hashes(responses), ..healthy() };
        for id in 1..=3 {
            let observation = observation(&mut state, id);
            "3.8.0".clone_into(&mut observation.last.status.version);
            observation.last.status.errors.push("memberID:3 alarm:CORRUPT".to_owned());
        }
        let remedies: String = report(&state).findings.into_iter().map(|one| one.remedy).collect();
        assert!(remedies.contains("does not know etcd 3.8"), "{remedies}");
        for text in ["member remove", "snapshot restore", "aside", "Upgrade these"] {
            assert!(!remedies.contains(text), "{remedies}");
        }
    }
}

#[test]
fn a_member_with_wrong_data_is_replaced_only_if_the_quorum_can_spare_it() {
    for (letters, is_replaced) in
        [("vvv", true), ("vvV", false), ("vvvvV", true), ("vlv", true), ("vv", true)]
    {
        let mut state = cluster_of(letters);
        let observation = observation(&mut state, 2);
        observation.last.metrics = parse_metrics("etcd_server_data_outvoted 1");
        observation.first.status.header.as_mut().expect("a header").revision += 1;
        observation.last.status.header.as_mut().expect("a header").revision += 1;
        let remedy = finding_about(&state, "m2 has stopped serving").remedy;
        assert_eq!(remedy.contains("member remove 2"), is_replaced, "{letters}: {remedy}");
        assert_eq!(remedy.contains("Keep m2 running"), !is_replaced, "{letters}: {remedy}");
        let findings = report(&state).findings;
        assert!(findings.iter().all(|finding| !finding.remedy.contains("No majority agrees")));
        assert!(findings.iter().all(|finding| !finding.summary.contains("m2 is a learner")));
    }
}

#[test]
fn a_tie_names_both_sides_and_the_voter_that_could_decide() {
    let mut state = cluster_of("vvV");
    for id in [1, 2] {
        observation(&mut state, id).last.metrics = parse_metrics("etcd_server_data_disputed 1");
    }
    let remedy = finding_about(&state, "no keys are served by m1 and m2").remedy;
    for step in ["Start m3", "member remove 3", "snapshot save 1.db", "If m2 is wrong"] {
        assert!(remedy.contains(step), "{remedy}");
    }
    let mut commands = remedy.lines().filter(|line| !line.starts_with('#'));
    assert!(commands.all(|line| !line.contains("member remove")), "{remedy}");
}
