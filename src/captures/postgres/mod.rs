//! A client of PostgreSQL, with only what a capture needs.
//!
//! * `wire` cuts the server's messages, and `pgoutput` decodes those of logical replication. Both are pure.
//! * `login` opens a `connection`, which runs queries. `scram` is its part with the password.
//! * `replication` turns a connection into a stream of changes, whose texts `alphabet` may translate.
//! * `listing` has the tables of a publication, `catalog` describes tables and types, and `slot` the slot.
//! * `visibility` tells which transactions a query has seen.
//!
//! All values travel as text, in the forms that `login` asks for. So a row of a query and a row of
//! the stream are read by the same code.
//!
//! # Invariants
//!
//! * The server is not trusted. No size that it announces is allocated before the bytes have come, and
//!   each answer has a limit.
//! * Each name and each value in a statement passes [`identifier`] or [`literal`].

pub(crate) mod alphabet;
pub(crate) mod catalog;
pub(crate) mod connection;
pub(crate) mod listing;
pub(crate) mod login;
pub(crate) mod pgoutput;
pub(crate) mod replication;
mod scram;
pub(crate) mod slot;
#[cfg(test)]
mod tests;
pub(crate) mod visibility;
pub(crate) mod wire;

/// A position in the database's log, which PostgreSQL calls a log sequence number.
pub(crate) type Lsn = u64;
/// The id of a table or a type in the database's catalog. A table keeps it when it is renamed.
pub(crate) type Oid = u32;

/// Quotes the name of a table, a column or another object.
pub(crate) fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Quotes a value. A backslash needs no care, since `login` sets `standard_conforming_strings`.
pub(crate) fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Reads a position as PostgreSQL prints it: `16/B374D848`.
pub(crate) fn parse_lsn(text: &str) -> Option<Lsn> {
    let (high, low) = text.split_once('/')?;
    let high = u32::from_str_radix(high, 16).ok()?;
    let low = u32::from_str_radix(low, 16).ok()?;
    Some((u64::from(high) << 32) | u64::from(low))
}

/// The reverse of [`parse_lsn`].
pub(crate) fn lsn_text(lsn: Lsn) -> String {
    format!("{:X}/{:X}", lsn >> 32, lsn & u64::from(u32::MAX))
}
