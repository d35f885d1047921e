//! The certificate revocation list (CRL) file.

use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use rustls::pki_types::CertificateDer;
use tokio::sync::{Mutex, oneshot};
use tracing::warn;
use x509::{Certificate, Revoked};

use crate::files::{CRL_BYTES_MAX, read_regular, wrong_encoding};
use crate::reloaded::{HotReloaded, Sources};
use crate::{Error, Options};

type Lists = Result<Revoked, String>;

/// CRLs, which are reloaded when the file has changed. While it is missing or invalid, every
/// certificate is rejected with that error message, since the file may have been meant to revoke
/// it.
#[derive(Debug)]
pub(crate) struct Revocations {
    lists: Arc<HotReloaded<Lists>>,
    /// The thread that reloads the file holds this lock, so there is at most one.
    last_reload: Arc<Mutex<Option<Reload>>>,
}

#[derive(Debug)]
struct Reload {
    started: Instant,
    lists: Arc<Lists>,
}

impl Revocations {
    /// Reads the file, if the options name one.
    pub(crate) fn read(options: &Options) -> Result<Option<Self>, Error> {
        let Some(path) = options.crl.clone() else { return Ok(None) };
        let sources = Sources::new(options, &[&path], CRL_BYTES_MAX)?;
        let report_path = path.clone();
        let parse = move |contents: &[&[u8]]| {
            parse(&path, contents.first().copied().unwrap_or_default()).map(Ok)
        };
        let reject_all = move |error: &Error| -> Lists {
            warn!(
                "crl-file" = %report_path.display(),
                %error,
                "failed to load the certificate revocation list; every certificate is refused until the file is valid"
            );
            Err(error.to_string())
        };
        let at_first = reject_all.clone();
        let later = move |error: &Error| Some(reject_all(error));
        HotReloaded::read_or(sources, parse, later, |error| Ok(at_first(&error)))
            .map(Self::new)
            .map(Some)
    }

    fn new(lists: HotReloaded<Lists>) -> Self {
        Self { lists: Arc::new(lists), last_reload: Arc::default() }
    }

    /// The lists that the file has now. Parsing a large file takes long, so another thread does
    /// that, and only handshakes wait for it. The runtime's blocking pool is no place for this,
    /// because snapshots and large ranges can fill it.
    async fn current(&self) -> Arc<Lists> {
        if let Some(lists) = self.lists.get_if_unchanged() {
            return lists;
        }
        let requested = Instant::now();
        let mut last_reload = Arc::clone(&self.last_reload).lock_owned().await;
        // An earlier reload may have missed a revocation that preceded this handshake.
        if let Some(reload) = last_reload.as_ref().filter(|reload| reload.started > requested) {
            return Arc::clone(&reload.lists);
        }
        let (sender, receiver) = oneshot::channel();
        let source = Arc::clone(&self.lists);
        let reload = move || {
            let started = Instant::now();
            let lists = source.get();
            *last_reload = Some(Reload { started, lists: Arc::clone(&lists) });
            // The handshake may have been given up.
            let _ = sender.send(lists);
        };
        // If no thread can start, a stall is better than accepting a revoked certificate.
        let _ = thread::Builder::new().name("crl".to_owned()).spawn(reload);
        receiver.await.unwrap_or_else(|_| self.lists.get())
    }

    /// Checks that none of the certificates is revoked.
    ///
    /// # Errors
    /// etcd's error, if one is.
    pub(crate) async fn check(&self, chain: &[CertificateDer<'_>]) -> Result<(), String> {
        let lists = self.current().await;
        let revoked = (*lists).as_ref().map_err(String::clone)?;
        for der in chain {
            let certificate = Certificate::parse(der).map_err(|error| error.to_string())?;
            if revoked.contains(&certificate) {
                let serial = certificate.serial_in_hex();
                return Err(format!("transport: certificate serial {serial} revoked"));
            }
        }
        Ok(())
    }
}

impl Options {
    /// Checks that the CRL is valid now, if there is one. Servers and clients also start with one
    /// that is missing or invalid, and then reject every certificate.
    ///
    /// # Errors
    /// If the file cannot be read, or is not a CRL.
    pub fn check_crl(&self) -> Result<(), Error> {
        let Some(path) = &self.crl else { return Ok(()) };
        let piped = self.pipes.read(path, CRL_BYTES_MAX);
        parse(path, &piped.unwrap_or_else(|| read_regular(path, CRL_BYTES_MAX))?).map(drop)
    }
}

fn parse(path: &Path, contents: &[u8]) -> Result<Revoked, Error> {
    Revoked::parse(contents).map_err(|error| {
        wrong_encoding(path, contents).unwrap_or_else(|| Error::content(path, error.to_string()))
    })
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::mpsc;
    use std::task::{Context, Waker};

    use testkit::PATIENCE;

    use super::*;

    #[test]
    fn handshakes_wait_for_a_changed_file_without_blocking_their_thread() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("crl");
        let write = |text: &str| std::fs::write(&path, text).expect("a file");
        let (started_tx, started) = mpsc::channel();
        let (resume, resumed) = mpsc::channel();
        let resumed = parking_lot::Mutex::new(resumed);
        // The text of the file takes the place of the error, which shows the version in use.
        let parse = move |contents: &[&[u8]]| {
            if contents[0] == b"slow" {
                started_tx.send(()).expect("a receiver");
                resumed.lock().recv_timeout(PATIENCE).expect("the test's thread is not blocked");
            }
            Ok(Err(String::from_utf8_lossy(contents[0]).into_owned()))
        };
        write("first");
        let sources = Sources::new(&Options::default(), &[&path], CRL_BYTES_MAX).expect("a file");
        let lists = Revocations::new(HotReloaded::read(sources, parse, |_| {}).expect("valid"));
        let mut context = Context::from_waker(Waker::noop());

        write("slow");
        let mut earlier = pin!(lists.check(&[]));
        assert!(earlier.as_mut().poll(&mut context).is_pending());
        started.recv_timeout(PATIENCE).expect("a reload");
        write("newest");
        let mut later = pin!(lists.check(&[]));
        assert!(later.as_mut().poll(&mut context).is_pending());
        resume.send(()).expect("a receiver");

        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        let results = runtime.expect("a runtime").block_on(async {
            tokio::time::timeout(PATIENCE, async { (earlier.await, later.await) }).await
        });
        assert_eq!(results, Ok((Err("slow".to_owned()), Err("newest".to_owned()))));
    }
}
