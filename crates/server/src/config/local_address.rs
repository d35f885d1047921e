//! The feature gate `SetMemberLocalAddr`: chooses the address from which this member connects to
//! its peers. On a machine with several addresses, the system might choose one that is not in the
//! member's certificate.

use std::net::{IpAddr, SocketAddr};

use daemon::log::List;
use tracing::{info, warn};

use crate::Config;

/// The first IP address among the advertised peer URLs that other machines can reach, if the gate
/// is on.
pub(crate) fn choose(config: &Config) -> Option<IpAddr> {
    if !config.feature_gates.set_member_local_addr {
        return None;
    }
    let urls = &config.advertise_peer_urls;
    let addresses = urls.iter().filter_map(|url| url.address().parse::<SocketAddr>().ok());
    let local_ip =
        addresses.map(|address| address.ip()).find(|ip| !ip.is_loopback() && !ip.is_unspecified());
    match local_ip {
        Some(ip) => info!(LocalAddr = %ip, "setting member local address"),
        None => warn!(
            "advertise-peer-urls" = ?List::new(urls),
            "unable to set a member local address due to lack of suitable local addresses"
        ),
    }
    local_ip
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::time::Duration;

    use transport::{Call, PeerUrl, Tls};

    use super::*;
    use crate::Url;

    #[test]
    fn peers_see_the_chosen_address() {
        let peer = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = PeerUrl::parse(&format!("http://{}", peer.local_addr().expect("an address")));
        let source = IpAddr::from([127, 0, 0, 7]);
        let tls = Tls::new(&tls::Options::default()).expect("TLS").connecting_from(Some(source));
        let call =
            Call::get(url.expect("a URL"), "/", Duration::from_secs(60)).with_tls(Some(&tls));
        let (accepted, addresses) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            let (_connection, address) = peer.accept().expect("a connection");
            accepted.send(address.ip())
        });
        // The call ends when the peer closes the connection, or else at its timeout.
        let _ = call.send_blocking();
        assert_eq!(addresses.try_recv(), Ok(source), "the address of the accepted connection");
    }

    #[test]
    fn names_and_local_addresses_are_skipped() {
        let hosts = ["a.test", "127.0.0.2", "[::]", "192.0.2.1", "192.0.2.2"];
        let urls = hosts.map(|host| Url::parse(&format!("http://{host}:1")).expect("a URL"));
        let mut config = Config { advertise_peer_urls: urls.into(), ..Config::default() };
        assert_eq!(choose(&config), None);
        config.feature_gates.set("SetMemberLocalAddr=true").expect("a gate");
        assert_eq!(choose(&config), Some([192, 0, 2, 1].into()));
    }
}
