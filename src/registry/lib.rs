//! The schema registry as a pure state machine: Confluent's REST interface over the records of Confluent's topic.
//!
//! ```text
//! records of the topic ─► State::apply ─► State ─┬─► answer(request) ─► an answer, and the records to write first
//!                                                ├─► Validator ─► may a producer's record use this schema id?
//!                                                └─► Masks ─► Masker ─► a record without its hidden fields
//! ```
//!
//! Read `content` and `records`, then `state`. `routes` has the table of requests, and a file for each kind. They share
//! `names` (contexts), `settings` (levels and modes), `contract` (metadata and rules), `parsing` (references),
//! `scope` (rights and budget) and `compatibility`. The broker's side, which reads and writes the topic, is
//! `registry_actor`.
//!
//! For masks, `readings` finds the schemas that an id may mean, with `relatives` and `sources` (other registries).
//! `masks` keeps their plans, and `masker` applies them.
//!
//! # Invariants
//!
//! - The registry's state changes only by records. A request's response is valid once its records are committed.
//! - Applying records parses no schema.
//! - An id is never assigned twice in a context, not even after a hard deletion, a compaction and a restart.
//! - Compaction compares the bytes of keys. So a deletion writes a tombstone for each serialized form of its key.
//! - A permission is checked before an answer tells whether a subject exists.
//! - A response that contains a schema needs the permission for all of its references, at every depth.
//! - A request checks its work budget before each long operation. If the budget runs out, it writes no records.
//!
//! # Other files
//!
//! * `validator.rs` checks the schema ids of produced records.
//! * `renaming.rs` moves another registry's subjects into the context of a link.
//! * `lookalikes.rs` finds a masked record type that has got a new name.
//! * `misreading.rs` finds the ids of another registry that mean other schemas here.
//! * `values.rs` finds the schemas for a topic's table.

mod compatibility;
mod content;
mod contract;
mod fault;
mod fields;
mod flaws;
mod json;
mod lookalikes;
mod masker;
mod masks;
mod misreading;
mod names;
mod parsing;
mod readings;
mod records;
mod relatives;
mod renaming;
mod request;
mod routes;
mod scope;
mod settings;
mod sources;
mod state;
mod tag_names;
#[cfg(test)]
mod tests;
mod validator;
mod values;

pub use fields::MaskedFields;
pub use masker::{Details, Masked, MaskedTopic, Masker};
pub use masks::{Masks, Unusable};
pub use misreading::Misread;
pub use readings::{Origin, Progress};
pub use records::Record;
pub use request::{Answer, Request};
pub use routes::{Need, Outcome, Rights, Setup, TopicMasks, answer};
pub use settings::no_such_setting;
pub use sources::Fingerprints;
pub use state::State;
pub use tag_names::carried_tags;
pub use validator::{Strategy, Unparsed, Validator};
pub use values::{TopicSchema, TopicSchemas};
