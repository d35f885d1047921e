//! The settings for TLS in the variable `GODEBUG`, which etcd obeys through Go.
//!
//! A setting that bans algorithms as breakable is refused, because this crate would still use them.
//! Other restrictions cause a warning, and the rest is ignored.

use std::sync::LazyLock;

use tracing::warn;
use x509::RSA_BITS_MAX;

use crate::Error;

/// The variable of this process.
pub(crate) fn of_process() -> String {
    std::env::var_os("GODEBUG").unwrap_or_default().to_string_lossy().into_owned()
}

fn settings(godebug: &str) -> impl Iterator<Item = (&str, &str)> {
    godebug.rsplit(',').filter_map(|word| word.split_once('='))
}

/// The value of a setting. As in Go, the last one counts.
pub(crate) fn value<'a>(godebug: &'a str, name: &str) -> Option<&'a str> {
    settings(godebug).find(|(other, _)| *other == name).map(|(_, value)| value)
}

/// Checks that this value of `GODEBUG` bans no algorithm that this crate uses, and warns of other
/// restrictions that it lacks.
///
/// # Errors
/// If it bans one.
// DIFF(etcd): etcd obeys these settings.
pub fn check_godebug(godebug: &str) -> Result<(), Error> {
    let given = |name| value(godebug, name).filter(|value| !value.is_empty());
    if let Some(mode) = given("fips140").filter(|mode| *mode != "off") {
        warn!("fips140={mode} in GODEBUG has no effect: quorate's crypto library has no FIPS mode");
    }
    let max_bits = given("tlsmaxrsasize").and_then(|bits| bits.parse::<usize>().ok());
    if let Some(bits) = max_bits.filter(|bits| *bits < RSA_BITS_MAX) {
        warn!("tlsmaxrsasize={bits} in GODEBUG has no effect: the limit is {RSA_BITS_MAX} bits");
    }
    for name in ["tlskex", "tlsauth"] {
        if let Some(policy) = given(name).filter(|policy| *policy != "all") {
            return Err(Error::Options(format!(
                "tls: GODEBUG has {name}={policy}, which quorate cannot enforce; remove it from GODEBUG to use TLS without it"
            )));
        }
    }
    Ok(())
}

/// Like [`check_godebug`], for the variable of this process. Only the first call warns.
///
/// # Errors
/// As there.
pub fn check_process_godebug() -> Result<(), Error> {
    static RESULT: LazyLock<Result<(), String>> =
        LazyLock::new(|| check_godebug(&of_process()).map_err(|error| error.to_string()));
    RESULT.clone().map_err(Error::Options)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_ban_of_algorithms_is_refused() {
        for setting in ["tlskex=pq", "tlskex=no256ecc", "tlsauth=pq", "tlsauth=no256ecc"] {
            let godebug = format!("fips140=off,{setting},http2debug=2");
            let error = check_godebug(&godebug).expect_err(setting).to_string();
            assert!(error.contains(setting), "{error}");
        }
    }

    #[test]
    fn other_settings_are_accepted() {
        for godebug in [
            "",
            "tlsmlkem=0,tlssecpmlkem=0",
            "tlsrsakex=1,tls3des=0,x509sha1=1,netdns=go",
            "tlsmaxrsasize=4096,tlsfuture=0",
            "fips140=on",
            "tlskex=all,tlsauth=all",
            "tlskex=pq,tlskex=",
            "tlskex,,",
        ] {
            assert!(check_godebug(godebug).is_ok(), "{godebug}");
        }
    }
}
