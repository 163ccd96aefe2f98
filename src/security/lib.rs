//! The rules for peers: the security of listeners and connections, credentials, ACLs. No sockets.

// Decides whether a principal may perform an operation.
pub mod authorizer;
// Checks of dynamic changes to open listeners.
pub mod changes;
// Ranges of addresses in ACLs.
pub mod cidr;
// Filters of ACLs.
pub mod filter;
// The TLS and SASL configuration of a listener.
pub mod listener;
// The TLS and SASL configuration of connections to other nodes.
pub mod outbound;
// Users, as logins need them.
pub mod users;
// Kinds of resources, patterns, operations, permissions.
pub mod vocabulary;

#[cfg(test)]
mod tests;
