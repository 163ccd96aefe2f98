//! Avro schemas. They are not supported yet: every text is refused.

use serde_json::Value;

use super::{Incompatibility, Reference, SchemaError, Strictness};

#[derive(Debug)]
pub(super) enum AvroSchema {}

impl AvroSchema {
    pub(super) fn parse(
        _text: &str,
        _references: &[Reference<'_>],
        _strictness: Strictness,
    ) -> Result<Self, SchemaError> {
        Err(SchemaError::invalid("Avro schemas are not supported yet"))
    }

    pub(super) fn canonical(&self) -> &str {
        match *self {}
    }

    pub(super) fn normalized(&self) -> String {
        match *self {}
    }

    pub(super) fn has_top_level_field(&self, _name: &str) -> bool {
        match *self {}
    }

    pub(super) fn resolved(&self) -> String {
        match *self {}
    }

    pub(super) fn record_name(&self) -> Option<String> {
        match *self {}
    }

    pub(super) fn incompatibilities(&self, _writer: &Self) -> Vec<Incompatibility> {
        match *self {}
    }

    pub(super) fn decode(&self, _payload: &[u8]) -> Result<Value, SchemaError> {
        match *self {}
    }

    pub(super) fn decode_readable(&self, _payload: &[u8]) -> Result<Value, SchemaError> {
        match *self {}
    }

    pub(super) fn encode(&self, _value: &Value, _out: &mut Vec<u8>) -> Result<(), SchemaError> {
        match *self {}
    }
}
