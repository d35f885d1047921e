//! A member in this process, and `etcdutl backup` as a child process.

use std::fs::{self, File};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use client::{Client, Config};
use datadir::{DataDir, founding};
use platform::OsDisk;
use server::settings::ExtraSettings;
use server::{LaunchOptions, Member, MemberNotice, Url};
use testkit::process::output_of;
use testkit::process::{Signal, signal};
use testkit::{Host, KillOnDrop, PATIENCE, Scratch, Wait, eventually, must};
use tokio::runtime::{Builder, Runtime};

use crate::process::exit_status;

/// Repeats a check until its output contains `expected`.
#[track_caller]
pub(crate) fn wait_for(expected: &str, mut output: impl FnMut() -> String) {
    let wait = Wait::new(PATIENCE).every(Duration::from_millis(20));
    must(wait.until(&format!("{expected:?}"), || {
        let text = output();
        if text.contains(expected) { Ok(()) } else { Err(text) }
    }));
}

fn next_number() -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

pub(crate) struct Setup {
    pub(crate) dir: PathBuf,
    /// The address of the member. It stays the same over restarts.
    pub(crate) endpoint: String,
    /// The first argument of each command.
    pub(crate) store: &'static str,
    /// The environment of each command, apart from its endpoint.
    pub(crate) env_vars: Vec<(&'static str, String)>,
    /// Extra settings for the member's next startup.
    pub(crate) extra_settings: ExtraSettings,
    member: Option<Member>,
    /// The loopback address of the member. Its other ports are free for the test.
    pub(crate) host: Host,
    _scratch: Scratch,
}

impl Setup {
    pub(crate) fn new() -> Self {
        let scratch = Scratch::new("backup");
        let host = Host::reserve();
        let mut setup = Self {
            dir: scratch.path().to_owned(),
            endpoint: host.address(12479),
            store: "store",
            env_vars: Vec::new(),
            extra_settings: ExtraSettings::default(),
            member: None,
            host,
            _scratch: scratch,
        };
        setup.serve("data");
        setup
    }

    /// Like [`Self::serve`] for a restored directory, with the cluster ID of etcd's restore.
    pub(crate) fn serve_with_former_id(&mut self, data_dir: &str) {
        let dir = DataDir::new(OsDisk, &self.dir.join(data_dir), None);
        let options = backend::Options::default();
        let (backend, committer) =
            backend::Backend::open(OsDisk, &dir.database_path(), options).expect("a database");
        let mut cluster = cluster::Cluster::restore(&backend).expect("members");
        drop((backend, committer));
        let id = cluster.members().next().expect("a member").id;
        cluster.set_ids(id, cluster::cluster_id([id]));
        fs::remove_dir_all(&dir.wal_dir).expect("a WAL");
        let options = wal::Options::default();
        founding::write_log(&OsDisk, &cluster, &dir.snap_dir(), &dir.wal_dir, options)
            .expect("a WAL");
        self.serve(data_dir);
    }

    /// Restores the store as etcd's tool does, with an exact revision and the former cluster ID.
    pub(crate) fn serve_bumped(&mut self, flags: &str, revision: i64) {
        self.succeeds(&format!("restore --data-dir bumped --bump-revision=0 {flags}"));
        let path = DataDir::new(OsDisk, &self.dir.join("bumped"), None).database_path();
        let (mut backend, mut committer) =
            backend::Backend::open(OsDisk, &path, backend::Options::default()).expect("a database");
        mvcc::bump_revision(&mut backend, revision);
        committer.commit(backend.freeze().expect("a batch")).expect("a commit");
        drop((backend, committer));
        self.serve_with_former_id("bumped");
    }

    /// Replaces the member by one on this data directory. All have the same cluster ID, unless they
    /// were restored.
    pub(crate) fn serve(&mut self, data_dir: &str) {
        self.serve_with(data_dir, |config| config);
    }

    /// Like [`Self::serve`], with other settings.
    pub(crate) fn serve_with(
        &mut self,
        data_dir: &str,
        change: impl FnOnce(server::Config) -> server::Config,
    ) {
        self.stop();
        let url = |address: &str| vec![Url::parse(&format!("http://{address}")).expect("a URL")];
        let config = server::Config {
            data_dir: self.dir.join(data_dir),
            listen_peer_urls: url("127.0.0.1:0"),
            listen_client_urls: url(&self.endpoint),
            advertise_client_urls: url(&self.endpoint),
            unsafe_no_fsync: true,
            bcrypt_cost: 4,
            front_door_threads: 1,
            ..server::Config::default()
        };
        let options = LaunchOptions::default().with_extra_settings(self.extra_settings.clone());
        let (sender, notices) = mpsc::channel();
        let notify = move |notice| {
            let _ = sender.send(notice);
        };
        self.member =
            Some(Member::try_launch(&change(config), notify, &options).expect("a member"));
        assert!(matches!(notices.recv_timeout(PATIENCE), Ok(MemberNotice::Ready)));
    }

    pub(crate) fn stop(&mut self) {
        let Some(member) = self.member.take() else { return };
        member.stop();
        // A child that another test starts has copies of this process's sockets until its `exec`.
        eventually("a free port", || TcpStream::connect(&self.endpoint).err());
    }

    pub(crate) fn call<T>(&self, calls: impl AsyncFnOnce(Client) -> client::Result<T>) -> T {
        let runtime: Runtime =
            Builder::new_current_thread().enable_all().build().expect("a runtime");
        let config = Config::new([&self.endpoint]).user("root", "secret").timeout(PATIENCE);
        runtime.block_on(async { calls(Client::connect(config).await?).await }).expect("calls")
    }

    pub(crate) fn put(&self, key: &str, value: &str) {
        self.call(async |client| client.put(key, value).await);
    }

    /// The flag that lets a backup process follow the present cluster, whatever its data.
    pub(crate) fn accept_flag(&self) -> String {
        let header = self.call(async |client| client.get("k").await).header.expect("a header");
        format!("--accept-cluster-id {:x}", header.cluster_id)
    }

    pub(crate) fn hash(&self, revision: i64) -> u32 {
        self.call(async |client| client.hash_kv(&self.endpoint, revision).await).hash
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_etcdutl"));
        let mut args = line.split_whitespace();
        command.arg("backup").args(args.next()).arg(self.store).args(args);
        command.current_dir(&self.dir).env_clear().env("ETCDCTL_ENDPOINTS", &self.endpoint);
        command.envs(self.env_vars.clone());
        command
    }

    /// The exit code, standard output and standard error.
    pub(crate) fn run(&self, line: &str) -> (i32, String, String) {
        let output = output_of(&mut self.command(line));
        let text = |bytes| String::from_utf8(bytes).expect("text");
        (output.code, text(output.stdout), text(output.stderr))
    }

    #[track_caller]
    pub(crate) fn succeeds(&self, line: &str) -> String {
        let (code, out, log) = self.run(line);
        assert_eq!(code, 0, "{line}: {log}");
        out
    }

    #[track_caller]
    pub(crate) fn fails_with(&self, line: &str, reason: &str) {
        let (code, _, log) = self.run(line);
        assert!(matches!(code, 1 | 128) && log.contains(reason), "{line}: {code} {log}");
        assert!(!self.dir.join("default.etcd/member").exists(), "{line} has left a member");
    }

    /// Starts a backup process, and waits for a line in its log.
    #[track_caller]
    pub(crate) fn follow(&self, flags: &str, expected: &str) -> BackupProcess {
        let log = self.dir.join(format!("follower-{}.log", next_number()));
        let mut command =
            self.command(&format!("follow --flush-interval 30ms --probe-interval 20ms {flags}"));
        command.stderr(File::create(&log).expect("a log"));
        let backup_process = BackupProcess { child: must(KillOnDrop::spawn(&mut command)), log };
        backup_process.wait_for_log(expected);
        backup_process
    }

    /// Waits until the newest timeline can restore a revision.
    #[track_caller]
    pub(crate) fn wait_stored(&self, revision: i64) {
        let newest = || self.run("list -w json").1.lines().last().unwrap_or_default().to_owned();
        wait_for(&format!("\"last_revision\":{revision},"), newest);
    }

    /// Sets `k` to the number of each revision, in a segment of its own.
    pub(crate) fn record(&self, revisions: std::ops::RangeInclusive<i64>) {
        for revision in revisions {
            self.put("k", &revision.to_string());
            self.wait_stored(revision);
        }
    }

    /// Runs a backup process that stores a base and then the revisions of [`Self::record`].
    #[track_caller]
    pub(crate) fn back_up(&self, flags: &str, revisions: std::ops::RangeInclusive<i64>) {
        let backup_process = self.follow(flags, "stored a base");
        self.record(revisions);
        backup_process.stop();
    }

    /// Checks a revision that [`Self::record`] has made.
    #[track_caller]
    pub(crate) fn assert_restorable(&self, revision: i64) {
        assert_eq!(
            self.succeeds(&format!("get k --at {revision}")),
            format!("\"k\" \"{revision}\"\n")
        );
    }

    /// Makes bases at the revisions 1 and 3, and segments for 2 to 5.
    pub(crate) fn record_two_bases(&self) -> BackupProcess {
        let backup_process = self.follow("", "stored a base");
        self.record(2..=3);
        self.call(async |client| client.role_add("new").await);
        backup_process.wait_for_log("stored a base\t{\"revision\": 3");
        self.record(4..=5);
        backup_process
    }

    /// The file of the object of a kind that begins at a revision.
    pub(crate) fn object(&self, kind: &str, revision: i64) -> PathBuf {
        self.files(&format!("{kind}-{revision:012}")).into_iter().next().expect(kind)
    }
}

impl Drop for Setup {
    fn drop(&mut self) {
        self.stop();
    }
}

/// A running backup process. It is killed when it is dropped.
pub(crate) struct BackupProcess {
    child: KillOnDrop,
    log: PathBuf,
}

impl BackupProcess {
    #[track_caller]
    pub(crate) fn wait_for_log(&self, expected: &str) {
        wait_for(expected, || self.log());
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    pub(crate) fn signal(&self, which: Signal) {
        signal(&self.child.0, which).expect("a signal");
    }

    pub(crate) fn stop(mut self) {
        self.signal(Signal::TERM);
        assert!(exit_status(&mut self.child.0).success(), "{}", self.log());
    }
}
