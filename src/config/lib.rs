//! Settings: `server.properties` becomes a checked [`Config`], a topic's settings a [`LogConfig`]. The tables of all
//! keys.
//!
//! Nothing here reads a clock, opens a socket or looks up a name. `user_file.rs` reads files, for all crates.
//!
//! # From a file to a `Config`
//!
//! ```text
//! server.properties ── properties ─┐
//! KAFKA_…, VLTAVA_… ── environment ┼─► source: the later over the earlier ─► providers: ${file:…} and others
//! --override key=value ────────────┘                                               │ originals
//! dynamic settings of the metadata ───────────────────────────────────► server: overlay over originals
//!                                                                                  │ value: each by its key
//!                                                                                  ▼
//!                               check: rules that join several settings ─► Config: immutable, a new one for a change
//! ```
//!
//! Read [`keys`] first: tables with the type, default, bounds and update mode of each key, Kafka's and our own. All
//! other files use them. Then `value` (one value), `server` ([`Config`]), `accessors` (a typed method for each key that
//! is used, checked against the tables while compiling), `check`. For changes at run time: [`dynamic`] validates a
//! change before it is written, [`describe`] explains the values in force. [`LogConfig`] has the settings of one topic.
//! `keys/effect.rs` names the keys that do nothing here, `reference` makes the page of all keys.
//!
//! # What must stay true
//!
//! - A file that Kafka 4.3 accepts is accepted with the same meaning, or refused with the reason. A setting without
//!   effect is reported at the start.
//! - Mistakes are found in Kafka's order, and only the first is reported.
//! - A stored dynamic setting was validated, but perhaps by another version or by Kafka. An invalid one is left out
//!   with a warning, and never keeps a node from starting.
//! - The value of a password never leaves this folder in any text.
//!
//! # Other files
//!
//! * `keys/`: all settings; `keys/topic.rs`: those of topics; `keys/own.rs`: our own for nodes; `keys/effect.rs`: those
//!   that do nothing.
//! * `properties.rs` parses the file.
//! * `log_config.rs`: a topic's settings.
//! * `environment.rs`, `container/`: variables.
//! * `strimzi/`: Strimzi's pods and plug-ins.

mod accessors;
mod check;
pub mod container;
pub mod describe;
mod diskless;
pub mod dynamic;
mod environment;
mod java_switches;
pub mod keys;
mod listener;
mod log_config;
pub mod paths;
mod properties;
mod providers;
mod record_filter;
mod reference;
mod remote_metadata;
pub mod safety;
mod send_mode;
mod server;
mod source;
pub mod strimzi;
mod testing;
mod tiered;
pub mod topic_rules;
pub mod user_file;
mod value;
pub mod vault;

pub use check::{OPA_AUTHORIZER, refused_by_kafka};
pub use diskless::{DISKLESS_ENABLE, DISKLESS_IN_CLEAR};
pub use environment::JAAS_FILE;
pub(crate) use environment::settings_in_container;
pub use java_switches::{SwitchEffect, java_switch, switch_effect};
pub use listener::{Listener, SecurityProtocol, Voter};
pub use log_config::{
    Compression, LogConfig, NO_MASTER_KEYS, NameStrategy, TimestampType, master_key,
    validate_topic_values,
};
pub use properties::{parse_properties, path_in_java};
pub use providers::{
    BrokenReference, ReadObject, ReadSecret, read_objects_with, read_secrets_with,
    resolve as resolve_references,
};
pub use record_filter::RecordFilter;
pub use reference::page as reference_page;
pub use remote_metadata::MetadataSettings;
pub use send_mode::SendMode;
pub use server::{Config, ConfigNotices, Overlay, Roles};
pub use source::{Sources, read_again};
pub use tiered::{NOT_IN_CLEAR, RemoteConfig, is_true};
pub use value::{Value, java_double, parse_duration, parse_list, parse_value};
