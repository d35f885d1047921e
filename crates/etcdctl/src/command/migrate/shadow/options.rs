//! Reads and checks the command line of a shadow, before any request is sent to the cluster.

use std::env;
use std::path::PathBuf;
use std::time::Duration;

use cluster::Url;
use cobra::{Flag, Kind};
use platform::fs;

use crate::command::migrate::duration;
use crate::command::migrate::members::SHADOW_NAME;
use crate::exit::Exit;
use crate::server_binary;
use crate::session::Session;

#[rustfmt::skip]
pub(super) const FLAGS: &[Flag] = &[
    Flag::new("peer-url", Kind::Text, "", "peer URL that the shadow advertises, such as https://10.0.0.9:2390"),
    Flag::new("listen-peer-url", Kind::Text, "", "URL on which the shadow listens, if that is not --peer-url"),
    Flag::new("duration", Kind::Duration, "10m0s", "how long to run after the first comparison (0 is until Ctrl-C)"),
    Flag::new("interval", Kind::Duration, "1m0s", "interval between comparisons; each one makes every member read its database"),
    Flag::new("catch-up-timeout", Kind::Duration, "10m0s", "timeout for the shadow to catch up with the leader"),
    Flag::new("max-learners", Kind::Uint, "1", "maximum number of learners that the cluster allows"),
    Flag::directory("work-dir", "directory for the shadow's data (default: the current directory)"),
    Flag::new("server", Kind::Text, "", "path to quorate's etcd binary (default: next to etcdctl)"),
    Flag::switch("clean-up", "only remove what a killed shadow has left in --work-dir and in the cluster"),
];

/// The flags that may be passed to the server, besides those that begin with `peer-`. With others
/// it could harm the cluster, or serve its copy of the data to the network.
const SERVER_FLAGS: [&str; 7] = [
    "auth-token",
    "cipher-suites",
    "election-timeout",
    "heartbeat-interval",
    "self-signed-cert-validity",
    "tls-max-version",
    "tls-min-version",
];
/// The maximum path length of the shadow's directory. macOS limits the path of a socket in it to
/// 103 bytes.
const DIR_PATH_BYTES_MAX: usize = 90;

pub(super) struct Options {
    pub(super) peer_url: Url,
    pub(super) listen_url: Url,
    /// `None` means until an interruption.
    pub(super) duration: Option<Duration>,
    pub(super) interval: Duration,
    pub(super) catch_up_timeout: Duration,
    pub(super) max_learners: usize,
    /// The shadow's own directory.
    pub(super) dir: PathBuf,
    pub(super) server_binary: PathBuf,
    pub(super) server_flags: Vec<String>,
}

impl Options {
    pub(super) fn read(session: &Session) -> Result<Self, Exit> {
        let input = &session.input;
        let (peer_url, listen_url) = urls(&input.text("peer-url"), &input.text("listen-peer-url"))
            .map_err(Exit::arguments)?;
        let server_flags: Vec<_> = (0..session.args().len()).map(|at| session.arg(at)).collect();
        check_server_flags(&server_flags, &listen_url).map_err(Exit::arguments)?;
        let interval = duration(session, "interval")?;
        let max_learners = usize::try_from(input.uint("max-learners")).unwrap_or_default();
        if interval.is_zero() || max_learners == 0 {
            return Err(Exit::arguments("--interval and --max-learners must be above 0"));
        }
        Ok(Self {
            peer_url,
            listen_url,
            duration: match duration(session, "duration")? {
                Duration::ZERO => None,
                duration => Some(duration),
            },
            interval,
            catch_up_timeout: duration(session, "catch-up-timeout")?,
            max_learners,
            dir: dir(session)?,
            server_binary: server_binary(&input.text("server")).map_err(Exit::arguments)?,
            server_flags,
        })
    }
}

/// The path of the shadow's own directory in `--work-dir`.
pub(super) fn dir(session: &Session) -> Result<PathBuf, Exit> {
    let configured = session.input.text("work-dir");
    let parent = if configured.is_empty() { "." } else { &configured };
    let path = fs::canonicalize(parent)
        .map_err(|error| Exit::arguments(format!("--work-dir {parent}: {error}")))?
        .join(SHADOW_NAME);
    // The paths of the server's sockets are given to it in lists of URLs.
    let is_safe = |byte: &u8| byte.is_ascii_alphanumeric() || b"/._-+@".contains(byte);
    let bytes = path.as_os_str().as_encoded_bytes();
    if bytes.len() > DIR_PATH_BYTES_MAX || !bytes.iter().all(is_safe) {
        return Err(Exit::arguments(format!(
            "{} cannot hold the shadow's sockets: the path must have at most {DIR_PATH_BYTES_MAX} letters, digits and characters of /._-+@. Choose another --work-dir",
            path.display()
        )));
    }
    Ok(path)
}

/// The URL to advertise, and the one to listen on.
fn urls(advertised: &str, listen: &str) -> Result<(Url, Url), String> {
    if advertised.is_empty() {
        return Err("--peer-url is required: an address of this machine that the members can reach, with a free port, such as https://10.0.0.9:2390".to_owned());
    }
    let parse = |flag: &str, text: &str| {
        if !text.contains("://") {
            return Err(format!("--{flag}: {text} must begin with http:// or https://"));
        }
        let url = Url::parse(text).map_err(|reason| format!("--{flag}: {reason}"))?;
        match url.host_port().map(|(_, port)| port.parse::<u16>()) {
            Some(Ok(1..)) => Ok(url),
            _ => Err(format!("--{flag}: {text} is not an http or https URL with a port")),
        }
    };
    let advertised = parse("peer-url", advertised)?;
    if matches!(advertised.host_port(), Some(("" | "0.0.0.0" | "::", _))) {
        return Err(format!("--peer-url: the members cannot connect to {advertised}"));
    }
    let listen = match listen {
        "" => advertised.clone(),
        text => parse("listen-peer-url", text)?,
    };
    listen.check_bindable().map_err(|reason| format!("{reason}; give one in --listen-peer-url"))?;
    Ok((advertised, listen))
}

fn check_server_flags(flags: &[String], listen_url: &Url) -> Result<(), String> {
    let mut has_certificate = false;
    for flag in flags {
        let Some(name) = flag.strip_prefix("--").and_then(|rest| rest.split('=').next()) else {
            return Err(format!("write the server's flags as --NAME=VALUE; {flag:?} is not one"));
        };
        if !name.starts_with("peer-") && !SERVER_FLAGS.contains(&name) {
            let allowed = SERVER_FLAGS.join(", --");
            return Err(format!("a shadow does not take --{name}, only --peer-*, --{allowed}"));
        }
        has_certificate |= matches!(name, "peer-cert-file" | "peer-auto-tls");
    }
    if listen_url.is_secure() && !has_certificate {
        return Err(format!(
            "{listen_url} needs a certificate: end the command with -- --peer-cert-file=FILE --peer-key-file=FILE --peer-trusted-ca-file=FILE"
        ));
    }
    Ok(())
}

/// Finds the server, and makes sure that it is quorate. A shadow of etcd itself would prove
/// nothing.
fn server_binary(configured: &str) -> Result<PathBuf, String> {
    const ADVICE: &str = "give the path of quorate's program etcd with --server";
    let path = match configured {
        "" => env::current_exe()
            .map_err(|error| format!("cannot find this program: {error}; {ADVICE}"))?
            .with_file_name("etcd"),
        configured => PathBuf::from(configured),
    };
    let is_quorate = server_binary::is_quorate(&path);
    match is_quorate.map_err(|error| format!("cannot run {}: {error}; {ADVICE}", path.display()))? {
        true => Ok(path),
        false => Err(format!("{} is not quorate; {ADVICE}", path.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_members_must_be_able_to_reach_the_url() {
        for url in ["", "10.0.0.9:1", "http://10.0.0.9:0", "http://0.0.0.0:1", "unix://a:1"] {
            assert!(urls(url, "").is_err(), "{url}");
        }
        assert!(
            urls("http://shadow.example:1", "").is_err_and(|reason| reason.contains("--listen"))
        );
        assert!(urls("http://shadow.example:1", "http://0.0.0.0:1").is_ok());
    }

    #[test]
    fn the_server_gets_only_harmless_flags() {
        let url = Url::parse("https://10.0.0.9:1").expect("a URL");
        let check = |line: &str| {
            check_server_flags(&line.split(' ').map(str::to_owned).collect::<Vec<_>>(), &url)
        };
        assert_eq!(check("--peer-cert-file=a --peer-client-cert-auth --auth-token=b"), Ok(()));
        assert!(
            check("--peer-key-file=a").is_err_and(|reason| reason.contains("needs a certificate"))
        );
        for flag in ["--data-dir=a", "--self-heal", "-config-file=a", "--", "a"] {
            assert!(check(&format!("--peer-auto-tls {flag}")).is_err(), "{flag}");
        }
    }
}
