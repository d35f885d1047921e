//! Tests who may use `/debug/busy`, `/debug/settings` and `/debug/self-heal`, on each kind of port.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::mpsc;

use api::etcdserverpb as pb;
use rpc::DebugEndpoints;
use rustix::process::Signal;
use server::{Member, MemberNotice};
use testkit::etcd::{Authority, Cluster, Launch, with};
use testkit::{Host, PATIENCE, Scratch, http, http_with};

use crate::auth::{add_users, enable, enable_with_users, login};
use crate::support::{add_member, configure, with_timeout};

const ENDPOINTS: [&str; 3] = ["/debug/busy", "/debug/settings", "/debug/self-heal"];
const POST: &str = "POST /debug/settings";
const SET_LEVEL: &str = r#"{"set": {"log-level": "info"}}"#;
const SET_PATH: &str = r#"{"set": {"client-crl-file": "missing.crl"}}"#;

/// The status of all endpoints and of a change, which must be the same.
fn status(address: &str, headers: &str) -> u16 {
    let changed = http_with(address, POST, headers, SET_LEVEL).0;
    let read = ENDPOINTS.map(|page| http_with(address, &format!("GET {page}"), headers, "").0);
    assert_eq!(read, [changed; 3], "{headers}");
    changed
}

#[test]
fn a_port_has_the_endpoints_only_if_it_has_the_kv_api() {
    let host = Host::reserve();
    let address = host.address(4001);
    let http_only = format!("--listen-client-http-urls=http://{address}");
    for (gateway, expected) in [(true, 200), (false, 404)] {
        let scratch = Scratch::new("pages-http-port");
        let gateway = format!("--enable-grpc-gateway={gateway}");
        let _server = Launch::new(&scratch.data()).flags(&[&http_only, &gateway]).start();
        assert_eq!(http_with(&address, "POST /v3/kv/put", "", r#"{"key":"YQ=="}"#).0, expected);
        assert_eq!(status(&address, ""), expected);
    }
}

#[test]
fn a_client_port_without_the_gateway_serves_applications_but_no_web_pages() {
    let scratch = Scratch::new("pages-browser");
    let server = Launch::new(&scratch.data()).flags(&["--enable-grpc-gateway=false"]).start();
    assert_eq!(status(&server.address, ""), 200);
    // The requests are for the host `etcd`, which the member does not know.
    for header in ["Origin: null", "Sec-Fetch-Site: cross-site", "Accept-Language: en"] {
        assert_eq!(status(&server.address, &format!("{header}\r\n")), 403);
    }
}

#[test]
fn without_the_endpoints_a_member_responds_as_etcd_and_still_reloads() {
    let scratch = Scratch::new("pages-off");

    let mut server = configure(&scratch, "enable-debug-pages: false").start();
    configure(&scratch, "enable-debug-pages: true\nquota-backend-bytes: 6000000");
    server.send(Signal::HUP);
    server.wait_for("a setting in the configuration file has changed, and needs a restart");
    assert_eq!(server.client().status().db_size_quota, 6_000_000);
    assert_eq!(["", "Origin: null\r\n"].map(|header| status(&server.address, header)), [404, 403]);
    assert_eq!(http(&server.address, "PUT /debug/busy"), http(&server.address, "PUT /other"));
}

#[test]
fn a_certificate_names_root_only_where_the_kv_api_accepts_that() {
    for (is_http_only, expected) in [(false, 200), (true, 403)] {
        let scratch = Scratch::new("pages-names");
        let authority = Authority::new(&scratch);
        authority.sign("server", 1);
        authority.sign("root", 2);
        let host = Host::reserve();
        let http_only = host.address(4001);
        let mut flags = authority.flags("");
        flags.extend(
            ["--listen-client-urls=https://127.0.0.1:0", "--bcrypt-cost=4"].map(Into::into),
        );
        flags
            .extend(is_http_only.then(|| format!("--listen-client-http-urls=https://{http_only}")));
        let server = with(Launch::new(&scratch.data()), &flags).start();
        let connect = |address| authority.client(Some("root"), "h2").connect(address).expect("TLS");
        let grpc = connect(&server.address);
        let http_client = connect(if is_http_only { &http_only } else { &server.address });
        let statuses = || {
            let get = |page| http::Request::get(format!("https://etcd{page}")).body(());
            ENDPOINTS.map(|page| http_client.page(get(page).expect("a request"), "").0)
        };
        assert_eq!(statuses(), [200; 3]);
        enable_with_users(&grpc);
        assert_eq!(statuses(), [expected; 3]);
    }
}

#[test]
fn rights_count_as_they_are_when_the_request_is_complete() {
    let scratch = Scratch::new("pages-tokens");
    std::fs::write(scratch.join("key"), "a secret").expect("a file");
    let jwt =
        format!("--auth-token=jwt,sign-method=HS256,priv-key={}", scratch.join("key").display());
    let server = Launch::new(&scratch.data()).flags(&[&jwt, "--bcrypt-cost=4"]).start();
    // The member sends "100 Continue" when it has checked the headers, and waits for the body.
    let mut early_connection = TcpStream::connect(&server.address).expect("connected");
    early_connection.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    let head = format!("Host: etcd\r\nExpect: 100-continue\r\nContent-Length: {}", SET_LEVEL.len());
    let mut exchange = |text: &str, expected: &str| {
        early_connection.write_all(text.as_bytes()).expect("sent");
        let mut response = vec![0; expected.len()];
        early_connection.read_exact(&mut response).expect(expected);
        assert_eq!(String::from_utf8_lossy(&response), expected);
    };
    add_users(&server.client());
    exchange(&format!("{POST} HTTP/1.1\r\n{head}\r\n\r\n"), "HTTP/1.1 100 Continue\r\n\r\n");
    enable(&server.client());
    exchange(SET_LEVEL, "HTTP/1.1 401");

    let token = login(&server, "root");
    let root = server.client().with(&token);
    let header = format!("Authorization: {token}\r\n");
    assert_eq!(status(&server.address, &header), 200);
    // Root may name a file, so the response is about the file.
    assert_eq!(http_with(&server.address, POST, &header, SET_PATH).0, 400);
    let role = pb::AuthRoleAddRequest { name: "new".to_owned() };
    let _: pb::AuthRoleAddResponse = root.call("Auth/RoleAdd", &role).expect("added");
    root.get(b"k").expect_err("an outdated token");
    assert_eq!(status(&server.address, &header), 401);
}

#[test]
fn a_client_of_a_learner_cannot_lower_its_quota() {
    let mut cluster = Cluster::start("pages-learner", 1, &[]);
    add_member(&cluster, 0, 1, true);
    cluster.run(1, 2);
    let learner = &cluster.server(1).address;
    assert_eq!(status(learner, ""), 200);
    for (quota, expected) in [("1", 403), ("8GiB", 200), ("-1", 200), ("8GiB", 403)] {
        let body = format!(r#"{{"set": {{"quota-backend-bytes": "{quota}"}}, "force": true}}"#);
        assert_eq!(http_with(learner, POST, "", &body).0, expected, "{quota}");
    }
}

#[test]
fn an_embedded_member_rejects_changes_that_nobody_handles() {
    with_timeout("two embedded members to start and stop", check_embedded_member);
}

fn check_embedded_member() {
    let scratch = Scratch::new("pages-embedded");
    let config = crate::embedded::config(&scratch);
    let (sender, notices) = mpsc::channel();
    let notify = move |notice| sender.send(notice).unwrap_or_default();
    let statuses_of = |member: Member| {
        assert!(matches!(notices.recv(), Ok(MemberNotice::Ready)));
        let address = &member.client_addresses()[0];
        let statuses = [SET_LEVEL, SET_PATH].map(|body| http_with(address, POST, "", body).0);
        member.stop();
        statuses
    };
    let off = server::LaunchOptions::default()
        .with_debug_endpoints(DebugEndpoints::default().enabled(false));
    let member = Member::try_launch(&config, notify.clone(), &off);
    assert_eq!(statuses_of(member.expect("starts")), [404; 2]);
    // A request that reaches this closed queue gets 503.
    let endpoints = DebugEndpoints::default().with_settings(mpsc::sync_channel(1).0);
    let closed = server::LaunchOptions::default().with_debug_endpoints(endpoints);
    let member = Member::try_launch(&config, notify, &closed);
    assert_eq!(statuses_of(member.expect("starts")), [503; 2]);
}
