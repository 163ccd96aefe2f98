//! The formats of records that have a schema. It uses no other crate of Vltava, so it compiles beside them.

// Avro, Protobuf and JSON Schema: texts, compatibility, and records to JSON and back.
pub mod schema;

// The client's side of a registry: schemas by id or by subject, with their references.
pub mod catalog;
