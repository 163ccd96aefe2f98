//! RSA-OAEP with SHA3-512 (RFC 8017, section 7.1) for keys of 32 bytes. Pure.
//!
//! The arithmetic is that of `crypto-bigint`, whose time does not depend on secrets. A message has a fixed length, so
//! its padding is checked by one comparison, which tells nothing about the place of a difference.

use crypto_bigint::Uint;
use crypto_bigint::modular::runtime_mod::{DynResidue, DynResidueParams};
use sha3::{Digest as _, Sha3_512};
use subtle::ConstantTimeEq as _;

use vltava_protocol::der::{self, Reader, significant};

const HASH_BYTES: usize = 64;
const MESSAGE_BYTES: usize = 32;

/// The numbers of a key pair, each with its most significant byte first.
pub(super) struct KeyPair {
    modulus: Vec<u8>,
    public: Vec<u8>,
    private: Vec<u8>,
}

/// The numbers of a key in PKCS #1, or within the frame of X.509 or PKCS #8.
fn numbers(key: &[u8]) -> Option<Vec<&[u8]>> {
    let mut parts = Reader::new(key).read(der::SEQUENCE)?.parts()?;
    let inner = parts.iter().find_map(|part| match part.tag {
        der::BIT_STRING => part.bits(),
        der::OCTET_STRING => Some(part.content),
        _ => None,
    });
    if let Some(inner) = inner {
        parts = Reader::new(inner).read(der::SEQUENCE)?.parts()?;
    }
    parts.iter().map(|part| (part.tag == der::INTEGER).then(|| significant(part.content))).collect()
}

impl KeyPair {
    /// Parses a key pair from its public and private keys in DER.
    pub(super) fn new(public: &[u8], private: &[u8]) -> Result<Self, String> {
        let public = numbers(public);
        let private = numbers(private);
        let Some(&[modulus, exponent]) = public.as_deref() else {
            return Err("the public key is not an RSA key".to_owned());
        };
        let Some(&[_, own_modulus, own_exponent, private, ..]) = private.as_deref() else {
            return Err(
                "the private key is not an RSA key, or is protected by a password".to_owned()
            );
        };

        if (modulus, exponent) != (own_modulus, own_exponent) {
            return Err("the public and the private key do not belong together".to_owned());
        }
        let is_odd = modulus.last().is_some_and(|last| last % 2 == 1);
        let fits = exponent.len().max(private.len()) <= modulus.len();
        if !(256..=512).contains(&modulus.len()) || !is_odd || !fits {
            return Err("keys must have 2048 to 4096 bits".to_owned());
        }
        Ok(Self { modulus: modulus.to_vec(), public: exponent.to_vec(), private: private.to_vec() })
    }

    /// The padding in front of a message: the hash of the empty label, zeros, and a one.
    fn padding(&self) -> Vec<u8> {
        let mut padding = Sha3_512::digest(b"").to_vec();
        padding.resize(self.modulus.len() - HASH_BYTES - MESSAGE_BYTES - 2, 0);
        padding.push(1);
        padding
    }

    /// Encrypts a key. `seed` is 64 random bytes.
    pub(super) fn wrap(&self, key: &[u8; MESSAGE_BYTES], seed: &[u8]) -> Vec<u8> {
        let mut block = [&[0], seed, &self.padding(), key].concat();
        let (seed, data) = block[1..].split_at_mut(HASH_BYTES);
        mask(data, seed);
        mask(seed, data);
        self.power(&block, &self.public)
    }

    /// Decrypts a key; none if it was not encrypted for this pair.
    pub(super) fn unwrap_key(&self, wrapped: &[u8]) -> Option<[u8; MESSAGE_BYTES]> {
        if wrapped.len() != self.modulus.len() || wrapped >= self.modulus.as_slice() {
            return None;
        }
        let mut block = self.power(wrapped, &self.private);
        let first = block[0];
        let (seed, data) = block[1..].split_at_mut(HASH_BYTES);
        mask(seed, data);
        mask(data, seed);
        let (padding, key) = data.split_last_chunk::<MESSAGE_BYTES>()?;
        bool::from(first.ct_eq(&0) & padding.ct_eq(&self.padding())).then_some(*key)
    }

    fn power(&self, base: &[u8], exponent: &[u8]) -> Vec<u8> {
        match self.modulus.len() {
            256 => power::<{ crypto_bigint::U2048::LIMBS }>(base, exponent, &self.modulus),
            _ => power::<{ crypto_bigint::U4096::LIMBS }>(base, exponent, &self.modulus),
        }
    }
}

/// The number in big-endian `bytes`, which may be fewer than its type has.
fn big_number<const LIMBS: usize>(bytes: &[u8]) -> Uint<LIMBS> {
    let padded = [&vec![0; Uint::<LIMBS>::BYTES - bytes.len()], bytes].concat();
    Uint::<LIMBS>::from_be_slice(&padded)
}

/// `base` to the power of `exponent`, with as many bytes as the odd `modulus`.
fn power<const LIMBS: usize>(base: &[u8], exponent: &[u8], modulus: &[u8]) -> Vec<u8> {
    let base =
        DynResidue::new(&big_number::<LIMBS>(base), DynResidueParams::new(&big_number(modulus)));
    let result =
        base.pow_bounded_exp(&big_number::<LIMBS>(exponent), 8 * exponent.len()).retrieve();
    let bytes: Vec<u8> =
        result.to_words().iter().rev().flat_map(|word| word.to_be_bytes()).collect();
    bytes[bytes.len() - modulus.len()..].to_vec()
}

/// XORs `target` with the MGF1 mask generated from `seed`.
fn mask(target: &mut [u8], seed: &[u8]) {
    for (counter, part) in (0_u32..).zip(target.chunks_mut(HASH_BYTES)) {
        let hash =
            Sha3_512::new().chain_update(seed).chain_update(counter.to_be_bytes()).finalize();
        for (byte, mask) in part.iter_mut().zip(hash) {
            *byte ^= mask;
        }
    }
}
