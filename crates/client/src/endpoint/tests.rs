use super::{Scheme, Target};

/// Returns the target or the error, as text.
fn show(endpoint: &str) -> String {
    match Target::parse(endpoint) {
        Ok(target) => format!("{target:?} as {}", target.authority()),
        Err(error) => error.to_string(),
    }
}

#[test]
fn endpoints_are_parsed_into_addresses() {
    let table = [
        ("http://10.0.0.1:2379", "Tcp(\"10.0.0.1:2379\") as 10.0.0.1:2379"),
        ("10.0.0.1:2379", "Tcp(\"10.0.0.1:2379\") as 10.0.0.1:2379"),
        ("http://[::1]:2379/", "Tcp(\"[::1]:2379\") as [::1]:2379"),
        ("http://[fe80::1%25lo]:1", "Tcp(\"[fe80::1%lo]:1\") as [fe80::1%lo]:1"),
        ("[fe80::1%25]:1", "Tcp(\"[fe80::1%25]:1\") as [fe80::1%25]:1"),
        ("http://etcd:2379/some/path", "Tcp(\"etcd:2379\") as etcd:2379"),
        ("unix:///run/etcd.sock", "Unix(\"/run/etcd.sock\") as etcd.sock"),
        ("unix://etcd.sock:1", "Unix(\"etcd.sock:1\") as etcd.sock:1"),
        ("unix:etcd.sock", "Unix(\"etcd.sock\") as etcd.sock"),
        ("unix:a/b c", "Unix(\"a/b c\") as localhost"),
        ("unix:/", "Unix(\"/\") as localhost"),
        ("unix:", "endpoint unix:: no path to a socket"),
        ("http://etcd", "Invalid(\"etcd\", \"missing port in address\") as etcd"),
        ("http://:2379", "Tcp(\"localhost:2379\") as localhost:2379"),
        ("etcd:x", "Invalid(\"etcd:x\", \"unknown port\") as etcd:x"),
        (
            "ftp://etcd:1",
            "Invalid(\"ftp://etcd:1\", \"too many colons in address\") as ftp://etcd:1",
        ),
        ("", "Invalid(\"\", \"missing address\") as "),
        ("https://etcd:1", "Tcp(\"etcd:1\") as etcd:1"),
        ("unixs:path", "Unix(\"path\") as path"),
        ("unixs:///run/etcd", "Unix(\"/run/etcd\") as etcd"),
    ];
    for (endpoint, expected) in table {
        assert_eq!(show(endpoint), expected);
    }
}

#[test]
fn endpoints_determine_tls_and_the_server_name() {
    for (endpoint, scheme, host) in [
        ("http://a:1", Scheme::Plain, "a"),
        ("https://[::1]:2379/x", Scheme::Tls, "[::1]"),
        ("HTTP://a:1", Scheme::Plain, "a"),
        ("Https://a:1", Scheme::Tls, "a"),
        ("10.0.0.1:2379", Scheme::Any, "10.0.0.1"),
        ("https:2379", Scheme::Any, "https"),
        ("unix://localhost:20010", Scheme::Any, "localhost"),
        ("unixs:///run/etcd.sock", Scheme::Tls, "etcd.sock"),
    ] {
        let target = Target::parse(endpoint).expect("a target");
        assert_eq!((Scheme::of(endpoint), target.host()), (scheme, host), "{endpoint}");
    }
}
