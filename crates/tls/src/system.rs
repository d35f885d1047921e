//! The system's CAs, from the same paths as in Go.

use std::env;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use platform::fs;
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
/// Directories with certificates. They may have some that the bundle lacks.
const DIRECTORIES: &[&str] = &["/etc/ssl/certs", "/etc/pki/tls/certs"];

/// Reads the CAs that the system trusts, or those in `SSL_CERT_FILE` and `SSL_CERT_DIR`. Invalid
/// certificates are skipped, because the user of a client has not chosen them.
pub(crate) fn authorities() -> Authorities {
    Authorities::new(read(|name| env::var_os(name), FILES, DIRECTORIES), None)
}

/// DIFF(etcd): Go reads the system's directories even with `SSL_CERT_FILE`. Here that file replaces
/// them, so that it can limit which CAs are trusted.
fn read(
    variable: impl Fn(&str) -> Option<OsString>,
    files: &[&str],
    directories: &[&str],
) -> Roots {
    let variable = |name| variable(name).filter(|value| !value.is_empty());
    let mut roots = Roots::default();
    let is_replaced = match variable("SSL_CERT_FILE") {
        Some(path) => add(&mut roots, Path::new(&path)),
        None => {
            let _ = files.iter().find(|path| add(&mut roots, Path::new(path)));
            false
        }
    };
    let directories: Vec<PathBuf> = match variable("SSL_CERT_DIR") {
        Some(paths) => env::split_paths(&paths).collect(),
        None if is_replaced => Vec::new(),
        None => directories.iter().map(PathBuf::from).collect(),
    };
    let entries = directories.iter().flat_map(fs::read_dir).flatten().flatten();
    // Each certificate also has a link that is named after its hash.
    let is_alias = |path: &PathBuf| fs::read_link(path).is_ok_and(|to| to.iter().count() == 1);
    for path in entries.map(|entry| entry.path()).filter(|path| !is_alias(path)) {
        add(&mut roots, &path);
    }
    roots
}

fn add(roots: &mut Roots, path: &Path) -> bool {
    let Ok(pem) = read_regular(path, PEM_BYTES_MAX) else { return false };
    let blocks = gotext::pem::blocks(&pem)
        .filter(|block| block.label == "CERTIFICATE" && !block.has_headers);
    blocks.flat_map(|block| Certificate::parse(&block.bytes)).for_each(|root| roots.add(root));
    true
}

#[cfg(test)]
mod tests {
    use testkit::authority::Authority;

    use super::*;

    #[test]
    fn the_bundle_and_the_directory_count_unless_a_variable_replaces_them() {
        let scratch = tempfile::tempdir().expect("a directory");
        let path = |name: &str| scratch.path().join(name).display().to_string();
        // Each place has another number of CAs, so their sum tells which places were read.
        for (file, count) in [("bundle", 1), ("system/ca", 2), ("file", 4), ("other/ca", 8)] {
            let file = scratch.path().join(file);
            fs::create_dir_all(file.parent().expect("a parent")).expect("a directory");
            let pem: String = (0..count).map(|_| Authority::new("ca").pem).collect();
            fs::write(file, pem).expect("a file");
        }
        let count = |variables: &[(&str, &str)]| {
            let variable = |name: &str| {
                let (_, value) = variables.iter().find(|(key, _)| *key == name)?;
                Some(path(value).into())
            };
            let files = [path("missing"), path("bundle"), path("file")];
            read(variable, &files.each_ref().map(String::as_str), &[&path("system")])
                .certificates()
                .len()
        };
        assert_eq!(count(&[]), 1 + 2);
        assert_eq!(count(&[("SSL_CERT_FILE", "file")]), 4);
        assert_eq!(count(&[("SSL_CERT_FILE", "missing")]), 2);
        assert_eq!(count(&[("SSL_CERT_DIR", "other")]), 1 + 8);
        assert_eq!(count(&[("SSL_CERT_FILE", "file"), ("SSL_CERT_DIR", "other")]), 4 + 8);
    }
}
