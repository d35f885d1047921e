//! The environment of a running command: its flags, its clients, and the output of its report.

use std::cell::OnceCell;
use std::fs;
use std::io::Write as _;
use std::path::PathBuf;

use client::{Client, Config, Tls};
use cobra::Input;

use crate::report::{Precision, Report};

/// Why a command failed. It is printed to standard error, and the exit code is 1.
pub(crate) type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The number of requests, and their rate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Workload {
    pub(crate) total: u64,
    /// Requests per second; 0 means no limit.
    pub(crate) rate: u64,
}

struct Credentials {
    name: String,
    password: String,
}

/// One run of a command.
pub(crate) struct Session {
    pub(crate) input: Input,
    /// The password that the user has typed.
    password: OnceCell<String>,
    /// All clients get clones of one value, so that a pipe is read once.
    tls: OnceCell<Option<Tls>>,
}

/// Writes to standard output. Errors are ignored: if the reader has closed it, the output is not
/// needed.
pub(crate) fn print(text: &str) {
    let mut out = std::io::stdout().lock();
    let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}

impl Session {
    pub(crate) fn new(input: Input) -> Self {
        Self { input, password: OnceCell::new(), tls: OnceCell::new() }
    }

    /// The number and rate of requests, from the flags with these names.
    pub(crate) fn workload(&self, total: &str, rate: &str) -> Result<Workload, Failure> {
        Ok(Workload { total: self.number(total)?, rate: self.number(rate)? })
    }

    /// The value of a flag that must not be negative.
    pub(crate) fn number(&self, name: &str) -> Result<u64, Failure> {
        let number = self.input.int(name);
        u64::try_from(number)
            .map_err(|_| Failure::from(format!("expected non-negative --{name}, got ({number})")))
    }

    /// The value of a flag that must be above zero.
    pub(crate) fn positive(&self, name: &str) -> Result<u64, Failure> {
        match self.number(name)? {
            0 => Err(Failure::from(format!("expected positive --{name}, got (0)"))),
            number => Ok(number),
        }
    }

    /// The value of a flag for a size or count, which is at most 2^30 so that it fits into memory.
    pub(crate) fn size(&self, name: &str) -> Result<usize, Failure> {
        const SIZE_MAX: u64 = 1 << 30;
        match self.number(name)? {
            size if size <= SIZE_MAX => Ok(size as usize),
            size => Err(Failure::from(format!("--{name} of {size} bytes is too large"))),
        }
    }

    pub(crate) fn per_second_stats(&self) -> bool {
        self.input.bool("sample")
    }

    /// Whether `--consistency` selects serializable reads. Also prints this, as etcd's tool does.
    pub(crate) fn is_serializable(&self) -> Result<bool, Failure> {
        let (serializable, name) = match self.input.text("consistency").as_str() {
            "l" => (false, "linearizable"),
            "s" => (true, "serializable"),
            other => {
                return Err(Failure::from(format!("unknown --consistency {other:?}, want l or s")));
            }
        };
        if !self.input.bool("json") {
            print(&format!("bench with {name} range\n"));
        }
        Ok(serializable)
    }

    fn config(&self, endpoints: Vec<String>) -> Result<Config, Failure> {
        let mut config = Config::new(endpoints);
        let duration = |name| self.input.duration(name);
        if !duration("dial-timeout").is_zero() {
            config = config.dial_timeout(duration("dial-timeout"));
        }
        if !duration("auto-sync-interval").is_zero() {
            config = config.auto_sync_interval(duration("auto-sync-interval"));
        }
        if let Some(tls) = self.tls.get_or_init(|| self.tls()).clone() {
            tls.check().map_err(|error| format!("bad tls config: {error}"))?;
            config = config.tls(tls);
        }
        if let Some(Credentials { name, password }) = self.credentials()? {
            config = config.user(name, password);
        }
        Ok(config)
    }

    /// The TLS options; `None` if no flag enables TLS.
    fn tls(&self) -> Option<Tls> {
        let [cert, key, cacert] = ["cert", "key", "cacert"].map(|name| self.input.text(name));
        let skip_verify = self.input.bool("insecure-skip-tls-verify");
        if !skip_verify && [&cert, &key, &cacert].iter().all(|path| path.is_empty()) {
            return None;
        }
        let mut tls = Tls::new();
        if !cert.is_empty() || !key.is_empty() {
            tls = tls.certificate(cert, key);
        }
        if !cacert.is_empty() {
            tls = tls.authorities(cacert);
        }
        Some(if skip_verify { tls.skip_verification() } else { tls })
    }

    /// The name and password of `--user`. If the password is missing, the user is prompted for it
    /// once.
    fn credentials(&self) -> Result<Option<Credentials>, Failure> {
        let user = self.input.text("user");
        let (name, password) = match user.split_once(':') {
            _ if user.is_empty() => return Ok(None),
            Some((name, password)) => (name.to_owned(), password.to_owned()),
            None => match self.password.get() {
                Some(password) => (user, password.clone()),
                None => {
                    let entered_password = stdio::prompt::ask("Password: ");
                    let entered_password = entered_password
                        .map_err(|e| format!("bad user information: {user} {e}"))?;
                    (user, self.password.get_or_init(|| entered_password).clone())
                }
            },
        };
        // As in etcd's tool, authentication requires both a name and a password.
        if name.is_empty() || password.is_empty() {
            return Ok(None);
        }
        Ok(Some(Credentials { name, password }))
    }

    /// Opens `count` connections, either round robin over the endpoints or all to the leader.
    pub(crate) async fn connections(&self, count: u64) -> Result<Vec<Client>, Failure> {
        let endpoints = self.input.list("endpoints");
        if endpoints.is_empty() {
            return Err(Failure::from("no endpoint"));
        }
        let leader_urls = if self.input.bool("target-leader") {
            Some(self.leader_urls(endpoints).await?)
        } else {
            None
        };
        let mut clients = Vec::new();
        for index in 0..count.max(1) {
            let round_robin = || vec![endpoints[index as usize % endpoints.len()].clone()];
            let config = self.config(leader_urls.clone().unwrap_or_else(round_robin))?;
            let client = Client::connect(config).await;
            clients.push(client.map_err(|e| format!("dial error: {e}"))?);
        }
        Ok(clients)
    }

    /// Returns the client URLs of the leader.
    async fn leader_urls(&self, endpoints: &[String]) -> Result<Vec<String>, Failure> {
        let client = Client::connect(self.config(endpoints.to_vec())?).await;
        let client = client.map_err(|e| format!("dial error: {e}"))?;
        let members = client.member_list().await;
        let members = members.map_err(|e| format!("failed to get a member list: {e}"))?.members;
        for endpoint in endpoints {
            let Ok(status) = client.status(endpoint).await else { continue };
            if let Some(leader) = members.iter().find(|member| member.id == status.leader) {
                return Ok(client.urls_of(leader));
            }
        }
        Err(Failure::from("failed to find a leader endpoint"))
    }

    /// Makes `--clients` clients that share `--conns` connections.
    pub(crate) async fn clients(&self) -> Result<Vec<Client>, Failure> {
        let clients = self.input.uint("clients");
        let conns = self.input.uint("conns");
        let connections = self.connections(conns).await?;
        let clients =
            (0..clients as usize).map(|index| connections[index % connections.len()].clone());
        Ok(clients.collect())
    }

    /// Prints a report in the selected format, with a title above the text form.
    pub(crate) fn report(&self, title: &str, operation: &str, report: &Report) {
        if self.input.bool("json") {
            print(&format!("{}\n", report.json(operation)));
        } else {
            let precision =
                if self.input.bool("precise") { Precision::Full } else { Precision::Short };
            print(&format!("{title}{}", report.text(precision)));
        }
        if self.input.bool("report-perfdash") {
            match write_perfdash(operation, report) {
                Ok(path) => print(&format!(
                    "Successfully created a JSON perf report at {}\n",
                    path.display()
                )),
                Err(error) => print(&format!("Error writing to file: {error}\n")),
            }
        }
    }
}

fn write_perfdash(operation: &str, report: &Report) -> std::io::Result<PathBuf> {
    let dir = std::env::var("ARTIFACTS").ok().filter(|dir| !dir.is_empty());
    let dir = PathBuf::from(dir.unwrap_or_else(|| "./_artifacts".to_owned()));
    fs::create_dir_all(&dir)?;
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let now = now.unwrap_or_default().as_secs();
    let path = dir.join(format!("EtcdAPI_benchmark_{operation}_{now}.json"));
    fs::write(&path, format!("{:#}", report.perfdash(operation)))?;
    Ok(path)
}
