//! The rules for peers: the security of listeners and connections, credentials, ACLs. No sockets.

pub mod authorizer;
pub mod changes;
pub mod cidr;
pub mod filter;
pub mod listener;
pub mod outbound;
pub mod users;
pub mod vocabulary;

#[cfg(test)]
mod tests;
