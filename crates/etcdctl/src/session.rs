//! The environment of a running command: its input, its clients, and the printer.

use std::cell::RefCell;
use std::env;
use std::fmt::Display;
use std::time::Duration;

use client::{Client, Config, ConnectError, EtcdError, ResponseHeader};
use cobra::{FlagError, Input, Value};
use tokio::runtime::{Builder, Runtime};

use crate::access::{self, Credentials, SecurityConfig, Target};
use crate::command_output::CommandOutput;
use crate::exit::{BAD_CONNECTION, BAD_FEATURE, ERROR, Exit, to_etcd_error};
use crate::log::{CLIENT_LOGGER, Peer};
use crate::printer::{Format, Printer};
use crate::{discovery, log, output};

/// The function that runs a command.
pub(crate) type Action = fn(&mut Session) -> Result<(), Exit>;

const ENV_PREFIX: &str = "ETCDCTL";

/// What Go's library uses if `--keepalive-timeout` is zero.
const KEEP_ALIVE_TIMEOUT_FALLBACK: Duration = Duration::from_secs(20);

/// One run of a command.
pub(crate) struct Session {
    pub(crate) input: Input,
    pub(crate) printer: Printer,
    endpoints: Vec<String>,
    access: SecurityConfig,
    timeout_reason: RefCell<String>,
    /// The most recently created client. It records why its RPCs failed to connect.
    last_client: RefCell<Option<Client>>,
    /// The last connection error of the earlier clients.
    earlier_connect_error: RefCell<Option<ConnectError>>,
    runtime: Runtime,
}

/// The configuration and credentials for connecting to a cluster.
pub(crate) struct Connector {
    config: Config,
    credentials: Credentials,
    /// Zero means no limit.
    auth_timeout: Duration,
    pub(crate) peer: Peer,
}

impl Connector {
    /// Connects and authenticates.
    pub(crate) async fn client(self, logger: &str) -> client::Result<Client> {
        let client = Client::connect(self.config.clone()).await?;
        self.authenticate(client, logger).await
    }

    /// Authentication is a separate RPC, so that its failure can be logged, even if the reason is
    /// that authentication is disabled.
    async fn authenticate(self, client: Client, logger: &str) -> client::Result<Client> {
        if let Credentials::Password { name, password } = self.credentials {
            let timed_client = match self.auth_timeout {
                Duration::ZERO => client.clone(),
                timeout => client.with_timeout(timeout),
            };
            let (error, is_fatal) = match timed_client.change_user(name, password).await {
                Ok(true) => return Ok(client),
                Ok(false) => (client::Error::from(EtcdError::AuthNotEnabled), false),
                Err(error) => (error, true),
            };
            let method = "/etcdserverpb.Auth/Authenticate";
            log::failed_call(
                logger,
                &self.peer,
                method,
                &error,
                client.last_connect_error().as_ref(),
            );
            if is_fatal {
                return Err(error);
            }
        }
        Ok(client)
    }
}

impl Session {
    pub(crate) fn new(input: Input) -> Self {
        let runtime = Builder::new_current_thread().enable_all().build();
        Self {
            input,
            printer: Printer { format: Format::Simple, hex: false, values_only: false },
            endpoints: Vec::new(),
            access: SecurityConfig::NONE,
            timeout_reason: RefCell::default(),
            last_client: RefCell::default(),
            earlier_connect_error: RefCell::default(),
            runtime: runtime.expect("a runtime of one thread needs nothing but an epoll"),
        }
    }

    pub(crate) fn args(&self) -> &[Vec<u8>] {
        &self.input.args
    }

    /// An argument as a string; empty if it is missing.
    pub(crate) fn arg(&self, index: usize) -> String {
        let bytes = self.args().get(index).map(Vec::as_slice).unwrap_or_default();
        String::from_utf8_lossy(bytes).into_owned()
    }

    /// Rejects a command line that does not have exactly `count` arguments.
    pub(crate) fn expect_args(&self, count: usize, message: impl Display) -> Result<(), Exit> {
        if self.args().len() == count { Ok(()) } else { Err(Exit::arguments(message)) }
    }

    /// Reads the environment variables and the global flags, in the same order as upstream etcdctl.
    /// `command_variables` are the variables that the command reads itself.
    pub(crate) fn configure(&mut self, command_variables: &[&str]) -> Result<(), Exit> {
        access::reject_detached_values(&self.input)?;
        self.read_environment(command_variables)?;
        if self.input.bool("debug") {
            for (name, value, _) in self.input.inherited() {
                output::stderr(&format!(
                    "{}={}\n",
                    variable(name),
                    redact(name, &value.to_string())
                ));
            }
        }
        self.endpoints = discovery::endpoints(&self.input)?;
        self.access = SecurityConfig::read(&self.input, Target::Primary)?;
        self.access.check_endpoints(&self.input, Target::Primary, &self.endpoints)?;
        self.printer = Printer::new(&self.input.text("write-out"), self.input.bool("hex"))?;
        Ok(())
    }

    /// Replaces the configured endpoints.
    pub(crate) fn replace_endpoints(&mut self, endpoints: Vec<String>) -> Result<(), Exit> {
        self.access.check_endpoints(&self.input, Target::Primary, &endpoints)?;
        self.endpoints = endpoints;
        Ok(())
    }

    fn read_environment(&mut self, command_variables: &[&str]) -> Result<(), Exit> {
        let variables: Vec<(String, Vec<u8>)> = env::vars_os()
            .map(|(name, value)| (name.to_string_lossy().into_owned(), value.into_encoded_bytes()))
            .collect();
        let flags: Vec<(&str, bool)> = {
            let inherited = self.input.inherited();
            inherited.into_iter().map(|(name, _, changed)| (name, changed)).collect()
        };
        for (name, changed) in &flags {
            let value = variables
                .iter()
                .find(|(variable, value)| !value.is_empty() && *variable == self::variable(name));
            // DIFF(etcd): most upstream commands use the command timeout before its variable is
            // read.
            if let Some((_, value)) = value
                && !changed
                && let Err(error) = self.input.set_from_environment(name, value)
            {
                self.replace_invalid_variable(name, &error)?;
            }
        }
        for (name, value) in &variables {
            let flag = flags.iter().find(|(flag, _)| *name == variable(flag));
            let is_set = flag.is_some_and(|(_, changed)| *changed);
            let is_known = flag.is_some() || command_variables.contains(&name.as_str());
            if is_known && !is_set && !value.is_empty() {
                continue;
            }
            match flag {
                Some((_, true)) => {
                    let message = "conflicting environment variable is shadowed by corresponding command-line flag (either unset environment variable or disable flag))";
                    let record = log::record("fatal", "", "flags/flag.go:86", message);
                    log::write(record.text("environment-variable", name));
                    return Err(Exit::silent(ERROR));
                }
                _ if name.starts_with("ETCDCTL_") => {
                    let text = format!("{name}={}", String::from_utf8_lossy(value));
                    let message = "unrecognized environment variable";
                    let record = log::record("warn", "", "flags/flag.go:94", message);
                    log::write(record.text("environment-variable", &text));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Goes on without the value of a flag's variable. A switch is then off, as in upstream
    /// etcdctl, so an `insecure-` flag cannot stay on by mistake.
    ///
    /// DIFF(etcd): upstream etcdctl is silent, takes zero for a timeout, and goes on even if it
    /// then asks other members than the variable names.
    fn replace_invalid_variable(&mut self, flag: &str, error: &FlagError) -> Result<(), Exit> {
        let problem = format!("{}: {error}", variable(flag));
        if matches!(flag, "endpoints" | "cluster") {
            return Err(Exit::arguments(format!("{problem}; correct or unset it")));
        }
        let inherited = self.input.inherited();
        let is_switch = inherited
            .iter()
            .any(|(name, value, _)| *name == flag && matches!(value, Value::Bool(_)));
        if is_switch {
            self.input.set_from_environment(flag, b"false").map_err(Exit::arguments)?;
        }
        let replacement = if is_switch { "false" } else { "the default" };
        output::stderr(&format!("Warning: {problem}; using {replacement}\n"));
        Ok(())
    }

    /// The configured endpoints.
    pub(crate) fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    /// The configured endpoints, each with whether it is reached over TLS.
    pub(crate) fn peers(&self) -> Vec<Peer> {
        self.endpoints.iter().map(|endpoint| self.access.peer(endpoint)).collect()
    }

    /// Reads the configuration and connects to the cluster.
    pub(crate) fn client(&mut self) -> Result<Client, Exit> {
        self.configure(&[])?;
        self.connect(&self.endpoints)
    }

    /// Like [`Self::client`], but RPCs time out after `--command-timeout`.
    pub(crate) fn timed_client(&mut self) -> Result<Client, Exit> {
        Ok(self.client()?.with_timeout(self.timeout()))
    }

    /// The value of `--command-timeout`.
    pub(crate) fn timeout(&self) -> Duration {
        self.input.duration("command-timeout")
    }

    /// The value of `--dial-timeout`.
    pub(crate) fn dial_timeout(&self) -> Duration {
        self.input.duration("dial-timeout")
    }

    /// The size above which no request is sent. It is known before [`Self::configure`], which may
    /// prompt for a password.
    pub(crate) fn send_bytes_max(&self) -> usize {
        const FLAG: &str = "max-request-bytes";
        let mut input = self.input.clone();
        if let Some(value) = env::var_os(variable(FLAG)).filter(|_| input.int(FLAG) == 0) {
            let _ = input.set_from_environment(FLAG, value.as_encoded_bytes());
        }
        byte_limit(&input, FLAG).unwrap_or(client::SEND_BYTES_MAX)
    }

    /// Connects to one endpoint. RPCs time out after `--command-timeout`.
    pub(crate) fn client_at(&self, endpoint: &str) -> Result<Client, Exit> {
        Ok(self.connect(&[endpoint.to_owned()])?.with_timeout(self.timeout()))
    }

    /// Like [`Self::client_at`], but it also reads from a member that a failover has fenced.
    pub(crate) fn outdated_client_at(&self, endpoint: &str) -> Result<Client, Exit> {
        let mut connector = self.connector_for(endpoint)?;
        connector.config = connector.config.accept_outdated();
        Ok(self.connect_with(connector)?.with_timeout(self.timeout()))
    }

    /// Like [`Self::client_at`], without credentials.
    pub(crate) fn anonymous_client_at(&self, endpoint: &str) -> Result<Client, Exit> {
        Ok(self.connect_anonymously(&[endpoint.to_owned()])?.with_timeout(self.timeout()))
    }

    /// Connects only to these endpoints, with the configured options.
    pub(crate) fn connect(&self, endpoints: &[String]) -> Result<Client, Exit> {
        self.connect_as(endpoints, &self.access)
    }

    /// Like [`Self::connect`], without credentials.
    pub(crate) fn connect_anonymously(&self, endpoints: &[String]) -> Result<Client, Exit> {
        let access = SecurityConfig { credentials: Credentials::Anonymous, ..self.access.clone() };
        self.connect_as(endpoints, &access)
    }

    /// Like [`Self::connect`], with different credentials and TLS options.
    pub(crate) fn connect_as(
        &self,
        endpoints: &[String],
        access: &SecurityConfig,
    ) -> Result<Client, Exit> {
        access.check()?;
        self.connect_with(self.connector(endpoints, access))
    }

    fn connect_with(&self, connector: Connector) -> Result<Client, Exit> {
        self.wait(self.open_client(connector))
            .map_err(|error| Exit::new(BAD_CONNECTION, self.take_timeout_reason(error)))
    }

    /// Like [`Connector::client`]. The session keeps the client, to explain its failures to
    /// connect.
    pub(crate) async fn open_client(&self, connector: Connector) -> client::Result<Client> {
        let client = Client::connect(connector.config.clone()).await?;
        self.earlier_connect_error.replace(self.connect_error());
        self.last_client.replace(Some(client.clone()));
        connector.authenticate(client, CLIENT_LOGGER).await
    }

    /// The client that was made last.
    pub(crate) fn last_client(&self) -> Option<Client> {
        self.last_client.borrow().clone()
    }

    /// The last failure to connect that made an RPC fail.
    pub(crate) fn connect_error(&self) -> Option<ConnectError> {
        let last = self.last_client.borrow().as_ref().and_then(Client::last_connect_error);
        last.or_else(|| self.earlier_connect_error.borrow().clone())
    }

    /// The configured credentials and TLS options.
    pub(crate) fn access(&self) -> &SecurityConfig {
        &self.access
    }

    /// See [`SecurityConfig::destination`].
    pub(crate) fn destination_access(&self) -> Result<SecurityConfig, Exit> {
        let access = self.access.destination(&self.input)?;
        access.check_endpoints(&self.input, Target::Destination, &[self.arg(0)])?;
        Ok(access)
    }

    /// See [`SecurityConfig::user_name`].
    pub(crate) fn user_name(&self) -> Option<String> {
        self.access.user_name()
    }

    /// The configuration for connecting to one endpoint.
    pub(crate) fn connector_for(&self, endpoint: &str) -> Result<Connector, Exit> {
        self.access.check()?;
        Ok(self.connector(&[endpoint.to_owned()], &self.access))
    }

    fn connector(&self, endpoints: &[String], access: &SecurityConfig) -> Connector {
        let credentials = access.credentials.clone();
        let auth_timeout = self.dial_timeout();
        let peer = access.peer(endpoints.first().map(String::as_str).unwrap_or_default());
        Connector { config: self.config(endpoints, access), credentials, auth_timeout, peer }
    }

    fn config(&self, endpoints: &[String], access: &SecurityConfig) -> Config {
        let mut config =
            Config::new(endpoints.iter().map(String::as_str)).dial_timeout(self.dial_timeout());
        // Servers reject more frequent pings, and Go's library does not send them more often
        // either.
        let keep_alive_interval =
            self.input.duration("keepalive-time").max(Duration::from_secs(10));
        let keep_alive_timeout = match self.input.duration("keepalive-timeout") {
            Duration::ZERO => KEEP_ALIVE_TIMEOUT_FALLBACK,
            timeout => timeout,
        };
        config = config.keep_alive(keep_alive_interval, keep_alive_timeout);
        let max_send_bytes = byte_limit(&self.input, "max-request-bytes");
        let max_receive_bytes = byte_limit(&self.input, "max-recv-bytes");
        if let Some(max_receive_bytes) = max_receive_bytes {
            // The limit for requests must not be above the one for responses.
            let max_send_bytes = client::SEND_BYTES_MAX.min(max_receive_bytes);
            config = config.receive_bytes_max(max_receive_bytes).send_bytes_max(max_send_bytes);
        }
        if let Some(max_send_bytes) = max_send_bytes {
            config = config.send_bytes_max(max_send_bytes);
        }
        if let Some(tls) = &access.tls {
            config = config.tls(tls.clone().into());
        }
        match &access.credentials {
            Credentials::Token(token) => config.token(token),
            Credentials::Anonymous | Credentials::Password { .. } => config,
        }
    }

    /// Runs a future to completion.
    pub(crate) fn wait<F: IntoFuture>(&self, work: F) -> F::Output {
        self.runtime.block_on(async { work.await })
    }

    /// Waits for an RPC of the client that was made last, and logs its failure as etcd's client
    /// library does.
    pub(crate) fn rpc<T>(
        &self,
        method: &str,
        work: impl IntoFuture<Output = client::Result<T>>,
    ) -> client::Result<T> {
        let endpoint = self.endpoints.first().map(String::as_str).unwrap_or_default();
        self.rpc_at(endpoint, method, work)
    }

    /// Like [`Self::rpc`], for an RPC to one endpoint.
    pub(crate) fn rpc_at<T>(
        &self,
        endpoint: &str,
        method: &str,
        work: impl IntoFuture<Output = client::Result<T>>,
    ) -> client::Result<T> {
        self.wait(work).map_err(|error| {
            let peer = self.access.peer(endpoint);
            let method = format!("/etcdserverpb.{method}");
            log::failed_call(CLIENT_LOGGER, &peer, &method, &error, self.connect_error().as_ref());
            self.take_timeout_reason(error)
        })
    }

    /// Returns the error with etcd's message, and keeps the reason that this omits for the hint.
    fn take_timeout_reason(&self, error: client::Error) -> client::Error {
        if let client::Error::DeadlineExceeded { connection: Some(reason) } = &error {
            self.timeout_reason.replace(reason.clone());
        }
        to_etcd_error(error)
    }

    /// Why the last RPC timed out.
    pub(crate) fn timeout_reason(&self) -> String {
        self.timeout_reason.borrow().clone()
    }

    /// Prints a response in the selected format.
    pub(crate) fn print(&self, output: &CommandOutput<'_>) -> Result<(), Exit> {
        if output.is_confirmation() {
            return self.confirm(output);
        }
        output::stdout(&self.printer.print(output)?);
        Ok(())
    }

    /// Prints a response that only confirms the command's work. With `--write-out`, a program
    /// reads it, so it is a result then.
    pub(crate) fn confirm(&self, output: &CommandOutput<'_>) -> Result<(), Exit> {
        let text = self.printer.print(output)?;
        match self.is_simple() {
            true => output::confirmation(text),
            false => output::stdout(&text),
        }
        Ok(())
    }

    /// Prints a response that has nothing but a header. `line` is what the simple format prints.
    pub(crate) fn print_done(
        &self,
        line: impl AsRef<[u8]>,
        header: Option<ResponseHeader>,
    ) -> Result<(), Exit> {
        self.print(&CommandOutput::Done(line.as_ref(), header))
    }

    /// The selected format, for the commands that upstream etcdctl lacks. They have only three.
    pub(crate) fn own_format(&self) -> Result<Format, Exit> {
        if matches!(self.printer.format, Format::Fields | Format::Protobuf) {
            let message = "only simple, table and json are supported as output formats";
            return Err(Exit::new(BAD_FEATURE, message));
        }
        Ok(self.printer.format)
    }

    /// Whether the simple format is selected.
    pub(crate) fn is_simple(&self) -> bool {
        self.printer.format == Format::Simple
    }
}

/// The value of a flag that limits a size; `None` for the default.
fn byte_limit(input: &Input, flag: &str) -> Option<usize> {
    usize::try_from(input.int(flag)).ok().filter(|&max| max > 0)
}

/// The environment variable for a flag.
pub(crate) fn variable(flag: &str) -> String {
    format!("{ENV_PREFIX}_{}", flag.to_uppercase().replace('-', "_"))
}

/// The value of a flag as `--debug` shows it.
/// DIFF(etcd): upstream etcdctl also shows passwords and tokens.
fn redact(flag: &str, value: &str) -> String {
    const HIDDEN: &str = "***";
    match (flag, value.split_once(':')) {
        (_, _) if value.is_empty() => String::new(),
        ("password" | "auth-jwt-token", _) => HIDDEN.to_owned(),
        ("user", Some((name, _))) => format!("{name}:{HIDDEN}"),
        _ => value.to_owned(),
    }
}
