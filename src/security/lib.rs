//! The security of listeners and connections: TLS and SASL settings, credentials and ACLs. No sockets.
//!
//! # Files
//!
//! * `authorizer.rs` allows or denies, by ACLs and super users.
//! * `subjects.rs`: the permissions for the subjects of the schema registry.
//! * `trusted.rs`: the topics that a permission for all topics does not let anybody change.
//! * `exposure.rs`: whether the copy of a topic admits more users than its original.
//! * `groups.rs`: the groups and roles of a login.
//! * `void.rs`: the ACLs that can never match.
//! * `presets.rs`: the usual roles, as sets of ACLs.
//! * `opa.rs`: the input for Open Policy Agent.
//! * `listener.rs`: a listener's TLS and mechanisms.
//! * `users.rs`: SCRAM credentials and tokens.
//! * `tokens.rs`: whether the users of a delegation token still exist.
//! * `basis.rs`: when the login of an open connection ends.

pub mod authorizer;
pub mod basis;
pub mod changes;
pub mod cidr;
pub mod exposure;
pub mod filter;
mod granted;
pub mod groups;
pub mod listener;
pub mod opa;
pub mod outbound;
pub mod presets;
pub mod subjects;
mod tokens;
pub mod trusted;
pub mod users;
pub mod vocabulary;
pub mod void;

#[cfg(test)]
mod tests;
