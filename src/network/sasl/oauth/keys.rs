//! The public keys of a JWK set (RFC 7517), and signatures by them (RFC 7518).
//!
//! Known are RS256 to RS512, PS256 to PS512, ES256 to ES512 and EdDSA with Ed25519. An RSA key has at least 2048 bits.

use base64::Engine;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ED25519, RSA_PKCS1_2048_8192_SHA256,
    RSA_PKCS1_2048_8192_SHA384, RSA_PKCS1_2048_8192_SHA512, RSA_PSS_2048_8192_SHA256,
    RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512, RsaParameters, RsaPublicKeyComponents,
    UnparsedPublicKey, VerificationAlgorithm,
};
use serde_json::Value;

use super::jwt::{BASE64, Jwt};
use crate::tls;
use vltava_protocol::der::significant;

/// The most keys that are tried for one token. Each costs a tenth of a millisecond, or a few for P-521.
const TRIES_MAX: usize = 8;

#[derive(Default)]
pub(super) struct Keys(Vec<Key>);

struct Key {
    id: Option<String>,
    /// The hash of the key's certificate, by which AD FS names its keys.
    thumbprint: Option<String>,
    public: Public,
}

enum Public {
    Rsa {
        modulus: Vec<u8>,
        exponent: Vec<u8>,
    },
    /// A point of a curve: the curve's name and the encoded point.
    Curve(String, Vec<u8>),
}

/// The reason why a signature is not accepted.
#[derive(Debug, PartialEq)]
pub(super) enum NoProof {
    /// There is no key for the token. A newer key set may have it.
    UnknownKey,
    Wrong(String),
}

impl Keys {
    /// Reads a JWK set. Keys that cannot check signatures are left out.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let set: Value = serde_json::from_str(text)
            .map_err(|error| format!("the JWK set is not valid JSON: {error}"))?;
        let keys =
            set.get("keys").and_then(Value::as_array).ok_or("the JWK set has no list of keys")?;
        Ok(Self(keys.iter().filter_map(Key::parse).collect()))
    }

    /// Checks that one of the keys has signed the token. If the token names its key, by id (`kid`)
    /// or else by certificate thumbprint (`x5t`), only matching keys are tried.
    ///
    /// The error is `UnknownKey` if newer keys of the issuer might make the token valid, and
    /// `Wrong` if they cannot.
    pub(super) fn check(&self, jwt: &Jwt<'_>) -> Result<(), NoProof> {
        let wrong = |why: String| Err(NoProof::Wrong(why));
        if jwt.is_critical() {
            return wrong("the JWT has critical extensions, which are not supported".to_owned());
        }
        let Some(algorithm) = jwt.header("alg").and_then(Algorithm::from_name) else {
            return wrong(format!(
                "the algorithm {:?} cannot be used",
                jwt.header("alg").unwrap_or_default()
            ));
        };

        let id = jwt.header("kid");
        let thumbprint = if id.is_none() { jwt.header("x5t") } else { None };
        // As in Kafka, the algorithm that a key names is not enforced: some providers name one and sign with another.
        let fits = |key: &&Key| {
            let has_id = id.is_none() || key.id.as_deref() == id;
            let has_other_thumbprint = thumbprint
                .zip(key.thumbprint.as_deref())
                .is_some_and(|(named, actual)| named != actual);
            has_id && !has_other_thumbprint && algorithm.fits(&key.public)
        };
        // The limit bounds the work that one token of an unauthenticated client can cause.
        let mut keys = self.0.iter().filter(fits).take(TRIES_MAX).peekable();
        if keys.peek().is_none() {
            return Err(NoProof::UnknownKey);
        }

        if keys.any(|key| algorithm.has_signed(&key.public, jwt.signed.as_bytes(), &jwt.signature))
        {
            return Ok(());
        }
        // A token that names no key may have been signed with a newer one.
        if id.is_none() && thumbprint.is_none() {
            return Err(NoProof::UnknownKey);
        }
        wrong("the signature of the JWT is wrong".to_owned())
    }
}

impl Key {
    /// Reads one JWK. Returns `None` if it is malformed, unsupported, or not meant for signatures.
    fn parse(key: &Value) -> Option<Self> {
        let text = |name: &str| key.get(name).and_then(Value::as_str);
        // Some providers encode key numbers in standard base64 instead of base64url.
        let number =
            |name: &str| BASE64.decode(text(name)?.replace('+', "-").replace('/', "_")).ok();
        if text("use").is_some_and(|purpose| purpose != "sig") {
            return None;
        }

        let public = match text("kty")? {
            "RSA" => {
                let [modulus, exponent] =
                    ["n", "e"].map(|name| number(name).map(|number| significant(&number).to_vec()));
                Public::Rsa { modulus: modulus?, exponent: exponent? }
            }
            "EC" => {
                let curve = text("crv")?;
                let length: usize = match curve {
                    "P-256" => 32,
                    "P-384" => 48,
                    "P-521" => 66,
                    _ => return None,
                };
                // An uncompressed point: the byte 4, and then both coordinates at their full length.
                let mut point = vec![4];
                for name in ["x", "y"] {
                    point.extend(tls::padded(significant(&number(name)?), length)?);
                }
                Public::Curve(curve.to_owned(), point)
            }
            "OKP" => Public::Curve(text("crv")?.to_owned(), number("x")?),
            _ => return None,
        };
        Some(Self {
            id: text("kid").map(str::to_owned),
            thumbprint: text("x5t").map(str::to_owned),
            public,
        })
    }
}

enum Algorithm {
    Rsa(&'static RsaParameters),
    Curve(&'static str, &'static dyn VerificationAlgorithm),
    Es512,
}

impl Algorithm {
    fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "RS256" => Self::Rsa(&RSA_PKCS1_2048_8192_SHA256),
            "RS384" => Self::Rsa(&RSA_PKCS1_2048_8192_SHA384),
            "RS512" => Self::Rsa(&RSA_PKCS1_2048_8192_SHA512),
            "PS256" => Self::Rsa(&RSA_PSS_2048_8192_SHA256),
            "PS384" => Self::Rsa(&RSA_PSS_2048_8192_SHA384),
            "PS512" => Self::Rsa(&RSA_PSS_2048_8192_SHA512),
            "ES256" => Self::Curve("P-256", &ECDSA_P256_SHA256_FIXED),
            "ES384" => Self::Curve("P-384", &ECDSA_P384_SHA384_FIXED),
            "ES512" => Self::Es512,
            "EdDSA" => Self::Curve("Ed25519", &ED25519),
            _ => return None,
        })
    }

    fn fits(&self, key: &Public) -> bool {
        match (self, key) {
            (Self::Rsa(_), Public::Rsa { .. }) => true,
            (Self::Curve(curve, _), Public::Curve(key_curve, _)) => curve == key_curve,
            (Self::Es512, Public::Curve(key_curve, _)) => key_curve == "P-521",
            _ => false,
        }
    }

    fn has_signed(&self, key: &Public, text: &[u8], signature: &[u8]) -> bool {
        match (self, key) {
            (Self::Rsa(parameters), Public::Rsa { modulus, exponent }) => {
                RsaPublicKeyComponents { n: modulus, e: exponent }
                    .verify(parameters, text, signature)
                    .is_ok()
            }
            (Self::Curve(_, algorithm), Public::Curve(_, point)) => {
                UnparsedPublicKey::new(*algorithm, point).verify(text, signature).is_ok()
            }
            (Self::Es512, Public::Curve(_, point)) => {
                tls::is_es512_signature(point, text, signature)
            }
            _ => false,
        }
    }
}
