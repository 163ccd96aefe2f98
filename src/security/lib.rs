//! The security of listeners and connections: TLS and SASL settings, credentials and ACLs. No sockets.

pub mod authorizer;
pub mod changes;
pub mod cidr;
pub mod filter;
mod granted;
pub mod groups;
pub mod listener;
pub mod opa;
pub mod outbound;
pub mod presets;
pub mod users;
pub mod vocabulary;

#[cfg(test)]
mod tests;
