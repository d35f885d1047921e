//! Reads the same ranges from the shadow and from a member. Hashes cover the stored key-value
//! pairs; ranges also cover the index and the read path, and can name a key that differs.

use std::time::Duration;

use client::{Client, Config, GetResponse};
use gotext::quote;

use super::failure;
use crate::access::{Credentials, SecurityConfig};
use crate::command::migrate::hashes::Replica as _;
use crate::command::migrate::members::{Node, explain_error};
use crate::exit::Exit;

/// The number of ranges in one comparison. For each, a member counts the keys after its start.
const RANGES_PER_COMPARISON: usize = 8;
/// The number of keys per range. It is small, since each value may be megabytes in size.
const KEYS_PER_RANGE: i64 = 25;
/// A larger range is not received, and only its first key is compared.
const RANGE_BYTES_MAX: usize = 4 << 20;

/// How this command authenticates to the shadow, which has the cluster's users. No `Authenticate`
/// RPC is sent to the shadow itself.
pub(super) enum ShadowAuth {
    /// Authentication is off.
    Disabled,
    /// With a token from a voter.
    Password {
        name: String,
        password: String,
    },
    Token(String),
    /// With the name in the client's certificate.
    Certificate(Box<tls::Options>),
}

impl ShadowAuth {
    /// Also rejects a user without the root role, who could not add a learner.
    pub(super) async fn choose(cluster: &Client, access: &SecurityConfig) -> Result<Self, Exit> {
        let status = cluster.auth_status().await.map_err(|error| {
            failure(format!("cannot read whether authentication is on: {}", explain_error(&error)))
        })?;
        Ok(match (access.credentials.clone(), &access.tls) {
            _ if !status.enabled => Self::Disabled,
            (Credentials::Password { name, password }, _) => Self::Password { name, password },
            (Credentials::Token(token), _) => Self::Token(token),
            (Credentials::Anonymous, Some(tls)) if tls.has_cert() => {
                Self::Certificate(Box::new(tls.clone()))
            }
            (Credentials::Anonymous, _) => {
                return Err(failure(
                    "authentication is on; give a user with the role root (--user)",
                ));
            }
        })
    }

    /// The scheme of the shadow's socket for clients.
    pub(super) fn scheme(&self) -> &'static str {
        if matches!(self, Self::Certificate(_)) { "unixs" } else { "unix" }
    }

    /// With a certificate, the shadow presents that same one, and trusts only it.
    pub(super) fn server_flags(&self) -> Vec<String> {
        let Self::Certificate(options) = self else { return Vec::new() };
        let (Some(cert), Some(key)) = (&options.cert, &options.key) else {
            return Vec::new();
        };
        vec![
            format!("--cert-file={}", cert.display()),
            format!("--key-file={}", key.display()),
            format!("--trusted-ca-file={}", cert.display()),
            "--client-cert-auth".to_owned(),
        ]
    }

    /// Connects to the shadow's socket.
    pub(super) async fn connect(
        &self,
        url: &str,
        voter: &Node,
        timeout: Duration,
    ) -> client::Result<Client> {
        let config = Config::new([url]).timeout(timeout);
        let config = match self {
            Self::Disabled => config,
            Self::Password { name, password } => {
                config.token(voter.client.authenticate(name, password).await?.token)
            }
            Self::Token(token) => config.token(token),
            Self::Certificate(options) => {
                // The private directory guarantees who listens at the socket.
                let mut options = tls::Options::clone(options);
                options.insecure_skip_verify = true;
                config.tls(options.into())
            }
        };
        Client::connect(config).await
    }
}

pub(super) enum RangeComparison {
    /// This many keys were read from both.
    Equal(usize),
    Differs(String),
}

/// Compares some ranges at a revision that both have. The first begins at the first key, the others
/// at random.
pub(super) async fn compare(
    shadow: &Client,
    voter: &Node,
    revision: i64,
) -> Result<RangeComparison, String> {
    let range_error = |name: &str, error: client::Error| format!("{name} gives no range: {error}");
    let mut start = vec![0];
    let mut sampled_keys = std::collections::BTreeSet::new();
    for _ in 0..RANGES_PER_COMPARISON {
        let get = |client: &Client, limit| {
            client.get(start.clone()).from_key().limit(limit).revision(revision).serializable()
        };
        let mut limit = KEYS_PER_RANGE;
        let mut shadow_range = get(&shadow.with_receive_bytes_max(RANGE_BYTES_MAX), limit).await;
        if shadow_range.as_ref().is_err_and(client::Error::is_too_large) {
            limit = 1;
            shadow_range = get(shadow, limit).await;
        }
        let shadow_range = shadow_range.map_err(|error| range_error("the shadow", error))?;
        let voter_range =
            get(&voter.client, limit).await.map_err(|error| range_error(&voter.name(), error))?;
        if let Some(detail) = difference(&shadow_range, &voter_range, &start) {
            let name = voter.name();
            let text = format!("at revision {revision}, {name} and the shadow differ in {detail}");
            return Ok(RangeComparison::Differs(text));
        }
        sampled_keys.extend(shadow_range.kvs.into_iter().map(|kv| kv.key));
        let mut random = [0; 3];
        platform::random(&mut random).map_err(|error| error.to_string())?;
        let Some(existing_key) =
            sampled_keys.iter().nth(usize::from(random[0]) % sampled_keys.len().max(1))
        else {
            break;
        };
        start = nearby_key(existing_key, random[1], random[2]);
    }
    Ok(RangeComparison::Equal(sampled_keys.len()))
}

/// A key that shares a prefix with a known one. Keys have long common prefixes, so one that is all
/// random would almost always lie before the first or after the last.
fn nearby_key(existing_key: &[u8], prefix_len_seed: u8, last_byte_seed: u8) -> Vec<u8> {
    let mut key = existing_key[..usize::from(prefix_len_seed) % existing_key.len().max(1)].to_vec();
    key.push(b'/' + last_byte_seed % (b'z' - b'/' + 1));
    key
}

/// Names the first difference. Values may be secret, and are not shown.
fn difference(
    shadow_range: &GetResponse,
    voter_range: &GetResponse,
    start: &[u8],
) -> Option<String> {
    if let Some((a, b)) = shadow_range.kvs.iter().zip(&voter_range.kvs).find(|(a, b)| a != b) {
        return Some(if a.key != b.key {
            format!("the key {}, which only one has", quote((&a.key).min(&b.key)))
        } else if a.value != b.value {
            format!("the value of {}", quote(&a.key))
        } else {
            format!("the revisions, the version or the lease of {}", quote(&a.key))
        });
    }
    let extent = |range: &GetResponse| (range.kvs.len(), range.count, range.more);
    if extent(shadow_range) == extent(voter_range) {
        return None;
    }
    Some(format!(
        "the number of keys from {} on: {} and {}",
        quote(start),
        voter_range.count,
        shadow_range.count
    ))
}

#[cfg(test)]
mod tests {
    use client::KeyValue;

    use super::*;

    #[test]
    fn a_difference_names_the_key_but_not_its_value() {
        let range = |key: &'static str, value: &'static str, lease, count| GetResponse {
            kvs: vec![KeyValue {
                key: key.into(),
                value: value.into(),
                lease,
                ..KeyValue::default()
            }],
            count,
            ..GetResponse::default()
        };
        let differs = |other| difference(&range("b\n", "secret", 0, 1), &other, b"a");
        assert_eq!(differs(range("b\n", "secret", 0, 1)), None);
        for (other, expected) in [
            (range("b\n", "other", 0, 1), r#"the value of "b\n""#),
            (range("c", "secret", 0, 1), r#"the key "b\n", which only one has"#),
            (range("b\n", "secret", 7, 1), r#"the revisions, the version or the lease of "b\n""#),
            (range("b\n", "secret", 0, 2), r#"the number of keys from "a" on: 2 and 1"#),
        ] {
            assert_eq!(differs(other).as_deref(), Some(expected));
        }
    }
}
