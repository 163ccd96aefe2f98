//! JKS, Java's original key store format, which begins with `fe ed fe ed`. Its keys are protected by a proprietary
//! scheme.

use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, digest};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};

use super::store::{KeyEntry, Keys, Store};
use crate::fields::Fields;
use vltava_protocol::der::{self, Reader};

pub(super) const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];

const KEY: u32 = 1;
const CERTIFICATE: u32 = 2;
/// Java adds these words to the password before it signs a store.
const INTEGRITY_SALT: &[u8] = b"Mighty Aphrodite";
const PROTECTED_KEY: &[u8] = &[0x2b, 6, 1, 4, 1, 0x2a, 2, 17, 1, 1];
const HASH: usize = 20;

const DAMAGED: &str = "the key store is damaged";

/// Reads a JKS store. Without a `password` its integrity is not checked.
///
/// For a key store, `keys` is `Read` with the passwords to try on each private key. For a trust
/// store it is `Skip`, and the private keys stay encrypted.
pub(super) fn read(bytes: &[u8], password: Option<&str>, keys: Keys<'_>) -> Result<Store, String> {
    // The file ends with a SHA-1 hash of the password, a fixed phrase, and all that precedes it.
    let (body, check) = bytes.split_last_chunk::<HASH>().ok_or(DAMAGED)?;
    if let Some(password) = password {
        let mut context = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
        context.update(&utf16(password));
        context.update(INTEGRITY_SALT);
        context.update(body);
        if context.finish().as_ref() != check {
            return Err("the password of the key store is wrong, or the file is damaged".to_owned());
        }
    }

    let mut input = Fields(body.get(MAGIC.len()..).ok_or(DAMAGED)?);
    let version = input.number32().ok_or(DAMAGED)?;
    let count = input.number32().ok_or(DAMAGED)?;
    let mut store = Store::default();
    for _ in 0..count {
        let kind = input.number32().ok_or(DAMAGED)?;
        let alias = String::from_utf8_lossy(input.counted16().ok_or(DAMAGED)?).into_owned();
        // Skip the time at which the entry was made.
        input.take(8).ok_or(DAMAGED)?;
        match kind {
            KEY => {
                let key = input.counted32().ok_or(DAMAGED)?;
                let chain_length = input.number32().ok_or(DAMAGED)?;
                let mut certificates = Vec::new();
                for _ in 0..chain_length {
                    certificates.push(certificate(&mut input, version).ok_or(DAMAGED)?);
                }

                // In a trust store, a key's own certificate is trusted, as in Java.
                let Keys::Read(passwords) = keys else {
                    store.trusted.extend(certificates.into_iter().next());
                    continue;
                };
                let key = passwords.iter().find_map(|password| unprotect(key, password));
                let key = key.ok_or_else(|| format!("the password of the key {alias} is wrong"))?;
                store.keys.push(KeyEntry {
                    alias,
                    key: PrivatePkcs8KeyDer::from(key).into(),
                    certificates,
                });
            }
            CERTIFICATE => {
                store.trusted.push(certificate(&mut input, version).ok_or(DAMAGED)?);
            }
            _ => return Err(DAMAGED.to_owned()),
        }
    }
    Ok(store)
}

fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

/// Decrypts a key; none if the password is wrong. The key is XORed with a chain of hashes that begins at a salt.
fn unprotect(key: &[u8], password: &str) -> Option<Vec<u8>> {
    let mut parts = Reader::new(key).read(der::SEQUENCE)?.inside();
    let algorithm = parts.read(der::SEQUENCE)?.inside().read(der::OBJECT_ID)?;
    let data = parts.read(der::OCTET_STRING)?.content;
    let (salt, data) = data.split_first_chunk::<HASH>()?;
    let (data, check) = data.split_last_chunk::<HASH>()?;
    if algorithm.content != PROTECTED_KEY {
        return None;
    }

    let password = utf16(password);
    let hash = |last: &[u8]| digest(&SHA1_FOR_LEGACY_USE_ONLY, &[&password, last].concat());
    let mut plain = Vec::with_capacity(data.len());
    let mut last = hash(salt);
    for chunk in data.chunks(HASH) {
        plain.extend(chunk.iter().zip(last.as_ref()).map(|(byte, mask)| byte ^ mask));
        last = hash(last.as_ref());
    }
    (hash(&plain).as_ref() == check).then_some(plain)
}

fn certificate(input: &mut Fields<'_>, version: u32) -> Option<CertificateDer<'static>> {
    // From version 2 on, the name of the certificate's type comes first.
    if version > 1 {
        input.counted16()?;
    }
    input.counted32().map(|bytes| CertificateDer::from(bytes.to_vec()))
}
