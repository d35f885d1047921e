//! ECDHE on the curve P-521, which Go has and rustls lacks.

use aws_lc_rs::agreement::{self, ECDH_P521, PrivateKey, PublicKey, UnparsedPublicKey};
use rustls::crypto::{ActiveKeyExchange, SharedSecret, SupportedKxGroup};
use rustls::{Error, NamedGroup, PeerMisbehaved};

/// The first byte of an uncompressed point, which is the only form that TLS allows.
const UNCOMPRESSED: u8 = 4;

#[derive(Debug)]
pub(super) struct P521;

struct Exchange {
    private_key: PrivateKey,
    public_key: PublicKey,
}

impl SupportedKxGroup for P521 {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let failed = |_| Error::FailedToGetRandomBytes;
        let private_key = PrivateKey::generate(&ECDH_P521).map_err(failed)?;
        let public_key = private_key.compute_public_key().map_err(failed)?;
        Ok(Box::new(Exchange { private_key, public_key }))
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

impl ActiveKeyExchange for Exchange {
    fn complete(self: Box<Self>, point: &[u8]) -> Result<SharedSecret, Error> {
        let invalid = Error::from(PeerMisbehaved::InvalidKeyShare);
        if point.first() != Some(&UNCOMPRESSED) {
            return Err(invalid);
        }
        let peer_key = UnparsedPublicKey::new(&ECDH_P521, point);
        agreement::agree(&self.private_key, peer_key, invalid, |secret| Ok(secret.into()))
    }

    fn pub_key(&self) -> &[u8] {
        self.public_key.as_ref()
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sides_get_one_secret_and_only_from_a_point_on_the_curve() {
        let start = || P521.start().expect("a key");
        let [one, other] = [start(), start()];
        let [one_point, other_point] = [one.pub_key().to_vec(), other.pub_key().to_vec()];
        let secret = one.complete(&other_point).expect("a secret");
        let same = other.complete(&one_point).expect("a secret");
        assert_eq!(secret.secret_bytes(), same.secret_bytes());

        let mut off_curve = one_point.clone();
        off_curve[100] ^= 1;
        let compressed = [&[2], &one_point[1..67]].concat();
        for point in [off_curve, compressed, Vec::new()] {
            assert!(start().complete(&point).is_err());
        }
    }
}
