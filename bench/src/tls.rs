//! `tls`: measures the cost of TLS and permissions. Both servers use the same certificates and
//! require client certificates.

use std::process::Command;
use std::time::Duration;

use harness::certificates::Certificates;
use harness::process;
use harness::server::{Member, Server};
use harness::tools::Tools;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::{
    Comparison, Load, Measurements, Row, Setup, Side, benchmark, cpu_seconds, drive, load,
    read_report, settle,
};

/// The maximum CPU time that quorate may need, as a fraction of etcd's.
const PUT_MAX: f64 = 1.0 / 4.0;
const RANGE_MAX: f64 = 1.0 / 6.0;
const HANDSHAKE_MAX: f64 = 1.0;
/// The maximum CPU time of a range with permission checks, as a multiple of one without.
const CHECKS_MAX: f64 = 1.02;

const PUT: Load = load(
    "tls",
    "put over TLS, 1,000 clients, 100 connections",
    [100, 1000],
    super::PUT,
    [200_000, 40_000],
);
const RANGE: Load = load(
    "tls",
    "serializable range over TLS, 1,000 clients",
    [100, 1000],
    super::RANGE,
    [300_000, 60_000],
);
/// The number of clients that make handshakes at the same time.
const CALLERS: usize = 8;
/// Requests with and without a user alternate this many times, and the least CPU time of each
/// counts. With etcd, which is much slower, there is only one round.
const ROUNDS: usize = 5;
const USER: &str = "reader:p";
const ROOT: &str = "root:root";

struct TlsServer<'a> {
    tools: &'a Tools,
    certificates: &'a Certificates,
    server: Server,
    /// The options with which the benchmark tool presents a certificate; they precede the arguments
    /// of a load.
    cert_args: String,
}

pub(super) fn run(comparison: &mut Comparison<'_>) -> Result<(), String> {
    let Comparison { tools, setup, rows, outcome } = comparison;
    let Setup { sides, work, quick, .. } = setup;
    let quick = *quick;
    let certificates = Certificates::make(&work.join("certificates"))?;
    let start = |side: &Side| {
        let member = Member::new(work.join(format!("{}-tls", side.name))).secured();
        let flags = certificates.server_flags();
        let mut flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        flags.push("--bcrypt-cost=4");
        let server = Server::start(&side.binary, &member, &flags)?;
        let [ca, cert, key] = certificates.etcdctl("unnamed").map(|(_, path)| path);
        let cert_args =
            format!("--cacert {} --cert {} --key {}", ca.display(), cert.display(), key.display());
        let tls_server = TlsServer { tools, certificates: &certificates, server, cert_args };
        tls_server.etcdctl(&["put", "bench", &"v".repeat(256)])?;
        Ok::<_, String>(tls_server)
    };
    let servers = [start(&sides[0])?, start(&sides[1])?];
    let mut compare = |what: &str, max: f64, measured: [Result<f64, String>; 2]| {
        let [etcd, quorate] = measured;
        let both = etcd.and_then(|etcd| quorate.map(|quorate| (etcd, quorate)));
        if let Ok((etcd, quorate)) = both {
            rows.push(Row::new(format!("{what}: server CPU each"), "us", etcd, quorate));
        }
        let result = both.and_then(|(etcd, quorate)| match quorate / etcd {
            ratio if ratio <= max => Ok(()),
            ratio => Err(format!("{ratio:.2}")),
        });
        outcome.case(&format!("{what}: at most {max:.2} of etcd's CPU"), result);
    };
    for (load, max) in [(&PUT, PUT_MAX), (&RANGE, RANGE_MAX)] {
        let cost = |tls_server: &TlsServer<'_>| {
            tls_server.drive(load, quick).map(|measurements| measurements.cpu_us)
        };
        compare(load.title, max, [cost(&servers[0]), cost(&servers[1])]);
    }
    let count = if quick { 2_000 } else { 10_000 };
    let handshake_cost = |tls_server: &TlsServer<'_>| tls_server.handshakes(count);
    let title = "handshake, each with a client's certificate";
    compare(title, HANDSHAKE_MAX, [handshake_cost(&servers[0]), handshake_cost(&servers[1])]);

    let [etcd, quorate] =
        [servers[0].auth_overhead(1, quick)?, servers[1].auth_overhead(ROUNDS, quick)?];
    let what = format!("{}: CPU with authentication, relative to without", RANGE.title);
    rows.push(Row::new(what, "", etcd, quorate));
    let result = if quorate <= CHECKS_MAX { Ok(()) } else { Err(format!("{quorate:.3}")) };
    outcome.case(&format!("permission checks: at most {CHECKS_MAX} of a range's CPU"), result);
    Ok(())
}

impl TlsServer<'_> {
    fn etcdctl(&self, arguments: &[&str]) -> Result<(), String> {
        let mut command: Command = self.tools.etcdctl(&self.server.endpoint());
        command
            .envs(self.certificates.etcdctl("unnamed"))
            .env("ETCDCTL_USER", ROOT)
            .args(arguments);
        process::run(&mut command, b"", Duration::from_secs(20))?.success("etcdctl").map(drop)
    }

    fn drive(&self, load: &Load, quick: bool) -> Result<Measurements, String> {
        let options = format!("{} ", self.cert_args);
        drive(self.tools, &[&self.server], load, &options, quick)
    }

    /// Microseconds of the server's CPU time for a full handshake, without resumption.
    fn handshakes(&self, count: usize) -> Result<f64, String> {
        let connector = self.certificates.connector("unnamed")?;
        let address = self.server.endpoint();
        let runtime = harness::runtime()?;
        let before = cpu_seconds(self.server.pid())?;
        runtime.block_on(async {
            let mut callers = JoinSet::new();
            for _ in 0..CALLERS {
                let connector = connector.clone();
                let address = address.clone();
                callers.spawn(async move {
                    for _ in 0..count / CALLERS {
                        let socket = TcpStream::connect(&address).await?;
                        let name = rustls::pki_types::ServerName::try_from("localhost");
                        let name = name.map_err(std::io::Error::other)?;
                        connector.connect(name, socket).await?;
                    }
                    Ok::<_, std::io::Error>(())
                });
            }
            while let Some(ended) = callers.join_next().await {
                ended.map_err(|e| e.to_string())?.map_err(|e| e.to_string())?;
            }
            Ok::<_, String>(())
        })?;
        settle();
        Ok((cpu_seconds(self.server.pid())? - before) * 1e6 / count as f64)
    }

    /// The CPU time of a range by a user with some permissions, as a multiple of that without
    /// authentication.
    fn auth_overhead(&self, rounds: usize, quick: bool) -> Result<f64, String> {
        let mut steps = vec![
            vec!["user", "add", ROOT],
            vec!["role", "add", "root"],
            vec!["user", "grant-role", "root", "root"],
            vec!["user", "add", USER],
            vec!["role", "add", "r"],
            vec!["user", "grant-role", "reader", "r"],
        ];
        for prefix in ["a", "b", "c", "d", "e"] {
            steps.push(vec!["role", "grant-permission", "r", "read", prefix, "--prefix"]);
        }
        steps.iter().try_for_each(|arguments| self.etcdctl(arguments))?;
        let cpu_time = |user: &str, total: u64| {
            let before = cpu_seconds(self.server.pid())?;
            let args = format!("{}{user} {}", self.cert_args, RANGE.args(total));
            read_report(&benchmark(self.tools, &self.server.endpoint(), &args)?)?;
            settle();
            Ok::<_, String>(cpu_seconds(self.server.pid())? - before)
        };
        let total = if quick { RANGE.quick } else { 3 * RANGE.full };
        // The difference leaves out the cost of connecting and authenticating.
        let cost =
            |user: &str| Ok::<_, String>(cpu_time(user, total)? - cpu_time(user, total / 100)?);
        let mut without = f64::MAX;
        let mut with = f64::MAX;
        for round in 1..=rounds {
            eprintln!("bench: permission checks, round {round} of {rounds}");
            without = without.min(cost("")?);
            self.etcdctl(&["auth", "enable"])?;
            with = with.min(cost(&format!(" --user {USER}"))?);
            self.etcdctl(&["auth", "disable"])?;
        }
        Ok(with / without)
    }
}
