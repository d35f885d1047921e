//! Tests whole configurations: those that deployment tools write, and those with a security setting
//! that would be ignored.

use std::fs;

use testkit::Scratch;
use testkit::authority::{Authority, params};

use super::{Problem, check, check_remote};

/// The flags of a member that requires certificates from clients and peers.
const MUTUAL_TLS: &str = "--name=a --data-dir=DIR/data --initial-cluster=a=https://10.0.0.1:2380 \
    --listen-client-urls=https://127.0.0.1:2379,https://10.0.0.1:2379 \
    --advertise-client-urls=https://10.0.0.1:2379 --listen-peer-urls=https://10.0.0.1:2380 \
    --initial-advertise-peer-urls=https://10.0.0.1:2380 \
    --cert-file=DIR/server.crt --key-file=DIR/server.key --trusted-ca-file=DIR/ca.crt \
    --peer-cert-file=DIR/server.crt --peer-key-file=DIR/server.key \
    --peer-trusted-ca-file=DIR/ca.crt --client-cert-auth=true --peer-client-cert-auth=true";

/// The same as a file.
const MUTUAL_TLS_FILE: &str = "\
name: a
data-dir: DIR/data
initial-cluster: a=https://10.0.0.1:2380
listen-client-urls: https://127.0.0.1:2379,https://10.0.0.1:2379
advertise-client-urls: https://10.0.0.1:2379
listen-peer-urls: https://127.0.0.1:2380,https://10.0.0.1:2380
initial-advertise-peer-urls: https://10.0.0.1:2380
client-transport-security: &files
  cert-file: DIR/server.crt
  key-file: DIR/server.key
  trusted-ca-file: DIR/ca.crt
  client-cert-auth: true
peer-transport-security: *files
";

/// A directory with certificates, for which `DIR` stands in all settings.
struct Host(Scratch);

impl Host {
    fn new() -> Self {
        let scratch = Scratch::new("setups");
        let issuer = Authority::new("CA");
        let (cert, key) = issuer.sign(&params("a", &["10.0.0.1"]));
        for (name, text) in [("ca.crt", &issuer.pem), ("server.crt", &cert), ("server.key", &key)] {
            fs::write(scratch.join(name), text).expect("a file");
        }
        Self(scratch)
    }

    /// Why a member would not start. `line` has flags and variables.
    fn refusal(&self, line: &str) -> String {
        let line = line.replace("DIR/", &format!("{}/", self.0.path().display()));
        let (variables, flags): (Vec<&str>, Vec<&str>) =
            line.split_whitespace().partition(|word| word.starts_with("ETCD_"));
        let flags: Vec<String> = flags.into_iter().map(str::to_owned).collect();
        let variables = variables.iter().filter_map(|word| word.split_once('='));
        let variables = variables.map(|(name, text)| (name.to_owned(), text.to_owned())).collect();
        errors(check(&flags, &variables, ""))
    }

    fn refusal_with_file(&self, text: &str, line: &str) -> String {
        let text = text.replace("DIR/", &format!("{}/", self.0.path().display()));
        fs::write(self.0.join("config"), text).expect("a file");
        self.refusal(&format!("--config-file=DIR/config {line}"))
    }
}

fn errors(problems: Vec<Problem>) -> String {
    let errors = problems.into_iter().filter(|problem| problem.stops_start);
    errors.map(|problem| problem.message).collect::<Vec<_>>().join("\n")
}

fn as_variables(flags: &str) -> String {
    let variable = |flag: &str| {
        let (name, value) = flag.split_once('=').unwrap_or((flag, "true"));
        format!("{}={value} ", settings::find(&name[2..]).expect(name).variable())
    };
    flags.split_whitespace().map(variable).collect()
}

#[test]
fn the_settings_of_deployment_tools_are_accepted() {
    let host = Host::new();
    let variables = as_variables(MUTUAL_TLS);
    let suites = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305";
    let plain = "--name=a --data-dir=DIR/data --initial-cluster=a=http://10.0.0.1:2380 \
        --listen-client-urls=http://0.0.0.0:2379 --advertise-client-urls=http://10.0.0.1:2379 \
        --listen-peer-urls=http://0.0.0.0:2380 --initial-advertise-peer-urls=http://10.0.0.1:2380";
    #[rustfmt::skip]
    let lines = [
        ("kubeadm up to 1.33", format!("{MUTUAL_TLS} --listen-metrics-urls=http://127.0.0.1:2381 --snapshot-count=10000 --experimental-initial-corrupt-check=true --experimental-watch-progress-notify-interval=5s")),
        ("kubeadm from 1.34", format!("{MUTUAL_TLS} --listen-metrics-urls=http://127.0.0.1:2381 --snapshot-count=10000 --feature-gates=InitialCorruptCheck=true --watch-progress-notify-interval=5s")),
        ("kubespray", format!("{variables} ETCD_PROXY=off ETCD_ENABLE_V2=true ETCD_METRICS=basic ETCD_AUTO_COMPACTION_RETENTION=8 ETCD_HEARTBEAT_INTERVAL=250 ETCD_ELECTION_TIMEOUT=5000 ETCD_CIPHER_SUITES={suites} ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK=True ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL=5s ETCD_EXPERIMENTAL_ENABLE_DISTRIBUTED_TRACING=true ETCD_EXPERIMENTAL_DISTRIBUTED_TRACING_SAMPLING_RATE=100 ETCD_EXPERIMENTAL_DISTRIBUTED_TRACING_ADDRESS=localhost:4317 ETCD_EXPERIMENTAL_DISTRIBUTED_TRACING_SERVICE_NAME=etcd ETCD_EXPERIMENTAL_DISTRIBUTED_TRACING_INSTANCE_ID=a ETCD_FEATURE_GATES=InitialCorruptCheck=true ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL=5s")),
        ("kubespray without client authentication", variables.replace("ETCD_CLIENT_CERT_AUTH=true", "ETCD_CLIENT_CERT_AUTH=false")),
        ("Talos up to 1.13", format!("{MUTUAL_TLS} --auto-tls=false --peer-auto-tls=false --experimental-initial-corrupt-check=true --experimental-watch-progress-notify-interval=5s --experimental-compact-hash-check-enabled=true")),
        ("Talos from 1.14", format!("{MUTUAL_TLS} --auto-tls=false --peer-auto-tls=false --listen-client-http-urls=https://[::]:2383 --tls-min-version=TLS1.3 --feature-gates=CompactHashCheck=true")),
        ("Patroni", format!("{} ETCD_ENABLE_V2=true ETCD_AUTO_COMPACTION_RETENTION=1", as_variables(plain))),
        ("Patroni with TLS", format!("{variables} ETCD_TLS_MIN_VERSION=TLS1.2 ETCD_CA_FILE=DIR/ca.crt ETCD_PEER_CERT_DIR=DIR/ ETCD_CACERT=DIR/ca.crt")),
        ("the chart", format!("{MUTUAL_TLS} --self-heal --join --join-incarnation=1 --peer-cert-allowed-cn=a --peer-skip-client-san-verification --auth-token=jwt,priv-key=DIR/server.key,sign-method=ES256,ttl=10m ETCD_PORT=tcp://10.0.0.2:2379")),
        ("the chart without TLS", format!("{plain} --self-heal --join --listen-metrics-urls=http://0.0.0.0:2381")),
        ("a local port without TLS", format!("{MUTUAL_TLS} --listen-client-urls=http://127.0.0.1:2379,https://10.0.0.1:2379")),
        ("peers that change to TLS", format!("{plain} --peer-cert-file=DIR/server.crt --peer-key-file=DIR/server.key --peer-trusted-ca-file=DIR/ca.crt")),
        ("mTLS for metrics", format!("{plain} --listen-metrics-urls=https://0.0.0.0:2381 --cert-file=DIR/server.crt --key-file=DIR/server.key --trusted-ca-file=DIR/ca.crt")),
        ("--client-cert-auth for metrics", format!("{plain} --listen-metrics-urls=https://0.0.0.0:2381 --cert-file=DIR/server.crt --key-file=DIR/server.key --trusted-ca-file=DIR/ca.crt --client-cert-auth")),
        ("files beside a plain port", format!("{plain} --cert-file=DIR/server.crt --key-file=DIR/server.key --trusted-ca-file=DIR/ca.crt")),
        ("auto TLS beside a plain port", format!("{plain} --auto-tls --peer-auto-tls")),
        ("auto TLS beside a CA", format!("{MUTUAL_TLS} --auto-tls --cert-file= --key-file= --client-cert-auth=false")),
        ("peers with public certificates", format!("{MUTUAL_TLS} --peer-trusted-ca-file= --peer-cert-allowed-hostname=a.example")),
        ("the variables of clients", format!("{plain} ETCD_CA_FILE=a ETCD_CERTFILE=b ETCD_KEYFILE=c")),
        ("options without effect", format!("{plain} --bcrypt-cost=2 --auth-token-ttl=60 --auth-token=jwt,priv-key=DIR/server.key,sign-method=ES256,x=y")),
        ("OpenShift", format!("{MUTUAL_TLS} --feature-gates=InitialCorruptCheck=true,NonBlockingDefrag=true")),
        ("a template with TLS off", format!("{plain} --client-cert-auth=false --trusted-ca-file= --peer-cert-allowed-cn= --cipher-suites={suites}")),
    ];
    for (tool, line) in lines {
        assert_eq!(host.refusal(&line), "", "{tool}");
    }
    let k3s = "listen-client-http-urls: https://127.0.0.1:2382\nlisten-metrics-urls: http://127.0.0.1:2381\n\
        experimental-initial-corrupt-check: true\nexperimental-watch-progress-notify-interval: 5000000000\n\
        socket-options: {reuse-address: true, reuse-port: true}\nlogger: zap\nlog-outputs: [stderr]";
    let unset = "{cert-file: '', key-file: '', trusted-ca-file: '', client-cert-auth: false}";
    let old_keys = "{cert-file: DIR/server.crt, key-file: DIR/server.key, ca-file: DIR/ca.crt, \
        trusted-ca-file: DIR/ca.crt, peer-client-cert-auth: true}";
    #[rustfmt::skip]
    let files = [
        ("k3s", format!("{MUTUAL_TLS_FILE}{k3s}"), ""),
        ("RKE2", format!("{MUTUAL_TLS_FILE}{k3s}\ncipher-suites: [{suites}]"), "ETCD_UNSUPPORTED_ARCH=s390x"),
        ("the temporary member of both", format!("data-dir: DIR/data\nforce-new-cluster: true\nclient-transport-security: {unset}\npeer-transport-security: {unset}\ntls-min-version: TLS1.3"), ""),
        ("Debian's unit", MUTUAL_TLS_FILE.to_owned(), "ETCD_NAME=host ETCD_DATA_DIR=/var/lib/etcd/default"),
        ("an image's defaults", MUTUAL_TLS_FILE.to_owned(), "ETCD_CLIENT_CERT_AUTH=false ETCD_AUTO_TLS=false"),
        ("flags that repeat the file", MUTUAL_TLS_FILE.to_owned(), "--client-cert-auth --data-dir=DIR/data/"),
        ("flags that the file overrides", MUTUAL_TLS_FILE.to_owned(), "--data-dir=DIR/other --cert-file=a --trusted-ca-file=b --tls-min-version=TLS1.3 --auth-token=jwt"),
        ("keys of old releases", MUTUAL_TLS_FILE.replace("*files", old_keys), ""),
    ];
    for (tool, text, line) in files {
        assert_eq!(host.refusal_with_file(&text, line), "", "{tool}");
    }
}

/// Each case changes [`MUTUAL_TLS`], for clients and for peers. `P-` stands for
/// the prefix of the side's flags, and `SIDE` for its name.
#[test]
fn a_restriction_that_no_port_enforces_is_refused_with_the_flag_to_change() {
    const PLAIN: &str = "--listen-SIDE-urls=http://10.0.0.1:1";
    const AUTO: &str = "--P-auto-tls --P-cert-file= --P-key-file=";
    const NO_CA: &str = "--P-trusted-ca-file=";
    let host = Host::new();
    let restrictions =
        ["--P-client-cert-auth", "--SIDE-crl-file=DIR/a", "--SIDE-cert-allowed-hostname=a"];
    let causes =
        [(PLAIN, "--listen-SIDE-urls"), (AUTO, "--P-cert-file"), (NO_CA, "--P-trusted-ca")];
    let mut cases = Vec::new();
    for (cause, step) in causes {
        cases.extend(restrictions.map(|restriction| (cause, restriction, step)));
    }
    for (side, prefix) in [("client", ""), ("peer", "peer-")] {
        let for_side = |text: &str| text.replace("SIDE", side).replace("P-", prefix);
        for (cause, restriction, step) in &cases {
            let line =
                for_side(&format!("{MUTUAL_TLS} --P-client-cert-auth=false {cause} {restriction}"));
            let flags: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            let refusal = errors(check_remote(&flags));
            let flag = for_side(restriction.split('=').next().expect("a name"));
            assert!(refusal.starts_with(&flag) && refusal.contains(&for_side(step)), "{refusal}");
            assert_eq!(host.refusal(&line), refusal);
        }
    }
}

#[test]
fn an_ignored_directory_stops_only_a_member_that_would_miss_its_data() {
    let host = Host::new();
    fs::create_dir_all(host.0.join("used/member/wal")).expect("a directory");
    let segment = "used/member/wal/0000000000000000-0000000000000000.wal";
    fs::write(host.0.join(segment), "").expect("a WAL");
    for (text, line, is_refused) in [
        ("name: a", "--data-dir=DIR/new", true),
        ("name: a", "ETCD_DATA_DIR=DIR/used", true),
        ("data-dir: DIR/new", "--data-dir=DIR/used", true),
        ("data-dir: DIR/new", "--wal-dir=DIR/used/member/wal", true),
        ("data-dir: DIR/new", "ETCD_DATA_DIR=DIR/used", false),
        ("data-dir: DIR/new", "--data-dir=DIR/other --wal-dir=DIR/wal", false),
        ("data-dir: DIR/used", "--data-dir=DIR/new --wal-dir=DIR/wal", false),
        ("wal-dir: DIR/used/member/wal", "--data-dir=DIR/new", false),
    ] {
        let refusal = host.refusal_with_file(text, line);
        assert_eq!(refusal.contains("would be ignored"), is_refused, "{text} {line}: {refusal}");
    }
}

#[test]
fn only_a_needed_setting_is_refused_beside_a_file_or_under_a_wrong_name() {
    let needed = [
        "data-dir",
        "access-log",
        "client-cert-auth",
        "client-crl-file",
        "client-cert-allowed-cn",
        "client-cert-allowed-hostname",
        "peer-client-cert-auth",
        "peer-crl-file",
        "peer-cert-allowed-cn",
        "peer-cert-allowed-hostname",
    ];
    let host = Host::new();
    for setting in settings::all().filter(|setting| setting.is_critical()) {
        let value = match (setting.kind, setting.default) {
            (settings::Kind::Bool, "true") => "false",
            (settings::Kind::Bool, _) => "true",
            (settings::Kind::Uint, _) => "7",
            _ => "http://a:7",
        };
        let name = setting.name;
        let variable = setting.variable();
        let key = setting.file_key().expect(name);
        let file_with = |key: &str| {
            key.rsplit('.').fold(format!("'{value}'"), |inner, key| format!("{{{key}: {inner}}}"))
        };
        let mut refusals = vec![host.refusal(&format!("{variable}_={value}"))];
        if setting.go_field.is_none() {
            for text in
                [file_with(&format!("{key}_")), format!("name: a\n---\n{}", file_with(&key))]
            {
                refusals.push(host.refusal_with_file(&text, ""));
            }
        }
        if settings::find_flag(name).is_some() {
            refusals.push(host.refusal_with_file("name: a", &format!("--{name}={value}")));
            refusals.push(host.refusal_with_file("name: a", &format!("{variable}={value}")));
        } else {
            refusals.push(host.refusal(&format!("{variable}={value}")));
        }
        assert!(
            refusals.iter().all(|text| text.contains("would be ignored") == needed.contains(&name)),
            "{name}: {refusals:?}"
        );
    }
}

#[test]
fn no_needed_key_is_ignored_in_a_wrong_place() {
    let host = Host::new();
    #[rustfmt::skip]
    let cases = [
        ("client-cert-auth: true", "client-transport-security.client-cert-auth"),
        ("client-transport-security:\ntrusted-ca-file: a", "client-transport-security.trusted-ca-file"),
        ("allowed-cn: [a]", ".allowed-cn"),
        ("client_transport_security: {trusted-ca-file: a}", "client-transport-security.trusted-ca-file"),
        ("peer-transport-securty: {ca-file: a}", "peer-transport-security.trusted-ca-file"),
        ("tls: {client-cert-auth: true}", ".client-cert-auth"),
        ("peer-transport-security: {peer-cert-allowed-cn: a}", "peer-transport-security.allowed-cn"),
        ("client-transport-security: {crl-file: a}\nclient-transport-security: {key-file: b}", "occurs again"),
        ("peer-client-cert-auth: true\npeer-transport-security: {client-cert-auth: false}", "overrides"),
        ("ClientTLSInfo: {TrustedCAFile: a}", "client-transport-security.trusted-ca-file"),
        ("PeerTLSInfo: {AllowedCNs: [a]}", "peer-transport-security.allowed-cn"),
        ("enable-grpc-gatewy: false\nlisten-client-http-urls: http://0.0.0.0:1", "as enable-grpc-gateway"),
        ("datadir: a", "as data-dir"),
    ];
    let urls = "listen-client-urls: https://0.0.0.0:2379\nlisten-peer-urls: https://0.0.0.0:2380";
    for (text, expected) in cases {
        let refusal = host.refusal_with_file(&format!("{text}\n{urls}"), "");
        assert!(
            refusal.contains("would be ignored") && refusal.contains(expected),
            "{text}: {refusal}"
        );
    }
}

#[test]
fn a_remote_member_is_judged_only_by_what_its_command_line_shows() {
    let check =
        |line: &str| check_remote(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
    let former = "--enable-v2=false --proxy off --experimental-initial-corrupt-check --debug";
    assert_eq!(check(&format!("{former} {MUTUAL_TLS}")), []);
    assert!(errors(check("--enable-v2")).contains("the v2 API is gone"));
    let revisions = "--auto-compaction-mode=revision --auto-compaction-retention=5m";
    assert_eq!(check(&format!("{MUTUAL_TLS} {revisions}")), []);
    for line in ["", "--client-cert-auth", &format!("{MUTUAL_TLS} --config-file=/dev/zero")] {
        assert!(matches!(&check(line)[..], [only] if !only.stops_start), "{line}");
    }
}
