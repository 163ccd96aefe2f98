//! The limits of size, depth and work that all formats share.

use crate::{Reference, SchemaError, Strictness};

/// A new schema must be smaller than this.
pub const TEXT_BYTES_MAX: usize = 1_000_000;
/// The size limit of a schema with all its references. A stored schema may reach it alone.
const ALL_TEXTS_BYTES_MAX: usize = 16_000_000;
/// The nesting limit of a schema.
pub(super) const DEPTH_MAX: usize = 100;
/// The nesting limit of a decoded value. JSON parsers commonly stop at 128, and a response adds some levels.
pub(super) const VALUE_DEPTH_MAX: usize = 100;

pub(super) fn too_deep() -> SchemaError {
    SchemaError::invalid(format!("the schema is nested too deeply: more than {DEPTH_MAX} levels"))
}

/// Refuses a schema that is too large, alone or together with its references.
pub(super) fn check_texts(
    text: &str,
    references: &[Reference<'_>],
    strictness: Strictness,
) -> Result<(), SchemaError> {
    let size = text.len();
    if strictness == Strictness::Strict && size >= TEXT_BYTES_MAX {
        return Err(SchemaError::too_large(format!(
            "the schema has {size} bytes and must have less than {TEXT_BYTES_MAX}: move parts of it into references"
        )));
    }
    let total = size + references.iter().map(|reference| reference.text.len()).sum::<usize>();
    if total > ALL_TEXTS_BYTES_MAX {
        return Err(SchemaError::too_large(format!(
            "the schema and its references have {total} bytes, and the limit is {ALL_TEXTS_BYTES_MAX}"
        )));
    }
    Ok(())
}

/// The memory that a decoded payload may still take. A few bytes can announce a billion empty values.
#[derive(Clone, Debug)]
pub(super) struct Budget(usize);

impl Budget {
    /// The budget for decoding a payload: 256 times its length, but at least 1 MiB and at most 64 MiB.
    pub(super) fn for_payload(length: usize) -> Self {
        Self(length.saturating_mul(256).clamp(1 << 20, 64 << 20))
    }

    /// Counts memory: 64 bytes for a value, and the length of its text.
    #[inline]
    pub(super) fn spend(&mut self, bytes: usize) -> Result<(), SchemaError> {
        self.0 = self.0.checked_sub(bytes).ok_or_else(too_much_memory)?;
        Ok(())
    }
}

#[cold]
fn too_much_memory() -> SchemaError {
    SchemaError::too_large("the record would take too much memory as JSON")
}
