//! The cryptography behind TLS, and signatures that are checked by the public key of a certificate.

use std::sync::LazyLock;

use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, ring};
use rustls::pki_types::SubjectPublicKeyInfoDer;
use webpki::RawPublicKeyEntity;

use super::certificate::Signed;

/// The algorithms of *ring*: RSA from 2048 bits on, P-256, P-384 and Ed25519, with SHA-2.
pub(super) static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> =
    LazyLock::new(|| provider().signature_verification_algorithms);

/// The cryptography of *ring*. rustls would rather have a provider with post-quantum key exchange, but the only one
/// takes longer to build than the rest of this program.
#[allow(deprecated)]
pub(super) fn provider() -> CryptoProvider {
    ring::default_provider()
}

impl Signed<'_> {
    /// Whether the owner of a key (a SubjectPublicKeyInfo) has signed this.
    pub(super) fn is_by(&self, key: &[u8]) -> bool {
        let key = SubjectPublicKeyInfoDer::from(key);
        let Ok(key) = RawPublicKeyEntity::try_from(&key) else { return false };
        let mut algorithms = ALGORITHMS
            .all
            .iter()
            .filter(|known| known.signature_alg_id().as_ref() == self.algorithm.content);
        algorithms.any(|algorithm| {
            key.verify_signature(*algorithm, self.body.whole, self.signature).is_ok()
        })
    }
}
