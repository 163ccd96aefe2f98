//! The hash of a server's certificate by which a login is bound to its connection: `tls-server-end-point` of RFC 5929.

use ring::digest::{self, Algorithm, SHA256, SHA384, SHA512};

use super::certificate::Signed;
use vltava_protocol::der;

/// The beginnings of the identifiers of signatures with RSA and with ECDSA, and of those of hashes.
const RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1];
const ECDSA: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3];
const HASHES: &[u8] = &[0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2];

/// Hashes a `certificate` with the hash of its own signature. `None` if that has none, as with Ed25519.
pub fn end_point_hash(certificate: &[u8]) -> Option<Vec<u8>> {
    let mut parts = Signed::read(certificate)?.algorithm.inside();
    let mut id = parts.read(der::OBJECT_ID)?.content;

    // RSASSA-PSS names its hash in its parameters.
    if id.strip_prefix(RSA) == Some(&[10][..]) {
        let field = parts.read(der::SEQUENCE)?.inside().read(der::field(0))?;
        id = field.inside().read(der::SEQUENCE)?.inside().read(der::OBJECT_ID)?.content;
    }
    Some(digest::digest(hash_of(id)?, certificate).as_ref().to_vec())
}

fn hash_of(id: &[u8]) -> Option<&'static Algorithm> {
    let (last, family) = id.split_last()?;
    match (family, *last) {
        // SHA-256 also stands in for MD5 and SHA-1.
        (RSA, 4 | 5 | 11) | (ECDSA, 2) | (HASHES, 1) => Some(&SHA256),
        (RSA, 12) | (ECDSA, 3) | (HASHES, 2) => Some(&SHA384),
        (RSA, 13) | (ECDSA, 4) | (HASHES, 3) => Some(&SHA512),
        _ => None,
    }
}
