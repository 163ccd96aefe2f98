//! Decrypts keys and certificates that a password protects: PKCS #5 (PBES1 and PBES2), and the schemes of PKCS #12 with
//! their derivation of keys (RFC 8018, RFC 7292). Java and OpenSSL have written the old ones for years.

use aes::cipher::block_padding::Pkcs7;
use aes::cipher::{BlockCipher, BlockDecryptMut, InnerIvInit, KeyInit};
use md5::{Digest, Md5};
use ring::{digest, pbkdf2};

use super::name::numbers;
use vltava_protocol::der::{self, Element, Reader};

/// The iteration limit, higher than any program writes, and the same as Java's. It is lower in tests, where damaged
/// files contain huge counts.
const ITERATIONS_MAX: u32 = if cfg!(test) { 200_000 } else { 5_000_000 };

const PBES2: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 5, 13];
const PBKDF2: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 5, 12];
/// `pbeWithMD5AndDES-CBC`, OpenSSL's choice until 1.1.
const MD5_AND_DES: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 5, 3];
/// The schemes of PKCS #12; the last number tells the cipher.
const PKCS12: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 12, 1];

/// The purposes for which PKCS #12 derives bytes from a password.
const FOR_KEY: u8 = 1;
const FOR_VECTOR: u8 = 2;
pub(super) const FOR_MAC: u8 = 3;

const WRONG: &str = "the password is wrong";
const DAMAGED: &str = "the encrypted part is damaged";

/// The PKCS #8 key within an encrypted one.
pub(super) fn decrypt_key(bytes: &[u8], password: &str) -> Result<Vec<u8>, String> {
    let mut parts = Reader::new(bytes).read(der::SEQUENCE).ok_or(DAMAGED)?.inside();
    let algorithm = parts.read(der::SEQUENCE).ok_or(DAMAGED)?;
    let data = parts.read(der::OCTET_STRING).ok_or(DAMAGED)?;
    let key = decrypt(&algorithm, data.content, password)?;
    // One wrong password in 256 leaves a padding that looks right.
    Reader::new(&key).read(der::SEQUENCE).ok_or(WRONG)?;
    Ok(key)
}

/// Decrypts `data` by the scheme that the AlgorithmIdentifier `algorithm` names: PBES2, PBES1 with MD5
/// and DES, or one of PKCS #12.
pub(super) fn decrypt(
    algorithm: &Element<'_>,
    data: &[u8],
    password: &str,
) -> Result<Vec<u8>, String> {
    let mut parts = algorithm.inside();
    let id = parts.read(der::OBJECT_ID).ok_or(DAMAGED)?.content;
    let parameters = parts.read(der::SEQUENCE).ok_or_else(|| unsupported(id))?;
    if id == PBES2 {
        return pbes2(&parameters, data, password);
    }

    let mut parts = parameters.inside();
    let salt = parts.read(der::OCTET_STRING).ok_or(DAMAGED)?.content;
    let iterations = iterations(parts.read(der::INTEGER))?;
    if id == MD5_AND_DES {
        // PBKDF1 (RFC 8018, 5.1): the repeated hash gives the key and the initialization vector.
        let mut key: [u8; 16] =
            Md5::new().chain_update(password).chain_update(salt).finalize().into();
        for _ in 1..iterations {
            key = Md5::digest(key).into();
        }
        return cbc(des::Des::new_from_slice(&key[..8]), &key[8..], data)
            .ok_or_else(|| WRONG.to_owned());
    }

    let Some([scheme]) = id.strip_prefix(PKCS12) else { return Err(unsupported(id)) };
    // PKCS #12 takes a password as UTF-16 with a final zero. Java leaves the zero out for an empty
    // password, so that has two forms, and each is tried.
    let mut result = Err(unsupported(id));
    for password in utf16_forms(password) {
        let derive = |purpose, length| {
            derive(&digest::SHA1_FOR_LEGACY_USE_ONLY, purpose, &password, salt, iterations, length)
        };
        let vector = derive(FOR_VECTOR, 8);
        // The schemes of RFC 7292, appendix C: RC4 with 128 and 40 bits, triple DES with three and two
        // keys, and RC2 with 128 and 40 bits.
        let plain = match scheme {
            1 => Some(rc4(&derive(FOR_KEY, 16), data)),
            2 => Some(rc4(&derive(FOR_KEY, 5), data)),
            3 => cbc(des::TdesEde3::new_from_slice(&derive(FOR_KEY, 24)), &vector, data),
            4 => cbc(des::TdesEde2::new_from_slice(&derive(FOR_KEY, 16)), &vector, data),
            5 => cbc(Ok(rc2::Rc2::new_with_eff_key_len(&derive(FOR_KEY, 16), 128)), &vector, data),
            6 => cbc(Ok(rc2::Rc2::new_with_eff_key_len(&derive(FOR_KEY, 5), 40)), &vector, data),
            _ => break,
        };
        result = plain.ok_or_else(|| WRONG.to_owned());
        if result.is_ok() {
            break;
        }
    }
    result
}

fn unsupported(id: &[u8]) -> String {
    format!(
        "it is encrypted with the unsupported algorithm {}: export it again with keytool or OpenSSL",
        numbers(id)
    )
}

/// The number of rounds in `element`.
pub(super) fn iterations(element: Option<Element<'_>>) -> Result<u32, String> {
    let number = element
        .and_then(|element| element.number())
        .filter(|number| (1..=ITERATIONS_MAX).contains(number));
    number.ok_or_else(|| format!("the number of iterations is not between 1 and {ITERATIONS_MAX}"))
}

/// Decrypts by PBES2, with a key from PBKDF2. The ciphers are AES-128, AES-192, AES-256 and triple DES.
fn pbes2(parameters: &Element<'_>, data: &[u8], password: &str) -> Result<Vec<u8>, String> {
    let mut parts = parameters.inside();
    let derivation = parts.read(der::SEQUENCE).ok_or(DAMAGED)?;
    let mut cipher = parts.read(der::SEQUENCE).ok_or(DAMAGED)?.inside();
    let id = cipher.read(der::OBJECT_ID).ok_or(DAMAGED)?.content;
    let vector = cipher.read(der::OCTET_STRING).ok_or_else(|| unsupported(id))?.content;

    let key = |length| pbkdf2(&derivation, password, length);
    // The patterns are the object ids of the ciphers, each in CBC mode.
    let plain = match id {
        [0x60, 0x86, 0x48, 1, 0x65, 3, 4, 1, 2] => {
            cbc(aes::Aes128::new_from_slice(&key(16)?), vector, data)
        }
        [0x60, 0x86, 0x48, 1, 0x65, 3, 4, 1, 22] => {
            cbc(aes::Aes192::new_from_slice(&key(24)?), vector, data)
        }
        [0x60, 0x86, 0x48, 1, 0x65, 3, 4, 1, 42] => {
            cbc(aes::Aes256::new_from_slice(&key(32)?), vector, data)
        }
        [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 3, 7] => {
            cbc(des::TdesEde3::new_from_slice(&key(24)?), vector, data)
        }
        _ => return Err(unsupported(id)),
    };
    plain.ok_or_else(|| WRONG.to_owned())
}

/// A key of `length` bytes, by an AlgorithmIdentifier of PBKDF2.
pub(super) fn pbkdf2(
    derivation: &Element<'_>,
    password: &str,
    length: usize,
) -> Result<Vec<u8>, String> {
    let mut parts = derivation.inside();
    let id = parts.read(der::OBJECT_ID).ok_or(DAMAGED)?.content;
    if id != PBKDF2 {
        return Err(unsupported(id));
    }
    let mut parts = parts.read(der::SEQUENCE).ok_or(DAMAGED)?.inside();
    let salt = parts.read(der::OCTET_STRING).ok_or(DAMAGED)?.content;
    let iterations = iterations(parts.read(der::INTEGER))?;
    // Skip the optional length of the key. The function is HMAC-SHA-1 unless one is named.
    parts.read(der::INTEGER);
    let function =
        parts.read(der::SEQUENCE).and_then(|function| function.inside().read(der::OBJECT_ID));
    let algorithm = match function.map(|function| function.content) {
        None | Some([0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 2, 7]) => pbkdf2::PBKDF2_HMAC_SHA1,
        Some([0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 2, 9]) => pbkdf2::PBKDF2_HMAC_SHA256,
        Some([0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 2, 10]) => pbkdf2::PBKDF2_HMAC_SHA384,
        Some([0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 2, 11]) => pbkdf2::PBKDF2_HMAC_SHA512,
        Some(id) => return Err(unsupported(id)),
    };

    let mut key = vec![0; length];
    let iterations = std::num::NonZeroU32::new(iterations).ok_or(DAMAGED)?;
    pbkdf2::derive(algorithm, iterations, salt, password.as_bytes(), &mut key);
    Ok(key)
}

/// Decrypts in CBC mode; none if the padding is wrong, as it is after a wrong password.
fn cbc<C: BlockCipher + BlockDecryptMut>(
    cipher: Result<C, aes::cipher::InvalidLength>,
    vector: &[u8],
    data: &[u8],
) -> Option<Vec<u8>> {
    let decryptor = cbc::Decryptor::inner_iv_slice_init(cipher.ok()?, vector).ok()?;
    let mut bytes = data.to_vec();
    let length = decryptor.decrypt_padded_mut::<Pkcs7>(&mut bytes).ok()?.len();
    bytes.truncate(length);
    Some(bytes)
}

fn rc4(key: &[u8], data: &[u8]) -> Vec<u8> {
    let mut state: [u8; 256] = std::array::from_fn(|index| index as u8);
    let mut j = 0_u8;
    for i in 0..256 {
        j = j.wrapping_add(state[i]).wrapping_add(key[i % key.len()]);
        state.swap(i, usize::from(j));
    }

    let mut i = 0_u8;
    let mut j = 0_u8;
    let mut output = Vec::with_capacity(data.len());
    for byte in data {
        i = i.wrapping_add(1);
        j = j.wrapping_add(state[usize::from(i)]);
        state.swap(usize::from(i), usize::from(j));
        let mask_index = state[usize::from(i)].wrapping_add(state[usize::from(j)]);
        output.push(byte ^ state[usize::from(mask_index)]);
    }
    output
}

/// A password as PKCS #12 takes it: UTF-16 with a zero at the end. For an empty one Java leaves out the zero.
pub(super) fn utf16_forms(password: &str) -> Vec<Vec<u8>> {
    let mut form: Vec<u8> = password.encode_utf16().flat_map(u16::to_be_bytes).collect();
    form.extend([0, 0]);
    if password.is_empty() { vec![form, Vec::new()] } else { vec![form] }
}

/// Derives `length` bytes from a password in the way of PKCS #12 (RFC 7292, appendix B). `purpose`
/// says whether they are for a key, an initialization vector or a MAC.
pub(super) fn derive(
    hash: &'static digest::Algorithm,
    purpose: u8,
    password: &[u8],
    salt: &[u8],
    iterations: u32,
    length: usize,
) -> Vec<u8> {
    let block = hash.block_len();
    let mut input =
        [repeat_to_whole_blocks(salt, block), repeat_to_whole_blocks(password, block)].concat();
    let mut out = Vec::with_capacity(length);

    // Each round yields one hash of output: that of a block of `purpose` bytes and the input,
    // hashed `iterations` times in all.
    loop {
        let mut context = digest::Context::new(hash);
        context.update(&vec![purpose; block]);
        context.update(&input);
        let mut round = context.finish();
        for _ in 1..iterations {
            round = digest::digest(hash, round.as_ref());
        }
        out.extend_from_slice(round.as_ref());
        if out.len() >= length {
            out.truncate(length);
            return out;
        }

        // More output is needed. The RFC varies the input for the next round by adding this round's
        // hash, and 1, to each of its blocks.
        for chunk in input.chunks_mut(block) {
            add_hash_plus_one(chunk, round.as_ref());
        }
    }
}

/// Repeats `bytes` up to the next multiple of the length `block`.
fn repeat_to_whole_blocks(bytes: &[u8], block: usize) -> Vec<u8> {
    let length = bytes.len().div_ceil(block) * block;
    bytes.iter().copied().cycle().take(length).collect()
}

/// Adds `hash`, repeated to the length of `block`, and one to `block`. Both are big-endian numbers
/// (RFC 7292, B.2).
fn add_hash_plus_one(block: &mut [u8], hash: &[u8]) {
    let mut carry = 1_u16;
    for (index, byte) in block.iter_mut().enumerate().rev() {
        let sum = u16::from(*byte) + u16::from(hash[index % hash.len()]) + carry;
        *byte = sum as u8;
        carry = sum >> 8;
    }
}
