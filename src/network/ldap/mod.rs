//! A directory server (LDAP, Active Directory) as the source of passwords and groups.
//!
//! | file | job |
//! |---|---|
//! | `settings` | reads `ldap.*`, by the names of Confluent Platform |
//! | `filter` | reads the search filters of the settings |
//! | `connection` | one connection: TLS, binds, paged searches |
//! | `servers` | tries one server after the other, and knows whether all are away |
//! | `expiry` | finds out when the password for searches expires |
//! | `members` | the values by which groups list a user |
//! | `lookup` | finds a user's entry and its groups |
//! | `directory` | keeps the answers, renews them, and checks passwords |
//!
//! # Invariants
//!
//! - A name from a client is only ever a value in a filter's structure, never a part of its text.
//! - A list that may be incomplete is an error, and an error is temporary: the client is not told that it is wrong.
//! - A password that the directory has refused, a user's or our own, is not sent again soon, by any node.
//! - Referrals are never followed, and a connection that should have TLS never goes on without.
//! - Requests never wait for the directory. Only logins do, and a [`Lease`] ends them when its answer changes.

mod connection;
mod directory;
mod expiry;
mod filter;
mod lookup;
mod members;
mod servers;
mod settings;

pub use directory::{Directory, Kinship, Lease, Member};

/// The reason why the directory gave no answer.
#[derive(Debug)]
enum Trouble {
    /// No server serves. Earlier answers still count.
    Outage(String),
    /// The account for searches is refused. Earlier answers still count.
    Refused(String),
    /// The answer cannot be used, such as a list that is cut. Earlier answers are void.
    Unusable(String),
}

impl Trouble {
    fn text(&self) -> &str {
        let (Self::Outage(text) | Self::Refused(text) | Self::Unusable(text)) = self;
        text
    }
}
