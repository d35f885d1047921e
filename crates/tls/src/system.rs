//! The system's CAs, from the same paths as in Go.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};

use x509::{Certificate, Roots};

use crate::authorities::Authorities;
use crate::files::{PEM_BYTES_MAX, read_regular};

/// Bundles, of which the first readable one is used.
const FILES: &[&str] = &[
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/tls/cacert.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
];
/// Directories with certificates, for systems without a bundle.
const DIRECTORIES: &[&str] = &["/etc/ssl/certs", "/etc/pki/tls/certs"];

/// Reads the CAs that the system trusts, or those in `SSL_CERT_FILE` and `SSL_CERT_DIR`. Invalid
/// certificates are skipped, because the user of a client has not chosen them.
pub(crate) fn authorities() -> Authorities {
    let mut roots = Roots::default();
    let files = match env::var_os("SSL_CERT_FILE").filter(|path| !path.is_empty()) {
        Some(path) => vec![PathBuf::from(path)],
        None => FILES.iter().map(PathBuf::from).collect(),
    };
    let found = files.iter().any(|path| add(&mut roots, path));
    let directories = env::var_os("SSL_CERT_DIR").filter(|paths| !paths.is_empty());
    let directories: Vec<PathBuf> = match directories {
        Some(paths) => env::split_paths(&paths).collect(),
        None if found => Vec::new(),
        None => DIRECTORIES.iter().map(PathBuf::from).collect(),
    };
    for entry in
        directories.iter().filter_map(|directory| fs::read_dir(directory).ok()).flatten().flatten()
    {
        add(&mut roots, &entry.path());
    }
    Authorities::new(roots, None)
}

fn add(roots: &mut Roots, path: &Path) -> bool {
    let Ok(pem) = read_regular(path, PEM_BYTES_MAX) else { return false };
    let blocks = gotext::pem::blocks(&pem)
        .filter(|block| block.label == "CERTIFICATE" && !block.has_headers);
    blocks.flat_map(|block| Certificate::parse(&block.bytes)).for_each(|root| roots.add(root));
    true
}
