//! The schema registry without its sockets and its log. It needs only the formats, so it compiles beside the others.

use vltava_formats::schema;

// The state of the schema registry, its records, and the answers to its requests.
pub mod registry;
