//! The stored form of a password.

use bytes::Bytes;

/// The keys that a broker stores for a user's password and one mechanism (RFC 5802). They are not printed.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct ScramCredential {
    /// The random salt.
    pub salt: Bytes,
    /// The hash of the client's key.
    pub stored_key: Bytes,
    pub server_key: Bytes,
    /// The number of iterations of the password's hash.
    pub iterations: i32,
}

impl std::fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ScramCredential")
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}
