//! The encoding of single values: integers, varints, strings, arrays, nullable structs, tagged fields.
//!
//! [`Reader`] and [`Writer`] know whether the current message is flexible (KIP-482), so that one definition of a struct
//! serves both forms. Reading is as lenient as in Kafka: it drops the excess bits of a varint, takes negative lengths
//! for null, replaces invalid UTF-8 by U+FFFD, and does not check the size of a known tagged field. Reading never
//! panics, and never reserves more memory than the remaining bytes could fill. A string that gets too long by the
//! replacement is refused, so that every value that was read can be written.

mod error;
mod reader;
mod tags;
mod text;
mod values;
mod writer;

pub use error::{DecodeError, EncodeError};
pub use reader::Reader;
pub use tags::UnknownTags;
pub use text::{Text, replace_invalid_utf8};
pub use values::Wire;
pub use writer::{ErrorCounts, Writer};

/// The longest string in bytes, on the wire and in Kafka's files.
pub(crate) const STRING_BYTES_MAX: usize = 0x7fff;
