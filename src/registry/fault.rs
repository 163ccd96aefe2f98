//! The errors of requests, with the codes that clients know. The first three digits of a code are the HTTP status.

use std::fmt::Display;

use crate::routes::Need;
use vltava_schemas::{ErrorKind, SchemaError};

/// The refusal of a request.
#[derive(Clone, Debug)]
pub(super) struct Fault {
    pub(super) code: u32,
    pub(super) message: String,
}

impl Fault {
    pub(super) const DENIED: u32 = 40301;

    pub(super) fn new(code: u32, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    pub(super) fn malformed(why: impl Into<String>) -> Self {
        Self::new(400, why)
    }

    pub(super) fn denied(need: Need, thing: &str) -> Self {
        Self::new(Self::DENIED, format!("User is denied operation {need:?} on {thing}"))
    }

    /// The error of a request whose work budget has run out.
    pub(super) fn cut_short() -> Self {
        let why =
            "The request takes too long: ask for fewer schemas, or compare with fewer versions";
        Self::new(50002, why)
    }

    pub(super) fn no_subject(subject: &str) -> Self {
        Self::new(40401, format!("Subject '{subject}' not found."))
    }

    pub(super) fn no_version(number: i32) -> Self {
        Self::new(40402, format!("Version {number} not found."))
    }

    pub(super) fn no_schema(name: impl Display) -> Self {
        Self::new(40403, format!("Schema {name} not found"))
    }

    pub(super) fn invalid_schema(why: impl Display) -> Self {
        Self::new(42201, format!("Invalid schema: {why}"))
    }

    pub(super) fn not_permitted(why: impl Into<String>) -> Self {
        Self::new(42205, why)
    }

    pub(super) fn too_large(why: impl Display) -> Self {
        Self::new(42209, format!("The schema is too large: {why}"))
    }

    pub(super) fn invalid_rules(why: impl Into<String>) -> Self {
        Self::new(42210, why)
    }
}

impl From<SchemaError> for Fault {
    fn from(error: SchemaError) -> Self {
        match error.kind {
            ErrorKind::Invalid => Self::invalid_schema(error),
            ErrorKind::TooLarge => Self::too_large(error),
        }
    }
}
