//! The encryption of Aiven's format. Each remote segment has a key of its own for AES-256-GCM, which its manifest keeps
//! under one of the operator's RSA keys. A sealed chunk is a nonce, the encrypted bytes, and a tag.
//!
//! The key of a remote segment of an encrypted topic is split in two: the RSA key wraps one share, and the topic's
//! master key the other. So destroying either makes the segment unreadable. Such a key names its pair as `ID+master`,
//! which other programs refuse.

use std::collections::BTreeMap;
use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

use super::rsa::KeyPair;
use super::{Error, damaged};
use vltava_config::user_file;
use vltava_log::encryption::{KeyError, MasterKeys};
use vltava_protocol::encoding;
use vltava_protocol::random::entropy;

/// The number of bytes that encryption adds to a chunk.
pub(super) const SEAL_BYTES: usize = NONCE_LEN + 16;

/// The suffix of a key pair's id that marks a data key as also needing a master key.
const SPLIT: &str = "+master";

/// The files of the operator's keys.
#[derive(Clone, Debug)]
pub(super) struct KeyFiles {
    /// The id of the pair for new remote segments, which is among `pairs`.
    pub(super) active: String,
    /// The public and the private key, by their id.
    pub(super) pairs: BTreeMap<String, [PathBuf; 2]>,
}

/// The operator's RSA key pairs, by their id.
pub(super) struct KeyRing {
    active: String,
    pairs: BTreeMap<String, KeyPair>,
}

/// The key of one remote segment, and the additional data that its tags cover.
pub(super) struct DataKey {
    key: LessSafeKey,
    aad: Vec<u8>,
}

/// A [`DataKey`] in its wrapped form, as a manifest stores it.
pub(super) struct Wrapped {
    /// `ID:BASE64`.
    pub(super) data_key: String,
    pub(super) aad: String,
    /// The name of a master key, and the share that it has wrapped, in base64.
    pub(super) master: Option<(String, String)>,
}

impl Wrapped {
    /// Returns the id of the key pair, the key as that has encrypted it, and the AAD. Returns
    /// `None` if any of them is malformed or too long.
    fn decode(&self) -> Option<(&str, Vec<u8>, Vec<u8>)> {
        let (id, key) = self.data_key.split_once(':')?;
        let id = if self.master.is_some() { id.strip_suffix(SPLIT)? } else { id };
        let aad = STANDARD.decode(&self.aad).ok()?;
        if id.len() > 256 || aad.len() > 1_024 {
            return None;
        }
        Some((id, STANDARD.decode(key).ok()?, aad))
    }
}

fn invalid_key() -> Error {
    damaged("its manifest has no valid key")
}

fn random_secret() -> [u8; 32] {
    let halves = [entropy(), entropy()];
    std::array::from_fn(|index| halves[index / 16][index % 16])
}

fn xor(one: [u8; 32], other: [u8; 32]) -> [u8; 32] {
    std::array::from_fn(|index| one[index] ^ other[index])
}

/// The bytes of the first section of a PEM file.
fn read_pem(path: &PathBuf) -> Result<Vec<u8>, String> {
    let name = path.display();
    let bytes = user_file::read(path).map_err(|error| format!("{name} cannot be read: {error}"))?;
    let content = encoding::decode(&bytes).and_then(|text| {
        let body = text.split_once("-----BEGIN ")?.1.split("-----").nth(1)?;
        STANDARD.decode(body.split_whitespace().collect::<String>()).ok()
    });
    content.ok_or_else(|| format!("{name} is not a PEM key without a password"))
}

impl KeyRing {
    pub(super) fn read(files: &KeyFiles) -> Result<Self, String> {
        let mut pairs = BTreeMap::new();
        for (id, [public, private]) in &files.pairs {
            let pair =
                read_pem(public).and_then(|public| KeyPair::new(&public, &read_pem(private)?));
            pairs.insert(id.clone(), pair.map_err(|why| format!("the key pair {id}: {why}"))?);
        }
        Ok(Self { active: files.active.clone(), pairs })
    }

    /// The key for a new remote segment, which needs the master key `master` too.
    pub(super) fn new_key(
        &self,
        masters: &MasterKeys,
        master: Option<&str>,
    ) -> Result<(DataKey, Wrapped), Error> {
        let key = random_secret();
        let aad = random_secret();
        Ok((
            DataKey::new(&key, aad.to_vec()),
            self.wrap(key, STANDARD.encode(aad), masters, master)?,
        ))
    }

    /// Encrypts ("wraps") a segment's data key for its manifest, with the operator's active RSA
    /// key.
    ///
    /// If the topic has a `master` key, the data key is first split into two shares that XOR to it.
    /// The master key wraps one share, and the RSA key the other. `aad` is the segment's additional
    /// authenticated data for AES-GCM, in base64.
    fn wrap(
        &self,
        mut key: [u8; 32],
        aad: String,
        masters: &MasterKeys,
        master: Option<&str>,
    ) -> Result<Wrapped, Error> {
        let pair = self.pairs.get(&self.active).expect("the settings have checked the id");

        let mut id = self.active.clone();
        let mut master_share = None;
        if let Some(name) = master {
            let share = random_secret();
            let wrapped = masters.wrap(name, &aad, &share).map_err(Error::Refused)?;
            key = xor(key, share);
            master_share = Some((name.to_owned(), STANDARD.encode(wrapped)));
            // Append `+master` to the key's id, so that other programs do not take a share for the
            // key.
            id += SPLIT;
        }

        // RSA-OAEP needs a seed of 64 random bytes.
        let wrapped = pair.wrap(&key, [random_secret(), random_secret()].as_flattened());
        Ok(Wrapped {
            data_key: format!("{id}:{}", STANDARD.encode(wrapped)),
            aad,
            master: master_share,
        })
    }

    /// The same key under another master key, or under none.
    pub(super) fn rewrap(
        &self,
        wrapped: &Wrapped,
        masters: &MasterKeys,
        master: Option<&str>,
    ) -> Result<Wrapped, Error> {
        self.wrap(self.open(wrapped, masters)?.0, wrapped.aad.clone(), masters, master)
    }

    pub(super) fn unwrap_key(
        &self,
        wrapped: &Wrapped,
        masters: &MasterKeys,
    ) -> Result<DataKey, Error> {
        self.open(wrapped, masters).map(|(key, aad)| DataKey::new(&key, aad))
    }

    /// Unwraps a data key and its AAD. Without its master key, a remote segment counts as damaged, like a local one,
    /// unless Vault may still give that key.
    fn open(&self, wrapped: &Wrapped, masters: &MasterKeys) -> Result<([u8; 32], Vec<u8>), Error> {
        let (id, key, aad) = wrapped.decode().ok_or_else(invalid_key)?;
        let pair = self.pairs.get(id).ok_or_else(|| {
            Error::Refused(format!(
                "it is encrypted by the key pair {id:?}, which encryption.key.pairs lacks"
            ))
        })?;
        let key = pair
            .unwrap_key(&key)
            .ok_or_else(|| Error::Refused(format!("the key pair {id:?} cannot decrypt it")))?;

        let Some((name, share)) = &wrapped.master else { return Ok((key, aad)) };
        if name.len() > 1_024 || name.contains(char::is_control) {
            return Err(invalid_key());
        }
        let share = STANDARD.decode(share).map_err(|_| invalid_key())?;
        let share = masters.unwrap(name, &wrapped.aad, &share).map_err(|error| match error {
            KeyError::Lost(why) => damaged(why),
            KeyError::Unavailable(why) => Error::Unavailable(why),
        })?;
        Ok((xor(key, share), aad))
    }
}

impl DataKey {
    fn new(key: &[u8; 32], aad: Vec<u8>) -> Self {
        let key = UnboundKey::new(&AES_256_GCM, key).expect("the key has 32 bytes");
        Self { key: LessSafeKey::new(key), aad }
    }

    /// Encrypts a chunk under a new random nonce.
    pub(super) fn seal(&self, plain: &[u8]) -> Vec<u8> {
        let nonce = *entropy().first_chunk().expect("a nonce is shorter");
        let mut sealed = Vec::with_capacity(plain.len() + SEAL_BYTES);
        sealed.extend_from_slice(&nonce);
        sealed.extend_from_slice(plain);
        let nonce = Nonce::assume_unique_for_key(nonce);
        let aad = Aad::from(&self.aad);
        let tag = self.key.seal_in_place_separate_tag(nonce, aad, &mut sealed[NONCE_LEN..]);
        sealed.extend_from_slice(tag.expect("a chunk is far below the limit of GCM").as_ref());
        sealed
    }

    /// Decrypts a chunk in place.
    pub(super) fn open<'a>(&self, sealed: &'a mut [u8]) -> Result<&'a [u8], Error> {
        let opened = sealed.split_first_chunk_mut().and_then(|(nonce, rest)| {
            let nonce = Nonce::assume_unique_for_key(*nonce);
            self.key.open_in_place(nonce, Aad::from(&self.aad), rest).ok()
        });
        opened
            .map(|plain| &*plain)
            .ok_or_else(|| damaged("its encrypted bytes fail authentication"))
    }
}
