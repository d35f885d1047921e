//! The command `snapshot restore`: makes the data directory of one member of a new cluster from a
//! backup.
//!
//! The database keeps its keys, leases and users, and gets new members and a bumped revision. The
//! new WAL has one entry for each member, and a snapshot after them, so all members that are
//! restored from one backup start in the same state. [`datadir::restore`] chooses the
//! revision and the cluster ID.

mod destination;
mod set_aside;
mod unapplied;

use std::path::Path;
use std::time::{Duration, Instant};

use api::etcdserverpb::AlarmType;
use backend::Reader;
use cluster::{Alarms, Cluster, InitialCluster, Member, Names};
use cobra::Input;
use datadir::restore::{self, Bump, Prepared};
use datadir::survey::NewerVersion;
use datadir::{StateFile, founding};
use platform::{Clock as _, OsClock, OsDisk};

use crate::database::{Database, LockTimeout};
use crate::failure::{Failure, Result};
use crate::snapshot_file::Backup;
use crate::{log, progress};
use destination::Destination;

/// The timeout for looking up all peer URLs, as in etcd.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) fn run(input: &Input) -> Result {
    let path = super::file_argument(input, "snapshot restore")?;
    let restore = Restore::of(input)?;
    let destination = &restore.destination;
    let fields = [
        ("path", path.to_string_lossy().into()),
        ("wal-dir", destination.dir.wal_dir.to_string_lossy().into()),
        ("data-dir", destination.dir.path.to_string_lossy().into()),
        ("snap-dir", destination.dir.snap_dir().to_string_lossy().into()),
        ("initial-memory-map-size", input.uint("initial-memory-map-size").into()),
    ];
    log::info("restoring snapshot", &fields);
    let skip_hash_check = input.bool("skip-hash-check");
    let backup = Backup::open(path, skip_hash_check, restore.timeout)?;
    reject_newer_release(&Reader::of_file(backup.database.clone()))?;
    let later_entries = unapplied::read(path, &backup, !skip_hash_check)?;
    let timeout = restore.timeout;
    restore.write(|db_path| {
        backup.copy_to(db_path)?;
        unapplied::apply(&later_entries, db_path, timeout)
    })?;
    log::info("restored snapshot", &fields);
    Ok(())
}

/// A restore whose flags were checked. `backup restore` uses it, too.
pub(super) struct Restore {
    cluster: Cluster,
    destination: Destination,
    bump: Bump,
    timeout: LockTimeout,
}

impl Restore {
    pub(super) fn of(input: &Input) -> Result<Self> {
        // DIFF(etcd): the upstream tool bumps only on request, and needs both flags for that.
        let requested = input.changed("bump-revision").then(|| input.uint("bump-revision"));
        if input.changed("mark-compacted") && (requested != Some(0)) != input.bool("mark-compacted")
        {
            return Err(Failure::arguments("--mark-compacted required if --revision-bump > 0")
                .with_advice(
                    "Omit --mark-compacted. To keep the history, pass --bump-revision=0.",
                ));
        }
        let cluster = new_cluster(input)?;
        let destination = Destination::of(input)?;
        let bump = Bump { requested, ..Bump::default() };
        Ok(Self { cluster, destination, bump, timeout: LockTimeout::of(input) })
    }

    /// Makes the bump exceed a revision that a backup store has.
    pub(super) fn exceed(&mut self, revision: i64) {
        self.bump.highest_backed_up = self.bump.highest_backed_up.max(revision);
    }

    /// Makes the data directory around the database that `write_database` puts at the given path.
    /// Returns its result, and the amount of the bump.
    pub(super) fn write<T>(
        self,
        write_database: impl FnOnce(&Path) -> Result<T>,
    ) -> Result<(T, i64)> {
        let Self { mut cluster, mut destination, bump, timeout } = self;
        destination.create()?;
        let db_path = destination.dir.database_path();
        let result = write_database(&db_path)?;
        let mut database = Database::open(&db_path, timeout)?;
        let bump =
            Bump { old: destination.old_data(), unix_time: OsClock::new().unix_time(), ..bump };
        let prepared = match restore::prepare_database(&mut cluster, &mut database.backend, bump) {
            Err(error @ restore::Error::TooLarge) => {
                return Err(Failure::arguments(error.to_string()));
            }
            prepared => prepared?,
        };
        let amount = log_bump(&prepared);
        warn_if_nospace(&database);
        database.commit()?;
        // The previous commit belongs to another cluster, and does not match the new WAL.
        database.committer.repeat_commit()?;
        if let Some(record) = prepared.record {
            let path = destination.dir.state_path(StateFile::Restore);
            record.save(&destination.dir).map_err(Failure::disk("write", &path))?;
        }
        // The WAL is written last. A member rejects a database without one, so it never serves an
        // interrupted restore.
        destination.start_wal()?;
        let snap_dir = destination.dir.snap_dir();
        let options = wal::Options::default();
        founding::write_log(&OsDisk, &cluster, &snap_dir, &destination.dir.wal_dir, options)?;
        destination.commit()?;
        cluster.members().for_each(|member| log_member(&cluster, member));
        Ok((result, amount))
    }
}

/// The cluster that the flags describe, with the ID of the member that is restored.
fn new_cluster(input: &Input) -> Result<Cluster> {
    let name = input.text("name");
    let urls = input.text("initial-advertise-peer-urls");
    let advertised = cluster::parse_urls(&urls.split(',').collect::<Vec<_>>())?;
    let initial = InitialCluster::parse(&input.text("initial-cluster"))?;
    let start = Instant::now();
    let resolve_host = |host: String| {
        let addresses =
            dial::wait(dial::resolve(&host, LOOKUP_TIMEOUT.saturating_sub(start.elapsed())));
        (host, addresses.map(|addresses| addresses[0]).map_err(|error| error.to_string()))
    };
    let hosts = initial.names_to_resolve(&name, &advertised);
    let names: Names =
        progress::step("resolving the peer URLs", || hosts.into_iter().map(resolve_host).collect());
    initial.verify_bootstrap(&name, &advertised, &names)?;
    let mut cluster = Cluster::bootstrap(&initial, &input.text("initial-cluster-token"))?;
    let local_id = cluster.member_by_name(&name).expect("the name was verified").id;
    cluster.set_ids(local_id, cluster.id());
    Ok(cluster)
}

/// DIFF(etcd): the upstream tool restores such a backup, although it does not know the format that
/// it changes.
pub(super) fn reject_newer_release(database: &Reader) -> Result {
    let Some(newer) = NewerVersion::of_database(database) else { return Ok(()) };
    Err(Failure::new(format!("version \"{}\" is not supported", newer.version())).with_advice(
        "The backup comes from a newer release. Restore it with the etcdutl of that release.",
    ))
}

fn warn_if_nospace(database: &Database) {
    let alarms = Alarms::restore(&database.backend);
    if alarms.is_ok_and(|alarms| alarms.is_raised(AlarmType::Nospace.into())) {
        let message = "the backup contains the alarm NOSPACE, so the new cluster refuses puts until it is disarmed; see docs/incidents/nospace.md";
        log::warn(message, &[]);
    }
}

/// Returns the amount.
fn log_bump(&Prepared { latest, bumped, ref record }: &Prepared) -> i64 {
    if record.is_some() {
        log::info("the members agree on the final revision and cluster ID when they start", &[]);
    }
    let Some(bumped) = bumped else { return 0 };
    let amount = bumped - latest;
    let fields = [
        ("latest-revision", latest.into()),
        ("bump-amount", amount.into()),
        ("new-latest-revision", bumped.into()),
    ];
    log::info("bumping latest revision", &fields);
    log::info("marking revision compacted", &[("revision", bumped.into())]);
    amount
}

fn log_member(cluster: &Cluster, member: &Member) {
    let fields = [
        ("cluster-id", cluster::hex(cluster.id()).into()),
        // The upstream tool logs 0 here, since it is not a member itself.
        ("local-member-id", "0".into()),
        ("added-peer-id", member.id_text().into()),
        ("added-peer-peer-urls", member.peer_urls.clone().into()),
        ("added-peer-is-learner", member.is_learner.into()),
    ];
    log::info("added member", &fields);
}
