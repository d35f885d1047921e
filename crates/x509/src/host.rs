//! Host name verification, by Go's rules.

use std::net::IpAddr;

use crate::{Certificate, Error};

/// From this many names on, an error gives only their number.
const NAMES_MAX: usize = 100;

impl Certificate {
    /// Checks that the certificate is valid for `host`, which is a name, or an address with or
    /// without brackets.
    ///
    /// # Errors
    /// Go's error, which lists the names that the certificate is valid for.
    pub fn verify_host(&self, host: &str) -> Result<(), Error> {
        let unbracketed_host =
            host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        if let Ok(address) = unbracketed_host.parse::<IpAddr>() {
            let address = address.to_canonical();
            if self.addresses().iter().any(|san| san.to_canonical() == address) {
                return Ok(());
            }
            return Err(self.ip_mismatch_error(unbracketed_host));
        }
        let name = host.to_ascii_lowercase();
        let is_valid = is_valid_host(&name, false);
        let matches = |san: &String| {
            if is_valid && is_valid_host(san, true) {
                matches_pattern(san, &name)
            } else {
                !matches!(name.as_str(), "" | ".") && san.eq_ignore_ascii_case(&name)
            }
        };
        if self.dns_names().iter().any(matches) {
            Ok(())
        } else {
            Err(self.hostname_mismatch_error(host))
        }
    }

    fn relies_on_common_name(&self, host: &str) -> bool {
        self.extensions.names.is_none()
            && matches_pattern(self.common_name(), &host.to_ascii_lowercase())
    }

    fn ip_mismatch_error(&self, address: &str) -> Error {
        if self.relies_on_common_name(address) {
            return Error::invalid(LEGACY_COMMON_NAME_ERROR);
        }
        if self.addresses().is_empty() {
            return Error::WrongHost(format!(
                "cannot validate certificate for {address} because it doesn't contain any IP SANs"
            ));
        }
        Error::WrongHost(match self.addresses().len() {
            count @ NAMES_MAX.. => {
                format!("certificate is valid for {count} IP SANs, but none matched {address}")
            }
            _ => {
                let sans: Vec<String> =
                    self.addresses().iter().map(|san| san.to_canonical().to_string()).collect();
                format!("certificate is valid for {}, not {address}", sans.join(", "))
            }
        })
    }

    fn hostname_mismatch_error(&self, host: &str) -> Error {
        if self.relies_on_common_name(host) {
            return Error::invalid(LEGACY_COMMON_NAME_ERROR);
        }
        let names = self.dns_names().join(", ");
        Error::WrongHost(match self.dns_names().len() {
            _ if names.is_empty() => {
                format!("certificate is not valid for any names, but wanted to match {host}")
            }
            count @ NAMES_MAX.. => {
                format!("certificate is valid for {count} names, but none matched {host}")
            }
            _ => {
                format!("certificate is valid for {names}, not {host}")
            }
        })
    }
}

const LEGACY_COMMON_NAME_ERROR: &str =
    "certificate relies on legacy Common Name field, use SANs instead";

/// Whether `host` has the form of a host name. In a pattern, the first label may be an asterisk.
fn is_valid_host(host: &str, is_pattern: bool) -> bool {
    let host = if is_pattern { host } else { host.strip_suffix('.').unwrap_or(host) };
    let is_valid = |(index, label): (usize, &str)| {
        let is_asterisk = is_pattern && index == 0 && label == "*";
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        is_asterisk
            || (!label.is_empty() && !label.starts_with('-') && label.bytes().all(is_allowed))
    };
    host != "*" && host.split('.').enumerate().all(is_valid)
}

/// Whether a lowercase name matches a pattern: both are equal, or the pattern has an asterisk for
/// the first label.
fn matches_pattern(pattern: &str, host: &str) -> bool {
    let host = host.strip_suffix('.').unwrap_or(host);
    if pattern.is_empty() || host.is_empty() {
        return false;
    }
    match (pattern.strip_prefix("*."), host.split_once('.')) {
        (Some(rest), Some((_, domain))) => rest.eq_ignore_ascii_case(domain),
        (Some(_), None) => false,
        (None, _) => pattern.eq_ignore_ascii_case(host),
    }
}
