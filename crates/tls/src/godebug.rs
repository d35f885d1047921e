//! The settings for TLS in the variable `GODEBUG`, which etcd obeys through Go.
//!
//! A setting that restricts TLS takes effect, or is refused. One that only allows more is ignored.

use x509::RSA_BITS_MAX;

use crate::Error;

/// The settings that the key exchange obeys.
const OBEYED: [&str; 2] = ["tlsmlkem", "tlssecpmlkem"];
/// The settings that allow old algorithms, or that Go has removed.
const IGNORED: [&str; 8] = [
    "tls10default",
    "tls10server",
    "tls13",
    "tls3des",
    "tlskyber",
    "tlsrsakex",
    "tlssha1",
    "tlsunsafeekm",
];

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

/// Checks that this value of `GODEBUG` asks for no restriction of TLS that this crate lacks.
///
/// # Errors
/// If it does, or has a setting for TLS whose meaning is unknown.
// DIFF(etcd): etcd obeys these settings.
pub fn check_godebug(godebug: &str) -> Result<(), Error> {
    let is_unsupported = |&(name, given): &(&str, &str)| match name {
        _ if given.is_empty() || value(godebug, name) != Some(given) => false,
        "fips140" => given != "off",
        "tlsmaxrsasize" => given.parse().is_ok_and(|bits: usize| bits < RSA_BITS_MAX),
        _ => name.starts_with("tls") && !OBEYED.contains(&name) && !IGNORED.contains(&name),
    };
    match settings(godebug).find(is_unsupported) {
        None => Ok(()),
        Some((name, value)) => Err(Error::Options(format!(
            "tls: GODEBUG has {name}={value}, which quorate cannot enforce; remove it from GODEBUG to use TLS without it"
        ))),
    }
}

/// Like [`check_godebug`], for the variable of this process.
///
/// # Errors
/// As there.
pub fn check_process_godebug() -> Result<(), Error> {
    check_godebug(&of_process())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restrictions_that_have_no_effect_are_refused() {
        for setting in [
            "tlskex=pq",
            "tlsauth=no256ecc",
            "tlsfuture=0",
            "tlsmaxrsasize=4096",
            "fips140=on",
            "fips140=only",
        ] {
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
            "tlsmaxrsasize=8192",
            "fips140=on,fips140=off",
            "tlskex=pq,tlskex=",
            "tlskex,,",
        ] {
            assert!(check_godebug(godebug).is_ok(), "{godebug}");
        }
    }
}
