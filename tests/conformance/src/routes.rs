//! Part `routes`: checks that no port answers a request that etcd's does not, unless
//! `conformance/routes.txt` gives the reason and the guard. The program `routes` sends the
//! requests; this file checks that each route of our routers has a row.

use std::fs;
use std::process::Command;
use std::time::Duration;

use api::http::{ClientEndpoint, PeerEndpoint, ProxyEndpoint};
use api::schema::ROUTES;
use api::service::METHODS;
use harness::certificates::Certificates;
use harness::{Outcome, process};

use super::Setup;

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let Setup { tools, part, quorate, work, .. } = *setup;
    let certificates = Certificates::make(&work.join("certificates"))?;
    let table = tools.source.join("routes.txt");
    let text = fs::read_to_string(&table).map_err(|e| format!("{}: {e}", table.display()))?;
    outcome.case("routes: each of our routes has a row", check_rows(&text));
    let mut command = Command::new(tools.bin("routes"));
    command.arg("-etcd").arg(tools.bin("etcd")).arg("-ours").arg(quorate);
    command.arg("-table").arg(table);
    command.arg("-certs").arg(certificates.folder()).arg("-work").arg(work);
    outcome.lines(part, &process::run(&mut command, b"", Duration::from_secs(600))?);
    Ok(())
}

/// Checks that the table lists everything that our routers can serve.
fn check_rows(table: &str) -> Result<(), String> {
    let client = ClientEndpoint::ALL.iter().map(|endpoint| ("client", endpoint.path()));
    let peer = PeerEndpoint::ALL.iter().map(|endpoint| ("peer", endpoint.path()));
    let proxy = ProxyEndpoint::ALL.iter().map(|endpoint| ("proxy", endpoint.path()));
    let gateway = ROUTES.iter().map(|route| ("gateway", route.path));
    // The service for gRPC's interoperability tests is only in a special build. A row checks that
    // the server lacks it.
    let methods = METHODS.iter().filter(|method| method.service != "grpc.testing.TestService");
    let grpc = methods.map(|method| ("grpc", method.path));
    let has_row = |name: &str| {
        table.lines().any(|line| {
            let mut columns = line.split(" | ");
            columns.next() == Some(name) && matches!(columns.next(), Some("both" | "ours"))
        })
    };
    let all = client.chain(peer).chain(proxy).chain(gateway).chain(grpc);
    let missing: Vec<String> = all
        .map(|(router, path)| format!("{router} {path}"))
        .filter(|name| !has_row(name))
        .collect();
    if missing.is_empty() {
        Ok(())
    } else {
        Err(format!("add rows to conformance/routes.txt for {missing:?}"))
    }
}

#[cfg(test)]
mod tests {
    use super::check_rows;

    const TABLE: &str = include_str!("../../../conformance/routes.txt");

    #[test]
    fn each_route_needs_a_row() {
        assert_eq!(check_rows(TABLE), Ok(()));
        for wrong in [
            "# client /debug/busy | ours",
            "peer /debug/busy | ours",
            "client /debug/busy | neither",
        ] {
            let reason = check_rows(&TABLE.replace("client /debug/busy | ours", wrong));
            assert!(
                reason.is_err_and(|reason| reason.ends_with(r#"["client /debug/busy"]"#)),
                "{wrong}"
            );
        }
    }
}
