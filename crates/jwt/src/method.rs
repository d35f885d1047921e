//! The methods for signing tokens.

/// Declares [`Method`] from lines of the form `Name = text`.
macro_rules! methods {
    ($($name:ident = $text:literal;)+) => {
        /// A signing method of RFC 7518 or RFC 8037: HMAC (`HS`), RSA with PKCS #1 v1.5 (`RS`) or
        /// PSS (`PS`), and ECDSA (`ES`), each with the bits of its SHA-2, and Ed25519 (`EdDSA`).
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Method {
            $(#[doc = concat!("`", $text, "`")] $name,)+
        }

        impl Method {
            /// All methods.
            pub const ALL: &[Self] = &[$(Self::$name,)+];

            /// The method's name in token headers and in options.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)+
                }
            }
        }
    };
}

methods! {
    Hs256 = "HS256"; Hs384 = "HS384"; Hs512 = "HS512";
    Rs256 = "RS256"; Rs384 = "RS384"; Rs512 = "RS512";
    Ps256 = "PS256"; Ps384 = "PS384"; Ps512 = "PS512";
    Es256 = "ES256"; Es384 = "ES384"; Es512 = "ES512";
    EdDsa = "EdDSA";
}

impl Method {
    /// Returns the method with exactly this name. `none`, for unsigned tokens, is not accepted.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|method| method.name() == name)
    }
}
