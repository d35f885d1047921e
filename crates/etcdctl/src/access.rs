//! Access to a cluster: the user's credentials and the TLS options, read from flags by the same
//! rules as in upstream etcdctl.

use cobra::Input;
use tls::{Connector, Options};

use crate::exit::{ERROR, Exit};
use crate::log::Peer;
use crate::session::variable;
use crate::{output, password, terminal};

/// The user's credentials.
#[derive(Clone)]
pub(crate) enum Credentials {
    Anonymous,
    Password { name: String, password: String },
    Token(String),
}

/// The credentials and TLS options for a cluster.
#[derive(Clone)]
pub(crate) struct SecurityConfig {
    pub(crate) credentials: Credentials,
    /// For endpoints that do not begin with `http://`.
    pub(crate) tls: Option<Options>,
}

/// The cluster to which flags refer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// The cluster that every command uses.
    Primary,
    /// The cluster to which `make-mirror` writes. The names of its flags begin with `dest-`.
    Destination,
}

impl Target {
    /// The value of this cluster's flag, as a string.
    fn text(self, input: &Input, name: &str) -> String {
        input.text(&self.flag(name))
    }

    fn flag(self, name: &str) -> String {
        format!("{}{name}", if self == Self::Primary { "" } else { "dest-" })
    }
}

impl SecurityConfig {
    /// No credentials and no TLS.
    pub(crate) const NONE: Self = Self { credentials: Credentials::Anonymous, tls: None };

    /// Reads the flags, and prompts for the password if they do not contain it.
    pub(crate) fn read(input: &Input, target: Target) -> Result<Self, Exit> {
        if target == Target::Primary {
            for name in ["cert", "key", "cacert"] {
                if input.bytes(name).is_empty() && input.changed(name) {
                    return Err(Exit::arguments(format!(
                        "empty string is passed to --{name} option"
                    )));
                }
            }
        }
        let mut access = Self { tls: tls(input, target), credentials: credentials(input, target)? };
        access.resolve_half_login(target);
        Ok(access)
    }

    /// Drops a login that lacks its name or password, as a template yields it while authentication
    /// is off.
    ///
    /// DIFF(etcd): upstream etcdctl also drops it beside the certificate of another user, and then
    /// acts with that user's permissions. Here it is sent, and so fails if authentication is on.
    fn resolve_half_login(&mut self, target: Target) {
        let Credentials::Password { name, password } = &self.credentials else { return };
        if !name.is_empty() && !password.is_empty() {
            return password::check(password);
        }
        let part = if name.is_empty() { "user name" } else { "password" };
        let [user, password] = ["user", "password"].map(|name| target.flag(name));
        output::stderr(&format!(
            "Warning: the {part} is empty, so there is no login; give both with --{user} and --{password} or their variables, or neither\n"
        ));
        if self.certificate_user().is_none_or(|user| user == *name) {
            self.credentials = Credentials::Anonymous;
        }
    }

    /// Whether the client presents a certificate.
    pub(crate) fn has_certificate(&self) -> bool {
        self.tls.as_ref().is_some_and(|options| options.cert.is_some())
    }

    /// The common name of the client's certificate.
    fn certificate_user(&self) -> Option<String> {
        Connector::new(self.tls.as_ref()?, &[]).ok()?.common_name()
    }

    /// Reads the flags of `make-mirror`'s destination. They may name the same pipes as those of
    /// this cluster.
    pub(crate) fn destination(&self, input: &Input) -> Result<Self, Exit> {
        let mut destination = Self::read(input, Target::Destination)?;
        if let (Some(target), Some(source)) = (&mut destination.tls, &self.tls) {
            target.share_pipes_with(source);
        }
        Ok(destination)
    }

    /// Rejects an endpoint without TLS if the flags demand TLS.
    ///
    /// DIFF(etcd): upstream etcdctl connects to it.
    pub(crate) fn check_endpoints(
        &self,
        input: &Input,
        target: Target,
        endpoints: &[String],
    ) -> Result<(), Exit> {
        let flag = target.flag("insecure-transport");
        match endpoints.iter().find(|endpoint| !self.peer(endpoint).uses_tls) {
            Some(endpoint) if !input.bool(&flag) => Err(Exit::arguments(format!(
                "--{flag}=false demands TLS, but {endpoint:?} has none; use https://, or remove the flag"
            ))),
            _ => Ok(()),
        }
    }

    /// The user that this client authenticates as. As in the server, a password or token takes
    /// precedence over the certificate.
    pub(crate) fn user_name(&self) -> Option<String> {
        match &self.credentials {
            Credentials::Password { name, .. } => Some(name.clone()),
            Credentials::Token(token) => jwt::unverified_username(token.as_bytes()),
            Credentials::Anonymous => self.certificate_user(),
        }
    }

    /// Whether the client has a token that does not contain a user name, such as a simple token.
    pub(crate) fn has_opaque_token(&self) -> bool {
        matches!(self.credentials, Credentials::Token(_)) && self.user_name().is_none()
    }

    /// The server at an endpoint, for the log.
    pub(crate) fn peer(&self, endpoint: &str) -> Peer {
        let lowercase = endpoint.to_ascii_lowercase();
        let has_scheme =
            |schemes: [&str; 2]| schemes.iter().any(|scheme| lowercase.starts_with(scheme));
        let uses_tls =
            has_scheme(["https://", "unixs:"]) || self.tls.is_some() && !has_scheme(["http://"; 2]);
        Peer { endpoint: endpoint.to_owned(), uses_tls }
    }

    /// Checks the TLS files. Upstream etcdctl does this before anything else, and has a separate
    /// exit code for it.
    pub(crate) fn check(&self) -> Result<(), Exit> {
        let Some(options) = &self.tls else { return Ok(()) };
        match Connector::new(options, &[]) {
            Ok(connector) => {
                // A server would only report that the certificate is bad.
                if let Some(text) = connector.weak_signature() {
                    output::stderr(&format!("Warning: {text}\n"));
                }
                Ok(())
            }
            // etcd's error messages do not include the file's name.
            Err(tls::Error::Content(_, text)) if text.starts_with(KEY_MISMATCH_ERROR) => {
                Err(Exit::arguments(KEY_MISMATCH_ERROR))
            }
            Err(tls::Error::Content(_, text))
                if ETCD_ERROR_PREFIXES.iter().any(|prefix| text.starts_with(prefix)) =>
            {
                Err(Exit::arguments(text))
            }
            Err(error) => Err(Exit::arguments(error)),
        }
    }
}

/// Rejects `--insecure-transport false` and the like, if the command takes `false` for an argument.
/// The flag is on then.
///
/// DIFF(etcd): upstream etcdctl takes `false` for a key.
pub(crate) fn reject_detached_values(input: &Input) -> Result<(), Exit> {
    match input.switches_before_false().find(|flag| flag.contains("insecure-")) {
        Some(flag) => Err(Exit::arguments(format!(
            "`--{flag} false` turns the flag on; write --{flag}=false"
        ))),
        None => Ok(()),
    }
}

const KEY_MISMATCH_ERROR: &str = "tls: private key does not match public key";
/// How etcd's other errors about files begin.
const ETCD_ERROR_PREFIXES: [&str; 3] = ["tls: failed to ", "tls: found ", "x509: malformed"];

fn tls(input: &Input, target: Target) -> Option<Options> {
    let is_primary = target == Target::Primary;
    let [cert, key, cacert] = ["cert", "key", "cacert"].map(|flag| target.text(input, flag));
    let skip_verify = is_primary && input.bool("insecure-skip-tls-verify");
    // With SRV discovery, the servers' certificates must be valid for the domain.
    let server_name = match is_primary && !input.bool("insecure-discovery") {
        true => input.text("discovery-srv"),
        false => String::new(),
    };
    let has_no_tls_flags = [&cert, &key, &cacert, &server_name].iter().all(|text| text.is_empty());
    if has_no_tls_flags && !skip_verify && input.bool(&target.flag("insecure-transport")) {
        return None;
    }
    let path = |text: String| if text.is_empty() { None } else { Some(text.into()) };
    let mut options = Options::default();
    options.cert = path(cert);
    options.key = path(key);
    options.trusted_ca = path(cacert);
    options.server_name = if server_name.is_empty() { None } else { Some(server_name) };
    options.insecure_skip_verify = skip_verify;
    Some(options)
}

fn credentials(input: &Input, target: Target) -> Result<Credentials, Exit> {
    let (prompt, token) = match target {
        Target::Primary => ("Password: ", input.text("auth-jwt-token")),
        Target::Destination => ("Destination Password: ", String::new()),
    };
    if !token.is_empty() {
        return Ok(Credentials::Token(token));
    }
    let user = target.text(input, "user");
    let password = target.text(input, "password");
    // An exported password serves those commands that name a user.
    let is_exported = std::env::var_os(variable("password")).is_some() && target == Target::Primary;
    if user.is_empty() && (password.is_empty() || is_exported) {
        return Ok(Credentials::Anonymous);
    }
    let (name, password) = if !password.is_empty() {
        (user, password)
    } else if let Some((name, password)) = user.split_once(':') {
        (name.to_owned(), password.to_owned())
    } else {
        (user, terminal::read_password(prompt, |error| Exit::new(ERROR, error))?)
    };
    Ok(Credentials::Password { name, password })
}

#[cfg(test)]
mod tests {
    use super::{Credentials, SecurityConfig, Target};
    use crate::exit::Exit;
    use crate::table::PROGRAM;
    use cobra::Outcome;

    fn read(line: &str, target: Target) -> Result<SecurityConfig, Exit> {
        let args: Vec<Vec<u8>> = line.split(' ').map(|word| word.as_bytes().to_vec()).collect();
        let Outcome::Run(_, input) = PROGRAM.interpret(&args) else { panic!("{line}") };
        SecurityConfig::read(&input, target)
    }

    /// The credentials that result from a command line, and whether TLS is used for an endpoint
    /// without a scheme.
    fn access(line: &str, target: Target) -> String {
        match read(line, target) {
            Ok(access) => {
                let user = match &access.credentials {
                    Credentials::Anonymous => "nobody".to_owned(),
                    Credentials::Password { name, password } => format!("{name} {password}"),
                    Credentials::Token(token) => format!("token {token}"),
                };
                format!("{user}{}", if access.peer("a:1").uses_tls { ", TLS" } else { "" })
            }
            Err(exit) => format!("{} {}", exit.code, exit.message.unwrap_or_default()),
        }
    }

    #[test]
    fn flags_determine_credentials_and_tls() {
        for (flags, expected) in [
            ("", "nobody"),
            ("--user=ann:a:b", "ann a:b"),
            ("--user=ann:x --password=y", "ann:x y"),
            ("--user=ann:x --auth-jwt-token=t", "token t"),
            ("--user=ann:", "nobody"),
            ("--user=:x", "nobody"),
            ("--password=y", "nobody"),
            ("--cacert=x", "nobody, TLS"),
            ("--insecure-skip-tls-verify", "nobody, TLS"),
            ("--insecure-transport=false", "nobody, TLS"),
            ("--discovery-srv=example.org --insecure-discovery=false", "nobody, TLS"),
            ("--discovery-srv=example.org", "nobody"),
            ("--cert=", "128 empty string is passed to --cert option"),
        ] {
            let line = format!("get k {flags}");
            assert_eq!(access(line.trim(), Target::Primary), expected, "{flags}");
        }
    }

    #[test]
    fn credentials_or_a_token_name_the_user() {
        // The payloads of the tokens are {"exp":1,"username":"bob"}, {"username":7} and ["bob"].
        for (flags, expected) in [
            ("--user=ann:a:b", Some("ann")),
            ("--user=ann:x --password=y", Some("ann:x")),
            (
                "--user=ann:x --auth-jwt-token=e30.eyJleHAiOjEsInVzZXJuYW1lIjoiYm9iIn0.x",
                Some("bob"),
            ),
            ("--auth-jwt-token=e30.eyJ1c2VybmFtZSI6N30.x", None),
            ("--auth-jwt-token=e30.WyJib2IiXQ.x", None),
            ("--auth-jwt-token=simple.12", None),
            ("--insecure-skip-tls-verify", None),
        ] {
            let name = read(&format!("ui {flags}"), Target::Primary)
                .ok()
                .map(|security| security.user_name());
            assert_eq!(name, Some(expected.map(str::to_owned)), "{flags}");
        }
    }

    #[test]
    fn the_destination_of_a_mirror_has_flags_of_its_own() {
        let primary_flags = "make-mirror b:1 --cacert=x --auth-jwt-token=t";
        assert_eq!(access(primary_flags, Target::Destination), "nobody");
        assert_eq!(
            access(
                &format!("{primary_flags} --dest-user=ann:x --dest-cert=y"),
                Target::Destination
            ),
            "ann x, TLS"
        );
    }
}
