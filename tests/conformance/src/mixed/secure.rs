//! Tests a mixed cluster with peer TLS.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use harness::authority;
use transport::{Call, PeerUrl, Tls, TlsFiles, TlsVersion};

use super::{Kind, Trial};

/// The timeout for a response of a running member.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);

/// A certificate authority. Its directory contains its own certificate in `ca.crt`, and one for all
/// members in `peer.crt` and `peer.key`.
struct Authority {
    folder: PathBuf,
}

impl Authority {
    fn new(folder: PathBuf) -> Result<Self, String> {
        fs::create_dir_all(&folder).map_err(|e| format!("{}: {e}", folder.display()))?;
        let own = authority::Authority::new("authority");
        let (peer, key) = own.sign(&authority::params("peer", &["127.0.0.1"]));
        for (name, pem) in [("ca.crt", own.pem), ("peer.crt", peer), ("peer.key", key)] {
            let path = folder.join(name);
            fs::write(&path, pem).map_err(|e| format!("{}: {e}", path.display()))?;
        }
        Ok(Self { folder })
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// The flags with which members use these certificates.
    fn flags(&self) -> Vec<String> {
        let files = [("cert", "peer.crt"), ("key", "peer.key"), ("trusted-ca", "ca.crt")]
            .map(|(flag, name)| format!("--peer-{flag}-file={}", self.file(name).display()));
        files.into_iter().chain(["--peer-client-cert-auth".to_owned()]).collect()
    }

    /// A client with a certificate from this CA, which trusts certificates of `theirs`.
    fn client(&self, theirs: &Self) -> Result<Tls, String> {
        let files = TlsFiles {
            cert: self.file("peer.crt"),
            key: self.file("peer.key"),
            trusted_ca: theirs.file("ca.crt"),
            min: TlsVersion::V12,
            max: TlsVersion::V13,
        };
        Tls::load(&files).map_err(|e| e.to_string())
    }
}

/// Requests `/version` at the peer port, and returns the status of the response.
fn ask(url: &str, tls: Option<&Tls>) -> Result<u16, String> {
    let url = PeerUrl::parse_all(&[url.to_owned()]).map_err(|e| e.to_string())?;
    let url = url.into_iter().next().ok_or("no URL")?;
    let call = Call::get(url, "/version", ANSWER_LIMIT).with_tls(tls);
    call.send_blocking().map(|answer| answer.status).map_err(|e| e.to_string())
}

impl Trial<'_> {
    /// Lets each kind lead, reject clients with foreign certificates, and send a snapshot to the
    /// other.
    pub(super) fn live_secured(&mut self, kinds: [Kind; 3]) -> Result<(), String> {
        let authority = Authority::new(self.folder.join("authority"))?;
        let stranger = Authority::new(self.folder.join("stranger"))?;
        let clients = [authority.client(&authority)?, stranger.client(&authority)?];
        self.cluster.flags.extend(authority.flags());
        self.peer_scheme = "https";
        self.found(&kinds)?;
        let etcd = 0;
        let ours = 2;
        for number in [etcd, ours] {
            let kind = self.kinds[number].name();
            self.lead(number)?;
            let result = self.write_and_read(&format!("led-by-{kind}"));
            self.cases.add(&format!("{kind} leads, each reads what each wrote"), result);
            let url = self.cluster.member(number).peer_url();
            self.cases.add(&format!("{kind} refuses strangers"), refuses_strangers(&url, &clients));
        }
        self.come_and_go(etcd, Kind::Ours)?;
        self.catch_up(etcd, ours)?;
        self.catch_up(ours, etcd)?;
        self.lose_leader(ours)
    }
}

/// Checks that a member answers only clients with a certificate from its own CA.
fn refuses_strangers(url: &str, [member, stranger]: &[Tls; 2]) -> Result<(), String> {
    match ask(url, Some(member))? {
        200 => {}
        status => return Err(format!("a member is answered {status}")),
    }
    if let Ok(status) = ask(url, Some(stranger)) {
        return Err(format!("a certificate of somebody else is answered {status}"));
    }
    match ask(&url.replace("https://", "http://"), None) {
        // etcd answers in plain text that the client must use TLS.
        Ok(400) | Err(_) => Ok(()),
        Ok(status) => Err(format!("without TLS the answer is {status}")),
    }
}
