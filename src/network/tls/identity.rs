//! This node's own certificates, with their private keys.

use std::sync::Arc;

use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::{CertifiedKey, SigningKey};

use super::certificate::Certificate;
use super::curves::{P521Key, padded};
use super::name::{self, Name, numbers};
use super::store::KeyEntry;
use vltava_protocol::der::{self, Element, Reader};

const RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 1];
const ELLIPTIC_CURVE: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1];
const P256: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7];
const P384: &[u8] = &[0x2b, 0x81, 4, 0, 34];
const P521: &[u8] = &[0x2b, 0x81, 4, 0, 35];

/// The certificates that this side may show. A peer sees the first whose key it can check.
#[derive(Debug)]
pub(super) struct Identities(Vec<Identity>);

#[derive(Debug)]
struct Identity {
    alias: String,
    key: Arc<CertifiedKey>,
}

impl Identities {
    /// Joins each key with its chain. An error says why a key cannot be used.
    pub(super) fn new(entries: Vec<KeyEntry>) -> Result<Self, String> {
        let mut identities = Vec::new();
        for entry in entries {
            let alias = entry.alias.clone();
            let key = certified(entry).map_err(|error| format!("the key {alias}: {error}"))?;
            identities.push(Identity { alias, key: Arc::new(key) });
        }
        Ok(Self(identities))
    }

    /// When the first of the certificates expires, in seconds since 1970.
    pub(super) fn expire_at(&self) -> Option<i64> {
        let certificates = self.0.iter().filter_map(|identity| identity.key.cert.first());
        certificates.filter_map(|bytes| Some(Certificate::read(bytes)?.not_after)).min()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The chain of each key, its own certificate first.
    pub(super) fn chains(&self) -> impl Iterator<Item = &[CertificateDer<'static>]> {
        self.0.iter().map(|identity| &*identity.key.cert)
    }

    /// The keys that can sign by one of the `schemes`.
    fn choose(&self, schemes: &[SignatureScheme]) -> impl Iterator<Item = &Arc<CertifiedKey>> {
        self.0
            .iter()
            .map(|identity| &identity.key)
            .filter(|key| key.key.choose_scheme(schemes).is_some())
    }

    /// Checks that `newer` may replace these certificates.
    ///
    /// Another subject, or a missing alternative name, is more often a mistake than a renewal. So each
    /// is refused unless its flag allows it. Additional alternative names are accepted.
    pub(super) fn check_replacement(
        &self,
        newer: &Self,
        allows_new_subjects: bool,
        allows_new_names: bool,
    ) -> Result<(), String> {
        let Self(old_identities) = self;
        let Self(new_identities) = newer;
        let allows_everything = allows_new_subjects && allows_new_names;
        if !allows_everything && old_identities.len() != new_identities.len() {
            let old = old_identities.len();
            let new = new_identities.len();
            return Err(format!("the key store had {old} keys, and the new one has {new}"));
        }

        for (old, new) in old_identities.iter().zip(new_identities) {
            let (old_subject, old_names) = old.subject_and_names();
            let (new_subject, new_names) = new.subject_and_names();
            let alias = &old.alias;
            if !allows_new_subjects && !old_subject.eq_ignore_ascii_case(&new_subject) {
                return Err(format!(
                    "the certificate {alias} was for {old_subject}, and the new one is for {new_subject}: \
                     ssl.allow.dn.changes=true allows that"
                ));
            }
            if !allows_new_names && !old_names.iter().all(|name| new_names.contains(name)) {
                return Err(format!(
                    "the certificate {alias} was for {}, and the new one is for {}: ssl.allow.san.changes=true allows that",
                    old_names.join(", "),
                    new_names.join(", ")
                ));
            }
        }
        Ok(())
    }
}

impl Identity {
    /// The subject and the alternative names of the key's own certificate, as texts. They are empty
    /// where they cannot be read.
    fn subject_and_names(&self) -> (String, Vec<String>) {
        let Some(certificate) = self.key.cert.first().and_then(|bytes| Certificate::read(bytes))
        else {
            return (String::new(), Vec::new());
        };
        let names = certificate.alternative_names().map(|name| name.to_string()).collect();
        (name::java_text(&certificate.subject).unwrap_or_default(), names)
    }
}

impl ResolvesServerCert for Identities {
    /// Falls back to the first certificate, so that rustls detects and reports the mismatch.
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let first = self.0.first().map(|identity| &identity.key);
        self.choose(hello.signature_schemes()).next().or(first).cloned()
    }
}

impl ResolvesClientCert for Identities {
    /// Like Java, shows no certificate to a server that names its authorities, if none of them has signed it.
    fn resolve(
        &self,
        authorities: &[&[u8]],
        schemes: &[SignatureScheme],
    ) -> Option<Arc<CertifiedKey>> {
        let named: Vec<Name> = authorities
            .iter()
            .filter_map(|name| Reader::new(name).next())
            .map(|name| Name::normalize(&name))
            .collect();
        let is_named =
            |name: &Element<'_>| authorities.is_empty() || named.contains(&Name::normalize(name));
        let fits = |key: &&Arc<CertifiedKey>| {
            let mut chain = key.cert.iter().filter_map(|bytes| Certificate::read(bytes));
            chain.any(|certificate| is_named(&certificate.issuer) || is_named(&certificate.subject))
        };
        self.choose(schemes).find(fits).cloned()
    }

    fn has_certs(&self) -> bool {
        !self.is_empty()
    }
}

/// The key with its chain: its own certificate first, then those that lead to an authority.
fn certified(entry: KeyEntry) -> Result<CertifiedKey, String> {
    let mut pool = entry.certificates;
    let (index, key) = own_certificate(&entry.key, &pool)?;
    let mut chain = vec![pool.remove(index)];
    while let Some(last) = chain.last().and_then(|last| Certificate::read(last)) {
        let issuer = Name::normalize(&last.issuer);
        // Self-issued does not imply root: an authority's new key is signed by its old one, under the same name.
        let is_root = last.is_self_issued() && last.signed.is_by(last.public_key.whole);
        if is_root {
            break;
        }
        let issuer_index = pool.iter().position(|bytes| {
            Certificate::read(bytes)
                .is_some_and(|candidate| Name::normalize(&candidate.subject) == issuer)
        });
        let Some(index) = issuer_index else { break };
        chain.push(pool.remove(index));
    }
    Ok(CertifiedKey::new(chain, key))
}

/// Finds the certificate that belongs to `key`. Returns its index in `certificates`, and the key in
/// the form that signs.
fn own_certificate(
    key: &PrivateKeyDer<'_>,
    certificates: &[CertificateDer<'_>],
) -> Result<(usize, Arc<dyn SigningKey>), String> {
    let read = |bytes| Certificate::read(bytes).ok_or("its certificate is damaged");
    let signing_key = any_supported_type(key).ok().or_else(|| {
        // *ring* does not support the curve P-521.
        P521Key::read(key).map(|key| Arc::new(key) as Arc<dyn SigningKey>)
    });

    if let Some(key) = signing_key {
        for (index, bytes) in certificates.iter().enumerate() {
            let certificate = read(bytes)?;
            // A kind of key that cannot tell its public half is taken to match.
            let is_match = key
                .public_key()
                .is_none_or(|public| public.as_ref() == certificate.public_key.whole);
            if is_match {
                return Ok((index, key));
            }
        }
        return Err("it does not belong to the certificate beside it".to_owned());
    }

    // The key cannot be loaded by itself. Java leaves out the public half of a key for an elliptic
    // curve, so try it with the public key of each certificate.
    for (index, bytes) in certificates.iter().enumerate() {
        let with_public_key = with_public_key(key, &read(bytes)?).map(PrivatePkcs8KeyDer::from);
        if let Some(key) = with_public_key.and_then(|key| any_supported_type(&key.into()).ok()) {
            return Ok((index, key));
        }
    }
    Err(unusable(key, certificates.first().and_then(|bytes| Certificate::read(bytes))))
}

/// Rebuilds a PKCS #8 key for an elliptic curve, with the public key of `certificate` added. Java
/// writes such keys without their public half, and *ring* cannot load them then.
///
/// Returns `None` if key and certificate are for different curves.
fn with_public_key(key: &PrivateKeyDer<'_>, certificate: &Certificate<'_>) -> Option<Vec<u8>> {
    // Take the PKCS #8 key apart, and the SEC1 key that it wraps.
    let mut parts = Reader::new(key.secret_der()).read(der::SEQUENCE)?.inside();
    let version = parts.read(der::INTEGER)?;
    let algorithm = parts.read(der::SEQUENCE)?;
    let mut private =
        Reader::new(parts.read(der::OCTET_STRING)?.content).read(der::SEQUENCE)?.inside();
    let private_version = private.read(der::INTEGER)?;
    let number = der::significant(private.read(der::OCTET_STRING)?.content);

    let mut public_parts = certificate.public_key.inside();
    let curve = public_parts.read(der::SEQUENCE)?;
    let point = public_parts.read(der::BIT_STRING)?;
    if curve.whole != algorithm.whole {
        return None;
    }

    // Put the key together again. The private number is padded to the size of the curve, which is
    // that of one coordinate: the public key is one byte and two coordinates.
    let length = point.bits()?.len() / 2;
    let number = der::element(der::OCTET_STRING, &[&padded(number, length)?]);
    let public = der::element(der::field(1), &[point.whole]);
    let sec1_key = der::element(der::SEQUENCE, &[private_version.whole, &number, &public]);
    let wrapped = der::element(der::OCTET_STRING, &[&sec1_key]);
    Some(der::element(der::SEQUENCE, &[version.whole, algorithm.whole, &wrapped]))
}

/// Explains why `key` cannot be used, as far as its `certificate` tells.
fn unusable(key: &PrivateKeyDer<'_>, certificate: Option<Certificate<'_>>) -> String {
    const SUPPORTED: &str =
        "supported are RSA with 2048 to 4096 bits, the curves P-256, P-384 and P-521, and Ed25519";
    let kind = certificate.and_then(|certificate| describe_unsupported_key(&certificate));

    match kind {
        Some(kind) => format!("{kind} cannot be used; {SUPPORTED}"),
        None if Reader::new(key.secret_der()).next().is_none() => "it is damaged".to_owned(),
        None => {
            format!("it is damaged, or does not belong to the certificate beside it; {SUPPORTED}")
        }
    }
}

/// Describes the kind of a certificate's public key, for the error about a key that cannot be loaded.
/// Returns `None` if the kind is not the cause, as with a supported curve, or cannot be read.
fn describe_unsupported_key(certificate: &Certificate<'_>) -> Option<String> {
    let mut parts = certificate.public_key.inside();
    let mut algorithm = parts.read(der::SEQUENCE)?.inside();
    let id = algorithm.read(der::OBJECT_ID)?.content;
    let bits = parts.read(der::BIT_STRING)?.bits()?;
    Some(match id {
        RSA => {
            let modulus = Reader::new(bits).read(der::SEQUENCE)?.inside().read(der::INTEGER)?;
            format!("an RSA key of {} bits", der::significant(modulus.content).len() * 8)
        }
        ELLIPTIC_CURVE => match algorithm.read(der::OBJECT_ID)?.content {
            P256 | P384 | P521 => return None,
            curve => format!("a key for the elliptic curve {}", numbers(curve)),
        },
        id => format!("a key of the kind {}", numbers(id)),
    })
}
