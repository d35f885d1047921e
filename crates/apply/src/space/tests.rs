use super::*;
use crate::{DefragNeed, DefragSlots, DefragState, SlotReport};

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
const SEGMENT: u64 = 64_000_000;

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// One disk for the database and a new WAL.
fn disk(free: u64) -> DiskSpace {
    DiskSpace {
        free,
        log_free: free,
        log_bytes: 2 * SEGMENT,
        segments: 1,
        segment_bytes: SEGMENT,
        ..DiskSpace::default()
    }
}

/// A policy with a retention of 80 seconds, and the inputs of a single-member cluster with 1 GiB
/// and plenty of space.
fn member() -> (Policy, PolicyInput) {
    let mut policy = Policy::default();
    policy.configure(DefragRatio::default(), Some(at(80)));
    let disk = Some(disk(3 * GIB));
    let input = PolicyInput {
        usage: SpaceUsage { size: GIB, in_use: GIB, unwritten: 0, quota: Some(8 * GIB), disk },
        revision: 1000,
        compact_revision: -1,
        is_leader: true,
        is_voter: true,
        ..PolicyInput::default()
    };
    (policy, input)
}

/// Checks after one more write.
fn write(policy: &mut Policy, second: u64, input: &mut PolicyInput) -> PolicyActions {
    input.revision += 1;
    input.applied_index += 1;
    policy.check(at(second), input)
}

fn is_defrag_due(policy: &Policy, second: u64, input: &PolicyInput) -> bool {
    policy.is_defrag_due(at(second), input.usage.size, input.usage.in_use)
}

/// The report of a member with `free` bytes, after encoding and parsing.
fn report(free: u64) -> SlotAnswer {
    let (mut policy, mut input) = member();
    input.usage.disk = Some(disk(free));
    policy.check(at(0), &input);
    let disk_limit = policy.disk_limit();
    let state = DefragState { need: DefragNeed::Nothing, disk_limit, ..DefragState::default() };
    let mut slots = DefragSlots::new(2, 0);
    slots.update(at(0), state, false);
    let text = slots.report(at(0)).expect("it takes part").to_string();
    SlotAnswer::Report(SlotReport::parse(&text, 2).expect("a report"))
}

/// A member with `free` bytes that has received the other voters' responses the given number of
/// times.
fn voter(free: u64, responses: &[SlotAnswer], rounds: usize) -> (Policy, PolicyInput) {
    let (mut policy, mut input) = member();
    let responses: BTreeMap<u64, SlotAnswer> = (2..).zip(responses.iter().cloned()).collect();
    input.other_voters = responses.keys().copied().collect();
    input.usage.disk = Some(disk(free));
    policy.check(at(0), &input);
    (0..rounds).for_each(|_| policy.handle_disk_reports(&responses));
    (policy, input)
}

/// Checks each second while one revision is written, and returns the time and the revision of the
/// first compaction.
fn first_compaction(change: impl Fn(&mut PolicyInput)) -> Option<(u64, i64)> {
    let (mut policy, mut input) = member();
    change(&mut input);
    (0..500).find_map(|second| Some((second, write(&mut policy, second, &mut input).compaction?)))
}

#[test]
fn history_is_compacted_only_for_lack_of_space_and_after_the_retention() {
    assert_eq!(first_compaction(|_| ()), None);
    assert_eq!(first_compaction(|input| input.usage.size = 8 * GIB), None, "free pages suffice");
    let causes: [fn(&mut PolicyInput); 3] = [
        |input| input.usage.quota = Some(GIB * 3 / 2),
        |input| input.usage.disk = Some(disk(2 * GIB)),
        |input| input.has_learner_alarm = true,
    ];
    for cause in causes {
        assert_eq!(first_compaction(cause), Some((80, 1001)));
        let on_learner = |input: &mut PolicyInput| {
            cause(input);
            input.is_voter = false;
        };
        assert_eq!(first_compaction(on_learner), None);
    }
}

#[test]
fn a_member_without_space_keeps_the_alarm_of_the_cluster_raised() {
    let (mut policy, mut input) = member();
    input.usage.size = 8 * GIB - 1;
    assert_eq!(policy.check(at(0), &input).alarm, None);
    input.has_any_alarm = true;
    assert_eq!(policy.check(at(1), &input).alarm, Some(AlarmChange::Join));
    input.has_local_alarm = true;
    assert!((2..9).all(|second| policy.check(at(second), &input).alarm.is_none()));
    input.usage.size = GIB;
    assert_eq!(policy.check(at(9), &input).alarm, Some(AlarmChange::Clear));
}

#[test]
fn a_disk_is_full_only_where_a_member_without_the_setting_has_ended() {
    let separate = |log_free| DiskSpace { log_free, ..disk(3 * GIB) };
    // The disks, the free pages of the database file, and whether writes stop.
    let cases = [
        (disk(SEGMENT), 0, false),
        (disk(SEGMENT / 2), 0, true),
        (disk(SEGMENT / 2), SEGMENT, false),
        (disk(SEGMENT / 8), SEGMENT, true),
        (separate(SEGMENT / 2), 0, false),
        (separate(SEGMENT / 8), 0, true),
        (DiskSpace { free: SEGMENT / 8, ..disk(3 * GIB) }, SEGMENT, false),
        (DiskSpace { is_blocked: true, ..disk(3 * GIB) }, 0, true),
        (disk(u64::MAX), 0, false),
    ];
    for (disk, unused, stops) in cases {
        let (mut policy, mut input) = member();
        input.usage = SpaceUsage { in_use: GIB - unused, disk: Some(disk), ..input.usage };
        let raises = (0..100).any(|second| write(&mut policy, second, &mut input).alarm.is_some());
        assert_eq!(raises, stops, "{disk:?} {unused}");
    }
}

#[test]
fn only_a_voter_that_writes_raises_the_alarm_for_its_disk() {
    for (is_voter, writes, expected) in
        [(true, 1, Some(AlarmChange::RaiseForDisk)), (true, 0, None), (false, 1, None)]
    {
        let (mut policy, mut input) = member();
        input.is_voter = is_voter;
        input.usage.disk = Some(disk(0));
        policy.check(at(0), &input);
        input.applied_index += writes;
        assert_eq!(policy.check(at(1), &input).alarm, expected);
    }
}

#[test]
fn a_full_disk_has_the_alarm_exactly_while_the_others_are_no_quorum_with_space() {
    let kinds = [
        (report(GIB), true),
        (SlotAnswer::Absent, true),
        (report(0), false),
        (SlotAnswer::Down, false),
        (SlotAnswer::Silent, false),
    ];
    for others in 1..=4_u32 {
        for number in 0..kinds.len().pow(others) {
            let kind = |digit| kinds[number / kinds.len().pow(digit) % kinds.len()].clone();
            let (responses, have_space): (Vec<_>, Vec<bool>) = (0..others).map(kind).unzip();
            let with_space = have_space.into_iter().filter(|has_space| *has_space).count();
            let is_safe = 2 * with_space > responses.len() + 1;
            let (mut policy, mut input) = voter(0, &responses, 2);
            assert_eq!(write(&mut policy, 1, &mut input).alarm.is_none(), is_safe, "{responses:?}");
            assert_eq!(policy.is_dispensable(), is_safe, "{responses:?}");
            input.has_local_alarm = true;
            policy.check(at(2), &input);
            assert_eq!(policy.check(at(3), &input).alarm.is_some(), is_safe, "{responses:?}");
        }
    }
}

#[test]
fn the_alarm_neither_starts_nor_ends_while_responses_are_missing() {
    for (rounds, has_new_leader) in [(0, false), (1, false), (2, true)] {
        for has_local_alarm in [false, true] {
            let (mut policy, mut input) = voter(0, &[report(GIB), SlotAnswer::Silent], rounds);
            if has_new_leader {
                policy.handle_leader_change();
            }
            input.has_local_alarm = has_local_alarm;
            assert!((1..9).all(|second| write(&mut policy, second, &mut input).alarm.is_none()));
        }
    }
}

#[test]
fn only_a_voter_with_more_space_should_lead_instead() {
    let responses = [report(0), report(SEGMENT), report(GIB), SlotAnswer::Down, SlotAnswer::Absent];
    for (free, expected) in [(0, &[3, 4, 6][..]), (SEGMENT, &[4, 6]), (4 * SEGMENT, &[])] {
        let (mut policy, input) = voter(free, &responses, 1);
        assert_eq!(policy.check(at(1), &input).transferees, expected, "{free}");
    }
}

#[test]
fn other_files_stop_a_sole_voter_with_a_new_wal_early_but_a_small_volume_does_not() {
    for (free_before, others, stops) in [(GIB, 0, true), (GIB, 1, false), (120 * MIB, 0, false)] {
        let (mut policy, mut input) = member();
        input.other_voters = (2..2 + others).collect();
        input.usage =
            SpaceUsage { size: 0, in_use: 0, disk: Some(disk(free_before)), ..input.usage };
        policy.check(at(0), &input);
        input.usage.disk = Some(disk(120 * MIB));
        assert_eq!(write(&mut policy, 1, &mut input).alarm, None);
        assert_eq!(policy.disk_level(), DiskLevel::Short);
        assert_eq!(write(&mut policy, 20, &mut input).alarm.is_some(), stops);
        input.usage.disk = Some(disk(GIB));
        assert_eq!(policy.check(at(21), &input).level, Some(DiskLevel::Roomy));
    }
}

#[test]
fn a_copy_of_the_file_raises_no_alarm_but_growth_beside_it_does() {
    let (mut policy, mut input) = member();
    input.usage.disk = Some(disk(GIB));
    policy.check(at(0), &input);
    input.is_defragmenting = true;
    input.usage.disk = Some(disk(MIB));
    assert_eq!(write(&mut policy, 1, &mut input).alarm, None);
    input.usage = SpaceUsage { size: 2 * GIB, in_use: 2 * GIB, ..input.usage };
    assert_eq!(write(&mut policy, 2, &mut input).alarm, Some(AlarmChange::RaiseForDisk));
}

#[test]
fn a_copy_raises_no_alarm_however_the_files_have_changed_since_the_first_of_a_series() {
    const VOLUME: u64 = SEGMENT * 9 / 2;
    let sizes = [0, SEGMENT / 2, SEGMENT, SEGMENT * 3 / 2];
    for (first_size, last_size) in
        sizes.into_iter().flat_map(|first| sizes.map(|last| (first, last)))
    {
        for first_log in [SEGMENT, 2 * SEGMENT] {
            let (mut policy, mut input) = member();
            let usage = |size, copy, log_bytes| {
                let disk = DiskSpace { log_bytes, ..disk(VOLUME - size - copy - log_bytes) };
                SpaceUsage { size, in_use: size, disk: Some(disk), ..SpaceUsage::default() }
            };
            input.usage = usage(first_size, 0, first_log);
            policy.check(at(0), &input);
            input.is_defragmenting = true;
            input.usage = usage(last_size, last_size, SEGMENT);
            let alarm = write(&mut policy, 1, &mut input).alarm;
            assert_eq!(alarm, None, "{first_size} {last_size} {first_log}");
        }
    }
}

#[test]
fn other_files_do_not_pass_for_a_replaced_file_that_is_gone() {
    let (mut policy, mut input) = member();
    policy.check(at(0), &input);
    policy.handle_defragmented(at(1), Some(GIB));
    assert_eq!(write(&mut policy, 2, &mut input).alarm, None);
    input.usage.disk = Some(disk(MIB));
    assert_eq!(write(&mut policy, 3, &mut input).alarm, Some(AlarmChange::RaiseForDisk));
}

#[test]
fn a_wal_disk_with_free_space_does_not_limit_the_database() {
    let limit = |log_free| {
        let (mut policy, mut input) = member();
        input.usage.disk = Some(DiskSpace { log_free, ..disk(9 * GIB) });
        policy.check(at(0), &input);
        policy.disk_limit()
    };
    assert_eq!(limit(GIB), limit(9 * GIB));
    assert!(limit(SEGMENT) < limit(GIB));
}

#[test]
fn no_copy_starts_on_a_tight_disk_while_a_reader_would_keep_the_old_file() {
    for (free, is_file_pinned, starts) in [(2, false, true), (2, true, false), (9, true, true)] {
        let (mut policy, mut input) = member();
        input.usage = SpaceUsage { quota: Some(GIB), disk: Some(disk(free * GIB)), ..input.usage };
        input.is_file_pinned = is_file_pinned;
        policy.check(at(0), &input);
        assert_eq!(is_defrag_due(&policy, 0, &input), starts, "{free} {is_file_pinned}");
    }
}

#[test]
fn neither_setting_starts_a_copy_that_leaves_the_wal_no_space() {
    let copy = backend::defrag_space(GIB / 4);
    // The free space, whether the copy begins, and whether the WAL frees space for it.
    for (free, starts, is_planned) in
        [(copy + SEGMENT, true, true), (copy, false, true), (copy - SEGMENT, false, false)]
    {
        let (mut policy, mut input) = member();
        policy.configure("0.5".parse().expect("a ratio"), Some(at(80)));
        input.usage = SpaceUsage { in_use: GIB / 4, disk: Some(disk(free)), ..input.usage };
        policy.check(at(0), &input);
        assert_eq!(is_defrag_due(&policy, 0, &input), starts, "{free}");
        assert_eq!(policy.copy_bytes() > 0, is_planned, "{free}");
    }
}

#[test]
fn the_ratio_makes_a_defragmentation_due_unless_one_has_just_ended() {
    let now = at(1);
    let mut policy = Policy::default();
    assert!(!policy.is_defrag_due(now, 100 * MIB, 0));
    policy.configure("0.5".parse().expect("a ratio"), None);
    assert!(policy.is_defrag_due(now, 100 * MIB, 50 * MIB));
    assert!(!policy.is_defrag_due(now, 100 * MIB, 51 * MIB));
    assert!(!policy.is_defrag_due(now, 15 * MIB, 0));
    for (size, cooldown) in [(Some(MIB), DEFRAG_COOLDOWN), (None, DEFRAG_FAILURE_COOLDOWN)] {
        policy.handle_defragmented(now, size);
        assert!(!policy.is_defrag_due(cooldown, 100 * MIB, 0));
        assert!(policy.is_defrag_due(now + cooldown, 100 * MIB, 0));
    }
}

#[test]
fn a_file_of_current_keys_is_defragmented_again_only_after_records_are_removed() {
    let (mut policy, mut input) = member();
    input.usage.quota = Some(GIB);
    input.has_any_alarm = true;
    policy.check(at(0), &input);
    assert!(is_defrag_due(&policy, 0, &input));
    policy.handle_defragmented(at(1), Some(GIB));
    input.compact_revision = 1000;
    input.usage =
        SpaceUsage { size: 2 * GIB, in_use: 2 * GIB, disk: Some(disk(9 * GIB)), ..input.usage };
    policy.check(at(9000), &input);
    assert!(!is_defrag_due(&policy, 9000, &input));
    input.removed_records = 1;
    policy.check(at(9001), &input);
    assert!(is_defrag_due(&policy, 9001, &input));
}

#[test]
fn a_member_with_space_keeps_naming_the_alarms_of_others() {
    let (mut policy, mut input) = member();
    let reminders = (0..100).filter(|second| {
        input.has_local_alarm = *second < 20;
        input.has_any_alarm = *second < 60;
        policy.check(at(*second), &input).is_reminder_due
    });
    assert_eq!(reminders.collect::<Vec<_>>(), [35, 50]);
}

#[test]
fn under_its_alarm_a_member_pauses_only_after_a_failed_defragmentation() {
    for (has_alarm, size, is_due) in
        [(false, Some(GIB), false), (true, Some(GIB), true), (true, None, false)]
    {
        let (mut policy, mut input) = member();
        policy.handle_defragmented(at(0), size);
        input.usage = SpaceUsage { quota: Some(GIB), in_use: GIB / 2, ..input.usage };
        input.removed_records = 1;
        input.has_any_alarm = has_alarm;
        input.has_local_alarm = has_alarm;
        policy.check(at(1), &input);
        assert_eq!(is_defrag_due(&policy, 1, &input), is_due);
    }
}
