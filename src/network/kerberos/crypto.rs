//! Encryption and checksums of Kerberos: AES with SHA-1 (RFC 3961, 3962) and with SHA-2 (RFC 8009).
//!
//! Older types (DES, triple DES, RC4) are broken, and Java refuses them too. They are named in the error.

use aes::cipher::{BlockDecrypt, BlockEncrypt, KeyInit};
use aes::{Aes128, Aes256, Block};
use ring::hmac;
use subtle::ConstantTimeEq;

const BLOCK: usize = 16;

/// An encryption type with its checksum.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Encryption {
    Aes128Sha1,
    Aes256Sha1,
    Aes128Sha256,
    Aes256Sha384,
}

/// The purpose of a derived key.
#[derive(Clone, Copy)]
enum Purpose {
    Checksum = 0x99,
    Encryption = 0xaa,
    Integrity = 0x55,
}

impl Encryption {
    /// All supported encryption types, the preferred ones first.
    pub(super) const ALL: [Self; 4] =
        [Self::Aes256Sha1, Self::Aes128Sha1, Self::Aes256Sha384, Self::Aes128Sha256];

    /// The encryption type with this etype number.
    pub(super) fn from_number(number: i64) -> Result<Self, String> {
        Self::ALL.into_iter().find(|encryption| encryption.number() == number).ok_or_else(|| {
            let supported = Self::ALL.map(Self::name).join(", ");
            format!(
                "the encryption type {} is not supported; these are: {supported}",
                name_of(number)
            )
        })
    }

    pub(super) const fn number(self) -> i64 {
        match self {
            Self::Aes128Sha1 => 17,
            Self::Aes256Sha1 => 18,
            Self::Aes128Sha256 => 19,
            Self::Aes256Sha384 => 20,
        }
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Aes128Sha1 => "aes128-cts-hmac-sha1-96",
            Self::Aes256Sha1 => "aes256-cts-hmac-sha1-96",
            Self::Aes128Sha256 => "aes128-cts-hmac-sha256-128",
            Self::Aes256Sha384 => "aes256-cts-hmac-sha384-192",
        }
    }

    /// Whether a lower-case word of `krb5.conf` means this type, alone or with others.
    pub(super) fn is_named(self, word: &str) -> bool {
        let short: &[&str] = match self {
            Self::Aes128Sha1 => &["aes128-cts", "aes128-sha1"],
            Self::Aes256Sha1 => &["aes256-cts", "aes256-sha1"],
            Self::Aes128Sha256 => &["aes128-sha2"],
            Self::Aes256Sha384 => &["aes256-sha2"],
        };
        [self.name(), "aes", "default"].contains(&word) || short.contains(&word)
    }

    /// The number of the checksum that belongs to the type.
    pub(super) const fn checksum_number(self) -> i64 {
        match self {
            Self::Aes128Sha1 => 15,
            Self::Aes256Sha1 => 16,
            Self::Aes128Sha256 => 19,
            Self::Aes256Sha384 => 20,
        }
    }

    const fn key_length(self) -> usize {
        match self {
            Self::Aes128Sha1 | Self::Aes128Sha256 => 16,
            Self::Aes256Sha1 | Self::Aes256Sha384 => 32,
        }
    }

    const fn checksum_length(self) -> usize {
        match self {
            Self::Aes128Sha1 | Self::Aes256Sha1 => 12,
            Self::Aes128Sha256 => 16,
            Self::Aes256Sha384 => 24,
        }
    }

    /// The HMAC of `parts`, truncated to this type's length.
    fn hash(self, key: &[u8], parts: &[&[u8]]) -> Vec<u8> {
        self.full_hash(key, parts).as_ref()[..self.checksum_length()].to_vec()
    }

    fn full_hash(self, key: &[u8], parts: &[&[u8]]) -> hmac::Tag {
        let algorithm = match self {
            Self::Aes128Sha1 | Self::Aes256Sha1 => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
            Self::Aes128Sha256 => hmac::HMAC_SHA256,
            Self::Aes256Sha384 => hmac::HMAC_SHA384,
        };
        hmac::sign(&hmac::Key::new(algorithm, key), &parts.concat())
    }
}

/// The name of an encryption type that may be unknown.
fn name_of(number: i64) -> String {
    let name = match number {
        1 => "des-cbc-crc",
        2 => "des-cbc-md4",
        3 => "des-cbc-md5",
        16 => "des3-cbc-sha1",
        23 => "arcfour-hmac",
        24 => "arcfour-hmac-exp",
        25 => "camellia128-cts-cmac",
        26 => "camellia256-cts-cmac",
        _ => return number.to_string(),
    };
    format!("{name} ({number})")
}

/// A key with its encryption type.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Key {
    encryption: Encryption,
    bytes: Vec<u8>,
}

impl std::fmt::Debug for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.encryption.name())
    }
}

impl Key {
    pub(super) fn new(encryption: Encryption, bytes: &[u8]) -> Result<Self, String> {
        if bytes.len() != encryption.key_length() {
            return Err(format!("a key of {} has {} bytes", encryption.name(), bytes.len()));
        }
        Ok(Self { encryption, bytes: bytes.to_vec() })
    }

    /// A new key that nobody can guess.
    pub(super) fn random(encryption: Encryption) -> Self {
        let mut bytes =
            [vltava_protocol::random::entropy(), vltava_protocol::random::entropy()].concat();
        bytes.truncate(encryption.key_length());
        Self { encryption, bytes }
    }

    pub(super) const fn encryption(&self) -> Encryption {
        self.encryption
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Derives a key from this one. Kerberos never uses a key directly: it derives a separate one
    /// for each `purpose` (encryption, integrity, checksum) and each kind of message, which `usage`
    /// numbers.
    fn derive(&self, usage: u32, purpose: Purpose) -> Vec<u8> {
        let [a, b, c, d] = usage.to_be_bytes();
        let label = [a, b, c, d, purpose as u8];
        // RFC 8009 gives the HMAC keys of this type 192 bits, although its AES key has 256.
        let length = match (self.encryption, purpose) {
            (Encryption::Aes256Sha384, Purpose::Checksum | Purpose::Integrity) => 24,
            _ => self.encryption.key_length(),
        };

        // The older types derive keys by encryption (RFC 3961), the newer ones by HMAC (RFC 8009).
        let mut derived = match self.encryption {
            Encryption::Aes128Sha1 | Encryption::Aes256Sha1 => {
                // Stretch the label to one AES block ("n-fold"), and encrypt it. Encrypting the
                // result again gives a second block, which a key of 256 bits needs.
                let cipher = Cipher::new(&self.bytes);
                let first = cipher.encrypt(fold(label));
                [first, cipher.encrypt(first)].concat()
            }
            Encryption::Aes128Sha256 | Encryption::Aes256Sha384 => {
                let bits = u32::try_from(length * 8).expect("a key has few bits").to_be_bytes();
                // A counter of 1, the label, a separator, and the length of the key in bits.
                let parts: [&[u8]; 4] = [&[0, 0, 0, 1], &label, &[0], &bits];
                self.encryption.full_hash(&self.bytes, &parts).as_ref().to_vec()
            }
        };
        derived.truncate(length);
        derived
    }

    /// Encrypts `plain` together with its checksum.
    pub(super) fn encrypt(&self, usage: u32, plain: &[u8]) -> Vec<u8> {
        self.encrypt_with(usage, plain, vltava_protocol::random::entropy())
    }

    /// Encrypts `plain` after `confounder`, the random block that makes equal texts look different.
    fn encrypt_with(&self, usage: u32, plain: &[u8], confounder: [u8; BLOCK]) -> Vec<u8> {
        let cipher = Cipher::new(&self.derive(usage, Purpose::Encryption));
        let integrity = self.derive(usage, Purpose::Integrity);
        let plain = [&confounder, plain].concat();
        let mut sealed = cipher.encrypt_all(&plain);

        // The older types protect the plain text, the newer ones the encrypted text.
        let checksum = match self.encryption {
            Encryption::Aes128Sha1 | Encryption::Aes256Sha1 => {
                self.encryption.hash(&integrity, &[&plain])
            }
            _ => self.encryption.hash(&integrity, &[&[0; BLOCK], &sealed]),
        };
        sealed.extend(checksum);
        sealed
    }

    /// Decrypts the output of [`Key::encrypt`], which is the cipher text followed by a checksum. `usage`
    /// is Kerberos' number for the kind of message. `None` if the key is wrong or the data was modified.
    pub(super) fn decrypt(&self, usage: u32, sealed: &[u8]) -> Option<Vec<u8>> {
        let length = sealed.len().checked_sub(self.encryption.checksum_length())?;
        let (cipher_text, checksum) = sealed.split_at(length);
        if cipher_text.len() < BLOCK {
            return None;
        }

        let cipher = Cipher::new(&self.derive(usage, Purpose::Encryption));
        let integrity = self.derive(usage, Purpose::Integrity);
        let is_intact = |parts: &[&[u8]]| -> bool {
            self.encryption.hash(&integrity, parts).ct_eq(checksum).into()
        };

        // The checksum of the SHA-1 types covers the plain text. That of the SHA-2 types covers the
        // initialization vector, which is a block of zeros, and the cipher text.
        let mut plain = match self.encryption {
            Encryption::Aes128Sha1 | Encryption::Aes256Sha1 => {
                let plain = cipher.decrypt_all(cipher_text);
                if !is_intact(&[&plain]) {
                    return None;
                }
                plain
            }
            Encryption::Aes128Sha256 | Encryption::Aes256Sha384 => {
                if !is_intact(&[&[0; BLOCK], cipher_text]) {
                    return None;
                }
                cipher.decrypt_all(cipher_text)
            }
        };

        // Drop the confounder: the block of random bytes with which every plain text begins.
        plain.drain(..BLOCK);
        Some(plain)
    }

    /// The checksum of `parts`, one after the other.
    pub(super) fn checksum(&self, usage: u32, parts: &[&[u8]]) -> Vec<u8> {
        self.encryption.hash(&self.derive(usage, Purpose::Checksum), parts)
    }

    pub(super) const fn checksum_length(&self) -> usize {
        self.encryption.checksum_length()
    }

    /// Whether `checksum` is that of `parts`.
    pub(super) fn verify(&self, usage: u32, parts: &[&[u8]], checksum: &[u8]) -> bool {
        self.checksum(usage, parts).ct_eq(checksum).into()
    }
}

/// AES in the mode CBC with ciphertext stealing (CBC-CS3), which needs no padding.
enum Cipher {
    Aes128(Box<Aes128>),
    Aes256(Box<Aes256>),
}

impl Cipher {
    fn new(key: &[u8]) -> Self {
        const LENGTH: &str = "a derived key has the length of its cipher";
        if key.len() == 16 {
            Self::Aes128(Box::new(Aes128::new_from_slice(key).expect(LENGTH)))
        } else {
            Self::Aes256(Box::new(Aes256::new_from_slice(key).expect(LENGTH)))
        }
    }

    fn encrypt(&self, block: [u8; BLOCK]) -> [u8; BLOCK] {
        let mut block = Block::from(block);
        match self {
            Self::Aes128(aes) => aes.encrypt_block(&mut block),
            Self::Aes256(aes) => aes.encrypt_block(&mut block),
        }
        block.into()
    }

    fn decrypt(&self, block: [u8; BLOCK]) -> [u8; BLOCK] {
        let mut block = Block::from(block);
        match self {
            Self::Aes128(aes) => aes.decrypt_block(&mut block),
            Self::Aes256(aes) => aes.decrypt_block(&mut block),
        }
        block.into()
    }

    /// Encrypts one block or more.
    fn encrypt_all(&self, plain: &[u8]) -> Vec<u8> {
        let mut previous = [0; BLOCK];
        let mut blocks: Vec<[u8; BLOCK]> = Vec::with_capacity(plain.len().div_ceil(BLOCK));
        for chunk in plain.chunks(BLOCK) {
            // The last plaintext block is padded with zeros for the XOR.
            previous = self.encrypt(xor(previous, chunk));
            blocks.push(previous);
        }
        swap_last(&mut blocks);
        let mut sealed = blocks.concat();
        sealed.truncate(plain.len());
        sealed
    }

    /// Decrypts one block or more.
    fn decrypt_all(&self, sealed: &[u8]) -> Vec<u8> {
        let mut blocks: Vec<[u8; BLOCK]> =
            sealed.chunks(BLOCK).map(|chunk| xor([0; BLOCK], chunk)).collect();
        if let [.., last_but_one, last] = &mut blocks[..] {
            // The missing tail of the last block is recovered from the block before it.
            let length = (sealed.len() - 1) % BLOCK + 1;
            last[length..].copy_from_slice(&self.decrypt(*last_but_one)[length..]);
        }
        swap_last(&mut blocks);

        let mut previous = [0; BLOCK];
        let mut plain = Vec::with_capacity(blocks.len() * BLOCK);
        for block in blocks {
            plain.extend(xor(previous, &self.decrypt(block)));
            previous = block;
        }
        plain.truncate(sealed.len());
        plain
    }
}

fn swap_last(blocks: &mut [[u8; BLOCK]]) {
    if let [.., last_but_one, last] = blocks {
        std::mem::swap(last_but_one, last);
    }
}

fn xor(mut block: [u8; BLOCK], chunk: &[u8]) -> [u8; BLOCK] {
    for (byte, other) in block.iter_mut().zip(chunk) {
        *byte ^= other;
    }
    block
}

/// Stretches a label to a block: `n-fold` of RFC 3961. Sixteen copies, each rotated by 13 bits more than the one
/// before, are added up block by block, with the carry going round.
fn fold(label: [u8; 5]) -> [u8; BLOCK] {
    const BITS: usize = 40;
    let mut sums = [0_u32; BLOCK];
    for index in 0..5 * BLOCK {
        let copy = index / 5;
        let byte = index % 5;
        let start = (byte * 8 + BITS * 13 - 13 * copy) % BITS;
        let pair = u16::from_be_bytes([label[start / 8], label[(start / 8 + 1) % 5]]);
        sums[index % BLOCK] += u32::from((pair >> (8 - start % 8)) & 0xff);
    }

    while sums.iter().any(|sum| *sum > 0xff) {
        let carries = sums.map(|sum| sum >> 8);
        for index in 0..BLOCK {
            sums[index] = (sums[index] & 0xff) + carries[(index + 1) % BLOCK];
        }
    }
    sums.map(|sum| u8::try_from(sum).expect("all carries were folded in"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys() -> [Key; 4] {
        Encryption::ALL.map(|encryption| {
            let bytes: Vec<u8> = (0..32).take(encryption.key_length()).collect();
            Key::new(encryption, &bytes).expect("the length is right")
        })
    }

    /// RFC 3962, appendix B.
    #[test]
    fn ciphertext_is_stolen_as_the_standard_says() {
        let cipher = Cipher::new(b"chicken teriyaki");
        let text = b"I would like the General Gau's Chicken, please,";

        for (length, expected) in [
            (17, "c6353568f2bf8cb4d8a580362da7ff7f97"),
            (31, "fc00783e0efdb2c1d445d4c8eff7ed2297687268d6ecccc0c07b25e25ecfe5"),
            (32, "39312523a78662d5be7fcbcc98ebf5a897687268d6ecccc0c07b25e25ecfe584"),
        ] {
            assert_eq!(
                vltava_protocol::encoding::hex(&cipher.encrypt_all(&text[..length])),
                expected
            );
        }
    }

    #[test]
    fn plaintexts_of_all_lengths_round_trip() {
        let text: Vec<u8> = (0..70).collect();
        for key in keys() {
            for length in 0..text.len() {
                let sealed = key.encrypt(3, &text[..length]);
                assert_eq!(
                    key.decrypt(3, &sealed).as_deref(),
                    Some(&text[..length]),
                    "{key:?}, {length}"
                );
                assert_eq!(key.decrypt(4, &sealed), None);
                assert_eq!(key.decrypt(3, &sealed[..sealed.len() - 1]), None);
            }
        }
    }

    #[test]
    fn errors_name_obsolete_encryption_types() {
        let error = Encryption::from_number(23).expect_err("it is broken");
        assert!(
            error.starts_with("the encryption type arcfour-hmac (23) is not supported"),
            "{error}"
        );
    }
}
