//! Tokens and keys written by golang-jwt 5.3.1 and Go's crypto/x509, for the user `alice` at
//! revision 7, valid until the year 2100.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jwt::{Jwt, KeyError, Method, TokenError};

const TOKENS: &str = include_str!("../golang/tokens.txt");
const SECRET: &[u8] = b"not a secret at all\n";

fn now() -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(1_800_000_000)
}

fn token_of(method: Method) -> &'static str {
    let mut lines = TOKENS.lines().filter_map(|line| line.split_once(' '));
    lines.find(|(name, _)| *name == method.name()).expect("a token for each method").1
}

fn public_key(method: Method) -> &'static [u8] {
    match method.name() {
        "ES256" => include_bytes!("../golang/ES256.pem"),
        "ES384" => include_bytes!("../golang/ES384.pem"),
        "ES512" => include_bytes!("../golang/ES512.pem"),
        "EdDSA" => include_bytes!("../golang/EdDSA.pem"),
        _ => include_bytes!("../golang/RSA.pem"),
    }
}

fn verifier(method: Method) -> Jwt {
    let keys = if method.name().starts_with("HS") {
        (Some(SECRET), None)
    } else {
        (None, Some(public_key(method)))
    };
    Jwt::new(method, keys.0, keys.1).expect("keys for this method")
}

#[test]
fn tokens_of_each_method_are_read_by_that_method_alone() {
    for signed_by in Method::ALL {
        for read_by in Method::ALL {
            let read = verifier(*read_by).verify(token_of(*signed_by).as_bytes(), now());
            if signed_by == read_by {
                let claims = read.expect("its own method");
                assert_eq!((claims.username.as_str(), claims.revision), ("alice", 7));
                assert_eq!(claims.remaining, Some(Duration::from_secs(2_302_444_800)));
            } else {
                assert_eq!(read, Err(TokenError::Method), "{signed_by} read by {read_by}");
            }
        }
    }
}

#[test]
fn a_changed_token_is_rejected() {
    for method in Method::ALL {
        let verifier = verifier(*method);
        let token = token_of(*method);
        let claims = token.find('.').expect("a dot") + 1;
        let signature = token.rfind('.').expect("a dot") + 1;
        for offset in [claims + 4, signature - 6, signature, signature + 9] {
            let mut changed = token.as_bytes().to_vec();
            changed[offset] = if changed[offset] == b'A' { b'B' } else { b'A' };
            assert_eq!(verifier.verify(&changed, now()), Err(TokenError::Signature), "{method}");
        }
        for cut in [&token[..signature], &token[..token.len() - 8]] {
            let read = verifier.verify(cut.as_bytes(), now());
            assert_eq!(read, Err(TokenError::Signature), "{method}");
        }
    }
}

#[test]
fn public_keys_come_in_each_form_that_go_reads() {
    let rsa: [&[u8]; 2] =
        [include_bytes!("../golang/RSA.crt"), include_bytes!("../golang/RSA.pkcs1.pem")];
    for key in rsa {
        for method in [Method::Rs256, Method::Ps512] {
            let jwt = Jwt::new(method, None, Some(key)).expect("an RSA key");
            jwt.verify(token_of(method).as_bytes(), now()).expect("the same key");
        }
    }
    let certificate = include_bytes!("../golang/ES256.crt");
    let jwt = Jwt::new(Method::Es256, None, Some(certificate)).expect("an ECDSA key");
    jwt.verify(token_of(Method::Es256).as_bytes(), now()).expect("the same key");
    let rejection = Jwt::new(Method::Es384, None, Some(certificate)).expect_err("another curve");
    assert_eq!(rejection, KeyError::Public(Method::Es384));
}

#[test]
fn a_secret_that_is_a_public_key_verifies_nothing_signed_by_the_private_one() {
    // An attacker who has the public key uses it as an HMAC secret; the member verifies with RSA.
    let forger = Jwt::new(Method::Hs256, Some(public_key(Method::Rs256)), None).expect("any bytes");
    let forged = forger.sign("root", 7, now() + Duration::from_secs(60)).expect("signed");
    let read = verifier(Method::Rs256).verify(forged.as_bytes(), now());
    assert_eq!(read, Err(TokenError::Method));
    let (_, rest) = forged.split_once('.').expect("a dot");
    let header = token_of(Method::Rs256).split('.').next().expect("a header");
    let read = verifier(Method::Rs256).verify(format!("{header}.{rest}").as_bytes(), now());
    assert_eq!(read, Err(TokenError::Signature));
}
