//! The discovery settings.

use server::{Discovery, DiscoveryLogin, DiscoveryService, tls};
use settings::{Declaration, Values, table};

use crate::diagnostic::Diagnostic;

pub(super) fn read(
    values: &Values,
    diagnostics: &mut Vec<Diagnostic>,
) -> Result<Option<Discovery>, String> {
    let methods: [&Declaration; 3] =
        [&table::INITIAL_CLUSTER, &table::DISCOVERY_ENDPOINTS, &table::DISCOVERY_SRV];
    if methods.iter().filter(|method| values.is_changed(method)).count() > 1 {
        let [static_flag, service_flag, dns_flag] = methods.map(|method| method.name);
        return Err(format!(
            "multiple discovery or bootstrap flags are set. Choose one of {static_flag:?}, {service_flag:?} or {dns_flag:?}"
        ));
    }
    let has_token = values.is_changed(&table::DISCOVERY_TOKEN);
    if has_token != values.is_changed(&table::DISCOVERY_ENDPOINTS) {
        return Err("both --discovery-token and --discovery-endpoints must be set".to_owned());
    }
    if has_token {
        return Ok(Some(Discovery::Service(Box::new(service(values, diagnostics)?))));
    }
    if !values.is_changed(&table::DISCOVERY_SRV) {
        return Ok(None);
    }
    Ok(Some(Discovery::Dns {
        domain: values.get(&table::DISCOVERY_SRV),
        suffix: values.get(&table::DISCOVERY_SRV_NAME),
    }))
}

fn service(values: &Values, diagnostics: &mut Vec<Diagnostic>) -> Result<DiscoveryService, String> {
    let endpoints = values.text(&table::DISCOVERY_ENDPOINTS);
    if endpoints.split(',').any(|endpoint| endpoint.trim().is_empty()) {
        return Err("--discovery-endpoints must not contain empty endpoints".to_owned());
    }
    let mut service = DiscoveryService::default();
    service.token = values.get(&table::DISCOVERY_TOKEN);
    service.endpoints = values.get(&table::DISCOVERY_ENDPOINTS);
    service.dial_timeout = values.get(&table::DISCOVERY_DIAL_TIMEOUT);
    service.request_timeout = values.get(&table::DISCOVERY_REQUEST_TIMEOUT);
    service.keepalive_time = values.get(&table::DISCOVERY_KEEPALIVE_TIME);
    service.keepalive_timeout = values.get(&table::DISCOVERY_KEEPALIVE_TIMEOUT);
    service.tls = tls(values);
    service.login = credentials(values, diagnostics);
    Ok(service)
}

/// Any TLS setting turns TLS on.
fn tls(values: &Values) -> Option<tls::Options> {
    let mut options = tls::Options::default();
    options.cert = values.get(&table::DISCOVERY_CERT);
    options.key = values.get(&table::DISCOVERY_KEY);
    options.trusted_ca = values.get(&table::DISCOVERY_CACERT);
    options.server_name = values.get(&table::DISCOVERY_SERVER_NAME);
    options.insecure_skip_verify = values.get(&table::DISCOVERY_INSECURE_SKIP_TLS_VERIFY);
    let is_plaintext =
        options == tls::Options::default() && values.get(&table::DISCOVERY_INSECURE_TRANSPORT);
    if is_plaintext { None } else { Some(options) }
}

/// Returns the login for the discovery cluster. As in etcd, a user without a password is ignored,
/// and so is a password without a user.
fn credentials(values: &Values, diagnostics: &mut Vec<Diagnostic>) -> Option<DiscoveryLogin> {
    if let Some(token) = values.get(&table::DISCOVERY_AUTH_TOKEN) {
        return Some(DiscoveryLogin::Token(token));
    }
    let login = match (values.get(&table::DISCOVERY_USER), values.get(&table::DISCOVERY_PASSWORD)) {
        (None, None) => return None,
        (Some(user), Some(password)) => Some((user, password)),
        (Some(user), None) => {
            user.split_once(':').map(|(name, password)| (name.to_owned(), password.to_owned()))
        }
        (None, Some(_)) => None,
    };
    if login.is_none() {
        let text =
            "discovery uses no login unless both --discovery-user and --discovery-password are set";
        diagnostics.push(Diagnostic::Warning(text.to_owned()));
    }
    login.map(|(user, password)| DiscoveryLogin::Password(user, password))
}
