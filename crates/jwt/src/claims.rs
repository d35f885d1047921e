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
    object::<Header>(header).map(|header| header.alg)
}

/// Parses a JSON object. Serde would also accept an array with the same values, which is rejected
/// here.
fn object<'t, T: Deserialize<'t>>(text: &'t [u8]) -> Option<T> {
    let is_object = text.trim_ascii_start().starts_with(b"{");
    if is_object { serde_json::from_slice(text).ok() } else { None }
}

/// The claims that matter. All others are ignored.
#[derive(Deserialize)]
struct Text {
    #[serde(default)]
    username: Known<String>,
    #[serde(default)]
    revision: Known<f64>,
    #[serde(default)]
    exp: Known<f64>,
    #[serde(default)]
    nbf: Known<f64>,
}

/// A claim that may be missing or have the wrong type.
#[derive(Default)]
enum Known<T> {
    #[default]
    Missing,
    Wrong,
    Is(T),
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Known<T> {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Either<T> {
            Is(T),
            Other(serde::de::IgnoredAny),
        }
        Ok(match Either::deserialize(deserializer)? {
            Either::Is(value) => Self::Is(value),
            Either::Other(_) => Self::Wrong,
        })
    }
}

/// Returns the user's name, without checking the other claims.
pub(crate) fn username(claims: &[u8]) -> Option<String> {
    match object::<Text>(claims)?.username {
        Known::Is(username) => Some(username),
        Known::Missing | Known::Wrong => None,
    }
}

/// Checks and returns the claims. `now` is the time since the Unix epoch.
pub(crate) fn decode(claims: &[u8], now: Duration) -> Result<Claims, TokenError> {
    let claims: Text = object(claims).ok_or(TokenError::Claims)?;
    let remaining = match date("exp", &claims.exp)? {
        None => None,
        Some(expires) => match expires.checked_sub(now) {
            Some(remaining) if !remaining.is_zero() => Some(remaining),
            _ => return Err(TokenError::Expired),
        },
    };
    if date("nbf", &claims.nbf)?.is_some_and(|begin| now < begin) {
        return Err(TokenError::NotYetValid);
    }
    let Known::Is(username) = claims.username else { return Err(TokenError::Username) };
    let Known::Is(revision) = claims.revision else { return Err(TokenError::Revision) };
    // A fraction is cut off. A negative number becomes a revision that is never reached.
    let revision = if revision < 0.0 { u64::MAX } else { revision as u64 };
    Ok(Claims { username, revision, remaining })
}

/// Parses a date in seconds since the Unix epoch, without its fraction; 0 counts as a missing date.
fn date(name: &'static str, claim: &Known<f64>) -> Result<Option<Duration>, TokenError> {
    match claim {
        Known::Missing => Ok(None),
        Known::Wrong => Err(TokenError::Date(name)),
        Known::Is(0.0) => Ok(None),
        // Go's integer overflow turns a date beyond 63 bits into one in the distant past.
        Known::Is(seconds) if *seconds >= i64::MAX as f64 => Ok(Some(Duration::ZERO)),
        Known::Is(seconds) => Ok(Some(Duration::from_secs(*seconds as u64))),
    }
}
