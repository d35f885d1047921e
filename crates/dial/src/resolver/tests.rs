//! Tests lookups against mock configuration files, name servers and a mock C library.

use std::sync::Arc;

use futures_util::FutureExt as _;
use hickory_resolver::proto::op::{Message, ResponseCode};
use hickory_resolver::proto::rr::rdata::{CNAME, PTR, SRV};
use hickory_resolver::proto::rr::{Name, Record, RecordType};
use parking_lot::Mutex;
use tempfile::TempDir;

use super::*;
use crate::mock::{self, Ports};
use crate::{srv, wait};

/// How a name server treats a query.
#[derive(Clone, Copy, Debug, PartialEq)]
enum ServerBehavior {
    Healthy,
    /// Nothing listens at its port.
    Absent,
    Unresponsive,
    /// Answers with this code and no records.
    Fails(ResponseCode),
    FailsForIpv6,
    /// Neither has the zone nor recurses.
    Lame,
    /// Truncates every datagram.
    Truncates,
    /// Truncates every datagram, and closes connections without a response.
    TruncatesWithoutTcp,
    IgnoresUdp,
    RejectsEdns,
    /// Sends stray datagrams before the response.
    Noisy,
    /// Answers with an alias, which it lists after the records.
    Aliases,
    /// Adds these bytes to each datagram, and counts them as records of the section with this
    /// number.
    Adds(usize, u8, &'static [u8]),
}

use ServerBehavior::*;

fn name(text: &str) -> Name {
    mock::name(text).expect("a name")
}

fn zone() -> Vec<(Name, RData)> {
    let address = |host, last| (name(host), RData::from(IpAddr::from([127, 0, 1, last])));
    let pointer = |last, host: &str| {
        (Name::from(IpAddr::from([127, 0, 1, last])), RData::PTR(PTR(name(host))))
    };
    let mut zone = vec![
        address("a.test", 1),
        address("one.etcd.corp.test", 2),
        address("a.test.corp.test", 3),
        (name("six.test"), RData::from(IpAddr::from(Ipv6Addr::LOCALHOST))),
        (name("a.test"), RData::SRV(SRV::new(0, 0, 1, name("b.test")))),
        // A name without addresses.
        (name("one.etcd.wild.test"), RData::PTR(PTR(name("a.test")))),
        pointer(1, "a.test"),
        pointer(1, "not,valid.test"),
    ];
    zone.extend((0..100).map(|number| pointer(2, &format!("service-{number}.cluster.test"))));
    zone
}

fn reply(behavior: ServerBehavior, query: &Message, is_udp: bool) -> Vec<Vec<u8>> {
    let mut response = mock::response(query, &zone());
    let mut fail = |code| {
        response.answers.clear();
        response.metadata.response_code = code;
    };
    let mut messages = Vec::new();
    match behavior {
        Unresponsive => return messages,
        IgnoresUdp if is_udp => return messages,
        TruncatesWithoutTcp if !is_udp => return messages,
        Fails(code) => fail(code),
        FailsForIpv6 if query.queries[0].query_type == RecordType::AAAA => {
            fail(ResponseCode::ServFail);
        }
        RejectsEdns if query.edns.is_some() => fail(ResponseCode::FormErr),
        Lame => {
            fail(ResponseCode::NoError);
            response.metadata.recursion_available = false;
        }
        Truncates | TruncatesWithoutTcp if is_udp => response = response.truncate(),
        Noisy => {
            let denial = mock::response(query, &[]);
            let mut other_id = denial.clone();
            let mut other_name = denial.clone();
            other_id.metadata.id = !query.id;
            other_name.queries[0].name = name("other.test");
            let [denial, other_id, other_name] =
                [denial, other_id, other_name].map(|message| mock::encode(query, &message, is_udp));
            let name_points_to_itself = [&denial[..12], &[0xc0, 12, 0, 1, 0, 1]].concat();
            messages = vec![vec![], vec![1], other_id, other_name, name_points_to_itself];
        }
        Aliases => {
            response.answers.iter_mut().for_each(|record| record.name = name("alias.test"));
            let alias = RData::CNAME(CNAME(name("alias.test")));
            response.add_answer(Record::from_rdata(query.queries[0].name.clone(), 60, alias));
        }
        _ => {}
    }
    if matches!(behavior, Adds(..)) {
        response.edns = None;
    }
    let mut bytes = mock::encode(query, &response, is_udp);
    if let (Adds(section, count, records), true) = (behavior, is_udp) {
        bytes[5 + 2 * section] += count;
        bytes.extend(records);
    }
    messages.push(bytes);
    messages
}

struct Machine {
    etc: TempDir,
    resolver: Resolver,
    /// The number of the server and the name of each query for an IPv4 address.
    queries: Arc<Mutex<Vec<String>>>,
}

impl Machine {
    /// Has servers at 127.0.0.1, 127.0.0.2 and so on, and these further lines in `resolv.conf`.
    fn new(behaviors: &[ServerBehavior], lines: &str) -> Self {
        let ip = |index| IpAddr::from([127, 0, 0, index as u8 + 1]);
        let bind = || {
            let mut port = 0;
            let ports = (0..behaviors.len()).map(|index| {
                Ports::bind((ip(index), port).into()).inspect(|addr| port = addr.address.port())
            });
            ports.collect::<io::Result<Vec<_>>>()
        };
        let ports = mock::on_free_port(bind).expect("a port that is free at all addresses");
        let etc = TempDir::new().expect("a directory");
        let resolver = Resolver {
            etc_dir: Some(etc.path().to_owned()),
            dns_port: ports[0].address.port(),
            libc: Libc::Basic,
            getaddrinfo: |_| Ok(vec![([127, 0, 9, 9], 0).into()]),
        };
        let machine = Self { etc, resolver, queries: Arc::default() };
        let mut conf = String::new();
        for (index, (ports, &behavior)) in ports.into_iter().zip(behaviors).enumerate() {
            // No server is bound to an address in 127.0.8.0/24.
            let address = if behavior == Absent { [127, 0, 8, 1].into() } else { ip(index) };
            conf += &format!("nameserver {address}\n");
            let queries = Arc::clone(&machine.queries);
            ports.serve(move |query, is_udp| {
                let question = &query.queries[0];
                if question.query_type == RecordType::A {
                    queries.lock().push(format!("{index} {}", question.name));
                }
                reply(behavior, query, is_udp)
            });
        }
        machine.write("resolv.conf", &format!("{conf}search .\noptions timeout:30\n{lines}\n"));
        machine
    }

    fn write(&self, file: &str, text: &str) {
        std::fs::write(self.etc.path().join(file), text).expect("written");
    }

    /// The addresses of a host, or the error without the port of the server.
    fn find_within(&self, host: &str, time_limit: Duration) -> String {
        match wait(self.resolver.clone().addresses(host, time_limit)) {
            Ok(found) => {
                found.iter().map(|addr| addr.ip().to_string()).collect::<Vec<_>>().join(" ")
            }
            Err(error) => error.to_string().replace(&format!(":{}:", self.resolver.dns_port), ":"),
        }
    }

    fn find(&self, host: &str) -> String {
        self.find_within(host, Duration::MAX)
    }

    fn names(&self, last: u8) -> Result<Vec<String>, Error> {
        wait(self.resolver.clone().names([127, 0, 1, last].into(), Duration::MAX))
    }

    /// Checks that an address, a name and an SRV record are found.
    #[track_caller]
    fn finds_each_type(&self, case: &[ServerBehavior]) {
        assert_eq!(self.find("a.test"), "127.0.1.1", "{case:?}");
        assert_eq!(self.names(1), Ok(vec!["a.test".to_owned()]), "{case:?}");
        let records = wait(srv::records(&self.resolver.settings(), "a.test", Duration::MAX));
        assert_eq!(records, Ok(vec![mock::record("b.test", 1)]), "{case:?}");
    }

    fn take_queries(&self) -> Vec<String> {
        std::mem::take(&mut self.queries.lock())
    }
}

#[test]
fn a_failing_server_falls_back_to_the_next() {
    let codes = [ResponseCode::ServFail, ResponseCode::Refused, ResponseCode::NotImp];
    for bad in codes.map(Fails).into_iter().chain([Absent, Lame, TruncatesWithoutTcp]) {
        let case = [bad, bad, Healthy];
        Machine::new(&case, "").finds_each_type(&case);
    }
}

#[test]
fn an_unresponsive_server_does_not_use_up_the_time_of_the_next() {
    let machine = Machine::new(&[Unresponsive, Healthy], "options timeout:1 attempts:5");
    assert_eq!(machine.find("a.test"), "127.0.1.1");
}

#[test]
fn faults_in_records_that_are_not_needed_do_not_matter() {
    const OPT: &[u8] = b"\0\0\x29\x04\xd0\0\0\0\0\0\0";
    const TWO_OPTS: &[u8] = b"\0\0\x29\x04\xd0\0\0\0\0\0\0\0\0\x29\x04\xd0\0\0\0\0\0\0";
    const EMPTY_TXT: &[u8] = b"\0\0\x10\0\x01\0\0\0\0\0\0";
    const SHORT_SOA: &[u8] = b"\0\0\x06\0\x01\0\0\0\0\0\x01\0";
    for behavior in [
        Adds(1, 1, OPT),
        Adds(1, 1, EMPTY_TXT),
        Adds(2, 1, SHORT_SOA),
        Adds(3, 1, b""),
        Adds(3, 2, TWO_OPTS),
    ] {
        Machine::new(&[behavior], "").finds_each_type(&[behavior]);
    }
}

#[test]
fn nonconforming_servers_are_understood() {
    for behavior in [Healthy, FailsForIpv6, Truncates, RejectsEdns, Noisy, Aliases] {
        Machine::new(&[behavior], "").finds_each_type(&[behavior]);
    }
    Machine::new(&[IgnoresUdp], "options use-vc single-request").finds_each_type(&[IgnoresUdp]);
}

#[test]
fn the_first_definitive_response_wins() {
    let machine = Machine::new(&[Healthy, Fails(ResponseCode::NXDomain)], "");
    assert_eq!(machine.find("a.test"), "127.0.1.1");
    assert_eq!(machine.find("six.test"), "::1");
    assert_eq!(machine.take_queries(), ["0 a.test.", "0 six.test."]);
    let machine = Machine::new(&[Fails(ResponseCode::NXDomain), Healthy], "");
    assert_eq!(machine.find("a.test"), "lookup a.test on 127.0.0.1: no such host");
}

#[test]
fn rotation_reaches_each_server() {
    let machine = Machine::new(&[Healthy, Healthy], "options rotate");
    let is_second = |_| {
        machine.find("a.test");
        machine.take_queries() == ["1 a.test."]
    };
    assert!((0..100).any(is_second));
    assert!(!(0..100).all(is_second));
}

#[test]
fn errors_name_the_last_server_and_the_reason() {
    for (behavior, expected) in [
        (Fails(ResponseCode::ServFail), "127.0.0.2: server misbehaving"),
        (Lame, "127.0.0.2: lame referral"),
        (Absent, "127.0.8.1: connection refused"),
    ] {
        let machine = Machine::new(&[Lame, behavior], "search corp.test");
        assert_eq!(machine.find("a.test"), format!("lookup a.test on {expected}"));
    }
    let machine = Machine::new(&[Lame, Lame], "options attempts:2");
    machine.find("a.test");
    assert_eq!(machine.take_queries(), ["0 a.test.", "1 a.test.", "0 a.test.", "1 a.test."]);
}

#[test]
fn search_domains_are_tried_in_the_order_of_ndots() {
    let machine = Machine::new(&[Healthy], "search wild.test corp.test");
    assert_eq!(machine.find("one.etcd"), "127.0.1.2");
    let expected_queries = ["0 one.etcd.", "0 one.etcd.wild.test.", "0 one.etcd.corp.test."];
    assert_eq!(machine.take_queries(), expected_queries);
    assert_eq!(machine.find("a.test"), "127.0.1.1");
    assert_eq!(machine.find("one.etcd."), "lookup one.etcd. on 127.0.0.1: no such host");

    let machine = Machine::new(&[FailsForIpv6], "search wild.test corp.test\noptions ndots:5");
    assert_eq!(machine.find("a.test"), "127.0.1.3");
    assert_eq!(machine.find("a.test."), "127.0.1.1");
    assert_eq!(machine.find("one.etcd.corp.test"), "127.0.1.2");
}

#[test]
fn an_address_may_have_more_names_than_fit_into_a_datagram() {
    let machine = Machine::new(&[Healthy], "");
    assert_eq!(machine.names(2).expect("names").len(), 100);
    let error = machine.names(3).expect_err("no names").to_string();
    assert!(error.starts_with("lookup 127.0.1.3 on 127.0.0.1:"), "{error}");
}

#[test]
fn changes_of_the_files_have_effect_at_once() {
    let machine = Machine::new(&[Healthy, Unresponsive], "");
    machine.write("resolv.conf", "nameserver 127.0.0.2\noptions timeout:30 attempts:5");
    let mut stuck = Box::pin(machine.resolver.clone().addresses("a.test", Duration::MAX));
    assert!((&mut stuck).now_or_never().is_none());
    // Without the file, the server on this machine is asked.
    std::fs::remove_file(machine.etc.path().join("resolv.conf")).expect("removed");
    assert_eq!(machine.find("a.test"), "127.0.1.1");

    std::fs::write(machine.etc.path().join("hosts"), b"# \xff\n127.0.1.1 h\n127.0.2.2 a.test")
        .expect("written");
    assert_eq!(machine.find("a.test"), "127.0.2.2");
    assert_eq!(machine.names(1), Ok(vec!["h".to_owned()]));
    machine.write("nsswitch.conf", "hosts: dns files");
    assert_eq!(machine.find("a.test"), "127.0.1.1");
    assert_eq!(machine.find("h"), "127.0.1.1");
}

#[test]
fn the_library_finds_what_only_it_knows() {
    let mut machine = Machine::new(&[Healthy], "");
    assert_eq!(machine.find("127.1"), "127.0.9.9");
    assert_eq!(machine.find("x.invalid"), "127.0.9.9");
    assert_eq!(machine.find("x.test"), "lookup x.test on 127.0.0.1: no such host");
    machine.resolver.libc = Libc::Nsswitch;
    assert_eq!(machine.find("x.test"), "127.0.9.9");
    assert_eq!(machine.find("a.test"), "127.0.1.1");
    machine.write("nsswitch.conf", "hosts: files sss dns");
    assert_eq!(machine.find("a.test"), "127.0.9.9");
    machine.resolver.getaddrinfo = |_| Err(io::ErrorKind::Other.into());
    assert_eq!(machine.find("a.test"), "127.0.1.1");
    assert_eq!(machine.find("x.test"), "lookup x.test on 127.0.0.1: no such host");
}

#[test]
fn localhost_needs_no_file_and_no_server() {
    let mut machine = Machine::new(&[Unresponsive], "");
    assert_eq!(machine.find("x.localhost"), "127.0.9.9");
    machine.resolver.getaddrinfo = |_| Err(io::ErrorKind::Other.into());
    for host in ["localhost", "LocalHost.", "x.localhost"] {
        assert!(machine.find(host).split(' ').any(|ip| ip == "127.0.0.1"), "{host}");
    }
    machine.write("hosts", "127.0.2.2 localhost");
    assert_eq!(machine.find_within("localhost", Duration::ZERO), "127.0.2.2");
    assert!(machine.take_queries().is_empty());
}

#[test]
fn a_caller_gives_up_at_its_timeout() {
    let time_limit = Duration::from_millis(10);
    let mut machine = Machine::new(&[Unresponsive], "options attempts:5");
    assert_eq!(machine.find_within("a.test", time_limit), "lookup a.test: i/o timeout");
    let error = wait(machine.resolver.clone().names([127, 0, 1, 1].into(), time_limit));
    assert_eq!(error, Err(Error::lookup("127.0.1.1", Reason::Timeout)));

    machine.resolver.libc = Libc::Opaque;
    machine.resolver.getaddrinfo = |_| loop {
        std::thread::park();
    };
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let error = runtime.block_on(machine.resolver.clone().addresses("a.test", time_limit));
    assert_eq!(error, Err(Error::lookup("a.test", Reason::Timeout)));
    // This would never end if the call of the library belonged to the caller's runtime.
    drop(runtime);
}
