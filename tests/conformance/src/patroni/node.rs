//! A node: a Patroni process, and the PostgreSQL server that it runs.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::thread;
use std::time::{Duration, Instant};

use harness::certificates::Certificates;
use harness::process::{self, Signal, log_to};
use harness::server::{free_port, http_get, http_post};

use super::{PATRONI, SCOPE, WAIT, run_command};

/// Ways to run a command as a named user other than root. The first that works is used.
const USERS: [&[&str]; 2] = [
    &["unshare", "--user", "--map-user=daemon"],
    &["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"],
];
/// The name of PostgreSQL's superuser.
const SUPERUSER: &str = "postgres";
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

/// What both nodes share.
#[derive(Debug)]
pub(super) struct Environment {
    /// The directory with PostgreSQL's programs.
    postgresql: PathBuf,
    /// The directory with Patroni and its libraries.
    library: PathBuf,
    pub(super) work: PathBuf,
    /// The arguments that each command begins with, to run it as the right user.
    user: Vec<String>,
}

impl Environment {
    /// Finds a user who can run PostgreSQL and Patroni.
    ///
    /// # Errors
    /// If there is no such user on this machine.
    pub(super) fn new(postgresql: PathBuf, library: PathBuf, work: &Path) -> Result<Self, String> {
        let mut environment =
            Self { postgresql, library, work: work.to_path_buf(), user: Vec::new() };
        let world_writable = fs::Permissions::from_mode(0o777);
        fs::set_permissions(work, world_writable)
            .map_err(|e| format!("{}: {e}", work.display()))?;
        if run_command(Command::new("id").arg("-u"), "id")?.trim() != "0" {
            return environment.check_user().map(|()| environment);
        }
        let mut reasons = Vec::new();
        for user in USERS {
            environment.user = user.iter().map(|&word| word.to_owned()).collect();
            match environment.check_user() {
                Ok(()) => return Ok(environment),
                Err(reason) => reasons.push(reason),
            }
        }
        Err(format!("PostgreSQL does not run as root, and: {}", reasons.join("; ")))
    }

    /// Checks that the user can run Patroni and write to the work directory.
    fn check_user(&self) -> Result<(), String> {
        let test =
            "import os, sys, patroni, psycopg2; os.mkdir(sys.argv[1]); os.rmdir(sys.argv[1])";
        let mut python = self.command("python3");
        run_command(python.arg("-c").arg(test).arg(self.work.join("test")), "Patroni").map(drop)
    }

    /// A command that runs as the user.
    fn command(&self, binary: impl AsRef<Path>) -> Command {
        let binary = binary.as_ref().as_os_str();
        let mut args = self.user.iter().map(String::as_str);
        let mut command = match args.next() {
            Some(first) => {
                let mut command = Command::new(first);
                command.args(args).arg(binary);
                command
            }
            None => Command::new(binary),
        };
        command.env("PYTHONPATH", &self.library).env("PYTHONDONTWRITEBYTECODE", "1");
        // Messages must be in English, because they are parsed here.
        command.env("LC_ALL", "C").env("HOME", &self.work).current_dir(&self.work);
        command
    }
}

/// A node, which may be running. It is killed when it is dropped.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) name: String,
    /// The working directory of all its processes, by which they are found.
    dir: PathBuf,
    rest_port: u16,
    sql_port: u16,
    patroni: Option<Child>,
}

impl Node {
    /// Writes the configuration of a node.
    pub(super) fn new(
        name: &str,
        members: &[String],
        environment: &Environment,
        certificates: Option<&Certificates>,
    ) -> Result<Self, String> {
        let dir = environment.work.join(name);
        run_command(environment.command("mkdir").arg(&dir), "mkdir")?;
        let rest_port = free_port();
        let sql_port = free_port();
        let node = Self { name: name.to_owned(), dir, rest_port, sql_port, patroni: None };
        let access = certificates.map(access).unwrap_or_default();
        let text = node.configuration(members, &environment.postgresql, &access);
        // YAML includes JSON.
        fs::write(node.dir.join("patroni.yml"), text).map_err(|e| format!("{name}: {e}"))?;
        Ok(node)
    }

    fn configuration(&self, members: &[String], postgresql: &Path, access: &str) -> String {
        let Self { name, dir, rest_port, sql_port, .. } = self;
        let hosts = members.join(",");
        let dir = dir.display();
        let postgresql = postgresql.display();
        // The times are the shortest that Patroni accepts.
        format!(
            "scope: {SCOPE}
name: {name}
restapi: {{listen: '127.0.0.1:{rest_port}', connect_address: '127.0.0.1:{rest_port}'}}
etcd3: {{hosts: '{hosts}'{access}}}
bootstrap:
  dcs:
    ttl: 20
    loop_wait: 1
    retry_timeout: 5
    maximum_lag_on_failover: 1048576
    postgresql:
      use_pg_rewind: true
      parameters: {{wal_log_hints: 'on'}}
  initdb: [{{encoding: UTF8}}, {{locale: C}}, data-checksums, no-sync]
postgresql:
  listen: '127.0.0.1:{sql_port}'
  connect_address: '127.0.0.1:{sql_port}'
  data_dir: '{dir}/data'
  bin_dir: '{postgresql}'
  pgpass: '{dir}/pgpass'
  remove_data_directory_on_rewind_failure: true
  basebackup: [{{checkpoint: fast}}, no-sync]
  authentication:
    superuser: {{username: {SUPERUSER}, password: any}}
    replication: {{username: replicator, password: any}}
  pg_hba: ['host all all 127.0.0.1/32 trust', 'host replication all 127.0.0.1/32 trust']
  parameters:
    unix_socket_directories: ''
    fsync: 'off'
    full_page_writes: 'on'
    shared_buffers: 8MB
    max_connections: 20
    autovacuum: 'off'
    dynamic_shared_memory_type: mmap
"
        )
    }

    pub(super) fn start(&mut self, environment: &Environment) -> Result<(), String> {
        let mut patroni = environment.command("python3");
        patroni.args(["-m", "patroni", "patroni.yml"]).current_dir(&self.dir);
        let child = log_to(&self.dir.join("patroni.log"), &mut patroni)?.process_group(0).spawn();
        self.patroni = Some(child.map_err(|e| format!("cannot run Patroni: {e}"))?);
        Ok(())
    }

    /// Whether Patroni answers `/primary` or `/replica` with 200, which it does if the node has
    /// that role.
    pub(super) fn has_role(&self, path: &str) -> bool {
        http_get(self.rest_port, path).is_ok_and(|response| {
            response.lines().next().is_some_and(|line| line.contains(" 200 "))
        })
    }

    /// Waits until the node has a role, or Patroni has ended.
    pub(super) fn wait_for_role(&mut self, path: &str) -> Result<(), String> {
        let ended = |child: &mut Child| child.try_wait().is_ok_and(|status| status.is_some());
        WAIT.until(&format!("{}: {path}", self.name), || {
            self.has_role(path) || self.patroni.as_mut().is_none_or(ended)
        })?;
        if self.has_role(path) { Ok(()) } else { Err(format!("{}: Patroni has ended", self.name)) }
    }

    /// The time at which PostgreSQL was started.
    pub(super) fn started(&self) -> Result<String, String> {
        let body = http_get(self.rest_port, "/patroni").map_err(|e| e.to_string())?;
        let time = body.split("\"postmaster_start_time\": \"").nth(1);
        let time = time.and_then(|rest| rest.split('"').next()).map(str::to_owned);
        time.ok_or(format!("{}: no time of start: {body}", self.name))
    }

    /// Sends a request to Patroni.
    pub(super) fn post(&self, path: &str, body: &str) -> Result<(), String> {
        let response = http_post(self.rest_port, path, body).map_err(|e| e.to_string())?;
        let line = response.lines().next().unwrap_or_default();
        if line.contains(" 200 ") { Ok(()) } else { Err(format!("{path}: {response}")) }
    }

    /// Runs a query, and returns PostgreSQL's response.
    pub(super) fn query(&self, environment: &Environment, text: &str) -> Result<String, String> {
        let mut psql = environment.command(environment.postgresql.join("psql"));
        psql.args(["--no-psqlrc", "--tuples-only", "--no-align", "--host=127.0.0.1"]);
        psql.arg(format!("--port={}", self.sql_port)).arg(format!("--username={SUPERUSER}"));
        psql.env("PGCONNECT_TIMEOUT", "5").env("PGOPTIONS", "-c statement_timeout=5s");
        run_command(psql.args(["--dbname=postgres", "--command", text]), "psql")
    }

    /// Kills Patroni, PostgreSQL and all other processes of the node.
    pub(super) fn kill(&mut self) -> Result<(), String> {
        let started_at = Instant::now();
        loop {
            let processes = processes_in(&self.dir);
            let Some(child) = &mut self.patroni else { return Ok(()) };
            if !processes.is_empty() {
                // It is not an error if one has already ended.
                let _ = run_command(Command::new("kill").arg("-KILL").args(&processes), "kill");
            }
            if child.try_wait().map_err(|e| e.to_string())?.is_some() && processes.is_empty() {
                self.patroni = None;
                return Ok(());
            }
            if started_at.elapsed() > EXIT_TIMEOUT {
                return Err(format!("{}: still there: {}", self.name, processes.join(" ")));
            }
            thread::sleep(Duration::from_millis(20));
        }
    }

    /// Stops Patroni, which stops PostgreSQL first. No process may be left.
    pub(super) fn stop(&mut self) -> Result<(), String> {
        let Some(mut child) = self.patroni.take() else { return Ok(()) };
        process::signal(&child, Signal::TERM)?;
        let ended = WAIT.until(&format!("{}: the end", self.name), || {
            child.try_wait().is_ok_and(|status| status.is_some())
        });
        self.patroni = Some(child);
        ended?;
        WAIT.until(&format!("{}: the end of all", self.name), || processes_in(&self.dir).is_empty())
    }

    pub(super) fn log_tail(&self) -> String {
        let text = fs::read(self.dir.join("patroni.log")).unwrap_or_default();
        process::last_lines(&String::from_utf8_lossy(&text), 12)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.kill();
    }
}

/// The part of Patroni's configuration about TLS and authentication.
fn access(certificates: &Certificates) -> String {
    let ca = certificates.crt("ca");
    let cert = certificates.crt("alice");
    let key = certificates.key("alice");
    let ca = ca.display();
    let cert = cert.display();
    let key = key.display();
    let [name, password] = PATRONI;
    format!(
        ", protocol: https, cacert: '{ca}', cert: '{cert}', key: '{key}', username: {name}, password: '{password}'"
    )
}

/// The IDs of the processes whose working directory is in this directory.
fn processes_in(dir: &Path) -> Vec<String> {
    let all = fs::read_dir("/proc").into_iter().flatten().filter_map(Result::ok);
    let inside = all.filter(|process| {
        fs::read_link(process.path().join("cwd")).is_ok_and(|cwd| cwd.starts_with(dir))
    });
    inside.map(|process| process.file_name().to_string_lossy().into_owned()).collect()
}
