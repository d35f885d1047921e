use super::*;

const GIB: u64 = 1 << 30;

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// A member that keeps 80 seconds, and the facts of a leader with 1 GiB and plenty of room.
fn member() -> (AutoFree, Facts) {
    let mut auto_free = AutoFree::default();
    auto_free.set_retention(at(80));
    let facts = Facts {
        room: Room { size: GIB, in_use: GIB, quota: Some(8 * GIB), disk_free: Some(3 * GIB) },
        revision: 1000,
        compact_revision: -1,
        is_leader: true,
        is_voter: true,
        is_compacting: false,
        is_defragmenting: false,
        has_any_alarm: false,
        has_own_alarm: false,
        has_learner_alarm: false,
    };
    (auto_free, facts)
}

/// Checks each second while one revision is written, and returns the time and the revision of the first compaction.
fn first_compaction(change: impl Fn(&mut Facts)) -> Option<(u64, i64)> {
    let (mut auto_free, mut facts) = member();
    change(&mut facts);
    (0..500).find_map(|second| {
        facts.revision += 1;
        Some((second, auto_free.check(at(second), &facts).compaction?))
    })
}

#[test]
fn history_is_compacted_only_for_lack_of_room_and_after_the_retention() {
    assert_eq!(first_compaction(|_| ()), None);
    assert_eq!(first_compaction(|it| it.room.size = 8 * GIB), None, "free pages suffice");
    let causes: [fn(&mut Facts); 3] = [
        |it| it.room.quota = Some(GIB * 3 / 2),
        |it| it.room.disk_free = Some(2 * GIB),
        |it| it.has_learner_alarm = true,
    ];
    for cause in causes {
        assert_eq!(first_compaction(cause), Some((80, 1001)));
        let on_learner = |it: &mut Facts| {
            cause(it);
            it.is_voter = false;
        };
        assert_eq!(first_compaction(on_learner), None);
    }
}

#[test]
fn a_member_without_room_keeps_the_alarm_of_the_cluster_raised() {
    let (mut auto_free, mut facts) = member();
    facts.room.size = 8 * GIB - 1;
    assert_eq!(auto_free.check(at(0), &facts).alarm, None);
    facts.has_any_alarm = true;
    assert_eq!(auto_free.check(at(1), &facts).alarm, Some(AlarmChange::Raise));
    facts.has_own_alarm = true;
    assert!((2..9).all(|second| auto_free.check(at(second), &facts).alarm.is_none()));
    facts.room.size = GIB;
    assert_eq!(auto_free.check(at(9), &facts).alarm, Some(AlarmChange::Clear));
}

#[test]
fn a_copy_of_the_file_raises_no_alarm_but_growth_beside_it_does() {
    let (mut auto_free, mut facts) = member();
    auto_free.check(at(0), &facts);
    facts.is_defragmenting = true;
    facts.room.disk_free = Some(GIB);
    facts.revision += 1;
    assert_eq!(auto_free.check(at(1), &facts).alarm, None);
    facts.room = Room { size: 2 * GIB, in_use: 2 * GIB, ..facts.room };
    facts.revision += 1;
    assert_eq!(auto_free.check(at(2), &facts).alarm, Some(AlarmChange::Raise));
}

#[test]
fn only_a_voter_that_writes_raises_the_alarm_for_its_disk() {
    for (is_voter, writes, expected) in
        [(true, 1, Some(AlarmChange::Raise)), (true, 0, None), (false, 1, None)]
    {
        let (mut auto_free, mut facts) = member();
        facts.is_voter = is_voter;
        facts.room.disk_free = Some(GIB);
        auto_free.check(at(0), &facts);
        facts.revision += writes;
        assert_eq!(auto_free.check(at(1), &facts).alarm, expected);
    }
}

#[test]
fn a_file_of_current_keys_is_defragmented_again_only_after_a_compaction() {
    let (mut auto_free, mut facts) = member();
    facts.room.quota = Some(GIB);
    facts.has_any_alarm = true;
    auto_free.check(at(0), &facts);
    assert!(auto_free.is_defrag_due());
    auto_free.handle_defragmented(at(1), Some(GIB));
    auto_free.check(at(9000), &facts);
    assert!(!auto_free.is_defrag_due());
    facts.compact_revision = 1000;
    auto_free.check(at(9001), &facts);
    assert!(auto_free.is_defrag_due());
}

#[test]
fn a_member_with_room_keeps_naming_the_alarms_of_others() {
    let (mut auto_free, mut facts) = member();
    let reminders = (0..100).filter(|second| {
        facts.has_own_alarm = *second < 20;
        facts.has_any_alarm = *second < 60;
        auto_free.take_reminder(at(*second), &facts)
    });
    assert_eq!(reminders.collect::<Vec<_>>(), [35, 50]);
}

#[test]
fn under_its_alarm_a_member_pauses_only_after_a_failed_defragmentation() {
    for (has_alarm, size, is_due) in
        [(false, Some(GIB), false), (true, Some(GIB), true), (true, None, false)]
    {
        let (mut auto_free, mut facts) = member();
        auto_free.handle_defragmented(at(0), size);
        facts.room = Room { quota: Some(GIB), in_use: GIB / 2, ..facts.room };
        facts.compact_revision = 1000;
        facts.has_any_alarm = has_alarm;
        facts.has_own_alarm = has_alarm;
        auto_free.check(at(1), &facts);
        assert_eq!(auto_free.is_defrag_due(), is_due);
    }
}
