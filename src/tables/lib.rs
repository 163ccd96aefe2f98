//! Topics as Apache Iceberg tables. A table is a second copy, written by one consumer inside a broker.
//!
//! ```text
//! actor ─► a writer for each topic whose partition 0 this broker leads, which takes a turn in each interval:
//!
//!     reader ─► rows ─► columns ─► a Parquet file in the folder ─► commit ─► catalog
//!                 └► schemas        └► last: deletions of replaced rows   └► merge, retention, expiry: a commit each
//! ```
//!
//! Read `writer`, then `table` with `mark`. `iceberg` has the formats of the metadata, and `naming`
//! finds a topic's table. A *turn* is a writer's work for one commit. A writer keeps no records
//! between two turns, so a few buffers serve any number of tables. Between its turns it carries out
//! `orders`, such as an `erasure`. `idle` looks after the tables that have no writer,
//! `refill` empties one whose rows lack a mask (see also `shown`),
//! `succession` keeps the properties of a dropped one, and `last_values` lets a capture read a table's keys.
//!
//! # Invariants
//!
//! * A commit adds a file and moves the offsets in one step, and only if the table is still as the writer has read it.
//!   So nothing depends on there being only one writer, or on the answer to a commit.
//! * Each file is named after the sequence number of the writers' last commit, and only their next commit may add it.
//!   A file with an earlier number that no snapshot has can never be needed.
//! * A file is deleted only from the table's own folder, and after all snapshots that could have it were searched.
//! * Every committed record becomes a row, unless it was erased. One that fits no columns keeps its bytes, with the
//!   reason.
//! * In a table of last values, a commit also deletes each earlier row of its keys, and all rows from before a
//!   `truncation`. Where the writer cannot tell what is right, it keeps the row and notes why in the `mark`.
//!   Such a note ends by itself only once no row is `outdated`.
//! * The leader of a partition masks the records before the writer gets them (`requests::api::tables`).

pub mod actor;
mod catalog;
mod columns;
mod commit;
mod connect;
mod debezium;
mod erasure;
mod expiry;
mod folder;
mod iceberg;
#[cfg(test)]
mod identity_tests;
mod idle;
mod last;
mod last_values;
mod mark;
mod merge;
mod naming;
mod orders;
mod outdated;
mod reader;
mod refill;
mod retention;
mod rows;
mod schemas;
mod shown;
mod stored;
mod succession;
mod table;
pub mod testing;
#[cfg(test)]
mod tests;
mod truncation;
mod writer;

pub use catalog::remote::Remote;
pub use catalog::served;
pub use last_values::{LastValues, LiveRow};

/// A failure is only shown to people: the writer answers each in the same way, by reading the table again.
type Failure = Box<dyn std::error::Error + Send + Sync>;
type Result<T, E = Failure> = std::result::Result<T, E>;
