//! Protobuf schemas. They are not supported yet: every text is refused.

use serde_json::Value;

use super::{Incompatibility, Reference, SchemaError, Strictness};

#[derive(Debug)]
pub(super) enum ProtobufSchema {}

impl ProtobufSchema {
    pub(super) fn parse(
        _text: &str,
        _references: &[Reference<'_>],
        _strictness: Strictness,
    ) -> Result<Self, SchemaError> {
        Err(SchemaError::invalid("Protobuf schemas are not supported yet"))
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

    pub(super) fn formatted(&self, _format: &str) -> String {
        match *self {}
    }

    pub(super) fn record_name(&self, _indexes: &[i32]) -> Option<String> {
        match *self {}
    }

    pub(super) fn message_indexes(&self, _full_name: &str) -> Option<Vec<i32>> {
        match *self {}
    }

    pub(super) fn incompatibilities(&self, _writer: &Self) -> Vec<Incompatibility> {
        match *self {}
    }

    pub(super) fn check_fields(&self) -> Result<(), SchemaError> {
        match *self {}
    }

    pub(super) fn decode(&self, _indexes: &[i32], _payload: &[u8]) -> Result<Value, SchemaError> {
        match *self {}
    }

    pub(super) fn encode(
        &self,
        _indexes: &[i32],
        _value: &Value,
        _out: &mut Vec<u8>,
    ) -> Result<(), SchemaError> {
        match *self {}
    }
}
