//! Tests a mixed cluster with peer TLS.

use std::time::Duration;

use harness::certificates::Certificates;
use transport::{Call, PeerUrl, Tls};

use super::{Fixture, Kind};

/// The timeout for a response of a running member.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A client that presents the certificate `name`, and trusts those of the members.
fn client(certificates: &Certificates, name: &str) -> Result<Tls, String> {
    let mut options = tls::Options::default();
    options.cert = Some(certificates.crt(name));
    options.key = Some(certificates.key(name));
    options.trusted_ca = Some(certificates.crt("ca"));
    Tls::new(&options).map_err(|e| e.to_string())
}

/// Requests `/version` at the peer port, and returns the status of the response.
fn get_version(url: &str, tls: Option<&Tls>) -> Result<u16, String> {
    let url = PeerUrl::parse_all(&[url.to_owned()]).map_err(|e| e.to_string())?;
    let url = url.into_iter().next().ok_or("no URL")?;
    let call = Call::get(url, "/version", RESPONSE_TIMEOUT).with_tls(tls);
    call.send_blocking().map(|response| response.status).map_err(|e| e.to_string())
}

impl Fixture<'_> {
    /// Lets each kind lead, reject clients with foreign certificates, and send a snapshot to the
    /// other.
    pub(super) fn run_with_peer_tls(&mut self, kinds: [Kind; 3]) -> Result<(), String> {
        let certificates = Certificates::make(&self.dir.join("certificates"))?;
        let clients = [client(&certificates, "server")?, client(&certificates, "stranger")?];
        self.cluster.flags.extend(certificates.peer_flags());
        self.peer_scheme = "https";
        self.bootstrap(&kinds)?;
        let etcd = 0;
        let quorate = 2;
        for index in [etcd, quorate] {
            let kind = self.kinds[index].name();
            self.transfer_leadership(index)?;
            let result = self.write_and_read(&format!("led-by-{kind}"));
            self.cases.add(&format!("{kind} leads, each reads what each wrote"), result);
            let url = self.cluster.member(index).peer_url();
            self.cases.add(
                &format!("{kind} refuses strangers"),
                rejects_untrusted_clients(&url, &clients),
            );
        }
        self.add_and_remove_member(etcd, Kind::Ours)?;
        self.catch_up(etcd, quorate)?;
        self.catch_up(quorate, etcd)?;
        self.kill_leader(quorate)
    }
}

/// Checks that a member answers only clients with a certificate from its own CA.
fn rejects_untrusted_clients(url: &str, [member, untrusted]: &[Tls; 2]) -> Result<(), String> {
    match get_version(url, Some(member))? {
        200 => {}
        status => return Err(format!("a member is answered {status}")),
    }
    if let Ok(status) = get_version(url, Some(untrusted)) {
        return Err(format!("a certificate of somebody else is answered {status}"));
    }
    match get_version(&url.replace("https://", "http://"), None) {
        // etcd answers in plain text that the client must use TLS.
        Ok(400) | Err(_) => Ok(()),
        Ok(status) => Err(format!("without TLS the answer is {status}")),
    }
}
