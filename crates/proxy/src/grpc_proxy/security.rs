//! The flags for TLS, towards clients and towards members.

use std::path::{Path, PathBuf};

use cobra::Input;
use tls::{Acceptor, CipherSuite, Connector, InUse, Options, Version};
use tracing::{info, warn};

use crate::flags;

/// The results of [`for_clients`] and [`for_members`]. The flags of both may name the same pipe.
pub(super) fn read(input: &Input) -> Result<(Option<Acceptor>, Option<Options>), String> {
    check_enforcement(input)?;
    let base_options = Options::default();
    Ok((for_clients(input, &base_options)?, for_members(input, &base_options)?))
}

/// Rejects a restriction of clients that would be ignored, and warns of other flags without effect.
///
/// DIFF(etcd): with a CRL but no CA bundle, etcd starts, and admits the holders of revoked
/// certificates.
fn check_enforcement(input: &Input) -> Result<(), String> {
    let is_given = |name: &str| flags::text(input, name).is_some();
    if is_given("client-crl-file") && !is_given("trusted-ca-file") {
        return Err("--client-crl-file would be ignored, because no client is asked for a certificate; add --trusted-ca-file, or remove it".to_owned());
    }
    if is_given("trusted-ca-file") && !is_given("cert-file") {
        return Err(
            "--trusted-ca-file needs --cert-file and --key-file, also with --auto-tls".to_owned()
        );
    }
    let is_plaintext = |endpoint: &String| endpoint.to_ascii_lowercase().starts_with("http://");
    let has_no_tls = !is_given("discovery-srv") && input.list("endpoints").iter().all(is_plaintext);
    if has_no_tls
        && let Some(name) = ["cacert", "cert", "key"].into_iter().find(|name| is_given(name))
    {
        warn!("--{name} has no effect, because no URL in --endpoints has TLS");
    }
    Ok(())
}

/// Warns now and daily about certificates that expire soon, and renews that of `--auto-tls`.
pub(super) fn watch_expiry(
    acceptor: Option<&Acceptor>,
    members: Option<&Options>,
) -> Result<InUse, String> {
    let connector = members.map(|options| Connector::new(options, &[])).transpose();
    let connector = connector.map_err(|error| error.to_string())?;
    let certificates = InUse::default().with_acceptor(acceptor).with_connector(connector.as_ref());
    certificates.check();
    let watched = certificates.clone();
    tokio::task::spawn_local(async move {
        loop {
            tokio::time::sleep(InUse::CHECK_INTERVAL).await;
            watched.check();
        }
    });
    Ok(certificates)
}

/// The acceptor for the proxy's ports; `None` if they are not encrypted.
fn for_clients(input: &Input, base_options: &Options) -> Result<Option<Acceptor>, String> {
    let (min_version, max_version) = versions(input)?;
    let mut options = match files(input, base_options, ["cert-file", "key-file", "trusted-ca-file"])
    {
        Some(configured) => configured,
        None if input.bool("auto-tls") => self_signed(input)?,
        None => return Ok(None),
    };
    let suites = CipherSuite::parse_list(input.list("listen-cipher-suites"));
    let (suites, warning) = suites.map_err(|error| error.to_string())?;
    if let Some(warning) = warning {
        warn!("{warning}");
    }
    options.cipher_suites = suites;
    options.crl = flags::text(input, "client-crl-file").map(Into::into);
    options.min_version = min_version;
    options.max_version = max_version;
    info!("tls-info" = options.to_string(), "gRPC proxy server TLS");
    let acceptor = Acceptor::new(&options, &["h2", "http/1.1"]);
    acceptor.map(Some).map_err(|error| format!("failed to create TLS listener: {error}"))
}

/// The options for connections to members; `None` if no flag sets any.
fn for_members(input: &Input, base_options: &Options) -> Result<Option<Options>, String> {
    let insecure_skip_verify = input.bool("insecure-skip-tls-verify");
    if insecure_skip_verify {
        warn!("--insecure-skip-tls-verify is set, so any server is taken for a member");
    }
    let configured = files(input, base_options, ["cert", "key", "cacert"]);
    let mut options = match configured {
        Some(options) => options,
        None if insecure_skip_verify => Options::default(),
        None => return Ok(None),
    };
    if let Some(cert) = &options.cert {
        reject_common_name(&options, cert)?;
    }
    info!("tls-info" = options.to_string(), "gRPC proxy client TLS");
    options.insecure_skip_verify = insecure_skip_verify;
    Ok(Some(options))
}

/// Reads the flags for a certificate, its key and a CA bundle into a clone of `base_options`;
/// `None` if all are empty.
fn files(input: &Input, base_options: &Options, names: [&str; 3]) -> Option<Options> {
    let paths = names.map(|name| flags::text(input, name).map(PathBuf::from));
    let is_configured = paths.iter().any(Option::is_some);
    let mut options = base_options.clone();
    [options.cert, options.key, options.trusted_ca] = paths;
    if is_configured { Some(options) } else { None }
}

fn versions(input: &Input) -> Result<(Option<Version>, Option<Version>), String> {
    let read = |name| {
        Version::parse(&input.text(name)).map_err(|error| format!("{name} is invalid: {error}"))
    };
    match (read("tls-min-version")?, read("tls-max-version")?) {
        (Some(Version::V13), Some(Version::V12)) => {
            Err("min version (TLS1.3) is greater than max version (TLS1.2)".to_owned())
        }
        (Some(Version::V13), _) if !input.list("listen-cipher-suites").is_empty() => {
            Err("cipher suites cannot be configured when only TLS1.3 is enabled".to_owned())
        }
        both => Ok(both),
    }
}

fn self_signed(input: &Input) -> Result<Options, String> {
    let Ok(years @ 1..) = u32::try_from(input.uint("self-signed-cert-validity")) else {
        return Err("selfSignedCertValidity is invalid,it should be greater than 0".to_owned());
    };
    let dir = Path::new(&input.text("data-dir")).join("fixtures/proxy");
    Options::self_signed(&dir, &[&input.text("listen-addr")], years)
        .map_err(|error| error.to_string())
}

/// Members treat a certificate's CN as the user name, so every client without a token would get
/// that user's permissions.
fn reject_common_name(options: &Options, path: &Path) -> Result<(), String> {
    let display_path = path.display();
    let text = options.read_file(path).map_err(|error| error.to_string())?;
    let invalid = || format!("{display_path} is not a certificate in PEM format");
    let der = gotext::pem::blocks(&text)
        .find(|block| block.label == "CERTIFICATE")
        .ok_or_else(invalid)?
        .bytes;
    match x509::Certificate::parse(&der).map_err(|_| invalid())?.common_name() {
        "" => Ok(()),
        name => Err(format!("cert has non empty Common Name ({name}): {display_path}")),
    }
}
