//! Finds the members of an etcd cluster in DNS SRV records.

use std::net::Ipv4Addr;
use std::time::Duration;

use hickory_resolver::proto::rr::RData;
use hickory_resolver::proto::rr::rdata::SRV;

use crate::address::without_trailing_dot;
use crate::background::SingleFlight;
use crate::resolver::Resolver;
use crate::settings::Settings;
use crate::{Error, Reason, dns};

/// The environment variable that replaces `/etc/resolv.conf` for SRV records: name servers as `ip`
/// or `ip:port`, separated by commas.
///
/// DIFF(etcd): etcd can only query the servers of `/etc/resolv.conf`, at port 53.
pub const SERVERS_VARIABLE: &str = "QUORATE_DNS_SERVERS";

static SRV_LOOKUPS: SingleFlight<(String, Settings), Result<Vec<RData>, Error>> =
    SingleFlight::new();

/// An SRV record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The name of the host, without the final dot.
    pub target: String,
    /// The port of the service.
    pub port: u16,
    /// Records with a lower number are preferred.
    pub priority: u16,
    /// The share of the load among records of the same priority.
    pub weight: u16,
}

/// The client port or the peer port of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// Whether the record belongs to the service with TLS.
    pub is_secure: bool,
    /// The record.
    pub record: Record,
}

impl Endpoint {
    /// `http` or `https`.
    #[must_use]
    pub fn scheme(&self) -> &'static str {
        if self.is_secure { "https" } else { "http" }
    }

    /// `host.:port`. The final dot keeps search domains from being tried. `localhost` and IP
    /// addresses have none, because they are not looked up in DNS.
    #[must_use]
    pub fn address(&self) -> String {
        let Record { target, port, .. } = &self.record;
        let is_in_dns = target != "localhost" && target.parse::<Ipv4Addr>().is_err();
        format!("{target}{}:{port}", if is_in_dns { "." } else { "" })
    }

    /// The scheme and the address.
    #[must_use]
    pub fn url(&self) -> String {
        format!("{}://{}", self.scheme(), self.address())
    }
}

/// Looks up `_etcd-client-ssl._tcp.DOMAIN` and `_etcd-client._tcp.DOMAIN`, and returns their
/// records in the order in which a client should try them. `suffix` is the value of
/// `--discovery-srv-name`, and may be empty.
///
/// # Errors
/// If neither has records within `time_limit`, or [`SERVERS_VARIABLE`] is invalid.
pub async fn clients(
    domain: &str,
    suffix: &str,
    time_limit: Duration,
) -> Result<Vec<Endpoint>, Error> {
    endpoints(&settings()?, "etcd-client", domain, suffix, time_limit).await
}

/// Like [`clients`], for `_etcd-server-ssl` and `_etcd-server`.
///
/// # Errors
/// Those of [`clients`].
pub async fn peers(
    domain: &str,
    suffix: &str,
    time_limit: Duration,
) -> Result<Vec<Endpoint>, Error> {
    endpoints(&settings()?, "etcd-server", domain, suffix, time_limit).await
}

fn settings() -> Result<Settings, Error> {
    match std::env::var_os(SERVERS_VARIABLE).filter(|list| !list.is_empty()) {
        Some(list) => Settings::from_server_list(&list.to_string_lossy()),
        None => Ok(Resolver::system().settings()),
    }
}

async fn endpoints(
    settings: &Settings,
    service: &str,
    domain: &str,
    suffix: &str,
    time_limit: Duration,
) -> Result<Vec<Endpoint>, Error> {
    let dash = if suffix.is_empty() { "" } else { "-" };
    let look_up = |is_secure| async move {
        let ssl = if is_secure { "-ssl" } else { "" };
        let name = format!("_{service}{ssl}{dash}{suffix}._tcp.{domain}");
        let records = records(settings, &name, time_limit).await?;
        Ok(records.into_iter().map(move |record| Endpoint { is_secure, record }))
    };
    match tokio::join!(look_up(true), look_up(false)) {
        (Err(secure), Err(insecure)) => Err(Error::Both(Box::new(secure), Box::new(insecure))),
        (secure, insecure) => Ok([secure, insecure].into_iter().flatten().flatten().collect()),
    }
}

pub(crate) async fn records(
    settings: &Settings,
    name: &str,
    time_limit: Duration,
) -> Result<Vec<Record>, Error> {
    let failed = |reason| Error::lookup(name, reason);
    let look_up =
        |(name, settings): (String, _)| async move { dns::srv_records(&name, &settings).await };
    let answers =
        SRV_LOOKUPS.lookup_shared((name.to_owned(), settings.clone()), time_limit, look_up).await;
    let answers = answers.map_err(failed)??;
    let records = answers.iter().filter_map(|data| match data {
        // The target "." says that the domain does not have the service.
        RData::SRV(data) if !data.target.is_root() => Some(record(data)),
        _ => None,
    });
    let records: Vec<Record> = records.collect::<Result<_, _>>().map_err(failed)?;
    if records.is_empty() {
        Err(failed(Reason::NotFound))
    } else {
        Ok(sort_by_priority_and_weight(records))
    }
}

/// Rejects targets that are not host names, because they become part of URLs and of lists of
/// members.
fn record(data: &SRV) -> Result<Record, Reason> {
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_".contains(byte);
    let target = data.target.to_ascii();
    if !data.target.iter().flatten().all(is_allowed) || target.contains('\\') {
        return Err(Reason::InvalidTarget);
    }
    let SRV { priority, weight, port, .. } = *data;
    Ok(Record { target: without_trailing_dot(&target).to_owned(), port, priority, weight })
}

/// Sorts by priority. Within a priority, the chance of a record to come first is proportional to
/// its weight (RFC 2782).
fn sort_by_priority_and_weight(mut records: Vec<Record>) -> Vec<Record> {
    records.sort_by_cached_key(|record| {
        // The smallest of exponentially distributed numbers has that chance. Weight 0 gives
        // infinity, and comes last.
        (record.priority, (-fastrand::f64().ln() / f64::from(record.weight)).to_bits())
    });
    records
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock::{record, serve};
    use crate::wait;

    fn server<'a>(records: impl IntoIterator<Item = (&'a str, Record)>) -> Settings {
        Settings::from_server_list(&serve(records).expect("a server")).expect("an address")
    }

    #[test]
    fn endpoints_are_sorted_by_tls_priority_and_weight() {
        let server = server([
            ("_etcd-client._tcp.a.test", Record { priority: 1, weight: 9, ..record("d.test", 4) }),
            ("_etcd-client._tcp.a.test", record("localhost", 3)),
            ("_etcd-client._tcp.a.test", Record { weight: 1, ..record("b.test", 2) }),
            ("_etcd-client-ssl._tcp.a.test", record("a.test", 1)),
            ("_etcd-server-ssl-blue._tcp.a.test", record("e.test", 5)),
        ]);
        let urls = |service, domain, suffix| -> Vec<String> {
            let answers = wait(endpoints(&server, service, domain, suffix, Duration::MAX));
            answers.expect("endpoints").iter().map(Endpoint::url).collect()
        };
        assert_eq!(
            urls("etcd-client", "a.test", ""),
            ["https://a.test.:1", "http://b.test.:2", "http://localhost:3", "http://d.test.:4"]
        );
        assert_eq!(urls("etcd-server", "A.test.", "blue"), ["https://e.test.:5"]);
    }

    #[test]
    fn a_long_response_arrives_over_tcp() {
        let expected: Vec<Record> = (0..200).map(|port| record("member.test", port)).collect();
        let server = server(expected.iter().map(|record| ("a.test", record.clone())));
        assert_eq!(wait(records(&server, "a.test", Duration::MAX)), Ok(expected));
    }

    #[test]
    fn servers_are_queried_for_reserved_names() {
        for name in ["a.localhost", "a.invalid.", "a.local"] {
            let server = server([(name, record("b.test", 1))]);
            assert_eq!(wait(records(&server, name, Duration::MAX)), Ok(vec![record("b.test", 1)]));
        }
    }

    #[test]
    fn errors_name_their_reason() {
        let server = server([("a.test", record("a,b=c", 1)), ("b.test", record(".", 1))]);
        for (name, reason) in [
            ("a.test", ": DNS response contained records which contain invalid names"),
            ("b.test", ": no such host"),
            ("c.test", &format!(" on {}: no such host", server.servers[0])),
            (&"x".repeat(64), ": no such host"),
        ] {
            let error = wait(records(&server, name, Duration::MAX)).expect_err(name);
            assert_eq!(error.to_string(), format!("lookup {name}{reason}"));
        }
    }
}
