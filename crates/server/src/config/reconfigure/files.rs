//! Checks the TLS files of a change before they are loaded. Startup waits for a pipe and accepts a
//! missing revocation list. In a running member, the first would block all further changes, and the
//! second would lock out every client.

use std::path::{Path, PathBuf};

use platform::fs::{self, File};
use tls::Options;

use crate::Config;

/// The size in bytes above which no file is loaded. `tls` has lower limits for some kinds of files.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// The TLS files that were pipes or devices at startup. They were read then, and are not read
/// again.
#[derive(Clone, Debug)]
pub(crate) struct StartupPipes(Vec<PathBuf>);

impl StartupPipes {
    pub(crate) fn find(config: &Config) -> Self {
        let options = tls_options(config);
        let paths = options.iter().flat_map(paths).flatten();
        let pipes = paths.filter(|path| fs::metadata(path).is_ok_and(|file| !file.is_file()));
        Self(pipes.map(Path::to_owned).collect())
    }

    /// Checks the files whose paths change in `requested`, and those that are reloaded with them.
    /// `has_client_tls` is set if a client port uses TLS.
    pub(super) fn check_change(
        &self,
        running: &Config,
        requested: &Config,
        has_client_tls: bool,
    ) -> Result<(), String> {
        // These options have the contents of the pipes of both sides.
        let client_tls = &running.client_tls;
        let pairs = tls_options(running).into_iter().zip(tls_options(requested));
        for ((running, mut requested), may_be_loaded) in pairs.zip([has_client_tls, true]) {
            let is_loaded =
                may_be_loaded && (requested.has_cert() || requested.trusted_ca.is_some());
            for (old, new) in paths(&running).into_iter().zip(paths(&requested)) {
                let Some(path) = new else { continue };
                if old != new || (is_loaded && !self.0.iter().any(|pipe| pipe == path)) {
                    check_file(path)?;
                }
            }
            for (old, new) in
                [(&running.cert, &requested.cert), (&running.client_cert, &requested.client_cert)]
            {
                if let Some(path) = new
                    && old != new
                {
                    requested.check_dates(path).map_err(|error| error.to_string())?;
                }
            }
            if is_loaded || running.crl != requested.crl {
                requested.share_pipes_with(client_tls);
                requested.check_crl().map_err(|error| error.to_string())?;
            }
        }
        Ok(())
    }
}

/// The options for clients, and those for peers.
pub(super) fn tls_options(config: &Config) -> [Options; 2] {
    [config.client_tls.clone(), config.peer_security.clone()]
}

pub(super) fn paths(options: &Options) -> [Option<&Path>; 6] {
    let Options { cert, key, client_cert, client_key, trusted_ca, crl, .. } = options;
    [cert, key, client_cert, client_key, trusted_ca, crl].map(Option::as_deref)
}

/// Checks that the path names a regular file that can be read, without opening anything else.
fn check_file(path: &Path) -> Result<(), String> {
    let unusable_file_error = |reason: &str| format!("cannot use {path:?}: {reason}");
    let io_error =
        |error| unusable_file_error(&format!("{}; check the path", gotext::os_error(&error)));
    let file = fs::metadata(path).map_err(io_error)?;
    if !file.is_file() {
        return Err(unusable_file_error(
            "it is a directory, a pipe or a device; name a regular file",
        ));
    }
    if file.len() == 0 {
        return Err(unusable_file_error("the file is empty"));
    }
    if file.len() > FILE_BYTES_MAX {
        return Err(unusable_file_error(&format!(
            "the file is larger than {} MiB",
            FILE_BYTES_MAX >> 20
        )));
    }
    File::open(path).map(drop).map_err(io_error)
}
