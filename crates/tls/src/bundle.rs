//! The trusted CA bundle.

use std::path::Path;
use std::sync::Arc;

use tracing::warn;

use crate::authorities::Authorities;
use crate::expiry::{self, Expiry};
use crate::files::{PEM_BYTES_MAX, wrong_format};
use crate::reloaded::{HotReloaded, Sources};
use crate::{Error, Options};

/// A CA bundle, which is reloaded when the file has changed.
#[derive(Debug)]
pub(crate) struct Bundle(HotReloaded<Parsed>);

struct Parsed {
    authorities: Arc<Authorities>,
    expiries: Vec<Expiry>,
}

impl Bundle {
    /// Reads the CA bundle, if the options name one.
    pub(crate) fn read(options: &Options) -> Result<Option<Self>, Error> {
        let Some(path) = options.trusted_ca.clone() else { return Ok(None) };
        let sources = Sources::new(options, &[&path], PEM_BYTES_MAX)?;
        let report_path = path.clone();
        let parse =
            move |contents: &[&[u8]]| parse(&path, contents.first().copied().unwrap_or_default());
        let report = move |error: &Error| {
            warn!(
                "trusted-ca-file" = %report_path.display(),
                %error,
                "failed to load the CA bundle; the one that was read before stays in use"
            );
        };
        HotReloaded::read(sources, parse, report).map(Self).map(Some)
    }

    /// Returns the current CAs.
    pub(crate) fn get(&self) -> Arc<Authorities> {
        Arc::clone(&self.0.get().authorities)
    }

    pub(crate) fn expiries(&self) -> Vec<Expiry> {
        self.0.get().expiries.clone()
    }
}

fn parse(path: &Path, pem: &[u8]) -> Result<Parsed, Error> {
    let authorities =
        Authorities::parse(path, pem).map_err(|error| wrong_format(path, pem).unwrap_or(error))?;
    let expiries = expiry::of_file(path, authorities.roots.certificates().iter(), |_| "authority");
    Ok(Parsed { authorities: Arc::new(authorities), expiries })
}
