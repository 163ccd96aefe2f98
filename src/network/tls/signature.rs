//! The cryptography behind TLS, and signatures that are checked by the public key of a certificate.

use std::sync::LazyLock;

use rustls::SignatureScheme;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, ring};
use rustls::pki_types::{SignatureVerificationAlgorithm, alg_id};

use super::certificate::Signed;
use super::curves::{P256_SHA512, P384_SHA512, P521_SHA256, P521_SHA384, P521_SHA512};
use vltava_protocol::der::{self, Reader};

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

/// The identifier of RSASSA-PSS, with its tag. Parameters follow it.
const PSS: &[u8] = &[der::OBJECT_ID, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 10];

/// RSA from 2048 bits on, P-256, P-384, P-521 and Ed25519, with SHA-2.
pub(super) static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
    let from_ring = provider().signature_verification_algorithms;
    // The first algorithm of a scheme is that of TLS 1.3. In TLS 1.2 a scheme leaves the curve open.
    let with_sha512: [Algorithm; 3] = [&P521_SHA512, &P384_SHA512, &P256_SHA512];
    let mapping = from_ring.mapping.iter().map(|(scheme, algorithms)| {
        let more: Option<Algorithm> = match *scheme {
            SignatureScheme::ECDSA_NISTP256_SHA256 => Some(&P521_SHA256),
            SignatureScheme::ECDSA_NISTP384_SHA384 => Some(&P521_SHA384),
            _ => None,
        };
        (*scheme, algorithms.iter().copied().chain(more).collect::<Vec<_>>())
    });

    // ECDSA with P-521 is slow, so it is the last choice.
    let mapping: Vec<_> = mapping
        .chain([(SignatureScheme::ECDSA_NISTP521_SHA512, with_sha512.to_vec())])
        .map(|(scheme, algorithms)| (scheme, &*algorithms.leak()))
        .collect();

    let others: [Algorithm; 2] = [&P521_SHA256, &P521_SHA384];
    let all = [from_ring.all, &with_sha512[..], &others[..]].concat();
    WebPkiSupportedAlgorithms { all: all.leak(), mapping: mapping.leak() }
});

/// The *ring* crypto provider. rustls prefers one with post-quantum key exchange, but `aws-lc-rs` encrypts no
/// faster, and adds minutes to the first build.
#[allow(deprecated)]
pub(super) fn provider() -> CryptoProvider {
    ring::default_provider()
}

/// Verifies a signature of `message` with this algorithm and a public key (a SubjectPublicKeyInfo).
pub(super) fn is_valid(algorithm: Algorithm, key: &[u8], message: &[u8], signature: &[u8]) -> bool {
    let parts = Reader::new(key).read(der::SEQUENCE).and_then(|key| key.parts());
    let Some([kind, bits]) = parts.as_deref() else { return false };

    // Treats a key that is restricted to RSASSA-PSS as an ordinary RSA key.
    let is_for_pss = kind.content.starts_with(PSS) && algorithm.signature_alg_id().starts_with(PSS);
    let rsa = alg_id::RSA_ENCRYPTION;
    let kind = if is_for_pss { rsa.as_ref() } else { kind.content };
    algorithm.public_key_alg_id().as_ref() == kind
        && bits
            .bits()
            .is_some_and(|key| algorithm.verify_signature(key, message, signature).is_ok())
}

impl Signed<'_> {
    /// Whether the signature is valid for the public key `key` (a SubjectPublicKeyInfo).
    pub(super) fn is_by(&self, key: &[u8]) -> bool {
        let named = self.algorithm.content;
        // Authorities write the same parameters of PSS in several ways. Only the right hash fits the signature.
        let is_named = |id: &[u8]| id == named || (id.starts_with(PSS) && named.starts_with(PSS));
        let mut algorithms = ALGORITHMS
            .all
            .iter()
            .filter(|algorithm| is_named(algorithm.signature_alg_id().as_ref()));
        algorithms.any(|algorithm| is_valid(*algorithm, key, self.body.whole, self.signature))
    }
}
