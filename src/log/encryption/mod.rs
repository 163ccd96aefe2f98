//! Encryption of stored records: master keys, data keys, and the stored form of a batch. It reads only the file of
//! master keys, and knows nothing of logs.
//!
//! ```text
//! master key ── wraps ──▶ data key ── encrypts ──▶ batch          all with AES-256-GCM
//! named by a topic        one for each segment     a nonce for each
//! in a file of its own    in the partition's directory (`log::data_keys`)
//! ```
//!
//! A data key is stored only in its wrapped form. So old data gets a new master key without being rewritten, and
//! without its master key it cannot be read by anybody.
//!
//! # What must stay true
//!
//! * A nonce is never used twice with a key: it is random, and not counted from anything that a crash, a truncation or
//!   a copied directory could turn back.
//! * No key appears in a log message, an error or the output of `Debug`.
//! * Everything in an encrypted batch is authenticated, its header too.

mod batch;
mod data_key;
mod key_file;
mod provider;
mod wrapped;

pub(crate) use batch::key_id;
pub use batch::{Nonces, OVERHEAD, control_batch, is_encrypted};
pub use data_key::DataKey;
pub use key_file::KeyFile;
pub use provider::{KeyError, KeyProvider, MasterKeys};
pub use wrapped::{Answer, WrappedKey};

#[cfg(test)]
mod tests;
