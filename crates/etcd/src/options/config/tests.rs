use super::*;
use crate::commandline;

#[test]
fn a_member_listening_on_all_addresses_advertises_the_default_host() {
    let read = |line: &str| {
        let arguments: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let parsed = commandline::parse(&arguments).expect("flags");
        let values = commandline::values(&parsed);
        let Config { advertise_peer_urls: mut urls, listen_peer_urls: listen, .. } =
            Config::from_values(&values);
        let setting = &table::INITIAL_ADVERTISE_PEER_URLS;
        let host = || Ok(IpAddr::from([10, 0, 0, 7]));
        advertise_default_host(&mut urls, setting, &listen, &values, &mut Vec::new(), host);
        urls.iter().map(Url::to_string).collect::<Vec<_>>().join(",")
    };
    let all = "--listen-peer-urls=http://0.0.0.0:12380";
    for (line, expected) in [
        ("", "http://localhost:2380"),
        (all, "http://10.0.0.7:12380"),
        ("--listen-peer-urls=http://127.0.0.1:12380", "http://localhost:2380"),
        (&format!("{all} --initial-advertise-peer-urls=http://a:1"), "http://a:1"),
        (
            &format!("{all} --initial-cluster=default=http://10.0.0.7:12380"),
            "http://10.0.0.7:12380",
        ),
        (
            &format!("{all} --initial-cluster=b=http://b:1,default=http://localhost:2380"),
            "http://localhost:2380",
        ),
    ] {
        assert_eq!(read(line), expected, "{line}");
    }
}
