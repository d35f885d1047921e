//! A member's lifecycle, from startup to shutdown.

mod status;
mod wiring;

use std::sync::{Arc, mpsc};
use std::time::Duration;

use ::standby::takeover::Plan;
use daemon::systemd::Manager;
use datadir::StateFile;
use datadir::boot::{ForceFlag, Start};
use datadir::origin::Origin;
use gate::Wait;
use platform::{OsClock, Resources};
use rpc::{Limits, ReactorMessage, State};
use tracing::info;

pub use self::status::MemberStatus;
use self::wiring::{Components, Disks, Features};
use crate::config::options;
use crate::config::reconfigure::{Reconfigurer, StartupPipes};
use crate::config::security::Security;
use crate::config::version_pin::VersionPin;
use crate::peers::reconnect::Reconnection;
use crate::ports::{Acceptors, Ports};
use crate::shared::Shared;
use crate::shared::heal_record::HealRecord;
use crate::shared::notices::Notices;
use crate::shared::spawn::outside_runtime;
use crate::shared::start_report::StartReport;
use crate::standby::SharedDetector;
use crate::start::failure::StartFailure;
use crate::start::restore::{DataCheck, restore};
use crate::start::{announce, force_flag};
use crate::storage::free_space;
use crate::threads::access_log::AccessLogWriter;
use crate::threads::certificate_check::CertificateCheck;
use crate::threads::{self, Reporters, Threads};
use crate::{
    AccessLogFile, Config, ETCD_VERSION, LaunchError, LaunchOptions, MemberNotice, heal, standby,
};

/// A running member of a cluster. It runs until [`Member::stop`], even if this value is dropped.
#[derive(Debug)]
pub struct Member {
    reconfigurer: Reconfigurer,
    client_addresses: Vec<String>,
    state: Arc<State>,
    acceptors: Acceptors,
    threads: Threads,
    start_report: StartReport,
}

/// The state prepared before the data directory is opened. Self-healing may reuse it for several
/// startup attempts.
struct LaunchContext<'a> {
    /// The configuration with its defaults filled in.
    config: Config,
    options: &'a LaunchOptions,
    /// The settings with which the state machine starts.
    apply_settings: apply::Settings,
    resources: Resources,
    security: Security,
    version_pin: VersionPin,
    startup_pipes: StartupPipes,
    notices: Notices,
    start_report: StartReport,
    /// Whether the data directory has been used before.
    is_initialized: bool,
    /// The last failover that the data directory has gone through.
    last_failover: Option<Plan>,
    force_flag: ForceFlag,
}

impl Member {
    /// Opens the data directory, starts all threads and returns when the member serves: when it has
    /// published its name to the cluster, and the cluster has a version. A member with `--standby`
    /// that has done so in an earlier run does not wait for a leader, and rejects local reads until
    /// it has caught up.
    ///
    /// # Errors
    /// If the configuration, the directory or an address can't be used. Nothing runs then.
    pub fn start(config: &Config) -> Result<Self, LaunchError> {
        let (sender, notices) = mpsc::channel();
        let notify = move |notice| {
            // The receiver is gone once the member is ready.
            let _ = sender.send(notice);
        };
        let member = Self::try_launch(config, notify, &LaunchOptions::default())?;
        match notices.recv() {
            Ok(MemberNotice::Ready) => Ok(member),
            Ok(MemberNotice::Removed) | Err(_) => {
                member.stop();
                Err(LaunchError::Log("the member stopped before it was ready".to_owned()))
            }
        }
    }

    /// Like [`Member::start`], with further options, but returns as soon as all threads run,
    /// whether or not there is a leader yet. `notify` is called by threads of the member, and must
    /// not wait for the member. A first startup with a discovery service blocks until all initial
    /// members have registered, and one with [`Config::self_heal`] until the other members respond.
    ///
    /// # Errors
    /// As [`Member::start`].
    pub fn try_launch(
        config: &Config,
        notify: impl Fn(MemberNotice) + Send + Sync + 'static,
        options: &LaunchOptions,
    ) -> Result<Self, LaunchError> {
        outside_runtime(|| {
            Self::launch(config, notify, options).map_err(|failure| failure.report(config))
        })
    }

    fn launch(
        config: &Config,
        notify: impl Fn(MemberNotice) + Send + Sync + 'static,
        options: &LaunchOptions,
    ) -> Result<Self, StartFailure> {
        let mut config = options.complete(config);
        let version_pin = VersionPin::read(&config.extra).map_err(LaunchError::Unsupported)?;
        // Read once, because the host's limits can change and all components must agree on them.
        let resources = Resources::read();
        config.front_door_threads = options::client_io_threads(&config, resources);
        config.self_heal &= !config.extra.self_heal_dry_run();
        if config.name == cluster::SHADOW_NAME {
            // DIFF(etcd): etcd gives no member name a special meaning. A member without client URLs
            // is neither discovered by clients nor promoted automatically. The flag cannot express
            // that, since an empty value means the default.
            config.advertise_client_urls.clear();
        }
        config.check_join()?;
        let apply_settings = options::apply_settings(&config)?;
        config.check_standby()?;
        // DIFF(etcd): etcd starts without data there.
        config.check_nesting()?;
        announce::warnings(&config);
        let is_initialized = announce::data_dir(&config);
        let startup_pipes = StartupPipes::find(&config);
        let mut security = Security::load(&config)?;
        security.peers = security.peers.behind(options.link.clone());
        let manager = options.reports_to_systemd.then(Manager::find).flatten();
        let start_report = StartReport::start(&config, manager)?;
        if config.extra.standby() {
            // A missing key must fail startup before a failover moves any file.
            options::auth_settings(&config)?;
        }
        let last_failover = standby::complete_failover(&config, &start_report)?;
        let is_intact = || heal::is_intact(&config);
        let force_flag = force_flag::read(&config, &security.peers, &start_report, is_intact)?;
        let notices = Notices::new(&config.words(), {
            let start_report = start_report.clone();
            move |notice| {
                start_report.end();
                notify(notice);
            }
        });
        let context = LaunchContext {
            config,
            options,
            apply_settings,
            resources,
            security,
            version_pin,
            startup_pipes,
            notices,
            start_report,
            is_initialized,
            last_failover,
            force_flag,
        };
        let assemble =
            |start_mode: &Start, heal_record| Self::assemble(&context, start_mode, heal_record);
        let config = &context.config;
        match config.self_heal {
            true => {
                heal::launch(config, &context.security, &context.start_report, force_flag, assemble)
            }
            false if config.extra.self_heal_dry_run() => {
                heal::launch_dry_run(config, force_flag, assemble)
            }
            false => assemble(&force_flag.start(), None),
        }
    }

    /// Binds the ports, opens the data directory, and starts the threads. `start_mode` is what
    /// self-healing has decided, and `heal_record` is set if it runs.
    fn assemble(
        context: &LaunchContext<'_>,
        start_mode: &Start,
        heal_record: Option<Arc<HealRecord>>,
    ) -> Result<Self, StartFailure> {
        let LaunchContext {
            ref config,
            ref security,
            start_report: ref report,
            options,
            resources,
            version_pin,
            ..
        } = *context;
        match context.is_initialized {
            true => report.working("reading the data directory"),
            false => report.waiting(Wait::Quorum, "looking for the other members"),
        }
        let clock = OsClock::new();
        let auth = options::auth_settings(config)?;
        announce::tokens(config);
        let ports = Ports::bind(config, security, report)?;
        let access_log = config.access_log.as_ref().map(AccessLogFile::open).transpose()?;
        announce::configuration(config, resources, context.is_initialized);
        announce::host(config, resources);

        let is_forced = context.is_initialized && matches!(start_mode, Start::Forced);
        let tls = &security.peers;
        let port = ports.peer_port();
        let open = || Disks::open(context, clock, start_mode, port);
        let (disks, mut loaded) = force_flag::answer_while(is_forced, config, tls, port, open)?;
        let failover_detector = SharedDetector::new(config, loaded.cluster.id());
        let standby = context.prepare_standby(&mut loaded, &failover_detector);
        let (tracer, exporter) =
            config.tracing.as_ref().map(threads::trace_export::start).transpose()?.unzip();
        let mut state = State::new(loaded.cluster.id(), loaded.member_id, ETCD_VERSION)
            .with_standby(standby.as_ref().map(|tasks| Arc::clone(&tasks.context.standby)))
            .with_earlier_backup(config.files().has(StateFile::Backup));
        state.login = auth;
        state.debug_endpoints = options.debug_endpoints.clone();
        state.range_memory = options::range_memory(resources);
        let notices = context.notices.clone();
        let (shared, events, inputs) =
            Shared::new(config, resources, clock, state, notices, heal_record);
        version_pin.register_metric(&shared.metrics);
        free_space::register_metric(config, &shared.metrics);
        let access_log =
            access_log.map(|file| AccessLogWriter::start(file, &shared.metrics)).transpose()?;
        let certificate_check = CertificateCheck::start(security.certificates(), &shared.metrics)?;
        let reporters = Reporters { exporter, access_log, certificate_check };
        announce::starting(config, &loaded.cluster, loaded.member_id);
        let apply_settings = context.apply_settings.clone();
        let check = data_check(config);
        let load = || restore(&shared, tls, loaded, apply_settings, start_mode, check, version_pin);
        let restored = force_flag::answer_while(is_forced, config, tls, port, load)?;
        if let Some(heal_record) = &shared.self_heal {
            heal_record.start_at(&restored.applier, &restored.replica);
        }

        // A restore removes the client URLs, which the member publishes again once it has a leader.
        let local = restored.applier.cluster().member(shared.state.member_id);
        let is_restored = restored.origin.is_some_and(|origin| origin != Origin::EMPTY)
            && !local.is_some_and(cluster::Member::is_published);
        let components = Components { restored, disks, events, inputs, reporters };
        let features = Features { start_mode, standby, failover_detector };
        let threads =
            context.start_threads(&shared, components, features, tracer, ports.descriptors())?;
        let client_addresses = ports.client_addresses();
        let acceptors = match ports.start(&shared, security, &threads.transport) {
            Ok(acceptors) => acceptors,
            Err(error) => {
                threads.stop();
                return Err(error.into());
            }
        };

        let Shared { state, apply, inboxes, metrics, .. } = shared;
        let reconfigurer = Reconfigurer {
            config: config.clone(),
            security: security.clone(),
            resources,
            pipes: context.startup_pipes.clone(),
            apply,
            inboxes,
            metrics,
            access_log: threads.reporters.access_log_queue(),
        };
        report.running(&state, is_restored);
        let start_report = report.clone();
        Ok(Self { reconfigurer, client_addresses, state, acceptors, threads, start_report })
    }

    /// The addresses for clients: `host:port`, or the path of a Unix socket. First come those of
    /// `listen_client_urls`, then those for HTTP alone, and last those for metrics.
    #[must_use]
    pub fn client_addresses(&self) -> &[String] {
        &self.client_addresses
    }

    /// A copy of what the member knows now, such as the leader and the revision.
    #[must_use]
    pub fn status(&self) -> MemberStatus {
        MemberStatus::read(&self.state, self.threads.requests.reader().current_revision())
    }

    /// A handle that changes settings of this member. It begins with the startup settings, so make
    /// all changes through one handle.
    #[must_use]
    pub fn reconfigurer(&self) -> Reconfigurer {
        self.reconfigurer.clone()
    }

    /// A handle that tries new connections to this member's peers.
    #[doc(hidden)]
    #[must_use]
    pub fn reconnection(&self) -> Reconnection {
        Reconnection(Arc::clone(&self.state))
    }

    /// Asks a member without a leader to campaign now. A busy one ignores that.
    pub(crate) fn skip_election_timeout(&self) {
        self.threads.consensus.skip_election_timeout();
    }

    /// Makes [`Member::stop`] close the connections of clients without waiting for them.
    pub(crate) fn skip_drain(&self) {
        let Reconfigurer { config, resources, inboxes, .. } = &self.reconfigurer;
        let limits = options::client_limits(config, *resources);
        let limits = Arc::new(Limits { drain_timeout: Duration::ZERO, ..limits });
        for inbox in inboxes.iter() {
            inbox.push(ReactorMessage::Limits(Arc::clone(&limits)));
        }
    }

    /// Makes [`Member::stop`] end without waiting for another member to become the leader.
    pub(crate) fn skip_leader_transfer(&self) {
        self.threads.consensus.skip_leader_transfer();
    }

    /// Stops the member: accepts no more connections, drains in-flight RPCs, transfers leadership,
    /// and writes everything that is in memory to disk. It then [flushes the
    /// log](crate::log::flush).
    pub fn stop(self) {
        self.start_report.end();
        announce::stop(&self.reconfigurer.config, "closing etcd server");
        self.acceptors.stop();
        self.threads.stop();
        announce::stop(&self.reconfigurer.config, "closed etcd server");
        info!("stopped");
        daemon::log::flush();
    }
}

fn data_check(config: &Config) -> DataCheck {
    if config.self_heal {
        // The first audit replaces etcd's comparison, which cannot tell which member is wrong.
        DataCheck::Pages
    } else if config.feature_gates.initial_corrupt_check {
        DataCheck::Hashes
    } else {
        DataCheck::Skipped
    }
}
