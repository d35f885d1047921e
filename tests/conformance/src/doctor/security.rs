//! Certificates that expire, and users who may not see everything.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};

use harness::authority;
use harness::server::Member;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair, date_time_ymd};

use super::Result;
use super::fixture::{Fixture, Report};

/// Makes certificates whose expiry depends on today's date.
struct Authority {
    dir: PathBuf,
    ca: authority::Authority,
    /// All certificates have this key, so that replacing one is a single step.
    key: KeyPair,
}

fn params(name: &str, days_left: i64) -> std::result::Result<CertificateParams, Box<dyn Error>> {
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()])?;
    params.distinguished_name.push(DnType::CommonName, name);
    let end =
        TimeZone::UTC.to_datetime(Timestamp::now() + SignedDuration::from_hours(24 * days_left));
    params.not_before = date_time_ymd(2020, 1, 1);
    params.not_after = date_time_ymd(end.year().into(), end.month() as u8, end.day() as u8);
    Ok(params)
}

impl Authority {
    fn new(dir: &Path) -> std::result::Result<Self, Box<dyn Error>> {
        fs::create_dir_all(dir)?;
        let mut params = params("authority", 1000)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca = authority::Authority::with("authority", |ca_params| *ca_params = params);
        fs::write(dir.join("ca"), &ca.pem)?;
        let key = authority::new_key();
        fs::write(dir.join("key"), key.serialize_pem())?;
        Ok(Self { dir: dir.to_owned(), ca, key })
    }

    fn path(&self, name: &str) -> String {
        self.dir.join(name).display().to_string()
    }

    /// Writes or replaces a certificate, and returns its path.
    fn issue(&self, name: &str, days_left: i64) -> Result<String> {
        let write = || -> std::result::Result<(), Box<dyn Error>> {
            let certificate = params(name, days_left)?.signed_by(&self.key, &self.ca.issuer)?;
            fs::write(self.path("new"), certificate.pem())?;
            Ok(fs::rename(self.path("new"), self.path(name))?)
        };
        write().map(|()| self.path(name)).map_err(|e| format!("certificate {name}: {e}"))
    }
}

pub(super) fn certificates(fixture: &mut Fixture) -> Result {
    let authority = Authority::new(&fixture.dir.join("tls")).map_err(|e| e.to_string())?;
    let mut flags = Vec::new();
    for (prefix, name) in [("--", "server"), ("--peer-", "peer")] {
        flags.push(format!("{prefix}cert-file={}", authority.issue(name, 300)?));
        flags.push(format!("{prefix}key-file={}", authority.path("key")));
        flags.push(format!("{prefix}trusted-ca-file={}", authority.path("ca")));
        flags.push(format!("{prefix}client-cert-auth"));
    }
    fixture.variables = vec![
        ("ETCDCTL_CACERT", authority.path("ca")),
        ("ETCDCTL_CERT", authority.issue("root", 300)?),
        ("ETCDCTL_KEY", authority.path("key")),
    ];
    fixture.start_members(
        vec![Member { peer_scheme: "https", ..fixture.member("a").secured() }],
        flags,
    )?;
    let checks = ["certificates", "peer-certificates", "quota", "descriptors"];
    fixture.expect("valid certificates", |report| {
        checks.iter().all(|check| report.has_passed(check))
    })?;

    authority.issue("peer", 3)?;
    fixture.expect_finding("peer-certificates", "critical", "\"peer\" expires in")?;
    authority.issue("server", 20)?;
    fixture.expect_finding("certificates", "warning", "\"server\" expires in")?;
    authority.issue("server", -2)?;
    fixture.expect_finding("certificates", "critical", "\"server\" has expired").map(drop)
}

pub(super) fn permissions(fixture: &mut Fixture) -> Result {
    fixture.start(&["a", "b", "c"], &["--bcrypt-cost=4"])?;
    for line in
        ["user add root:secret", "user grant-role root root", "user add ann:secret", "auth enable"]
    {
        fixture.retry(line)?;
    }
    let is_rejected = |report: &Report| {
        report.code == 3
            && report.list("passed").is_empty()
            && report.list("findings").is_empty()
            && report.is_not_checked("alarms", "log in")
    };
    fixture.expect("without a login", is_rejected)?;
    fixture.variables = vec![("ETCDCTL_USER", "root:wrong".to_owned())];
    fixture.expect("with a wrong password", is_rejected)?;
    fixture.variables = vec![("ETCDCTL_USER", "ann:secret".to_owned())];
    fixture.expect("without the role root", |report| {
        report.code != 0
            && report.has_passed("quota")
            && report.is_not_checked("hashes", "role root")
    })?;
    fixture.variables = vec![("ETCDCTL_USER", "root:secret".to_owned())];
    fixture
        .expect("as root", |report| report.has_passed("hashes") && report.has_passed("quorum"))?;

    fixture.cluster.nodes.truncate(1);
    fixture.expect_finding("quorum", "critical", "no leader").map(drop)
}
