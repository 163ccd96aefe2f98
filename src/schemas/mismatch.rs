//! The error for a value that does not fit its schema, with the place in the value.

use serde_json::Value;

use crate::given::Given;
use crate::{ErrorKind, SchemaError};

/// A mismatch between a value and its schema. Boxed, because recursive functions return it and their frames must stay
/// small.
#[derive(Debug)]
pub(super) struct Mismatch(Box<Located>);

#[derive(Debug)]
struct Located {
    error: SchemaError,
    /// The field names and indexes that lead to the error, innermost first.
    steps: Vec<String>,
}

impl Mismatch {
    pub(super) fn new(message: impl Into<String>) -> Self {
        SchemaError::invalid(message).into()
    }

    /// An error that aborts the whole operation: no other branch of a union is tried.
    pub(super) fn fatal(message: impl Into<String>) -> Self {
        SchemaError::too_large(message).into()
    }

    pub(super) fn is_fatal(&self) -> bool {
        self.0.error.kind == ErrorKind::TooLarge
    }

    /// The number of path segments from the checked value down to the error.
    pub(super) fn depth(&self) -> usize {
        self.0.steps.len()
    }

    /// Adds a field name or an index to the error's path, while the recursion unwinds.
    pub(super) fn within(mut self, step: &str) -> Self {
        self.0.steps.push(short(step).to_owned());
        self
    }
}

impl From<SchemaError> for Mismatch {
    fn from(error: SchemaError) -> Self {
        Self(Box::new(Located { error, steps: Vec::new() }))
    }
}

impl From<Mismatch> for SchemaError {
    fn from(mismatch: Mismatch) -> Self {
        let Located { mut error, mut steps } = *mismatch.0;
        if !steps.is_empty() {
            steps.reverse();
            error.message = format!("at /{}: {}", short(&steps.join("/")), error.message);
        }
        error
    }
}

/// Truncates a user's text for use in an error message.
pub(super) fn short(text: &str) -> &str {
    text.char_indices().nth(300).map_or(text, |(end, _)| &text[..end])
}

/// Names a value in a message, as [`Given::kind`] does.
pub(super) fn kind_of(value: &Value) -> &'static str {
    match value {
        Value::Array(_) => Given::Array(Vec::new()).kind(),
        Value::Object(_) => Given::Object(Vec::new()).kind(),
        scalar => Given::from(scalar).kind(),
    }
}
