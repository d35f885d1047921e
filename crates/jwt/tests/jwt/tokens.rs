//! Tokens that this crate signs, keys in all forms, and invalid tokens.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aws_lc_rs::encoding::AsDer as _;
use aws_lc_rs::hmac;
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::RsaPssSaltLength as Salt;
use aws_lc_rs::signature::{self as sig, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _, RsaKeyPair};
use data_encoding::{BASE64, BASE64URL_NOPAD};
use jwt::{Claims, Jwt, KeyError, Method, SignError, TokenError};

const SECRET: &[u8] = b"a secret";

fn now() -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(1000)
}

fn pem(label: &str, der: &[u8]) -> Vec<u8> {
    let text = BASE64.encode(der);
    let lines: Vec<&str> =
        text.as_bytes().chunks(64).map(|l| str::from_utf8(l).expect("good")).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n")).into_bytes()
}

/// A new key pair: the private key in all its forms, and the public key.
fn pair(method: Method) -> (Vec<Vec<u8>>, Vec<u8>) {
    let curve = match method.name() {
        "ES256" => &sig::ECDSA_P256_SHA256_FIXED_SIGNING,
        "ES384" => &sig::ECDSA_P384_SHA384_FIXED_SIGNING,
        "ES512" => &sig::ECDSA_P521_SHA512_FIXED_SIGNING,
        "EdDSA" => {
            let pair = Ed25519KeyPair::generate().expect("good");
            let public = pem("PUBLIC KEY", pair.public_key().as_der().expect("good").as_ref());
            return (vec![pem("PRIVATE KEY", pair.to_pkcs8v1().expect("good").as_ref())], public);
        }
        _ => {
            let pair = RsaKeyPair::generate(KeySize::Rsa2048).expect("good");
            let pkcs8 = pair.as_der().expect("good");
            // After a header of 26 bytes, PKCS #8 contains the same key as PKCS #1.
            let forms = vec![
                pem("PRIVATE KEY", pkcs8.as_ref()),
                pem("RSA PRIVATE KEY", &pkcs8.as_ref()[26..]),
            ];
            return (forms, pem("PUBLIC KEY", pair.public_key().as_der().expect("good").as_ref()));
        }
    };
    let pair = EcdsaKeyPair::generate(curve).expect("good");
    let sec1 = pem("EC PRIVATE KEY", pair.private_key().as_der().expect("good").as_ref());
    let after_parameters = [pem("EC PARAMETERS", &[5, 0]), sec1.clone()].concat();
    let forms =
        vec![pem("PRIVATE KEY", pair.to_pkcs8v1().expect("good").as_ref()), sec1, after_parameters];
    (forms, pem("PUBLIC KEY", pair.public_key().as_der().expect("good").as_ref()))
}

#[test]
fn a_pss_signature_may_have_any_salt() {
    let pair = RsaKeyPair::generate(KeySize::Rsa2048).expect("good");
    let public = pem("PUBLIC KEY", pair.public_key().as_der().expect("good").as_ref());
    let methods = [
        (Method::Ps256, &sig::RSA_PSS_SHA256),
        (Method::Ps384, &sig::RSA_PSS_SHA384),
        (Method::Ps512, &sig::RSA_PSS_SHA512),
    ];
    for (method, encoding) in methods {
        let jwt = Jwt::new(method, None, Some(&public)).expect("an RSA key");
        let header = BASE64URL_NOPAD.encode(format!(r#"{{"alg":"{method}"}}"#).as_bytes());
        let claims = BASE64URL_NOPAD.encode(br#"{"username":"alice","revision":7,"exp":2000}"#);
        let text = format!("{header}.{claims}");
        let verify = |encoding: &sig::RsaSignatureEncoding, signed: &str| {
            let mut signature = [0; 256];
            let random = aws_lc_rs::rand::SystemRandom::new();
            pair.sign(encoding, &random, signed.as_bytes(), &mut signature).expect("signed");
            let token = format!("{text}.{}", BASE64URL_NOPAD.encode(&signature));
            jwt.verify(token.as_bytes(), now()).map(drop)
        };
        for salt in [Salt::Custom(0), Salt::Custom(20), Salt::Digest, Salt::Max] {
            let encoding = encoding.copy_with_pss_salt_length(salt);
            assert_eq!(verify(&encoding, &text), Ok(()), "{method} {salt:?}");
            assert_eq!(verify(&encoding, &claims), Err(TokenError::Signature));
        }
        assert_eq!(verify(&sig::RSA_PKCS1_SHA256, &text), Err(TokenError::Signature));
    }
}

#[test]
fn signed_tokens_round_trip() {
    let name = "al\"ice <é>";
    for method in
        [Method::Rs384, Method::Ps256, Method::Es256, Method::Es384, Method::Es512, Method::EdDsa]
    {
        let (forms, public) = pair(method);
        let verifier = Jwt::new(method, None, Some(&public)).expect("good");
        assert!(verifier.is_verify_only());
        assert_eq!(verifier.sign(name, 7, now()), Err(SignError::VerifyOnly));
        for private in &forms {
            let signer = Jwt::new(method, Some(private), Some(&public)).expect("good");
            assert!(!signer.is_verify_only());
            let token =
                signer.sign(name, u64::MAX >> 12, now() + Duration::from_secs(5)).expect("good");
            let expected = Claims {
                username: name.to_owned(),
                revision: u64::MAX >> 12,
                remaining: Some(Duration::from_secs(5)),
            };
            assert_eq!(signer.verify(token.as_bytes(), now()), Ok(expected.clone()));
            assert_eq!(verifier.verify(token.as_bytes(), now()), Ok(expected));
        }
        let (_, other) = pair(method);
        let rejection = Jwt::new(method, Some(&forms[0]), Some(&other)).expect_err("refused");
        assert_eq!(rejection, KeyError::Mismatch);
    }
}

#[test]
fn keys_that_cannot_be_used_are_rejected() {
    let (rsa, rsa_public) = pair(Method::Rs256);
    let rejection = |method, private: Option<&[u8]>, public: Option<&[u8]>| {
        Jwt::new(method, private, public).expect_err("refused")
    };
    assert_eq!(rejection(Method::Hs256, None, Some(SECRET)), KeyError::Missing);
    assert_eq!(rejection(Method::Rs256, None, None), KeyError::Missing);
    assert_eq!(rejection(Method::Rs256, Some(b""), None), KeyError::Missing);
    assert_eq!(rejection(Method::Rs256, Some(SECRET), None), KeyError::PrivatePem);
    assert_eq!(rejection(Method::Rs256, Some(&rsa[0]), Some(SECRET)), KeyError::PublicPem);
    assert_eq!(rejection(Method::Es256, Some(&rsa[0]), None), KeyError::Private(Method::Es256));
    assert_eq!(rejection(Method::EdDsa, None, Some(&rsa_public)), KeyError::Public(Method::EdDsa));
    let cut = pem("PRIVATE KEY", &[0x30, 0x82, 1, 2]);
    let error = rejection(Method::Rs256, Some(&cut), None);
    assert!(error.to_string().contains("RS256 needs an RSA key"), "{error}");
}

#[test]
fn keys_are_taken_by_their_content() {
    let relabelled = |text: &[u8], label: &str| {
        pem(label, &gotext::pem::blocks(text).last().expect("a block").bytes)
    };
    for method in [Method::Rs256, Method::Es256, Method::EdDsa] {
        let (forms, public) = pair(method);
        for private in forms {
            for label in ["PRIVATE KEY", "RSA PRIVATE KEY", "ECDSA PRIVATE KEY", "PUBLIC KEY"] {
                let [private, public] = [&private, &public].map(|key| relabelled(key, label));
                let text = b"friendlyName: M\xfcller\n".to_vec();
                for both in
                    [[text, private.clone(), public.clone()].concat(), [public, private].concat()]
                {
                    Jwt::new(method, Some(&both), Some(&both)).expect(label);
                }
            }
        }
    }
    let chain = [pair(Method::Es384).1, pair(Method::Es256).1].concat();
    assert!(Jwt::new(Method::Es256, None, Some(&chain)).is_err());
}

/// A token with these texts as header and claims, signed with [`SECRET`].
fn signed(header: &str, claims: &str) -> String {
    let text = format!(
        "{}.{}",
        BASE64URL_NOPAD.encode(header.as_bytes()),
        BASE64URL_NOPAD.encode(claims.as_bytes())
    );
    let key = hmac::Key::new(hmac::HMAC_SHA256, SECRET);
    let signature = hmac::sign(&key, text.as_bytes());
    format!("{text}.{}", BASE64URL_NOPAD.encode(signature.as_ref()))
}

fn read(token: &str) -> Result<Claims, TokenError> {
    Jwt::new(Method::Hs256, Some(SECRET), None).expect("good").verify(token.as_bytes(), now())
}

#[test]
fn claims_count_as_in_golang_jwt() {
    let read = |claims: &str| read(&signed(r#"{"alg":"HS256"}"#, claims));
    let alice = |remaining| Ok(Claims { username: "alice".to_owned(), revision: 7, remaining });
    let seconds = |count| Some(Duration::from_secs(count));
    // The current time is 1000.
    let cases = [
        (r#""exp":1001"#, alice(seconds(1))),
        (r#""exp":1000"#, Err(TokenError::Expired)),
        (r#""exp":1000.9"#, Err(TokenError::Expired)),
        (r#""exp":-5"#, Err(TokenError::Expired)),
        (r#""exp":0"#, alice(None)),
        (r#""exp":"1001""#, Err(TokenError::Date("exp"))),
        (r#""exp":null"#, Err(TokenError::Date("exp"))),
        (r#""exp":[1001]"#, Err(TokenError::Date("exp"))),
        (r#""exp":1e308"#, Err(TokenError::Expired)),
        (r#""exp":1e999"#, Err(TokenError::Claims)),
        (r#""nbf":1000"#, alice(None)),
        (r#""nbf":1001"#, Err(TokenError::NotYetValid)),
        (r#""nbf":{}"#, Err(TokenError::Date("nbf"))),
        (r#""iat":5000,"iss":"x","deep":{"a":[{"b":null}]}"#, alice(None)),
        (r#""iat":"never""#, alice(None)),
        (r#""username":7"#, Err(TokenError::Username)),
        (r#""revision":"7""#, Err(TokenError::Revision)),
        (r#""revision":7.9"#, alice(None)),
    ];
    for (claim, expected) in cases {
        let default = |name: &str, value: &str| {
            if claim.contains(name) { String::new() } else { format!("{name}:{value},") }
        };
        let user = default("\"username\"", "\"alice\"");
        let revision = default("\"revision\"", "7");
        assert_eq!(read(&format!("{{{user}{revision}{claim}}}")), expected, "{claim}");
    }
    assert_eq!(read(r#"{"revision":7}"#), Err(TokenError::Username));
    assert_eq!(read(r#"{"username":"alice"}"#), Err(TokenError::Revision));
    assert_eq!(read("{"), Err(TokenError::Claims));
    assert_eq!(read(r#"["alice",7]"#), Err(TokenError::Claims));
}

#[test]
fn malformed_tokens_are_rejected() {
    let claims = r#"{"username":"root","revision":7}"#;
    for (header, expected) in [
        (r#"{"alg":"none"}"#, TokenError::Method),
        (r#"{"alg":"None"}"#, TokenError::Method),
        (r#"{"alg":"hs256"}"#, TokenError::Method),
        (r#"{"alg":"HS512"}"#, TokenError::Method),
        (r#"{"alg":""}"#, TokenError::Method),
        (r#"{"alg":7}"#, TokenError::Header),
        (r#"{"typ":"JWT"}"#, TokenError::Header),
        (r#"["HS256"]"#, TokenError::Header),
        ("", TokenError::Header),
        (r#"{"alg":"HS256""#, TokenError::Header),
    ] {
        assert_eq!(read(&signed(header, claims)), Err(expected), "{header}");
    }
    let good = signed(r#"{"alg":"HS256"}"#, claims);
    assert!(read(&good).is_ok());
    let unsigned = &good[..=good.rfind('.').expect("good")];
    assert_eq!(read(unsigned), Err(TokenError::Signature));
    for (text, expected) in [
        (String::new(), TokenError::Segments),
        ("abcdefghijklmnop.1234".to_owned(), TokenError::Segments),
        (format!("{good}."), TokenError::Segments),
        (format!(".{good}"), TokenError::Segments),
        (".".repeat(10_000), TokenError::Segments),
        (".".repeat(1 << 20), TokenError::TooLong),
        ("..".to_owned(), TokenError::Header),
        ("é.é.é".to_owned(), TokenError::Header),
        (good.replacen('.', "=.", 1), TokenError::Header),
    ] {
        assert_eq!(read(&text), Err(expected), "{:.40}", text);
    }
}

#[test]
fn debug_output_omits_keys() {
    let jwt = Jwt::new(Method::Hs256, Some(SECRET), None).expect("good");
    assert_eq!(format!("{jwt:?}"), "Jwt { method: Hs256, .. }");
}
