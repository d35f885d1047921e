//! URLs, with a table of what `types.NewURLs` of etcd 3.7.4 returns for each input.

use urls::Url;

/// Inputs, each with etcd's result: the URL and its address, or the error.
#[rustfmt::skip]
const PARSE_CASES: &[(&str, &str)] = &[
    ("http://127.0.0.1:2379", "http://127.0.0.1:2379 -> 127.0.0.1:2379"),
    ("https://etcd-0.example.com:2380", "https://etcd-0.example.com:2380 -> etcd-0.example.com:2380"),
    ("HTTP://Example.COM:2379", "http://Example.COM:2379 -> Example.COM:2379"),
    ("http://127.0.0.1:2379/", "URL must not contain a path: http://127.0.0.1:2379/"),
    ("http://127.0.0.1:2379/path", "URL must not contain a path: http://127.0.0.1:2379/path"),
    ("http://127.0.0.1:2379//", "URL must not contain a path: http://127.0.0.1:2379//"),
    ("http://127.0.0.1:99999", "http://127.0.0.1:99999 -> 127.0.0.1:99999"),
    ("http://127.0.0.1:", "http://127.0.0.1: -> 127.0.0.1:"),
    ("http://127.0.0.1", "URL address does not have the form \"host:port\": http://127.0.0.1"),
    ("http://:2379", "http://:2379 -> :2379"),
    ("http://localhost:2379", "http://localhost:2379 -> localhost:2379"),
    ("http://0.0.0.0:2379", "http://0.0.0.0:2379 -> 0.0.0.0:2379"),
    ("http://127.0.0.1:http", "parse \"http://127.0.0.1:http\": invalid port \":http\" after host"),
    ("http://127.0.0.1:+1", "parse \"http://127.0.0.1:+1\": invalid port \":+1\" after host"),
    ("http://127.0.0.1:2379?x=1", "http://127.0.0.1:2379?x=1 -> 127.0.0.1:2379"),
    ("http://127.0.0.1:2379?", "http://127.0.0.1:2379? -> 127.0.0.1:2379"),
    ("http://127.0.0.1:2379?a?", "http://127.0.0.1:2379?a? -> 127.0.0.1:2379"),
    ("http://127.0.0.1:2379#frag", "http://127.0.0.1:2379#frag -> 127.0.0.1:2379"),
    ("http://127.0.0.1:2379#", "http://127.0.0.1:2379 -> 127.0.0.1:2379"),
    ("http://127.0.0.1:2379/#f", "URL must not contain a path: http://127.0.0.1:2379/#f"),
    ("http://a b:1", "parse \"http://a b:1\": invalid character \" \" in host name"),
    ("http://a:1 ", "http://a:1 -> a:1"),
    (" http://a:1", "http://a:1 -> a:1"),
    ("http:// a:1", "parse \"http:// a:1\": invalid character \" \" in host name"),
    ("http://u@127.0.0.1:2379", "http://u@127.0.0.1:2379 -> 127.0.0.1:2379"),
    ("http://u:p@127.0.0.1:2379", "http://u:p@127.0.0.1:2379 -> 127.0.0.1:2379"),
    ("http://u:p@ss@127.0.0.1:2379", "http://u:p%40ss@127.0.0.1:2379 -> 127.0.0.1:2379"),
    ("http://u:p%40ss@127.0.0.1:2379", "http://u:p%40ss@127.0.0.1:2379 -> 127.0.0.1:2379"),
    ("http://u%20x@127.0.0.1:2379", "http://u%20x@127.0.0.1:2379 -> 127.0.0.1:2379"),
    ("http://@127.0.0.1:2379", "http://@127.0.0.1:2379 -> 127.0.0.1:2379"),
    ("http://u:@127.0.0.1:2379", "http://u:@127.0.0.1:2379 -> 127.0.0.1:2379"),
    ("http://u x@127.0.0.1:2379", "parse \"http://u x@127.0.0.1:2379\": net/url: invalid userinfo"),
    ("http://[::1]:2379", "http://[::1]:2379 -> [::1]:2379"),
    ("http://[::1]", "URL address does not have the form \"host:port\": http://[::1]"),
    ("http://[::1]:", "http://[::1]: -> [::1]:"),
    ("http://[0:0:0::1]:2379", "http://[0:0:0::1]:2379 -> [0:0:0::1]:2379"),
    ("http://[::ffff:10.0.0.1]:2379", "http://[::ffff:10.0.0.1]:2379 -> [::ffff:10.0.0.1]:2379"),
    ("http://[10.0.0.1]:2379", "parse \"http://[10.0.0.1]:2379\": invalid IP-literal"),
    ("http://[]:2379", "parse \"http://[]:2379\": invalid host: ParseAddr(\"\"): unable to parse IP"),
    ("http://[::1:2379", "parse \"http://[::1:2379\": missing ']' in host"),
    ("http://::1]:2379", "parse \"http://::1]:2379\": invalid port \"::1]:2379\" after host"),
    ("http://x[::1]:2379", "parse \"http://x[::1]:2379\": invalid IP-literal"),
    ("http://[::1]x:2379", "parse \"http://[::1]x:2379\": invalid port \"x:2379\" after host"),
    ("http://::1:2379", "parse \"http://::1:2379\": invalid port \"::1:2379\" after host"),
    ("http://fd00:20::2:2379", "parse \"http://fd00:20::2:2379\": invalid port \":20::2:2379\" after host"),
    ("http://localhost:80:80", "parse \"http://localhost:80:80\": invalid port \":80:80\" after host"),
    ("http://[fe80::1%25eth0]:2379", "http://[fe80::1%25eth0]:2379 -> [fe80::1%eth0]:2379"),
    ("http://[fe80::1%eth0]:2379", "parse \"http://[fe80::1%eth0]:2379\": invalid URL escape \"%et\""),
    ("http://[fe80::1%25]:2379", "parse \"http://[fe80::1%25]:2379\": invalid host: ParseAddr(\"fe80::1%\"): zone must be a non-empty string"),
    ("http://[fe80::1%25a%20b]:2379", "http://[fe80::1%25a%20b]:2379 -> [fe80::1%a b]:2379"),
    ("http://a%20b:1", "parse \"http://a%20b:1\": invalid URL escape \"%20\""),
    ("http://a%C3%A9:1", "http://a%C3%A9:1 -> aé:1"),
    ("http://é:1", "http://%C3%A9:1 -> é:1"),
    ("http://a%zz:1", "parse \"http://a%zz:1\": invalid URL escape \"%zz\""),
    ("http://a_b.c-d:1", "http://a_b.c-d:1 -> a_b.c-d:1"),
    ("http://a\"b:1", "http://a\"b:1 -> a\"b:1"),
    ("http://a<b:1", "http://a<b:1 -> a<b:1"),
    ("http://a\\b:1", "parse \"http://a\\\\b:1\": invalid character \"\\\\\" in host name"),
    ("http://a^b:1", "parse \"http://a^b:1\": invalid character \"^\" in host name"),
    ("http://a|b:1", "parse \"http://a|b:1\": invalid character \"|\" in host name"),
    ("http://a'b:1", "http://a'b:1 -> a'b:1"),
    ("http://a!$&()*+;=b:1", "http://a!$&()*+;=b:1 -> a!$&()*+;=b:1"),
    ("http:127.0.0.1:2379", "URL address does not have the form \"host:port\": http:127.0.0.1:2379"),
    ("http:/127.0.0.1:2379", "URL address does not have the form \"host:port\": http:/127.0.0.1:2379"),
    ("http:///127.0.0.1:2379", "URL address does not have the form \"host:port\": http:///127.0.0.1:2379"),
    ("http://", "URL address does not have the form \"host:port\": http://"),
    ("http:", "URL address does not have the form \"host:port\": http:"),
    ("://127.0.0.1:2379", "parse \"://127.0.0.1:2379\": missing protocol scheme"),
    ("127.0.0.1:2379", "parse \"127.0.0.1:2379\": first path segment in URL cannot contain colon"),
    ("localhost:2379", "URL scheme must be http, https, unix, or unixs: localhost:2379"),
    ("etcd-0:2379", "URL scheme must be http, https, unix, or unixs: etcd-0:2379"),
    ("127.0.0.1", "URL scheme must be http, https, unix, or unixs: 127.0.0.1"),
    ("//127.0.0.1:2379", "URL scheme must be http, https, unix, or unixs: //127.0.0.1:2379"),
    ("/path", "URL scheme must be http, https, unix, or unixs: /path"),
    ("", "URL scheme must be http, https, unix, or unixs: "),
    ("*", "URL scheme must be http, https, unix, or unixs: *"),
    ("ftp://127.0.0.1:2379", "URL scheme must be http, https, unix, or unixs: ftp://127.0.0.1:2379"),
    ("tcp://127.0.0.1:2379", "URL scheme must be http, https, unix, or unixs: tcp://127.0.0.1:2379"),
    ("http:\\\\127.0.0.1:2379", "URL address does not have the form \"host:port\": http:\\\\127.0.0.1:2379"),
    ("h ttp://127.0.0.1:2379", "parse \"h ttp://127.0.0.1:2379\": first path segment in URL cannot contain colon"),
    ("1http://127.0.0.1:2379", "parse \"1http://127.0.0.1:2379\": first path segment in URL cannot contain colon"),
    ("unix:a.sock", "unix:a.sock -> a.sock"),
    ("unix:/run/a.sock", "unix:/run/a.sock -> /run/a.sock"),
    ("unix:///run/a.sock", "unix:///run/a.sock -> /run/a.sock"),
    ("unix://a.sock", "unix://a.sock -> a.sock"),
    ("unix://a.sock:1", "unix://a.sock:1 -> a.sock:1"),
    ("unix://a.sock:m0", "parse \"unix://a.sock:m0\": invalid port \":m0\" after host"),
    ("unix://localhost:m0", "parse \"unix://localhost:m0\": invalid port \":m0\" after host"),
    ("unix://localhost:123", "unix://localhost:123 -> localhost:123"),
    ("unix://dir/a.sock", "unix://dir/a.sock -> dir/a.sock"),
    ("unix://", "unix: -> "),
    ("unix:", "unix: -> "),
    ("unix:///", "unix:/// -> /"),
    ("unix:///run/a b.sock", "unix:///run/a%20b.sock -> /run/a b.sock"),
    ("unix:///run/a%20b.sock", "unix:///run/a%20b.sock -> /run/a b.sock"),
    ("unix:///run/a%2Fb.sock", "unix:///run/a%2Fb.sock -> /run/a/b.sock"),
    ("unix:///run/é.sock", "unix:///run/%C3%A9.sock -> /run/é.sock"),
    ("unix:///run/a:1", "unix:///run/a:1 -> /run/a:1"),
    ("unix:///run/a.sock?x=1", "unix:///run/a.sock?x=1 -> /run/a.sock"),
    ("unix:a b", "unix:a b -> a b"),
    ("unix:a.sock?x", "unix:a.sock?x -> a.sock"),
    ("unix://a:1:2", "unix://a:1:2 -> a:1:2"),
    ("unixs:///run/a.sock", "unixs:///run/a.sock -> /run/a.sock"),
    ("unixs://a.sock", "unixs://a.sock -> a.sock"),
    ("UNIX:///run/a.sock", "unix:///run/a.sock -> /run/a.sock"),
    ("http://a:1;http://b:1", "parse \"http://a:1;http://b:1\": invalid port \":1;http:\" after host"),
    ("http://a:1 http://b:1", "parse \"http://a:1 http://b:1\": invalid port \":1 http:\" after host"),
    ("\"http://127.0.0.1:2379\"", "parse \"\\\"http://127.0.0.1:2379\\\"\": first path segment in URL cannot contain colon"),
    ("'http://127.0.0.1:2379'", "parse \"'http://127.0.0.1:2379'\": first path segment in URL cannot contain colon"),
    ("http://127.0.0.1:２３７９", "parse \"http://127.0.0.1:２３７９\": invalid port \":２３７９\" after host"),
    ("http://例え.jp:1", "http://%E4%BE%8B%E3%81%88.jp:1 -> 例え.jp:1"),
    ("http://a..b:1", "http://a..b:1 -> a..b:1"),
    ("http://-:1", "http://-:1 -> -:1"),
    ("http://$(HOSTNAME):2379", "http://$(HOSTNAME):2379 -> $(HOSTNAME):2379"),
    ("http://${IP}:2379", "parse \"http://${IP}:2379\": invalid character \"{\" in host name"),
    ("http://<ip>:2379", "http://<ip>:2379 -> <ip>:2379"),
    ("http://{ip}:2379", "parse \"http://{ip}:2379\": invalid character \"{\" in host name"),
    ("http://a:1/é?é#é", "URL must not contain a path: http://a:1/é?é#é"),
    ("http://127.0.0.1:2379#a b", "http://127.0.0.1:2379#a%20b -> 127.0.0.1:2379"),
    ("http://127.0.0.1:2379?a b", "http://127.0.0.1:2379?a b -> 127.0.0.1:2379"),
    ("unix:///run/[x]{y}^|`\"<>\\z", "unix:///run/%5Bx%5D%7By%7D%5E%7C%60%22%3C%3E%5Cz -> /run/[x]{y}^|`\"<>\\z"),
    ("http://a\t:1", "parse \"http://a\\t:1\": net/url: invalid control character in URL"),
    ("http://a:1\t", "http://a:1 -> a:1"),
    ("\thttp://a:1", "http://a:1 -> a:1"),
];

/// The URL and its address, or the error.
fn read(text: &str) -> String {
    match Url::parse(text) {
        Ok(url) => format!("{url} -> {}", url.address()),
        Err(reason) => reason,
    }
}

#[test]
fn urls_are_read_as_etcd_reads_them() {
    for (text, expected) in PARSE_CASES {
        assert_eq!(read(text), *expected, "{text}");
    }
}

#[test]
fn urls_round_trip() {
    for text in [
        "http://u:p@ss@[fe80::1%25a%20b]:1?x#a b",
        "http://é:1",
        "unix:///a b/é",
        "UNIX:a",
        "unix://",
    ] {
        let url = Url::parse(text).expect("a URL");
        assert_eq!(Url::parse(url.as_str()).as_ref(), Ok(&url), "{text}");
    }
}

#[test]
fn lists_are_sorted_and_have_each_url_once() {
    let table = [
        ("http://b:2,http://a:1", "http://a:1 http://b:2"),
        ("http://a:1,HTTP://a:1", "http://a:1"),
        ("http://a:9,http://a:10", "http://a:10 http://a:9"),
        ("https://a:1,http://b:1", "http://b:1 https://a:1"),
        ("http://a:1, http://b:1", "http://a:1 http://b:1"),
        ("http://a:1,", "URL scheme must be http, https, unix, or unixs: "),
    ];
    for (text, expected) in table {
        let read = match Url::parse_list(text) {
            Ok(urls) => urls.iter().map(Url::as_str).collect::<Vec<_>>().join(" "),
            Err(reason) => reason,
        };
        assert_eq!(read, expected, "{text}");
    }
}

#[test]
fn only_addresses_and_localhost_are_bound() {
    for text in [
        "http://127.0.0.1:1",
        "http://localhost:1",
        "http://[::1]:1",
        "https://0.0.0.0:",
        "unix:///a",
    ] {
        assert_eq!(Url::parse(text).expect("a URL").check_bindable(), Ok(()), "{text}");
    }
    for text in ["http://example.com:1", "http://:1", "http://[fe80::1%25eth0]:1"] {
        let reason = Url::parse(text).expect("a URL").check_bindable();
        assert_eq!(reason, Err(format!("expected IP in URL for binding ({text})")));
    }
}

#[test]
fn an_advertised_url_needs_a_host() {
    let check = |text| Url::parse(text).expect("a URL").check_host();
    assert_eq!(check("http://example.com:1"), Ok(()));
    assert_eq!(check("unix://a"), Ok(()));
    assert_eq!(check("http://:1"), Err("unexpected empty host (http://:1)".to_owned()));
}

#[test]
fn with_address_replaces_the_host_and_port() {
    let url = |text| Url::parse(text).expect("a URL");
    let other = url("http://u:p@name:1?q#f").with_address("[fe80::1%eth0]:1");
    assert_eq!(other, url("http://u:p@[fe80::1%25eth0]:1?q#f"));
    assert_eq!(url("unix://a").with_address("b:1"), url("unix://a"));
}
