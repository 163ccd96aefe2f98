//! The errors of decoding and encoding. Values and their texts only.

use std::fmt;

/// An error of decoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecodeError {
    /// The bytes end within a value, or a length exceeds the remaining bytes.
    Truncated,
    /// The elements of the arrays exceed the memory limit.
    Room,
    /// A varint of more than five bytes.
    Varint,
    /// A string longer than Kafka allows, in bytes.
    StringLength(i32),
    /// Null where the field may not be null.
    Null,
    /// A tagged field that other versions know but this one does not.
    Tag(u32),
    /// A version that this message does not have.
    Version(i16),
    /// A stored record of an unknown type.
    UnknownType(i32),
    /// The frame of a metadata record has an unknown version.
    Frame(i32),
    /// This many unexpected bytes follow a stored record.
    Trailing(usize),
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Truncated => f.write_str("the bytes end too early"),
            Self::Room => f.write_str("the message's arrays have too many elements"),
            Self::Varint => f.write_str("a varint is too long"),
            Self::StringLength(length) => write!(f, "a string has the invalid length {length}"),
            Self::Null => f.write_str("a field that cannot be null is null"),
            Self::Tag(tag) => write!(f, "tag {tag} is not valid in this version"),
            Self::Version(version) => write!(f, "version {version} is not supported"),
            Self::UnknownType(key) => write!(f, "unknown record type {key}"),
            Self::Frame(version) => write!(f, "unknown frame version {version}"),
            Self::Trailing(bytes) => write!(f, "{bytes} bytes are left over"),
        }
    }
}

impl std::error::Error for DecodeError {}

/// An error of encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EncodeError {
    /// The field has a value other than its default, and the version has no such field.
    Field(&'static str, i16),
    /// Null in a version where the field may not be null.
    Null(&'static str, i16),
    /// A string of this many bytes is longer than Kafka allows.
    StringLength(usize),
    /// An array or byte string of 2 GiB or more.
    Length(usize),
    /// Raw tagged fields in a version that has none, or in the wrong order.
    Tags,
    /// A version that this message does not have.
    Version(i16),
}

impl fmt::Display for EncodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Field(name, version) => {
                write!(f, "version {version} has no field {name}, but it is set")
            }
            Self::Null(name, version) => write!(f, "{name} cannot be null in version {version}"),
            Self::StringLength(length) => write!(f, "a string of {length} bytes is too long"),
            Self::Length(length) => write!(f, "a value of length {length} is too long"),
            Self::Tags => {
                f.write_str("raw tagged fields are out of order, or not allowed in this version")
            }
            Self::Version(version) => write!(f, "version {version} is not supported"),
        }
    }
}

impl std::error::Error for EncodeError {}
