//! The signatures of ECDSA that Java knows and *ring* does not: all by the curve P-521, and those with SHA-512.
//!
//! These signatures are several times slower than those of *ring*, which handles all others.

use std::fmt;

use p521::ecdsa::signature::Signer as _;
use p521::ecdsa::signature::hazmat::PrehashVerifier;
use p521::elliptic_curve::sec1::ToEncodedPoint;
use ring::digest::{self, SHA256, SHA384, SHA512};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm,
    SubjectPublicKeyInfoDer, alg_id,
};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{SignatureAlgorithm, SignatureScheme};

use vltava_protocol::der::{self, Reader};

/// The bytes of a number of P-521.
const P521_BYTES: usize = 66;

#[derive(Clone, Copy, Debug)]
enum Curve {
    P256,
    P384,
    P521,
}

impl Curve {
    /// The bytes of each of the two numbers of a signature.
    const fn bytes(self) -> usize {
        match self {
            Self::P256 => 32,
            Self::P384 => 48,
            Self::P521 => P521_BYTES,
        }
    }

    /// Verifies a signature of `hash` by the public key `point`. The signature is two full-length numbers.
    fn has_signed(self, point: &[u8], hash: &[u8], signature: &[u8]) -> bool {
        // Pads the hash: the ECDSA crates refuse one that is much shorter than the curve's field size.
        let hash = padded(hash, self.bytes()).unwrap_or_else(|| hash.to_vec());
        macro_rules! by {
            ($curve:ident) => {
                $curve::ecdsa::VerifyingKey::from_sec1_bytes(point).and_then(|key| {
                    key.verify_prehash(&hash, &$curve::ecdsa::Signature::from_slice(signature)?)
                })
            };
        }
        let checked = match self {
            Self::P256 => by!(p256),
            Self::P384 => by!(p384),
            Self::P521 => by!(p521),
        };
        checked.is_ok()
    }
}

/// Left-pads a number with zeros; none if it is longer than `length`.
pub(crate) fn padded(number: &[u8], length: usize) -> Option<Vec<u8>> {
    Some([&vec![0; length.checked_sub(number.len())?], number].concat())
}

/// Verifies an ES512 signature, as in signed tokens, of `message` by the P-521 public key `point`.
pub(crate) fn is_es512_signature(point: &[u8], message: &[u8], signature: &[u8]) -> bool {
    Curve::P521.has_signed(point, digest::digest(&SHA512, message).as_ref(), signature)
}

/// A curve with a hash, and the identifier of such signatures.
#[derive(Debug)]
pub(super) struct Ecdsa(Curve, &'static digest::Algorithm, AlgorithmIdentifier);

pub(super) static P256_SHA512: Ecdsa = Ecdsa(Curve::P256, &SHA512, alg_id::ECDSA_SHA512);
pub(super) static P384_SHA512: Ecdsa = Ecdsa(Curve::P384, &SHA512, alg_id::ECDSA_SHA512);
pub(super) static P521_SHA256: Ecdsa = Ecdsa(Curve::P521, &SHA256, alg_id::ECDSA_SHA256);
pub(super) static P521_SHA384: Ecdsa = Ecdsa(Curve::P521, &SHA384, alg_id::ECDSA_SHA384);
pub(super) static P521_SHA512: Ecdsa = Ecdsa(Curve::P521, &SHA512, alg_id::ECDSA_SHA512);

impl SignatureVerificationAlgorithm for Ecdsa {
    /// Verifies a DER-encoded ECDSA `signature` of `message` with the public key `point`.
    fn verify_signature(
        &self,
        point: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let Self(curve, hash, _) = self;

        // The signature is a sequence of the two numbers r and s. The ECDSA crates want them side
        // by side, each padded with zeros to the size of the curve.
        let numbers = Reader::new(signature)
            .read(der::SEQUENCE)
            .and_then(|sequence| sequence.parts())
            .filter(|numbers| numbers.len() == 2)
            .ok_or(InvalidSignature)?;
        let signature = numbers
            .iter()
            .map(|number| padded(der::significant(number.content), curve.bytes()))
            .collect::<Option<Vec<_>>>()
            .ok_or(InvalidSignature)?
            .concat();

        let hash = digest::digest(hash, message);
        if curve.has_signed(point, hash.as_ref(), &signature) {
            Ok(())
        } else {
            Err(InvalidSignature)
        }
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.0 {
            Curve::P256 => alg_id::ECDSA_P256,
            Curve::P384 => alg_id::ECDSA_P384,
            Curve::P521 => alg_id::ECDSA_P521,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.2
    }
}

/// A private key of P-521, with its public point.
#[derive(Clone)]
pub(super) struct P521Key {
    private: p521::ecdsa::SigningKey,
    point: Vec<u8>,
}

impl P521Key {
    /// Reads a private key for the curve P-521, in PKCS #8 or SEC1. Returns `None` for any other key.
    pub(super) fn read(key: &PrivateKeyDer<'_>) -> Option<Self> {
        let mut parts = Reader::new(key.secret_der()).read(der::SEQUENCE)?.inside();
        // Skip the version. Only in SEC1 does the private number follow at once.
        parts.read(der::INTEGER)?;
        let mut private = parts.read(der::OCTET_STRING);

        // The key is only accepted if it names the curve P-521.
        let is_p521 = match parts.next()? {
            // SEC1: the curve's OID follows the private number. The constant ends with that OID.
            curve if private.is_some() => {
                !curve.content.is_empty() && alg_id::ECDSA_P521.ends_with(curve.content)
            }
            // PKCS #8: the algorithm with the curve comes first. It is followed by a wrapped SEC1
            // key, whose second element is the private number.
            algorithm => {
                let sec1 = Reader::new(parts.read(der::OCTET_STRING)?.content);
                private = sec1.flat_map(|key| key.inside()).nth(1);
                algorithm.content == alg_id::ECDSA_P521.as_ref()
            }
        };
        if !is_p521 {
            return None;
        }

        let number = padded(der::significant(private?.content), P521_BYTES)?;
        let public = p521::SecretKey::from_slice(&number).ok()?.public_key();
        let is_compressed = false;
        let point = public.to_encoded_point(is_compressed).as_bytes().to_vec();
        Some(Self { private: p521::ecdsa::SigningKey::from_slice(&number).ok()?, point })
    }
}

impl fmt::Debug for P521Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key of P-521")
    }
}

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&self.scheme()).then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(public_key_to_spki(&alg_id::ECDSA_P521, &self.point))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        let signature: p521::ecdsa::Signature = self
            .private
            .try_sign(message)
            .map_err(|_| rustls::Error::General("the key cannot sign".to_owned()))?;
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}
