//! Captures: brokers write the changes of a PostgreSQL database to topics, exactly once, and as the
//! records that Debezium would write.
//!
//! # Terms
//!
//! * The database keeps its log for a *slot*, and sends the changes of the tables in a *publication*.
//! * A *snapshot* reads the rows that a table already has. It goes in *chunks*, between the changes.
//! * The *position* says how far the log and each snapshot are written. It is stored in the topic
//!   `__vltava_captures`, and the leader of its partition there runs the capture.
//! * A *repair* is a new snapshot with a *sweep*, which deletes the keys that it has not met.
//! * A *check* compares the database with the topics and their Iceberg tables: see `checking`.
//! * In a `takeover` the capture continues the work of a connector of Debezium, with its slot.
//!
//! # The life of a change
//!
//! ```text
//! actor ─► a thread for each capture: runner ─► session
//!
//!     postgres ─► session ─► values ─► events ─► outbox ─► sender ─► the topics and the position
//!         ▲                                                  │
//!         └──────────── the slot is confirmed ◄──────────────┘
//! ```
//!
//! Read `position`, `session/mod.rs` and `chunk`, in this order. `settings` checks what the user has
//! given, and `examination` the database, before a capture is created. `destination` has the
//! requests to this cluster. The rules for changing a capture are in `metadata::captures`.
//!
//! # Invariants
//!
//! * Records and the position after them are committed in one transaction. A runner fences its
//!   predecessor before it reads the position.
//! * The slot is confirmed only up to a committed position. If it is further, the capture stops.
//! * A position counts only in its own `history` of the log. A gap is stored, and only a repair ends it.
//! * A change is left out only if a repair can make up for it, or is ordered: see `session/troubles.rs`.
//! * A snapshot never writes an older state of a row after a newer one.
//! * Where a topic may differ from its table, the position says why until the table is repaired.
//!   Whatever has changed in the catalog is such a doubt, unless it is proven harmless: see `definition`.
//! * What the settings have hidden stays `hidden` when the database renames it.
//! * Memory does not grow with a transaction or a table: a full outbox stops the reading.
//! * A capture changes no table and no publication. It writes only marks into the database's log.
//! * No message has a password or the value of a row. Only a check names keys, to those who may read them.

pub mod actor;
mod checking;
mod chunk;
mod definition;
mod destination;
mod doubts;
mod events;
mod examination;
mod failure;
mod hidden;
mod history;
mod keys;
mod mismatches;
mod notes;
mod outbox;
mod position;
mod postgres;
mod runner;
mod sender;
mod session;
mod settings;
mod spill;
mod statements;
mod tables;
mod takeover;
pub mod testing;
mod troubles;
mod values;

pub use examination::examine;
