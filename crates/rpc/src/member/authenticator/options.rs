//! etcd's authentication options.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use jwt::{Jwt, KeyError, Method};
use settings::table;
use tracing::{error, warn};

use super::{Login, Provider};

/// The default time after which a signed token expires, even if it is used.
const DEFAULT_JWT_TTL: Duration = Duration::from_secs(300);
/// The options of signed tokens.
const JWT_OPTIONS: [&str; 4] = ["sign-method", "pub-key", "priv-key", "ttl"];
/// The costs that bcrypt supports.
const COSTS: std::ops::RangeInclusive<u32> = 4..=31;

/// etcd's authentication options. [`Default`] has etcd's defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoginOptions {
    /// `--auth-token`: `simple`, or `jwt` with its own options, such as
    /// `jwt,pub-key=a.pem,priv-key=b.pem,sign-method=RS256,ttl=5m`.
    pub auth_token: String,
    /// `--auth-token-ttl`: the TTL of an unused simple token; zero means the default.
    pub auth_token_ttl: Duration,
    /// `--bcrypt-cost`: the binary logarithm of the work to hash a password; zero means the
    /// default.
    pub bcrypt_cost: u32,
    /// `--client-cert-auth`: whether the common name of a client's certificate is the name of its
    /// user.
    pub client_cert_auth: bool,
}

impl Default for LoginOptions {
    fn default() -> Self {
        Self {
            auth_token: table::AUTH_TOKEN.default_value(),
            auth_token_ttl: table::AUTH_TOKEN_TTL.default_value(),
            bcrypt_cost: table::BCRYPT_COST.default_value(),
            client_cert_auth: table::CLIENT_CERT_AUTH.default_value(),
        }
    }
}

/// Why a member cannot start with these options. The log has the details, as in etcd.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LoginError {
    /// An unknown kind of token, an option without a value or given twice, a file that cannot be
    /// read, an unknown method.
    #[error("auth: invalid auth options")]
    Options,
    /// A key for signed tokens is missing or not valid.
    #[error(transparent)]
    Keys(#[from] KeyError),
}

impl LoginOptions {
    /// Reads the keys, and checks all options. If a key is a pipe, `files` keeps its contents for
    /// later calls and for TLS.
    ///
    /// # Errors
    /// [`LoginError`], with etcd's error messages.
    pub fn read(&self, files: &tls::Options) -> Result<Login, LoginError> {
        let provider = self.provider(files)?;
        let default = Self::default();
        let ttl = if self.auth_token_ttl.is_zero() {
            default.auth_token_ttl
        } else {
            self.auth_token_ttl
        };
        let cost =
            if COSTS.contains(&self.bcrypt_cost) { self.bcrypt_cost } else { default.bcrypt_cost };
        if self.bcrypt_cost != 0 && cost != self.bcrypt_cost {
            warn!(
                "min-cost" = COSTS.start(),
                "max-cost" = COSTS.end(),
                "default-cost" = cost,
                "given-cost" = self.bcrypt_cost,
                "use default bcrypt cost instead of the invalid given cost"
            );
        }
        if let Provider::Signed { ttl: jwt_ttl, .. } = provider
            && ![default.auth_token_ttl, jwt_ttl].contains(&ttl)
        {
            let seconds = ttl.as_secs();
            warn!("--auth-token-ttl has no effect with JWTs; put ttl={seconds}s into --auth-token");
        }
        Ok(Login::new(provider, ttl, cost, self.client_cert_auth))
    }

    /// The kind of the tokens, and its options.
    fn parse_auth_token(&self) -> Result<(&str, BTreeMap<&str, &str>), LoginError> {
        let text = self.auth_token.as_str();
        let mut parts = text.split(',');
        let kind = parts.next().unwrap_or_default();
        let mut options = BTreeMap::new();
        for part in parts {
            let (name, value) = match part.split_once('=') {
                Some((name, value)) if !value.contains('=') => (name, value),
                _ => {
                    error!(option = text, "invalid token option");
                    return Err(LoginError::Options);
                }
            };
            if options.insert(name, value).is_some() {
                error!(option = text, "duplicate-parameter" = name, "invalid token option");
                return Err(LoginError::Options);
            }
        }
        Ok((kind, options))
    }

    fn provider(&self, files: &tls::Options) -> Result<Provider, LoginError> {
        let (kind, options) = self.parse_auth_token()?;
        match kind {
            "" => Ok(Provider::Disabled),
            "simple" => {
                if !options.is_empty() {
                    warn!("--auth-token=simple has no options; set the TTL with --auth-token-ttl");
                }
                Ok(Provider::Simple)
            }
            "jwt" => jwt_provider(&options, files),
            kind => {
                warn!("type" = kind, error = %LoginError::Options, "unknown token type");
                Err(LoginError::Options)
            }
        }
    }
}

fn invalid(reason: &str) -> LoginError {
    error!(error = reason, "problem loading JWT options");
    LoginError::Options
}

/// The TTL of signed tokens; zero if it is negative.
fn jwt_ttl(options: &BTreeMap<&str, &str>) -> Result<Duration, LoginError> {
    let Some(text) = options.get("ttl").filter(|text| !text.is_empty()) else {
        return Ok(DEFAULT_JWT_TTL);
    };
    let nanos = gotext::parse_duration(text).map_err(|reason| invalid(&reason))?;
    Ok(Duration::from_nanos(u64::try_from(nanos).unwrap_or(0)))
}

fn jwt_provider(
    options: &BTreeMap<&str, &str>,
    files: &tls::Options,
) -> Result<Provider, LoginError> {
    let option = |name: &str| options.get(name).copied().filter(|value| !value.is_empty());
    let ttl = jwt_ttl(options)?;
    if ttl.is_zero() {
        warn!("the ttl in --auth-token is not positive, so each token expires at once");
    }
    let unknown: Vec<_> = options.keys().filter(|name| !JWT_OPTIONS.contains(name)).collect();
    if !unknown.is_empty() {
        warn!(keys = ?unknown, "unknown JWT options");
    }
    let read = |name: &str| {
        let contents = option(name).map(|path| files.read_file(Path::new(path)));
        contents.transpose().map_err(|err| invalid(&err.to_string()))
    };
    let public_key = read("pub-key")?;
    let private_key = read("priv-key")?;
    let name = option("sign-method").unwrap_or_default();
    let method = Method::from_name(name).ok_or_else(|| {
        let names: Vec<&str> = Method::ALL.iter().map(|method| method.name()).collect();
        invalid(&format!(
            "auth: invalid auth signature method {name:?}; there are {}",
            names.join(", ")
        ))
    })?;
    let jwt = Jwt::new(method, private_key.as_deref(), public_key.as_deref()).inspect_err(|err| {
        let unreadable_key = match err {
            KeyError::PrivatePem => private_key.as_deref(),
            KeyError::PublicPem => public_key.as_deref(),
            _ => None,
        };
        let cause = unreadable_key
            .filter(|key| key.contains(&0))
            .map(|_| "the file's encoding is not UTF-8; save it as UTF-8");
        // etcd's error messages do not name the files.
        error!(error = %err, cause, "priv-key" = option("priv-key"), "pub-key" = option("pub-key"), "problem loading JWT keys");
    })?;
    Ok(Provider::Signed { jwt, ttl })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn read(auth_token: &str) -> Result<String, LoginError> {
        let options = LoginOptions { auth_token: auth_token.to_owned(), ..Default::default() };
        options.provider(&tls::Options::default()).map(|provider| format!("{provider:?}"))
    }

    #[test]
    fn options_are_etcds() {
        let secret = std::env::temp_dir().join(format!("quorate-secret-{}", std::process::id()));
        fs::write(&secret, "secret").expect("a file");
        let key = format!("priv-key={}", secret.display());
        let hs256 =
            |ttl: &str| Ok(format!("Signed {{ jwt: Jwt {{ method: Hs256, .. }}, ttl: {ttl} }}"));
        let cases = [
            ("simple".to_owned(), Ok("Simple".to_owned())),
            ("simple,ttl=5".to_owned(), Ok("Simple".to_owned())),
            (format!("jwt,sign-method=HS256,tll=1m,{key}"), hs256("300s")),
            (format!("jwt,sign-method=HS256,ttl=-1s,{key}"), hs256("0ns")),
            (String::new(), Ok("Disabled".to_owned())),
            ("other".to_owned(), Err(LoginError::Options)),
            ("jwt".to_owned(), Err(LoginError::Options)),
            ("jwt,sign-method".to_owned(), Err(LoginError::Options)),
            ("jwt,sign-method=none".to_owned(), Err(LoginError::Options)),
            ("jwt,sign-method=HS256".to_owned(), Err(KeyError::Missing.into())),
            ("jwt,sign-method=HS256,priv-key=/none/such".to_owned(), Err(LoginError::Options)),
            (format!("jwt,sign-method=HS256,{key}"), hs256("300s")),
            (format!("jwt,sign-method=HS256,ttl=1h1m,{key}"), hs256("3660s")),
            (format!("jwt,sign-method=HS256,ttl=5,{key}"), Err(LoginError::Options)),
            (format!("jwt,sign-method=HS256,{key},{key}"), Err(LoginError::Options)),
            (format!("jwt,sign-method=HS256,{key}=x"), Err(LoginError::Options)),
            (format!("jwt,sign-method=RS256,{key}"), Err(KeyError::PrivatePem.into())),
        ];
        for (text, expected) in cases {
            assert_eq!(read(&text), expected, "{text}");
        }
        fs::remove_file(secret).expect("the file");
    }

    #[test]
    fn a_cost_that_bcrypt_lacks_means_the_default() {
        for (bcrypt_cost, expected) in [(0, 10), (3, 10), (4, 4), (31, 31), (32, 10)] {
            let options = LoginOptions { bcrypt_cost, ..Default::default() };
            let login = options.read(&tls::Options::default()).expect("valid options");
            assert_eq!(login.bcrypt_cost, expected);
        }
    }
}
