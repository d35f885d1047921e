//! Converts the given values into the configuration of a member.

use std::net::IpAddr;
use std::time::Duration;

use cobra::go;
use server::{AutoCompaction, Config, Url};
use settings::{Declaration, Kind, Values, table};

use super::{default_host, discovery, logging, security, traces};
use crate::diagnostic::Diagnostic;
use crate::file::budget::Budget;

/// Minimum timeout for reads and writes between members. As in etcd, lower values are raised to it.
const RAFT_TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// Starts with the fields that are simply the value of a setting, and adds those that etcd adjusts
/// or that can be invalid.
pub(super) fn read(values: &Values, diagnostics: &mut Vec<Diagnostic>) -> Result<Config, String> {
    let mut config = Config::from_values(values);
    config.git_sha = env!("GIT_SHA").to_owned();
    advertise_default_host(
        &mut config.advertise_peer_urls,
        &table::INITIAL_ADVERTISE_PEER_URLS,
        &config.listen_peer_urls,
        values,
        diagnostics,
        default_host::find,
    );
    config.record_implicit_peer_urls(values);
    if config.initial_cluster == table::INITIAL_CLUSTER.default {
        config.initial_cluster = single_member_cluster(&config)?;
    }
    raise_raft_timeout(&mut config.raft_read_timeout, &table::RAFT_READ_TIMEOUT, diagnostics);
    raise_raft_timeout(&mut config.raft_write_timeout, &table::RAFT_WRITE_TIMEOUT, diagnostics);
    advertise_default_host(
        &mut config.advertise_client_urls,
        &table::ADVERTISE_CLIENT_URLS,
        &config.listen_client_urls,
        values,
        diagnostics,
        default_host::find,
    );
    config.discovery = discovery::read(values, diagnostics)?;
    // The allowed origins are `*` or URLs.
    if let Ok(origins) = Url::parse_list(values.text(&table::CORS)) {
        config.cors = origins.iter().map(ToString::to_string).collect();
    }
    security::complete(&mut config.peer_security, &security::PEERS, values, diagnostics)?;
    security::complete(&mut config.client_tls, &security::CLIENTS, values, diagnostics)?;
    let ratio = values.text(&table::AUTO_DEFRAG_RATIO).parse();
    config.auto_defrag_ratio = ratio.map_err(|reason| format!("--auto-defrag-ratio: {reason}"))?;
    check_space_settings(values)?;
    config.auto_compaction = auto_compaction(values)?;
    config.access_log = logging::access_log(values)?;
    config.tracing = traces::read(values)?;
    let gates: Vec<&str> = values.all(&table::FEATURE_GATES).collect();
    config.feature_gates.set(&gates.join(","))?;
    validate(values, &config)?;
    diagnostics.extend(likely_mistakes(values).into_iter().map(Diagnostic::Warning));
    Ok(config.with_defaults())
}

fn raise_raft_timeout(
    timeout: &mut Duration,
    setting: &Declaration,
    diagnostics: &mut Vec<Diagnostic>,
) {
    if *timeout < RAFT_TIMEOUT_MIN {
        diagnostics
            .push(Diagnostic::Info(format!("{} increased to minimum value: 5s", setting.name)));
        *timeout = RAFT_TIMEOUT_MIN;
    }
}

/// If the member listens on all addresses and advertises `localhost`, which is the default of
/// `setting`, it advertises the address of this machine instead, as in etcd. `find_host` determines
/// that address.
fn advertise_default_host(
    advertised: &mut [Url],
    setting: &Declaration,
    listen: &[Url],
    values: &Values,
    diagnostics: &mut Vec<Diagnostic>,
    find_host: impl FnOnce() -> Result<IpAddr, String>,
) {
    let Some(("0.0.0.0", port)) = listen.first().and_then(Url::host_port) else { return };
    let [url] = advertised else { return };
    // If `--initial-cluster` lists the default URL, it is kept. etcd would advertise another one
    // and then not start.
    let default_entry = format!("{}={}", values.text(&table::NAME), setting.default);
    let is_listed = values
        .given(&table::INITIAL_CLUSTER)
        .is_some_and(|list| list.split(',').any(|pair| pair.trim() == default_entry));
    if url.as_str() != setting.default || is_listed {
        return;
    }
    match find_host() {
        Ok(host) => {
            diagnostics.push(Diagnostic::DefaultHost(host));
            let host = if host.is_ipv6() { format!("[{host}]") } else { host.to_string() };
            *url = url.with_address(&format!("{host}:{port}"));
        }
        Err(reason) => diagnostics.push(Diagnostic::NoDefaultHost(reason)),
    }
}

/// The member's own name and advertised URLs, with which etcd replaces the default of
/// `--initial-cluster`.
fn single_member_cluster(config: &Config) -> Result<String, String> {
    // A member with an empty name is not in this list, and is rejected for that reason.
    let name = if config.name.is_empty() { table::NAME.default } else { &config.name };
    // The name is repeated for each URL.
    Budget::default().spend(name.len().saturating_mul(config.advertise_peer_urls.len()))?;
    let pairs = config.advertise_peer_urls.iter().map(|url| format!("{name}={url}"));
    Ok(pairs.collect::<Vec<_>>().join(","))
}

/// The auto-compaction setting. A number without a unit means hours or revisions, depending on the
/// mode.
fn auto_compaction(values: &Values) -> Result<Option<AutoCompaction>, String> {
    const HOUR: i64 = 3_600_000_000_000;
    let is_periodic = match values.text(&table::AUTO_COMPACTION_MODE) {
        "periodic" => true,
        "revision" => false,
        "" => return Err("undefined auto-compaction-mode".to_owned()),
        other => {
            return Err(format!(
                "unknown auto-compaction-mode {other:?}, supported values periodic, revision"
            ));
        }
    };
    let retention = match values.text(&table::AUTO_COMPACTION_RETENTION) {
        "" => "0",
        text => text,
    };
    let number = go::parse_int(retention, 10).ok().filter(|&number| number >= 0);
    let unit = if is_periodic { HOUR } else { 1 };
    let amount = match number {
        Some(number) => number.checked_mul(unit),
        None => Some(go::parse_duration(retention).map_err(|reason| {
            let hours = crate::commandline::days_as_hours(retention);
            let advice = hours.map(|hours| format!("; write the days as hours: {hours}"));
            format!("error parsing CompactionRetention: {reason}{}", advice.unwrap_or_default())
        })?),
    };
    // As in etcd, a duration in the mode `revision` retains a revision for each nanosecond.
    Ok(amount.filter(|amount| *amount > 0).map(|amount| match is_periodic {
        true => AutoCompaction::Periodic(Duration::from_nanos(amount.unsigned_abs())),
        false => AutoCompaction::Revision(amount),
    }))
}

/// Validates the raw values first, and then the resulting configuration.
fn validate(values: &Values, config: &Config) -> Result<(), String> {
    security::check(values)?;
    // DIFF(etcd): etcd refuses this value, the default of 3.5, even without a discovery service.
    if values.text(&table::DISCOVERY_FALLBACK) == "proxy"
        && values.is_changed(&table::DISCOVERY_TOKEN)
    {
        return Err(
            "v2 proxy is deprecated, and --discovery-fallback can't be configured as \"proxy\""
                .to_owned(),
        );
    }
    let nanos = values.nanos(&table::COMPACT_HASH_CHECK_TIME);
    if nanos <= 0 {
        let formatted = go::duration(nanos);
        return Err(format!("--compact-hash-check-time must be >0 (set to {formatted})"));
    }
    // A negative value would turn one of our protections off.
    let mut own_settings = settings::all().filter(|setting| !setting.is_in_etcd);
    if let Some(error) = own_settings.find_map(|setting| negative_value(values, setting)) {
        return Err(error);
    }
    let client_io_threads = config.front_door_threads;
    let max_threads = Config::FRONT_DOOR_THREADS_MAX;
    if client_io_threads > max_threads {
        return Err(format!(
            "--front-door-threads must be <={max_threads} (set to {client_io_threads})"
        ));
    }
    config.validate()
}

/// Describes the values with which etcd starts, although they cannot mean what they say.
///
/// DIFF(etcd): a negative value counts as 0. For etcd, it may also cause a busy loop or a panic.
pub(crate) fn likely_mistakes(values: &Values) -> Vec<String> {
    // A negative quota turns the quota off.
    let settings = settings::all().filter(|setting| !setting.is(&table::QUOTA_BACKEND_BYTES));
    let mut mistakes: Vec<_> =
        settings.filter_map(|setting| negative_value(values, setting)).collect();
    let retention = values.text(&table::AUTO_COMPACTION_RETENTION);
    if values.text(&table::AUTO_COMPACTION_MODE) == "revision"
        && go::parse_duration(retention).is_ok_and(i64::is_positive)
    {
        mistakes.push(format!(
            "--auto-compaction-retention={retention} is a duration, so nothing is compacted: --auto-compaction-mode=revision needs a number of revisions; give one, or use the mode periodic"
        ));
    }
    mistakes
}

/// Describes the value of a duration or a limit, if it is negative.
fn negative_value(values: &Values, setting: &Declaration) -> Option<String> {
    let Declaration { name, default, kind, .. } = setting;
    let text = values.text(setting);
    let is_negative = if *kind == Kind::Duration || setting.is(&table::AUTO_COMPACTION_RETENTION) {
        go::parse_duration(text).is_ok_and(i64::is_negative)
    } else {
        *kind == Kind::Int && go::parse_int(text, 0).is_ok_and(i64::is_negative)
    };
    is_negative.then(|| {
        format!("--{name} is negative (set to {text}); correct it, or remove it to use {default}")
    })
}

/// Rejects what would silently leave a protection off. The server checks the values themselves.
fn check_space_settings(values: &Values) -> Result<(), String> {
    if values.all(&table::PREFIX_QUOTAS).count() > 1 {
        return Err(
            "--prefix-quotas is given twice; put all rules into one, with commas between them"
                .into(),
        );
    }
    // The server gets the rules after they have been split, and cannot see where the commas were.
    mvcc::quota::Rules::check_list(values.text(&table::PREFIX_QUOTAS))
        .map_err(|reason| format!("--prefix-quotas: {reason}"))
}

#[cfg(test)]
mod tests;
