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
use super::lab::{Lab, Report};

/// Makes certificates whose expiry depends on today's date.
struct Authority {
    folder: PathBuf,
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
    fn new(folder: &Path) -> std::result::Result<Self, Box<dyn Error>> {
        fs::create_dir_all(folder)?;
        let mut params = params("authority", 1000)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca = authority::Authority::with("authority", |own| *own = params);
        fs::write(folder.join("ca"), &ca.pem)?;
        let key = authority::new_key();
        fs::write(folder.join("key"), key.serialize_pem())?;
        Ok(Self { folder: folder.to_owned(), ca, key })
    }

    fn path(&self, name: &str) -> String {
        self.folder.join(name).display().to_string()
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

pub(super) fn certificates(lab: &mut Lab) -> Result {
    let authority = Authority::new(&lab.folder.join("tls")).map_err(|e| e.to_string())?;
    let mut flags = Vec::new();
    for (prefix, name) in [("--", "server"), ("--peer-", "peer")] {
        flags.push(format!("{prefix}cert-file={}", authority.issue(name, 300)?));
        flags.push(format!("{prefix}key-file={}", authority.path("key")));
        flags.push(format!("{prefix}trusted-ca-file={}", authority.path("ca")));
        flags.push(format!("{prefix}client-cert-auth"));
    }
    lab.variables = vec![
        ("ETCDCTL_CACERT", authority.path("ca")),
        ("ETCDCTL_CERT", authority.issue("root", 300)?),
        ("ETCDCTL_KEY", authority.path("key")),
    ];
    lab.start_members(vec![Member { peer_scheme: "https", ..lab.member("a").secured() }], flags)?;
    let checks = ["certificates", "peer-certificates", "quota", "descriptors"];
    lab.expect("valid certificates", |it| checks.iter().all(|check| it.has_passed(check)))?;

    authority.issue("peer", 3)?;
    lab.finds("peer-certificates", "critical", "\"peer\" expires in")?;
    authority.issue("server", 20)?;
    lab.finds("certificates", "warning", "\"server\" expires in")?;
    authority.issue("server", -2)?;
    lab.finds("certificates", "critical", "\"server\" has expired").map(drop)
}

pub(super) fn permissions(lab: &mut Lab) -> Result {
    lab.start(&["a", "b", "c"], &["--bcrypt-cost=4"])?;
    for line in
        ["user add root:secret", "user grant-role root root", "user add ann:secret", "auth enable"]
    {
        lab.insist(line)?;
    }
    let is_refused = |report: &Report| {
        report.code == 3
            && report.list("passed").is_empty()
            && report.list("findings").is_empty()
            && report.lacks("alarms", "log in")
    };
    lab.expect("without a login", is_refused)?;
    lab.variables = vec![("ETCDCTL_USER", "root:wrong".to_owned())];
    lab.expect("with a wrong password", is_refused)?;
    lab.variables = vec![("ETCDCTL_USER", "ann:secret".to_owned())];
    lab.expect("without the role root", |it| {
        it.code != 0 && it.has_passed("quota") && it.lacks("hashes", "role root")
    })?;
    lab.variables = vec![("ETCDCTL_USER", "root:secret".to_owned())];
    lab.expect("as root", |it| it.has_passed("hashes") && it.has_passed("quorum"))?;

    lab.cluster.nodes.truncate(1);
    lab.finds("quorum", "critical", "no leader").map(drop)
}
