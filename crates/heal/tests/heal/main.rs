//! Decisions of self-healing, given the responses of other members. Member 1 is the local one, and
//! the others run etcd, so they give no status report.

mod full_disk;
mod sites;
mod without_keys;

use std::time::Duration;

use audit::{
    Effect, History, Options, PeerHash, PeerReport, Response, SelfHeal, Standing, Verdict,
};
use cluster::{Cluster, Member};
use datadir::boot::Start;
use datadir::survey::{Access, Locked};
use datadir::{DataDir, StateFile};
use heal::{
    Action, Answer, Blocker, HealFiles, HealRejection, Join, LearnerLimit, Loss, MemberState,
    Monitor, Precheck, Round, StartupConfig, StartupRecovery, Step,
};
use mvcc::KvHash;
use platform::{Disk, File, MemDisk, Open};
use raft::{ConfChange, ConfChangeType, Entry, EntryId, HardState};
use testkit::auditor::Driver;

const TIMEOUT: Duration = Duration::from_secs(2);

fn url(id: u64) -> String {
    format!("http://m{id}:2380")
}

fn member(id: u64) -> Member {
    let name = format!("m{id}");
    let client_urls = vec![format!("http://m{id}:2379")];
    Member { id, name, client_urls, peer_urls: vec![url(id)], ..Member::default() }
}

fn cluster() -> Cluster {
    let mut cluster = Cluster::from_members(7, (1..=3).map(member));
    cluster.set_ids(1, 7);
    cluster
}

fn lock(files: &DataDir<MemDisk>) -> Locked<MemDisk> {
    files.try_lock(Access::Write).expect("no process uses the files")
}

fn empty_files() -> DataDir<MemDisk> {
    let disk = MemDisk::new();
    disk.create_dir_all("/data/member/snap".as_ref(), 0o700).expect("a folder");
    DataDir::new(disk, "/data".as_ref(), None)
}

/// Files whose WAL is known to be lost, because its directory is still there.
fn files_with_emptied_wal() -> DataDir<MemDisk> {
    let files = empty_files();
    files.disk.create_dir_all(&files.wal_dir, 0o700).expect("a folder");
    files
}

/// The files of a member with a WAL and a database that has stopped for this loss.
fn stopped_files(loss: Option<Loss>) -> DataDir<MemDisk> {
    let files = empty_files();
    let ids = wal::Metadata { node_id: 1, cluster_id: 7 };
    let options = wal::Options { segment_bytes: 4096, ..wal::Options::default() };
    let mut log =
        wal::Wal::create(files.disk.clone(), &files.wal_dir, &ids, options).expect("a log");
    let entry = Entry { term: 1, index: 1, ..Entry::default() };
    log.save(&HardState { term: 1, vote: 1, commit: 1 }, &[entry], true).expect("an entry");
    let database =
        backend::Backend::open(files.disk.clone(), &files.database_path(), Default::default());
    drop(database.expect("a database"));
    loss.inspect(|loss| HealFiles(files.clone()).record_loss(*loss, "a test").expect("a journal"));
    files
}

fn recovery(files: DataDir<MemDisk>, id: u64) -> StartupRecovery<MemDisk> {
    let others = Vec::from_iter((1..=3).filter(|other| *other != id));
    recovery_with(&files, startup_config(id, &others))
}

fn recovery_with(files: &DataDir<MemDisk>, config: StartupConfig) -> StartupRecovery<MemDisk> {
    StartupRecovery::new(&lock(files), config).expect("a clearance")
}

/// A voter whose `--initial-cluster` names these others.
fn startup_config(id: u64, named: &[u64]) -> StartupConfig {
    StartupConfig {
        name: format!("m{id}"),
        peer_urls: vec![url(id)],
        is_founder: false,
        is_standby: false,
        others: named.iter().copied().map(member).collect(),
        max_learners: 1,
        patience: TIMEOUT,
    }
}

/// The second in which startup recovery starts its member, if only member 3 responds, and with this
/// list.
fn start_time(mut recovery: StartupRecovery<MemDisk>, list: Option<Cluster>) -> Option<u64> {
    (0..60).find(|second| {
        let responses = list.iter().map(|list| (url(3), Answer::Stale(list.clone()))).collect();
        let round =
            Round { elapsed: Duration::from_secs(*second), answers: responses, ..Round::default() };
        matches!(recovery.step(&round).expect("a step"), Step::Start(_))
    })
}

#[test]
fn rolled_back_members_return_one_at_a_time_and_only_beside_a_running_one() {
    let rolled_back = |id| recovery(stopped_files(Some(Loss::Entries)), id);
    assert_eq!([1, 2].map(|id| start_time(rolled_back(id), Some(cluster()))), [Some(2), Some(3)]);
    assert_eq!(start_time(rolled_back(1), None), None);
}

#[test]
fn an_added_member_joins_for_the_quorum_but_an_emptied_one_does_not() {
    let added = Member { id: 1, peer_urls: vec![url(1)], ..Member::default() };
    let list = Cluster::from_members(7, [added, member(2), member(3)]);
    assert_eq!(start_time(recovery(empty_files(), 1), Some(list)), Some(2));
    assert_eq!(start_time(recovery(empty_files(), 1), Some(cluster())), None);
}

fn peer_report(is_current: bool, hash: PeerHash) -> Response {
    Response::new(Some(hash), is_current)
}

/// A round in which the members 2 and 3 list [`cluster`], and give this response.
fn round_with(response: &Response) -> Round {
    let answer = if response.is_current { Answer::Current } else { Answer::Stale };
    Round {
        answers: [2, 3].map(|id| (url(id), answer(cluster()))).into(),
        peer_responses: [2, 3].map(|id| (url(id), response.clone())).into(),
        ..Round::default()
    }
}

fn empty_store() -> mvcc::Reader {
    let opened = backend::Backend::open(MemDisk::new(), "db".as_ref(), Default::default());
    let (mut backend, _committer) = opened.expect("a backend");
    mvcc::Store::restore(&mut backend).expect("a store").0.reader()
}

#[test]
fn a_healthy_member_waits_for_unresponsive_voters_only_if_they_could_keep_it_out() {
    let files = stopped_files(None);
    let mut running = RunningMember::new(files.clone());
    running.audit(1, [(true, 5), (true, 5)]);
    running.poll();
    let check = Precheck::new(&files).expect("a journal");
    let is_in_doubt = |unresponsive: &[u64]| {
        check.is_in_doubt(&Default::default(), &unresponsive.iter().copied().map(url).collect())
    };
    assert!(is_in_doubt(&[2, 3]));
    assert!(!is_in_doubt(&[3]) && !is_in_doubt(&[]));
}

#[test]
fn a_replacement_ends_when_the_others_lose_their_data_meanwhile() {
    let files = stopped_files(None);
    let mut running = RunningMember::new(files.clone());
    running.audit(1, [(true, 5), (true, 5)]);
    running.poll();
    running.monitor.record_loss(Loss::Membership, "a test").expect("a journal");
    let mut recovery = recovery(files, 1);
    let mut step = |hash| {
        let mut round = Round::default();
        for id in [2, 3] {
            recovery.on_call(id, 1, vec![url(id)]);
            round.answers.insert(url(id), Answer::Current(cluster()));
            let peer_response =
                recovery.revision_to_compare().map(|_| (url(id), peer_report(true, hash)));
            round.peer_responses.extend(peer_response);
        }
        recovery.step(&round).expect("a step")
    };
    assert!(matches!(step(PeerHash::Compacted), Step::Propose { .. }));
    assert!(matches!(step(PeerHash::Future), Step::Wait(Blocker::OtherHistory)));
}

#[test]
fn a_member_whose_wal_may_be_elsewhere_is_not_replaced() {
    let other_wal_dir = DataDir { wal_dir: "/wal".into(), ..files_with_emptied_wal() };
    for files in [empty_files(), other_wal_dir] {
        put_a_key(&files, EntryId { term: 2, index: 20 });
        let step = recovery(files, 1).step(&round_with(&peer_report(true, PeerHash::Compacted)));
        assert!(matches!(step, Ok(Step::Refuse(HealRejection::WalElsewhere(None)))), "{step:?}");
    }
}

#[test]
fn a_member_of_another_history_stays_out_when_the_others_have_compacted() {
    let without_wal = files_with_emptied_wal();
    put_a_key(&without_wal, EntryId { term: 2, index: 20 });
    for files in [stopped_files(Some(Loss::Entries)), without_wal] {
        let mut recovery = recovery(files, 1);
        for hash in [PeerHash::Future, PeerHash::Compacted] {
            let step = recovery.step(&round_with(&peer_report(true, hash)));
            assert!(matches!(step, Ok(Step::Wait(Blocker::OtherHistory))), "{step:?}");
        }
    }
}

#[test]
fn a_member_whose_hash_a_quorum_contradicts_stays_out_while_they_have_no_leader() {
    let files = stopped_files(None);
    put_a_key(&files, EntryId { term: 2, index: 20 });
    let mut running = RunningMember::new(files.clone());
    running.audit(2, [(true, 5), (true, 5)]);
    running.poll();
    running.monitor.record_loss(Loss::Entries, "a test").expect("a journal");
    let mut recovery = recovery(files, 1);
    let other = PeerHash::Known(KvHash { hash: 6, compact_revision: -1, revision: 2 });
    for is_current in [true, true, false] {
        let step = recovery.step(&round_with(&peer_report(is_current, other)));
        assert!(matches!(step, Ok(Step::Wait(Blocker::OtherHistory))), "{step:?}");
    }
}

/// Gives the database one key, as the result of the entry `applied`.
fn put_a_key(files: &DataDir<MemDisk>, applied: EntryId) {
    let opened =
        backend::Backend::open(files.disk.clone(), &files.database_path(), Default::default());
    let (mut backend, mut committer) = opened.expect("a database");
    let (mut store, _) = mvcc::Store::restore(&mut backend).expect("a store");
    let mut txn = store.begin(&mut backend, false);
    txn.put(b"k", b"v", 0, false).expect("a put");
    assert!(txn.finish().is_some());
    backend.set_consistent_index(applied.index, applied.term);
    committer.commit(backend.freeze().expect("a batch")).expect("a commit");
}

#[test]
fn a_restored_backup_is_of_another_origin_although_its_log_starts_like_an_initial_members() {
    let files = stopped_files(Some(Loss::Entries));
    put_a_key(&files, EntryId { term: 1, index: 1 });

    let mut initial_member = PeerReport { index: 20, is_sound: true, ..PeerReport::default() };
    initial_member.history.start_at(EntryId { term: 1, index: 1 }, 1);
    let initial_member =
        Response { report: Some(initial_member), ..peer_report(true, PeerHash::Compacted) };
    let step = recovery(files, 1).step(&round_with(&initial_member));
    assert!(matches!(step, Ok(Step::Wait(Blocker::Restored))), "{step:?}");
}

#[test]
fn a_member_becomes_a_second_learner_only_among_members_of_quorate() {
    let learner = Member { is_learner: true, ..member(4) };
    let list = Cluster::from_members(7, [1, 2, 3].map(member).into_iter().chain([learner]));
    for (quorate, minor, limit) in [
        (2..5, 6, None),
        (3..5, 6, Some(LearnerLimit::InDoubt(2))),
        (2..5, 5, Some(LearnerLimit::Version)),
    ] {
        let config = StartupConfig { max_learners: 2, ..startup_config(1, &[2, 3]) };
        let mut recovery = recovery_with(&empty_files(), config);
        [2, 3].into_iter().for_each(|id| recovery.on_call(id, 1, vec![url(id)]));
        let round = Round {
            answers: [2, 3].map(|id| (url(id), Answer::Current(list.clone()))).into(),
            quorate_urls: quorate.map(url).collect(),
            cluster_version: Some(cluster::Version::new(3, minor, 0)),
            ..Round::default()
        };
        assert!(recovery.needs_releases(&round));
        // The flags do not name the learner.
        assert!(matches!(recovery.step(&round), Ok(Step::Wait(Blocker::Unasked))));
        match recovery.step(&round).expect("a step") {
            Step::Propose { .. } => assert_eq!(limit, None),
            Step::Wait(Blocker::NoRoom(found)) => assert_eq!(limit, Some(found)),
            step => panic!("{step:?}"),
        }
    }
}

#[test]
fn an_empty_member_copies_a_restored_one_or_says_why_it_waits() {
    let unserved = |id| Member { client_urls: Vec::new(), ..member(id) };
    let list = Cluster::from_members(9, [1, 2, 3].map(unserved));
    let step = |second: Answer, third: Option<Answer>, waiting: &[u64]| {
        let waiting_urls = waiting.iter().copied().map(url).collect();
        let mut round = Round { waiting_urls, ..Round::default() };
        round.answers.insert(url(2), second);
        round.answers.extend(third.map(|response| (url(3), response)));
        recovery(empty_files(), 1).step(&round).expect("a step")
    };
    let restored = || Answer::Restored(list.clone());
    for step in [step(restored(), Some(Answer::Empty), &[]), step(restored(), None, &[3])] {
        assert!(matches!(step, Step::Start(Start::Replacement(_))), "{step:?}");
    }
    for third in [None, Some(Answer::Stale(cluster()))] {
        assert!(matches!(step(restored(), third, &[]), Step::Wait(Blocker::BesideRestored)));
    }
    let without_keys = Answer::Stale(list.clone());
    assert!(matches!(step(without_keys, None, &[3]), Step::Wait(Blocker::Unanswered)));
}

#[test]
fn an_unlisted_member_returns_only_if_it_has_removed_itself() {
    let mut first = recovery(empty_files(), 1);
    [2, 3].into_iter().for_each(|id| first.on_call(id, 1, vec![url(id)]));
    let responses = [2, 3].map(|id| (url(id), Answer::Current(cluster()))).into();
    let Ok(Step::Propose { message, .. }) =
        first.step(&Round { answers: responses, ..Round::default() })
    else {
        panic!("no removal");
    };
    for (entries, returns) in [(message.entries, true), (Vec::new(), false)] {
        let mut report = PeerReport::default();
        report.history.follow(&apply::Input::Entries(entries));
        let peer_response =
            Response { report: Some(report), ..peer_report(true, PeerHash::Compacted) };
        let rest = Cluster::from_members(7, [2, 3].map(member));
        let responses = [2, 3].map(|id| (url(id), Answer::Current(rest.clone()))).into();
        let mut round = Round { answers: responses, ..Round::default() };
        let mut second = recovery(empty_files(), 1);
        assert!(matches!(second.step(&round), Ok(Step::Wait(Blocker::Unlisted))));
        assert!(second.revision_to_compare().is_some());
        round.peer_responses.insert(url(2), peer_response);
        match second.step(&round).expect("a step") {
            Step::Propose { purpose, .. } => assert!(returns && purpose.starts_with("add")),
            step => assert!(!returns && matches!(step, Step::Refuse(_)), "{step:?}"),
        }
    }
}

/// The auditor and the monitor of a member whose hash is 5.
struct RunningMember {
    driver: Driver,
    monitor: Monitor<MemDisk>,
    history: History,
}

impl RunningMember {
    fn new(files: DataDir<MemDisk>) -> Self {
        let options = Options { self_heal: Some(SelfHeal::default()), ..Options::default() };
        let hash = KvHash { hash: 5, compact_revision: 0, revision: 8 };
        Self {
            driver: Driver::new(files.clone(), empty_store(), cluster(), hash, options),
            monitor: Monitor::new(files, false, &Start::Ordinary).expect("a monitor"),
            history: History::default(),
        }
    }

    /// Lets some seconds pass, and polls the monitor.
    fn poll_after(&mut self, seconds: u64) -> std::io::Result<Option<Action>> {
        self.driver.member.uptime += Duration::from_secs(seconds);
        let view = self.driver.member.view();
        self.monitor.poll(MemberState { view, time: Duration::ZERO, history: &self.history })
    }

    fn poll(&mut self) {
        self.poll_after(0).expect("a poll");
    }

    /// Runs the next audit. Returns whether the member stops.
    fn next_audit(&mut self) -> bool {
        self.driver.member.healing = self.monitor.healing(&self.driver.member.cluster);
        let audit = self.driver.next_audit().into_iter().find_map(|effect| match effect {
            Effect::Audited(audit) => Some(audit),
            _ => None,
        });
        let view = self.driver.member.view();
        let state = MemberState { view, time: Duration::ZERO, history: &self.history };
        let actions = self.monitor.on_audit(state, &audit.expect("an audit")).expect("a journal");
        actions.iter().any(|action| matches!(action, Action::Stop(..)))
    }

    /// Runs an audit of a new revision in a term. Each peer is current or not, and has a hash.
    /// Returns whether the member stops.
    fn audit(&mut self, term: u64, peers: [(bool, u32); 2]) -> bool {
        self.driver.local.hash.revision += 1;
        let local = self.driver.local.hash;
        self.driver.report = PeerReport { index: 20, ..PeerReport::default() };
        self.driver.report.history.start_at(EntryId { term, index: 20 }, 9);
        let peers = peers.map(|(is_current, hash)| {
            // Only a status report can show that a member lags although it has the revision.
            let report = (!is_current).then(|| PeerReport { index: 19, ..PeerReport::default() });
            let hash = PeerHash::Known(KvHash { hash, ..local });
            Response { report, ..peer_report(is_current, hash) }
        });
        self.driver.responses = (2..).zip(peers).collect();
        self.next_audit()
    }
}

#[test]
fn a_result_is_on_the_disk_before_the_member_acts_on_it() {
    let files = stopped_files(None);
    let mut running = RunningMember::new(files.clone());
    running.audit(2, [(true, 5), (true, 5)]);
    let operations = files.disk.operations();
    running.poll();
    assert_eq!(files.disk.operations(), operations);
    assert!(files.disk.exists(&files.state_path(StateFile::Journal)).expect("a disk"));
}

#[test]
fn a_corrupted_member_does_not_return_to_a_majority_that_lacks_its_data() {
    let mut recovery = recovery(stopped_files(Some(Loss::Corruption)), 1);
    let round = round_with(&peer_report(true, PeerHash::Future));
    let step = recovery.step(&Round { elapsed: 9 * TIMEOUT, ..round });
    assert!(matches!(step, Ok(Step::Wait(Blocker::OtherHistory))), "{step:?}");
}

#[test]
fn a_copy_is_not_confirmed_by_a_member_that_has_the_same_source_or_is_outvoted() {
    let source = empty_files();
    let opened =
        backend::Backend::open(source.disk.clone(), &source.database_path(), Default::default());
    let (mut backend, mut committer) = opened.expect("a database");
    let (store, _) = mvcc::Store::restore(&mut backend).expect("a store");
    cluster().replace_members(&mut backend).expect("the members");
    backend.set_consistent_index(20, 2);
    committer.commit(backend.freeze().expect("a batch")).expect("a commit");
    let (hash, _) = store.reader().hash_kv(0).expect("a hash");
    let file = source.disk.open(&source.database_path(), Open::Read).expect("a file");
    let mut database = vec![0; file.len().expect("a length") as usize];
    file.read_exact_at(&mut database, 0).expect("a disk");

    for standing in [Standing::Sound, Standing::Copied, Standing::Outvoted] {
        let files = stopped_files(Some(Loss::Corruption));
        let mut recovery = recovery(files.clone(), 1);
        let file = HealFiles(files).receive_copy(database.len() as u64).expect("a file");
        file.write_all_at(&database, 0).expect("a disk");
        let mut round = round_with(&peer_report(true, PeerHash::Known(hash)));
        round.peer_responses.entry(url(3)).and_modify(|peer| peer.standing = standing);
        let step = recovery.take_copy(&round).expect("a step");
        assert_eq!(matches!(step, Step::Start(_)), standing == Standing::Sound, "{step:?}");
    }
}

#[test]
fn members_without_a_status_report_outvote_only_within_the_term_of_a_confirmation() {
    for (term, stops) in [(2, true), (3, false)] {
        let mut running = RunningMember::new(stopped_files(None));
        running.audit(2, [(true, 5), (true, 5)]);
        assert!(!running.audit(term, [(true, 6), (true, 6)]));
        assert_eq!(running.audit(term, [(true, 6), (true, 6)]), stops);
    }
}

#[test]
fn a_corrupted_voter_does_not_prove_that_the_healthy_ones_have_all_data() {
    let mut five = Cluster::from_members(7, (1..=5).map(member));
    five.set_ids(1, 7);
    let hash = |hash| KvHash { hash, compact_revision: 0, revision: 10 };
    let mut local = PeerReport { index: 22, ..PeerReport::default() };
    local.history.start_at(EntryId { term: 2, index: 20 }, 9);
    let election = Entry { term: 3, index: 21, ..Entry::default() };
    let write = Entry { term: 3, index: 22, data: "a write".into(), ..Entry::default() };
    local.history.follow(&apply::Input::Entries(vec![election, write]));
    let etcd = peer_report(true, PeerHash::Known(hash(6)));
    let quorate = |is_sound| Response {
        report: Some(PeerReport { is_sound, ..local.clone() }),
        ..etcd.clone()
    };
    for (last, expected_result, blocker) in [
        (quorate(false), Verdict::Outvoted, Blocker::Needed),
        (etcd.clone(), Verdict::Diverged, Blocker::Unproven),
    ] {
        let mut running = RunningMember::new(stopped_files(None));
        running.audit(2, [(true, 5), (true, 5)]);
        let driver = &mut running.driver;
        driver.member.cluster = five.clone();
        driver.local.hash = hash(5);
        driver.report = local.clone();
        driver.responses =
            (2..).zip([quorate(true), quorate(true), quorate(false), last]).collect();
        assert!((0..2).all(|_| !running.next_audit()));
        assert_eq!(running.monitor.last_verdict(), Some(expected_result));
        let status = running.monitor.status();
        assert!(status.alarm.as_ref().is_some_and(|item| item.ends_with(&blocker.to_string())));
    }
}

#[test]
fn a_peer_that_lags_once_does_not_end_the_healing() {
    let mut running = RunningMember::new(stopped_files(None));
    running.audit(2, [(true, 5), (true, 5)]);
    assert!(!running.audit(2, [(true, 6), (false, 6)]));
    assert_eq!(running.monitor.last_verdict(), Some(Verdict::Diverged));
    assert!((0..2).any(|_| running.audit(2, [(true, 6), (true, 6)])));
}

/// Lets the member 4 join at the peer URL of `at`. Returns its first step that is not a wait.
fn join(
    files: &DataDir<MemDisk>,
    at: u64,
    is_founder: bool,
    token: Option<&str>,
    list: &Cluster,
) -> Step {
    let config = StartupConfig { peer_urls: vec![url(at)], is_founder, ..startup_config(4, &[1]) };
    let join = Join {
        incarnation: String::new(),
        is_wanted: true,
        seed: at,
        token: token.map(str::to_owned),
    };
    let mut recovery = recovery_with(files, config).with_join(join);
    let responses = [1, 2, 3].map(|id| (url(id), Answer::Current(list.clone()))).into();
    let peers = [1, 2, 3].map(|id| (url(id), peer_report(true, PeerHash::Compacted))).into();
    let round = Round { answers: responses, peer_responses: peers, ..Round::default() };
    let mut steps = (0..3).map(|_| recovery.step(&round).expect("a step"));
    steps.find(|step| !matches!(step, Step::Wait(_))).expect("a decision")
}

fn proposed(step: &Step) -> ConfChange {
    let Step::Propose { message, .. } = step else { panic!("{step:?}") };
    ConfChange::decode(message.entries[0].data.clone()).expect("a change")
}

/// The cluster after a member has added itself at a mistyped URL, and the ID of that learner.
fn cluster_after_typo(files: &DataDir<MemDisk>) -> (Cluster, u64) {
    let id = proposed(&join(files, 9, false, None, &cluster())).node_id;
    let learner = Member { id, peer_urls: vec![url(9)], is_learner: true, ..Member::default() };
    (Cluster::from_members(7, (1..=3).map(member).chain([learner])), id)
}

#[test]
fn a_member_whose_url_is_corrected_removes_its_own_learner_and_joins() {
    let files = empty_files();
    let (blocked, id) = cluster_after_typo(&files);
    let removal = proposed(&join(&files, 4, false, None, &blocked));
    assert_eq!((removal.change_type, removal.node_id), (ConfChangeType::RemoveNode, id));
    let addition = proposed(&join(&files, 4, false, None, &cluster()));
    assert_eq!(addition.change_type, ConfChangeType::AddLearnerNode);
    assert_ne!(addition.node_id, id);
}

#[test]
fn a_learner_that_never_responds_is_an_alarm_until_it_is_gone() {
    let (blocked, id) = cluster_after_typo(&empty_files());
    let mut running = RunningMember::new(stopped_files(None));
    let mut alarm = |seconds, cluster: &Cluster| {
        running.driver.member.cluster = cluster.clone();
        running.poll_after(seconds).expect("a poll");
        running.monitor.status().alarm
    };
    assert_eq!([alarm(100, &blocked), alarm(10, &blocked)], [None, None]);
    assert!(
        alarm(20, &blocked).is_some_and(|text| text.contains(&format!("member remove {id:x}")))
    );
    assert_eq!(alarm(1, &cluster()), None);
}

#[test]
fn a_member_stays_out_of_a_cluster_with_another_token() {
    let initial_members =
        (1..=3).map(|id| Member { id: cluster::member_id(&[url(id)], "production"), ..member(id) });
    let bootstrapped = Cluster::from_members(
        cluster::cluster_id(initial_members.clone().map(|member| member.id)),
        initial_members,
    );
    let replaced = cluster();
    for (list, token, is_founder, joins) in [
        (&bootstrapped, Some("staging"), true, false),
        (&bootstrapped, Some("staging"), false, false),
        (&bootstrapped, Some("production"), true, true),
        (&bootstrapped, None, true, true),
        (&replaced, Some("production"), true, false),
        (&replaced, Some("production"), false, true),
    ] {
        let step = join(&empty_files(), 4, is_founder, token, list);
        assert_eq!(matches!(step, Step::Propose { .. }), joins, "{token:?} {step:?}");
        assert_eq!(matches!(step, Step::Refuse(HealRejection::OtherToken(_))), !joins);
    }
}
