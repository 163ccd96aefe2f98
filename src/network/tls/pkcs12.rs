//! PKCS #12 key stores (RFC 7292), as keytool and OpenSSL write them.
//!
//! Java trusts only the certificates that keytool has marked. A store without marks and keys can only be meant as a
//! trust store, so all its certificates are trusted then.

use ring::{digest, hmac};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};

use super::password;
use super::store::{KeyEntry, Keys, Store};
use vltava_protocol::der::{self, Element, Reader};

const DATA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 7, 1];
const ENCRYPTED_DATA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 7, 6];
/// The kinds of bags; the last number tells which.
const BAG: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 12, 10, 1];
const FRIENDLY_NAME: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 20];
/// The attribute that links a key to its certificate.
const KEY_ID: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 21];
/// Java's mark of a trusted certificate.
const TRUSTED: &[u8] = &[0x60, 0x86, 0x48, 1, 0x86, 0xf9, 0x66, 0xad, 0xca, 0x7b, 1, 1];
/// PBMAC1 (RFC 9579).
const PBMAC1: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 5, 14];

const DAMAGED: &str = "the key store is damaged";
const WRONG: &str = "the password of the key store is wrong, or the file is damaged";

/// Reads a store. The passwords for keys are tried in their order.
pub(super) fn read(bytes: &[u8], password: Option<&str>, keys: Keys<'_>) -> Result<Store, String> {
    let bytes = der::from_ber(bytes).ok_or(DAMAGED)?;
    let mut parts = Reader::new(&bytes).read(der::SEQUENCE).ok_or(DAMAGED)?.inside();
    parts.read(der::INTEGER).ok_or(DAMAGED)?;
    let safe = content(&parts.read(der::SEQUENCE).ok_or(DAMAGED)?, password)?;
    if let (Some(mac), Some(password)) = (parts.read(der::SEQUENCE), password)
        && !is_intact(&mac, &safe, password)?
    {
        return Err(WRONG.to_owned());
    }

    let mut bags = Bags::default();
    let safe = der::from_ber(&safe).ok_or(DAMAGED)?;
    for part in Reader::new(&safe).read(der::SEQUENCE).ok_or(DAMAGED)?.inside() {
        let safe = der::from_ber(&content(&part, password)?).ok_or(DAMAGED)?;
        for bag in Reader::new(&safe).read(der::SEQUENCE).ok_or(DAMAGED)?.inside() {
            bags.add(&bag, keys)?;
        }
    }
    Ok(bags.into_store())
}

/// Returns the bytes in a `ContentInfo`, which is the wrapper around each part of the store. They
/// are either plain, or are decrypted with `password`.
fn content(info: &Element<'_>, password: Option<&str>) -> Result<Vec<u8>, String> {
    let mut parts = info.inside();
    let kind = parts.read(der::OBJECT_ID).ok_or(DAMAGED)?.content;
    let mut value = parts.read(der::field(0)).ok_or(DAMAGED)?.inside();
    if kind == DATA {
        return value
            .read(der::OCTET_STRING)
            .map(|data| data.content.to_vec())
            .ok_or_else(|| DAMAGED.to_owned());
    }

    if kind != ENCRYPTED_DATA {
        return Err("the key store is encrypted for a certificate, not by a password".to_owned());
    }
    // An EncryptedData: skip its version and the type of its content.
    let mut parts = value.read(der::SEQUENCE).ok_or(DAMAGED)?.inside();
    parts.read(der::INTEGER).ok_or(DAMAGED)?;
    let mut parts = parts.read(der::SEQUENCE).ok_or(DAMAGED)?.inside();
    parts.read(der::OBJECT_ID).ok_or(DAMAGED)?;
    let algorithm = parts.read(der::SEQUENCE).ok_or(DAMAGED)?;
    // The encrypted bytes have the tag [0]. They are one string (the primitive form, 0x80), or come
    // in pieces (the constructed form).
    let data = match parts.read(0x80) {
        Some(whole) => whole.content.to_vec(),
        None => der::joined(parts.read(der::field(0)).ok_or(DAMAGED)?.content),
    };

    let password = password.ok_or("the key store is encrypted, but its password is not set")?;
    password::decrypt(&algorithm, &data, password)
}

/// Whether `mac`, the store's MacData, matches its content `safe` and the password.
fn is_intact(mac: &Element<'_>, safe: &[u8], password: &str) -> Result<bool, String> {
    let mut parts = mac.inside();
    let mut info = parts.read(der::SEQUENCE).ok_or(DAMAGED)?.inside();
    let mut algorithm = info.read(der::SEQUENCE).ok_or(DAMAGED)?.inside();
    let expected = info.read(der::OCTET_STRING).ok_or(DAMAGED)?.content;
    let id = algorithm.read(der::OBJECT_ID).ok_or(DAMAGED)?.content;

    if id == PBMAC1 {
        // RFC 9579: the key of the MAC comes from PBKDF2.
        let mut parts = algorithm.read(der::SEQUENCE).ok_or(DAMAGED)?.inside();
        let derivation = parts.read(der::SEQUENCE).ok_or(DAMAGED)?;
        let function =
            parts.read(der::SEQUENCE).and_then(|function| function.inside().read(der::OBJECT_ID));
        // The last byte of the HMAC function's object id tells the hash, and thereby the key's
        // length.
        let (algorithm, length) = match function.ok_or(DAMAGED)?.content {
            [.., 9] => (hmac::HMAC_SHA256, 32),
            [.., 10] => (hmac::HMAC_SHA384, 48),
            _ => (hmac::HMAC_SHA512, 64),
        };
        let key = hmac::Key::new(algorithm, &password::pbkdf2(&derivation, password, length)?);
        return Ok(hmac::verify(&key, safe, expected).is_ok());
    }

    // Otherwise the key of the MAC is derived in the way of PKCS #12.
    let salt = parts.read(der::OCTET_STRING).ok_or(DAMAGED)?.content;
    let iterations =
        parts.read(der::INTEGER).map_or(Ok(1), |number| password::iterations(Some(number)))?;
    // The patterns are the object ids of the hashes.
    let (hash, algorithm) = match id {
        [0x2b, 14, 3, 2, 26] => {
            (&digest::SHA1_FOR_LEGACY_USE_ONLY, hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY)
        }
        [0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2, 1] => (&digest::SHA256, hmac::HMAC_SHA256),
        [0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2, 2] => (&digest::SHA384, hmac::HMAC_SHA384),
        [0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2, 3] => (&digest::SHA512, hmac::HMAC_SHA512),
        _ => return Err("the key store is signed by an algorithm that is not supported".to_owned()),
    };

    // An empty password has two forms in UTF-16, with and without a final zero, so each is tried.
    Ok(password::utf16_forms(password).into_iter().any(|password| {
        let key = password::derive(
            hash,
            password::FOR_MAC,
            &password,
            salt,
            iterations,
            hash.output_len(),
        );
        hmac::verify(&hmac::Key::new(algorithm, &key), safe, expected).is_ok()
    }))
}

/// The bags of all parts of a store.
#[derive(Default)]
struct Bags {
    keys: Vec<(String, Vec<u8>)>,
    /// Keys that were left encrypted.
    skipped: usize,
    certificates: Vec<(Attributes, CertificateDer<'static>)>,
}

impl Bags {
    /// Adds the key or the certificate in `bag`, which is PKCS #12's word for an entry of the
    /// store.
    fn add(&mut self, bag: &Element<'_>, keys: Keys<'_>) -> Result<(), String> {
        // The kinds of bags, by the last byte of their object ids.
        const PLAIN_KEY: u8 = 1;
        const ENCRYPTED_KEY: u8 = 2;
        const CERTIFICATE: u8 = 3;

        let mut parts = bag.inside();
        let kind = parts.read(der::OBJECT_ID).ok_or(DAMAGED)?.content;
        let value = parts.read(der::field(0)).ok_or(DAMAGED)?;
        let attributes = Attributes::read(parts.read(der::SET));

        match (kind.strip_prefix(BAG), keys) {
            // A trust store needs no private keys. They are only counted, because having keys
            // decides which of the store's certificates are trusted.
            (Some([PLAIN_KEY | ENCRYPTED_KEY]), Keys::Skip) => self.skipped += 1,
            (Some([PLAIN_KEY]), Keys::Read(_)) => {
                self.keys.push((attributes.alias, value.content.to_vec()))
            }
            (Some([ENCRYPTED_KEY]), Keys::Read(passwords)) => {
                let mut result = Err("its password is not set".to_owned());
                for password in passwords {
                    result = password::decrypt_key(value.content, password);
                    if result.is_ok() {
                        break;
                    }
                }
                let key =
                    result.map_err(|error| format!("the key {}: {error}", attributes.alias))?;
                self.keys.push((attributes.alias, key));
            }
            (Some([CERTIFICATE]), _) => {
                let mut parts = value.inside().read(der::SEQUENCE).ok_or(DAMAGED)?.inside();
                // Skip the type of the certificate.
                parts.read(der::OBJECT_ID).ok_or(DAMAGED)?;
                let bytes = parts
                    .read(der::field(0))
                    .and_then(|field| field.inside().read(der::OCTET_STRING));
                let certificate = CertificateDer::from(bytes.ok_or(DAMAGED)?.content.to_vec());
                self.certificates.push((attributes, certificate));
            }
            // Revocation lists and secrets are ignored.
            _ => {}
        }
        Ok(())
    }

    /// Builds the store. Each key gets all certificates, and finds its own chain among them.
    fn into_store(self) -> Store {
        let certificates: Vec<_> =
            self.certificates.iter().map(|(_, certificate)| certificate.clone()).collect();
        let is_marked = self.certificates.iter().any(|(attributes, _)| attributes.is_trusted);
        let has_keys = self.skipped > 0 || !self.keys.is_empty();
        // Trusted are the marked certificates, those of the keys in a trust store, and all of a store
        // that has neither marks nor keys.
        let is_trusted = |attributes: &Attributes| {
            attributes.is_trusted
                || (self.skipped > 0 && attributes.has_key)
                || !(has_keys || is_marked)
        };
        let trusted = self
            .certificates
            .into_iter()
            .filter(|(attributes, _)| is_trusted(attributes))
            .map(|(_, certificate)| certificate);
        let keys = self.keys.into_iter().map(|(alias, key)| {
            let key = PrivatePkcs8KeyDer::from(key).into();
            KeyEntry { alias, key, certificates: certificates.clone() }
        });
        Store { trusted: trusted.collect(), keys: keys.collect() }
    }
}

/// The attributes of a bag that matter here.
#[derive(Default)]
struct Attributes {
    alias: String,
    /// Whether Java has marked the certificate as trusted.
    is_trusted: bool,
    /// Whether the bag belongs to a private key of the store.
    has_key: bool,
}

impl Attributes {
    fn read(set: Option<Element<'_>>) -> Self {
        let mut attributes = Self::default();
        for attribute in set.into_iter().flat_map(|set| set.inside()) {
            let mut parts = attribute.inside();
            let kind = parts.read(der::OBJECT_ID).map(|kind| kind.content);
            if kind == Some(FRIENDLY_NAME) {
                // The name is in big-endian UTF-16.
                let name = parts.read(der::SET).and_then(|values| values.inside().next());
                let (units, _) = name.map_or(&[][..], |name| name.content).as_chunks::<2>();
                let units: Vec<u16> = units.iter().map(|unit| u16::from_be_bytes(*unit)).collect();
                attributes.alias = String::from_utf16_lossy(&units);
            }
            attributes.is_trusted |= kind == Some(TRUSTED);
            attributes.has_key |= kind == Some(KEY_ID);
        }
        attributes
    }
}
