//! Verifies the rare signatures that Go and AWS-LC accept, but for which `aws-lc-rs` has no
//! parameters: those of P-224, of RSA above 8,192 bits, and of RSA-PSS with an unknown salt length.

#![expect(unsafe_code, reason = "calls AWS-LC")]

use std::ffi::c_long;
use std::ptr::{self, NonNull};

use aws_lc_sys as sys;

use crate::{Algorithm, Hash};

/// A public key that AWS-LC has parsed.
pub(crate) struct Key(NonNull<sys::EVP_PKEY>);

impl Key {
    /// Parses a `SubjectPublicKeyInfo`, and checks that a point is on its curve.
    pub(crate) fn parse(key_info: &[u8]) -> Option<Self> {
        let len = c_long::try_from(key_info.len()).ok()?;
        let mut next = key_info.as_ptr();
        aws_lc_rs::init();
        // SAFETY: The call reads at most `len` bytes from `next`, and keeps no pointer to them.
        NonNull::new(unsafe { sys::d2i_PUBKEY(ptr::null_mut(), &raw mut next, len) }).map(Self)
    }

    /// Whether `signature` was made for `message` with this key, which must be of the algorithm's
    /// kind.
    pub(crate) fn verifies(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        match algorithm {
            Algorithm::RsaPkcs1(hash) | Algorithm::Ecdsa(hash) => {
                self.check(hash, None, message, signature)
            }
            Algorithm::RsaPss(hash) => {
                self.check(hash, Some(sys::RSA_PSS_SALTLEN_DIGEST), message, signature)
            }
            Algorithm::Ed25519 | Algorithm::MlDsa(_) => false,
        }
    }

    fn check(&self, hash: Hash, pss_salt: Option<i32>, message: &[u8], signature: &[u8]) -> bool {
        // SAFETY: The key lives as long as `self`, and the digests are static. `context` is used
        // only if it was allocated, and `options`, which it owns, only if it was initialized. Each
        // slice is passed with its own length.
        unsafe {
            let digest = match hash {
                Hash::Sha256 => sys::EVP_sha256(),
                Hash::Sha384 => sys::EVP_sha384(),
                Hash::Sha512 => sys::EVP_sha512(),
            };
            let context = sys::EVP_MD_CTX_new();
            let key = self.0.as_ptr();
            let engine = ptr::null_mut();
            let mut options = ptr::null_mut();
            let is_valid = !context.is_null()
                && sys::EVP_DigestVerifyInit(context, &raw mut options, digest, engine, key) == 1
                && pss_salt.is_none_or(|salt| {
                    sys::EVP_PKEY_CTX_set_rsa_padding(options, sys::RSA_PKCS1_PSS_PADDING) == 1
                        && sys::EVP_PKEY_CTX_set_rsa_pss_saltlen(options, salt) == 1
                })
                && sys::EVP_DigestVerify(
                    context,
                    signature.as_ptr(),
                    signature.len(),
                    message.as_ptr(),
                    message.len(),
                ) == 1;
            sys::EVP_MD_CTX_free(context);
            is_valid
        }
    }
}

impl Drop for Key {
    fn drop(&mut self) {
        // SAFETY: This is the only reference to the key.
        unsafe { sys::EVP_PKEY_free(self.0.as_ptr()) }
    }
}

/// Whether `signature` is one of RSA-PSS with a salt of any length, made for `message` with the key
/// in this `SubjectPublicKeyInfo`.
#[must_use]
pub fn is_pss_signature(key_info: &[u8], hash: Hash, message: &[u8], signature: &[u8]) -> bool {
    let salt = Some(sys::RSA_PSS_SALTLEN_AUTO);
    Key::parse(key_info).is_some_and(|key| key.check(hash, salt, message, signature))
}
