//! Lets the S3 client find hosts with the resolver of the program.

use std::sync::Arc;
use std::time::Duration;

use object_store::ClientOptions;
use object_store::client::{DnsFuture, DnsResolver};

/// The default options with that resolver. The client itself starts the other address family after 300 ms.
pub(crate) fn client_options() -> ClientOptions {
    ClientOptions::new().with_dns_resolver(Arc::new(HostLookup))
}

#[derive(Debug)]
struct HostLookup;

impl DnsResolver for HostLookup {
    fn resolve(&self, host: &str) -> DnsFuture {
        let host = host.to_owned();
        Box::pin(async move {
            // The client's time limit for connecting includes the lookup.
            let found = dial::resolve_host(&host, 0, Duration::MAX).await?;
            Ok(found.iter().map(|address| address.ip()).collect())
        })
    }
}
