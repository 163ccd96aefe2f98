//! The names of the records of a schema, which take far less memory than the schema.

use crate::Format;

/// A Protobuf message's name, with its nested messages.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Named {
    pub(super) name: String,
    pub(super) inner: Vec<Self>,
}

/// The record names of a schema, which take far less memory than the parsed schema.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct RecordNames {
    /// The format of the schema.
    pub format: Format,
    /// The record name that applies when a payload has no message indexes.
    pub(super) first: Option<String>,
    /// For a Protobuf schema: its package name, with its messages.
    pub(super) package: Option<Named>,
}

impl RecordNames {
    /// The same as [`Schema::record_name`](crate::Schema::record_name).
    pub fn get(&self, indexes: &[i32]) -> Option<String> {
        let mut scope = match &self.package {
            Some(package) if !indexes.is_empty() => package,
            _ => return self.first.clone(),
        };
        let mut name = scope.name.clone();
        for index in indexes {
            scope = scope.inner.get(usize::try_from(*index).ok()?)?;
            if !name.is_empty() {
                name.push('.');
            }
            name.push_str(&scope.name);
        }
        Some(name)
    }
}
