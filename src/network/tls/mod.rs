//! TLS: certificates, keys and settings. It has no sockets: [`Server`] and [`Client`] make the configurations that
//! rustls works with, by Kafka's `ssl.…` settings, and check the certificates of peers as Java would. HTTPS with the
//! system's authorities is left to webpki.
//!
//! Read in this order: `server` and `client`, then `trust` and `path` (whose certificate is accepted) and `identity`
//! (which one is shown), then `store` with the formats below it: `pem`, `pkcs12`, `jks`.
//!
//! Invariants:
//! * No error, log line or `Debug` text has a secret.
//! * Bytes from a peer never cause a panic, and use no more memory than their own size.
//! * A file that cannot be read leaves the configuration as it was.

mod cause;
mod certificate;
mod client;
mod constraints;
mod curves;
mod end_point;
mod host;
mod identity;
mod java_trust;
mod jks;
mod name;
mod outlook;
mod password;
mod path;
mod pem;
mod pkcs12;
mod policies;
mod revocation;
mod revoked_peer;
mod rules;
mod server;
mod settings;
mod signature;
mod store;
mod suites;
pub mod testing;
mod trial;
mod trust;
mod verifier;

#[cfg(test)]
mod tests;

pub use cause::{Cause, cause, explain};
pub use client::Client;
pub(crate) use curves::{is_es512_signature, padded};
pub use end_point::end_point_hash;
pub use outlook::{ExpiryReport, Role};
pub use pem::private_key;
pub use revoked_peer::PeerChain;
pub use server::{Ending, Server};

/// The text of a setting by Kafka's name (`ssl.keystore.location`); none if it is not set. The caller has resolved the
/// prefixes of listeners.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;
