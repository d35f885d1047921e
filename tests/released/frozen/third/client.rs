//! A program that talks to one chosen member, and reads a page without a client.

use std::panic::{RefUnwindSafe, UnwindSafe};

use client::naming::{EndpointWatcher, Endpoints};
use client::{Client, HttpResponse, Tls};

use crate::support::{alone, run};

methods! { Client {
    with_endpoint: fn(&Self, &str) -> client::Result<Self>;
} }
const _: () = {
    const fn is_unwind_safe<T: UnwindSafe + RefUnwindSafe>() {}
    is_unwind_safe::<Endpoints>();
    is_unwind_safe::<EndpointWatcher>();
};

#[test]
fn a_client_is_bound_to_one_member() {
    run(async {
        let (cluster, client) = alone().await;
        let endpoint = cluster.servers[0].endpoint();
        let bound = client.with_endpoint(&endpoint).expect("a client");
        bound.put("greeting", "hello").await.expect("a write");
        assert_eq!(bound.endpoints(), [endpoint.clone()]);

        let task = async move { client::http_get(&endpoint, "/version", &Tls::new()).await };
        let page: client::Result<HttpResponse> = tokio::spawn(task).await.expect("no panic");
        assert_eq!(page.expect("a page").status, 200);
    });
}
