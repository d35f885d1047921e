//! The TCP gateway.

use testkit::Port;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream};

use crate::support::{connect, http_get, run, start};

#[test]
fn clients_reach_the_endpoint_that_works() {
    run(async |setup| {
        let dead = Port::reserve();
        let endpoints = format!("{},http://{}", dead.address(), setup.member);
        let gateway = start("gateway", &endpoints, &[]).await?;
        for _ in 0..3 {
            assert!(http_get(&gateway, "/version").await?.contains("etcdserver"));
        }
        connect(&gateway).await.put("k", vec![0; 1 << 20]).await?;
        Ok(())
    });
}

#[test]
fn clients_are_rejected_only_until_an_endpoint_is_back() {
    run(async |_| {
        let port = Port::reserve();
        let gateway = start("gateway", &port.address(), &["--retry-delay=1h"]).await?;
        assert_eq!(TcpStream::connect(&gateway).await?.read(&mut [0]).await?, 0);
        let listener = TcpListener::bind(port.address()).await?;
        let _client = TcpStream::connect(&gateway).await?;
        listener.accept().await?;
        Ok(())
    });
}

#[test]
fn useless_endpoints_are_rejected() {
    run(async |_| {
        let port = Port::reserve();
        let listen_address = port.address();
        for (endpoints, expected) in [
            ("", "no endpoints"),
            ("localhost", "error parsing"),
            (&listen_address, "should not resolve"),
        ] {
            let error = start("gateway", endpoints, &["--listen-addr", &listen_address])
                .await
                .expect_err(expected);
            assert!(error.to_string().contains(expected), "{error}");
        }
        Ok(())
    });
}
