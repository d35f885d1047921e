//! The JSON in a token: its header and its claims.

use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;

use crate::TokenError;

/// The contents of a valid token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claims {
    /// The user's name.
    pub username: String,
    /// The auth revision at which the user authenticated.
    pub revision: u64,
    /// The time until the token expires; `None` if it does not.
    pub remaining: Option<Duration>,
}

/// Encodes the claims, sorted by name as in Go.
pub(crate) fn encode(username: &str, revision: u64, expires: u64) -> String {
    let username = Value::from(username);
    format!(r#"{{"exp":{expires},"revision":{revision},"username":{username}}}"#)
}

/// Returns the signing method in a header.
pub(crate) fn method(header: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct Header {
        alg: String,
    }
    parse_object::<Header>(header).map(|header| header.alg)
}

/// Parses a JSON object. Serde would also accept an array with the same values, which is rejected
/// here.
fn parse_object<'t, T: Deserialize<'t>>(text: &'t [u8]) -> Option<T> {
    let is_object = text.trim_ascii_start().starts_with(b"{");
    if is_object { serde_json::from_slice(text).ok() } else { None }
}

/// The claims that matter. All others are ignored.
#[derive(Deserialize)]
struct RawClaims {
    #[serde(default)]
    username: Claim<String>,
    #[serde(default)]
    revision: Claim<f64>,
    #[serde(default)]
    exp: Claim<f64>,
    #[serde(default)]
    nbf: Claim<f64>,
}

/// A claim that may be missing or have the wrong type.
#[derive(Default)]
enum Claim<T> {
    #[default]
    Missing,
    WrongType,
    Value(T),
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Claim<T> {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Either<T> {
            Value(T),
            Other(serde::de::IgnoredAny),
        }
        Ok(match Either::deserialize(deserializer)? {
            Either::Value(value) => Self::Value(value),
            Either::Other(_) => Self::WrongType,
        })
    }
}

/// Returns the user's name, without checking the other claims.
pub(crate) fn username(claims: &[u8]) -> Option<String> {
    match parse_object::<RawClaims>(claims)?.username {
        Claim::Value(username) => Some(username),
        Claim::Missing | Claim::WrongType => None,
    }
}

/// Checks and returns the claims. `now` is the time since the Unix epoch.
pub(crate) fn decode(claims: &[u8], now: Duration) -> Result<Claims, TokenError> {
    let claims: RawClaims = parse_object(claims).ok_or(TokenError::Claims)?;
    let remaining = match parse_date("exp", &claims.exp)? {
        None => None,
        Some(expires) => match expires.checked_sub(now) {
            Some(remaining) if !remaining.is_zero() => Some(remaining),
            _ => return Err(TokenError::Expired),
        },
    };
    if parse_date("nbf", &claims.nbf)?.is_some_and(|not_before| now < not_before) {
        return Err(TokenError::NotYetValid);
    }
    let Claim::Value(username) = claims.username else { return Err(TokenError::Username) };
    let Claim::Value(revision) = claims.revision else { return Err(TokenError::Revision) };
    // A fraction is cut off. A negative number becomes a revision that is never reached.
    let revision = if revision < 0.0 { u64::MAX } else { revision as u64 };
    Ok(Claims { username, revision, remaining })
}

/// Parses a date in seconds since the Unix epoch, without its fraction; 0 counts as a missing date.
fn parse_date(name: &'static str, claim: &Claim<f64>) -> Result<Option<Duration>, TokenError> {
    match claim {
        Claim::Missing => Ok(None),
        Claim::WrongType => Err(TokenError::Date(name)),
        Claim::Value(0.0) => Ok(None),
        // Go's integer overflow turns a date beyond 63 bits into one in the distant past.
        Claim::Value(seconds) if *seconds >= i64::MAX as f64 => Ok(Some(Duration::ZERO)),
        Claim::Value(seconds) => Ok(Some(Duration::from_secs(*seconds as u64))),
    }
}
