//! The command `backup follow`.

use std::time::Duration;

use backup::{Endpoint, Error, FollowOptions, MERGE_AFTER};
use client::{Code, Config, EtcdError, Tls};
use cobra::Input;
use stdio::stop::Stop;

use super::{Session, age, interval, invalid, retention, work_dir};
use crate::command::{Out, path_flag};
use crate::failure::{Failure, Result};

/// The flags that default to etcdctl's environment variables, which keep a password out of the
/// process list.
const FROM_ENVIRONMENT: [&str; 6] = ["endpoints", "cacert", "cert", "key", "user", "password"];
const DAY: Duration = Duration::from_secs(24 * 3600);

pub(crate) fn run(input: &Input, _: Out<'_>) -> Result {
    platform::keep_heap_trimmed();
    let options = options(&with_environment(input)?)?;
    let mut session = Session::open_or_create(input)?;
    session.store = session.store.with_work_dir(options.work_dir.clone());
    let result = session.runtime.block_on(async {
        let mut stop = Stop::new()?;
        Box::pin(backup::follow(&session.store, &options, stop.wait())).await.map_err(with_advice)
    });
    // A thread may still be checking a snapshot, or waiting for a disk that hangs.
    session.runtime.shutdown_background();
    result
}

fn options(input: &Input) -> Result<FollowOptions> {
    let optional_age =
        |flag| if input.changed(flag) { age(input, flag).map(Some) } else { Ok(None) };
    let base_interval = age(input, "base-interval")?;
    if base_interval.is_zero() {
        return Err(invalid("base-interval", "it must be greater than 0"));
    }
    // A backup process that does not start backs up nothing, so it rejects only what cannot be
    // meant as days.
    let mut retention = if input.changed("keep") { Some(retention(input, DAY)?) } else { None };
    if retention.is_none() && input.changed("keep-daily") {
        return Err(invalid("keep-daily", "it needs --keep"));
    }
    if let Some(doubt) = super::doubt_about_keep(input) {
        crate::log::warn(&format!("nothing is pruned, because of --keep: {doubt}"), &[]);
        retention = None;
    }

    let urls = input.list("listen-metrics-urls");
    let config_for = connection(input)?;
    let endpoint = |name: String| Endpoint { client: config_for(vec![name.clone()]), name };
    Ok(FollowOptions {
        accepted_clusters: accepted_clusters(input)?,
        command_timeout: interval(input, "command-timeout")?,
        flush_interval: interval(input, "flush-interval")?,
        probe_interval: interval(input, "probe-interval")?,
        base_interval,
        idle_interval: age(input, "idle-interval")?,
        hash_interval: Some(age(input, "hash-interval")?).filter(|period| !period.is_zero()),
        retention,
        // Merging deletes objects, which the credentials of a backup process without retention need
        // not allow.
        merge_after: match optional_age("merge-after")? {
            None if retention.is_some() => Some(MERGE_AFTER),
            configured => configured,
        },
        metrics_addresses: urls.iter().map(|url| metrics_address(url)).collect::<Result<_>>()?,
        endpoints: endpoints(input).into_iter().map(endpoint).collect(),
        work_dir: work_dir(input),
    })
}

fn accepted_clusters(input: &Input) -> Result<Vec<u64>> {
    const FLAG: &str = "accept-cluster-id";
    let parse = |id: &String| {
        u64::from_str_radix(id.trim(), 16).map_err(|_| {
            invalid(FLAG, "it must be an id in hexadecimal, as the follower prints it")
        })
    };
    input.list(FLAG).iter().map(parse).collect()
}

fn metrics_address(url: &str) -> Result<String> {
    let parsed = cluster::Url::parse(url).ok().filter(|url| url.scheme() == "http");
    let parsed = parsed.ok_or_else(|| {
        invalid("listen-metrics-urls", format!("{url:?} is not a URL like http://127.0.0.1:2383"))
    })?;
    parsed.check_bindable().map_err(|error| invalid("listen-metrics-urls", error))?;
    Ok(parsed.address().to_owned())
}

/// Adds the cause and the next step to errors returned by the cluster.
fn with_advice(error: Error) -> Failure {
    let advice = match &error {
        Error::Cluster(error) if error.is(EtcdError::UserEmpty) => {
            "The cluster has authentication enabled, and the follower has no credentials. Start it again with --user or \
             ETCDCTL_USER, for a user with the role root. It continues where it has stopped."
        }
        Error::Cluster(error) if error.is(EtcdError::AuthFailed) => {
            "Check the name and the password in --user or ETCDCTL_USER, and start the follower again."
        }
        Error::Cluster(error) if error.code() == Code::PermissionDenied => {
            "The follower watches all keys and takes snapshots. Give its user the role root, and start it again."
        }
        _ => return error.into(),
    };
    Failure::from(error).with_advice(advice)
}

pub(super) fn with_environment(input: &Input) -> Result<Input> {
    let mut merged = input.clone();
    for flag in FROM_ENVIRONMENT.into_iter().filter(|flag| !input.changed(flag)) {
        let value = std::env::var_os(format!("ETCDCTL_{}", flag.to_uppercase()));
        if let Some(value) = value.filter(|value| !value.is_empty()) {
            merged
                .set_from_environment(flag, value.as_encoded_bytes())
                .map_err(|error| invalid(flag, error.0))?;
        }
    }
    Ok(merged)
}

pub(super) fn client_config(input: &Input) -> Result<Config> {
    Ok(connection(input)?(endpoints(input)))
}

fn endpoints(input: &Input) -> Vec<String> {
    input.list("endpoints").iter().map(|endpoint| endpoint.trim().to_owned()).collect()
}

/// Reads the flags for the connection, and prompts for the password once. The result configures a
/// client for any endpoints.
fn connection(input: &Input) -> Result<impl Fn(Vec<String>) -> Config> {
    let timeout = interval(input, "command-timeout")?;
    let ping_time = interval(input, "keepalive-time")?;
    let ping_timeout = interval(input, "keepalive-timeout")?;
    let tls = tls(input)?.or(demanded_tls(input)?);
    if let Some(tls) = &tls {
        tls.check()?;
    }
    let user = input.text("user");
    let password = input.text("password");
    let is_exported = std::env::var_os("ETCDCTL_PASSWORD").is_some();
    let credentials = match user.split_once(':') {
        _ if user.is_empty() && (password.is_empty() || is_exported) => None,
        _ if user.is_empty() => return Err(Failure::arguments("--password needs --user")),
        _ if !password.is_empty() => Some((user, password)),
        Some((name, password)) => Some((name.to_owned(), password.to_owned())),
        None => Some((user, stdio::prompt::ask("Password: ")?)),
    };
    Ok(move |endpoints| {
        let mut config = Config::new(endpoints)
            .dial_timeout(timeout)
            .timeout(timeout)
            .keep_alive(ping_time, ping_timeout)
            // Timestamps are imprecise while the backup process is disconnected, so it reconnects
            // sooner than other clients.
            .reconnect_wait(Duration::from_millis(50), Duration::from_millis(500));
        if let Some(tls) = &tls {
            config = config.tls(tls.clone());
        }
        if let Some((name, password)) = &credentials {
            config = config.user(name, password);
        }
        config
    })
}

fn tls(input: &Input) -> Result<Option<Tls>> {
    let mut tls = path_flag(input, "cacert").map(|path| Tls::new().authorities(path));
    match (path_flag(input, "cert"), path_flag(input, "key")) {
        (Some(cert), Some(key)) => tls = Some(tls.unwrap_or_default().certificate(cert, key)),
        (None, None) => {}
        _ => return Err(Failure::arguments("--cert and --key must be given together")),
    }
    if input.bool("insecure-skip-tls-verify") {
        tls = Some(tls.unwrap_or_default().skip_verification());
    }
    Ok(tls)
}

/// TLS with the system's CAs, if etcdctl's variable demands it for the endpoints and the password
/// that come from its other variables.
fn demanded_tls(input: &Input) -> Result<Option<Tls>> {
    const VARIABLE: &str = "ETCDCTL_INSECURE_TRANSPORT";
    let value = std::env::var_os(VARIABLE).unwrap_or_default();
    let reject = |reason: String| Failure::arguments(format!("{VARIABLE}: {reason}"));
    if value.is_empty()
        || gotext::parse_bool(&value.to_string_lossy())
            .map_err(|error| reject(error.to_string()))?
    {
        return Ok(None);
    }
    match endpoints(input).iter().find(|name| name.to_ascii_lowercase().starts_with("http://")) {
        Some(name) => Err(reject(format!("{name:?} has no TLS; use https://, or unset it"))),
        None => Ok(Some(Tls::new())),
    }
}
