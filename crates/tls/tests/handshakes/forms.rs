//! Keys, certificates and server names in the forms that other tools produce. Most of these tests
//! need `openssl`.

use std::fs;
use std::process::{Command, Stdio};

use testkit::authority::{Authority, HERE, params};
use testkit::{KillOnDrop, PATIENCE, eventually, must, process};
use tls::{Acceptor, Connector, Options};
use tokio::net::TcpListener;

use crate::pairs::{TestDir, handshake, issue_options, options, run};

fn has_openssl() -> bool {
    let is_installed = process::run(Command::new("openssl").arg("version"), b"", PATIENCE).is_ok();
    if !is_installed {
        testkit::skip("what openssl produces, since it is not installed");
    }
    is_installed
}

fn command(dir: &TestDir, arguments: &str) -> Command {
    let mut command = Command::new("openssl");
    command.current_dir(dir.path("")).args(arguments.split(' ')).stdin(Stdio::null());
    command
}

fn openssl(dir: &TestDir, arguments: &str) -> Vec<u8> {
    let output = must(process::run(&mut command(dir, arguments), b"", PATIENCE));
    assert_eq!(output.code, 0, "openssl {arguments}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

/// Makes `own.key`, and `own.crt` without extensions, which `ca.crt` has signed.
fn issue(dir: &TestDir, key: &str, digest: &str) -> Options {
    let ca = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout ca.key -out ca.crt";
    openssl(dir, &format!("req -x509 -subj /CN=CA {ca}"));
    openssl(dir, &format!("req -subj /CN=own -newkey {key} -nodes -keyout own.key -out own.csr"));
    let signer = "-CA ca.crt -CAkey ca.key -set_serial 1";
    openssl(dir, &format!("x509 -req -in own.csr {signer} -{digest} -out own.crt"));
    options(&dir.path("own.crt"), &dir.path("own.key"), &dir.path("ca.crt"))
}

const P256: &str = "ec -pkeyopt ec_paramgen_curve:P-256";

fn error(options: &Options) -> String {
    Acceptor::new(options, &[]).expect_err("an unusable file").to_string()
}

#[test]
fn a_key_is_taken_by_its_content_also_for_a_certificate_of_version_1() {
    if !has_openssl() {
        return;
    }
    for kind in [P256, "rsa:2048"] {
        let dir = TestDir::new();
        let own = issue(&dir, kind, "sha256");
        let mut client = own.clone();
        client.insecure_skip_verify = true;
        let forms = ["pkey -in own.key", "pkey -in own.key -traditional"];
        for form in forms.map(|form| String::from_utf8(openssl(&dir, form)).expect("text")) {
            let body: Vec<&str> = form.lines().filter(|line| !line.starts_with('-')).collect();
            for label in ["PRIVATE KEY", "RSA PRIVATE KEY", "ECDSA PRIVATE KEY", "KEY"] {
                let block = format!(
                    "-----BEGIN {label}-----\n{}\n-----END {label}-----\n",
                    body.join("\n")
                );
                let parameters =
                    "-----BEGIN EC PARAMETERS-----\nBQA=\n-----END EC PARAMETERS-----\n";
                dir.write("own.key", format!("{parameters}{block}"));
                assert_eq!(
                    handshake(&own, &client, "localhost").server_text(),
                    "served own",
                    "{label}"
                );
            }
        }
    }
}

#[test]
fn short_keys_and_sha_1_are_named_with_their_file() {
    if !has_openssl() {
        return;
    }
    let dir = TestDir::new();
    let text = error(&issue(&dir, "rsa:1024", "sha256"));
    assert!(text.contains("too short: it has 1024 bits") && text.contains("own.key"), "{text}");
    let weakness = |digest| {
        Connector::new(&issue(&dir, P256, digest), &[]).expect("a client").weak_signature()
    };
    assert_eq!(weakness("sha256"), None);
    let text = weakness("sha1").expect("a warning");
    assert!(text.contains("own.crt is signed with SHA-1"), "{text}");
}

#[test]
fn files_in_other_formats_are_named_with_their_format() {
    if !has_openssl() {
        return;
    }
    let dir = TestDir::new();
    let own = issue(&dir, P256, "sha256");
    for (name, tool) in [("own.crt", "x509"), ("own.key", "pkey"), ("ca.crt", "x509")] {
        let pem = fs::read(dir.path(name)).expect("a file");
        let der = openssl(&dir, &format!("{tool} -in {name} -outform DER"));
        let wide: Vec<u8> = pem.iter().flat_map(|byte| [*byte, 0]).collect();
        let marked = [&[0xff, 0xfe], &wide[..]].concat();
        for (contents, format) in [(der, "DER"), (wide, "UTF-16"), (marked, "UTF-16")] {
            dir.write(name, contents);
            let text = error(&own);
            assert!(text.contains(format) && text.contains(name), "{text}");
        }
        dir.write(name, pem);
    }
    for form in ["", " -traditional"] {
        let encrypt = format!("pkey -in ca.key -aes128 -passout pass:secret{form}");
        dir.write("own.key", openssl(&dir, &encrypt));
        assert!(error(&own).contains("the private key is encrypted"));
    }
}

/// Names that rustls does not accept as DNS names.
const NON_DNS_NAMES: [&str; 5] = ["node.1", "-node", "node-.test", "localhost:2379", "a+b.sock"];

#[test]
fn a_client_verifies_any_name() {
    let dir = TestDir::new();
    let authority = Authority::new("CA");
    let both = issue_options(&dir, "odd", &params("odd", &NON_DNS_NAMES), &authority, &authority);
    let usual =
        issue_options(&dir, "usual", &params("usual", &["0.0.0.0"]), &authority, &authority);
    let mut insecure_client = both.clone();
    insecure_client.insecure_skip_verify = true;
    for name in NON_DNS_NAMES {
        assert_eq!(handshake(&both, &both, name).client_text(), "served", "{name}");
        assert!(handshake(&usual, &both, name).client_text().contains("x509: "), "{name}");
    }
    assert_eq!(handshake(&both, &insecure_client, "[fe80::1%eth0]").client_text(), "served");
}

#[test]
fn a_server_accepts_any_name_and_still_verifies_the_client() {
    if !has_openssl() {
        return;
    }
    let dir = TestDir::new();
    let authority = Authority::new("CA");
    let server = issue_options(&dir, "good", &params("good", HERE), &authority, &authority);
    issue_options(&dir, "bad", &params("bad", HERE), &Authority::new("other"), &authority);
    let server = Acceptor::new(&server, &[]).expect("a server");
    let accept = |arguments: String| {
        run(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            let address = listener.local_addr().expect("an address");
            let arguments = format!("s_client -quiet -connect {address} {arguments}");
            let mut client =
                must(KillOnDrop::spawn(command(&dir, &arguments).stderr(Stdio::null())));
            let (socket, _) = listener.accept().await.expect("a client");
            let accepted = server.accept(socket).await;
            let name = accepted.map(|stream| stream.common_name().map(str::to_owned));
            eventually("the end of openssl", || client.0.try_wait().expect("a child"));
            name
        })
    };
    // With X448 first, the server asks for a second hello. The long protocol name makes a hello of
    // several records.
    let split = format!("-max_send_frag 512 -alpn {0},{0},{0}", "a".repeat(200));
    for tls_flags in ["-tls1_3", "-tls1_2", "-groups X448:X25519", &split] {
        for name in NON_DNS_NAMES.into_iter().chain(["127.0.0.1"]) {
            let accepted =
                accept(format!("{tls_flags} -servername {name} -cert good.crt -key good.key"));
            assert_eq!(accepted.expect(name).as_deref(), Some("good"), "{tls_flags}");
        }
        for certificate in ["", " -cert bad.crt -key bad.key"] {
            let refused = accept(format!("{tls_flags} -servername node.1{certificate}"))
                .expect_err(tls_flags);
            assert_eq!(refused.server_name, "node.1");
            assert!(refused.error.to_string().contains("certificate"), "{}", refused.error);
        }
    }
}

#[test]
fn a_member_connects_only_to_peers_with_an_allowed_name() {
    let dir = TestDir::new();
    let authority = Authority::new("CA");
    let server = issue_options(&dir, "server", &params("peer", HERE), &authority, &authority);
    let refused = "client certificate authentication failed";
    let names = |name: &str| name.split_terminator(',').map(str::to_owned).collect();
    for (common_names, host_names, skips, expected) in [
        ("other,peer", "", false, "served"),
        ("", "localhost", false, "served"),
        ("other", "", false, refused),
        ("", "other.test", false, refused),
        ("peer", "", true, refused),
    ] {
        let mut client = server.clone();
        client.allowed_common_names = names(common_names);
        client.allowed_host_names = names(host_names);
        client.insecure_skip_verify = skips;
        assert_eq!(handshake(&server, &client, "localhost").client_text(), expected);
    }
}

#[test]
fn a_short_key_of_an_authority_and_sha_1_are_named_by_the_side_that_rejects_them() {
    if !has_openssl() {
        return;
    }
    let dir = TestDir::new();
    let mut own = issue(&dir, P256, "sha1");
    let mut client = own.clone();
    client.insecure_skip_verify = true;
    let text = handshake(&own, &client, "localhost").server_text();
    assert!(text.contains("ECDSA-SHA1") && text.ends_with("signed again with SHA-256"), "{text}");

    openssl(&dir, "req -x509 -subj /CN=old -newkey rsa:1024 -nodes -keyout old.key -out old.crt");
    openssl(&dir, "x509 -req -in own.csr -CA old.crt -CAkey old.key -set_serial 1 -out own.crt");
    let short = "the RSA key of certificate \"old\" is too short: it has 1024 bits";
    own.trusted_ca = Some(dir.path("old.crt"));
    assert!(error(&own).contains(short) && error(&own).contains("old.crt"), "{}", error(&own));

    // If the bundle also has a valid CA, this does not prevent startup.
    let read = |name| fs::read(dir.path(name)).expect("a file");
    own.trusted_ca = Some(dir.write("both.crt", [read("ca.crt"), read("old.crt")].concat()));
    let text = handshake(&own, &client, "localhost").server_text();
    assert!(text.contains(short) && text.ends_with("both.crt"), "{text}");
}
