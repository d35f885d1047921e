//! A program that reads from streams, raises an alarm, and asks why it cannot connect.

use std::time::Duration;

use bytes::Bytes;
use client::cluster::Member;
use client::concurrency::{Election, Observer};
use client::lease::LeaseKeepAliveResponse;
use client::maintenance::{AlarmMember, AlarmResponse, AlarmType};
use client::mirror::BaseStream;
use client::naming::{EndpointWatcher, Update};
use client::{
    Client, Config, ConnectError, ConnectErrorKind, GetResponse, KeyValue, LeaseKeepAlive,
    RangeStream, Snapshot, Status, Tls, TlsFailure, WatchResponse, Watcher, relay,
};
use futures_util::{Stream, StreamExt};

use crate::support::{PATIENCE, alone, run, socket_url};

methods! { Client {
    last_connect_error: fn(&Self) -> Option<ConnectError>;
    urls_of: fn(&Self, &Member) -> Vec<String>;
} }
methods! { Config {
    connect_timeout: fn(Self, Duration) -> Self;
} }
methods! { ConnectError {
    clone: fn(&Self) -> Self;
    kind: fn(&Self) -> ConnectErrorKind;
    address: fn(&Self) -> &str;
    is_unix_socket: fn(&Self) -> bool;
    cause: fn(&Self) -> &str;
    tls_failure: fn(&Self) -> Option<TlsFailure>;
} }
methods! { Observer {
    new: fn(&Client, &str) -> Self;
} }
const _: fn(Tls, &str) -> Tls = |tls, pem| tls.authorities_pem(pem);
const _: fn(Tls, Vec<u8>, &[u8]) -> Tls = |tls, cert, key| tls.certificate_pem(cert, key);
const _: fn(TlsFailure) -> server::tls::Failure = |it| it;
const _: fn(ConnectError) -> Box<dyn std::error::Error> = |it| Box::new(it);
const _: [ConnectErrorKind; 10] = [
    ConnectErrorKind::InvalidAddress,
    ConnectErrorKind::Lookup,
    ConnectErrorKind::Dial,
    ConnectErrorKind::Handshake,
    ConnectErrorKind::Preface,
    ConnectErrorKind::ClosedAtOnce,
    ConnectErrorKind::WantsTls,
    ConnectErrorKind::NotGrpc,
    ConnectErrorKind::TimedOut,
    ConnectErrorKind::Other,
];
const _: () = {
    const fn is_value<T: Copy + Eq>() {}
    is_value::<ConnectErrorKind>();

    const fn yields<S: Stream<Item = T> + Send + Unpin, T>() {}
    yields::<BaseStream, client::Result<GetResponse>>();
    yields::<EndpointWatcher, client::Result<Vec<Update>>>();
    yields::<LeaseKeepAlive, client::Result<LeaseKeepAliveResponse>>();
    yields::<Observer, client::Result<KeyValue>>();
    yields::<RangeStream, client::Result<GetResponse>>();
    yields::<Snapshot, client::Result<Bytes>>();
    yields::<Watcher, client::Result<WatchResponse>>();
    yields::<relay::Stream, Result<Bytes, Status>>();
};
shared!(ConnectError, ConnectErrorKind);

#[test]
fn an_election_is_observed_as_a_stream() {
    run(async {
        let (cluster, _) = alone().await;
        let endpoint = cluster.servers[0].endpoint();
        let config = Config::new([&endpoint]).connect_timeout(PATIENCE);
        let client = Client::connect(config).await.expect("a client");
        let session = client.session().await.expect("a session");
        Election::new(&session, "chair").campaign("me").await.expect("the lead");
        let leaders = Observer::new(&client, "chair").map(|it| it.expect("a leader").value);
        assert_eq!(leaders.take(1).collect::<Vec<_>>().await, ["me"]);

        let member = client.member_list().await.expect("the members").members.remove(0);
        assert_eq!(client.urls_of(&member), [endpoint]);
        let alarm = AlarmMember { member_id: member.id, alarm: AlarmType::Nospace.into() };
        let raised: client::Result<AlarmResponse> = client.alarm_activate(alarm).await;
        assert_eq!(raised.expect("an alarm").alarms, [alarm]);
    });
}

#[test]
fn a_failed_connection_has_a_cause() {
    run(async {
        let (cluster, client) = alone().await;
        let nobody = client.with_endpoint(&socket_url(&cluster.scratch, "nobody"));
        let nobody = nobody.expect("a client").with_timeout(Duration::from_millis(100));
        let error = loop {
            assert!(nobody.get("greeting").await.is_err());
            if let Some(error) = nobody.last_connect_error() {
                break error;
            }
        };
        assert_eq!((error.kind(), error.tls_failure()), (ConnectErrorKind::Dial, None));
        assert!(error.is_unix_socket() && error.address().ends_with("nobody"), "{error}");
    });
}
