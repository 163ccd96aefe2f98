//! The errors of decoding and encoding. Values and their texts only.

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes end within a value, or a length exceeds the remaining bytes.
    #[error("the bytes end too early")]
    Truncated,
    /// The elements of the arrays exceed the memory limit.
    #[error("the message's arrays have too many elements")]
    Room,
    /// A varint of more than five bytes.
    #[error("a varint is too long")]
    Varint,
    /// A string longer than Kafka allows, in bytes.
    #[error("a string has the invalid length {0}")]
    StringLength(i32),
    /// Null where the field may not be null.
    #[error("a field that cannot be null is null")]
    Null,
    /// A tagged field that other versions know but this one does not.
    #[error("tag {0} is not valid in this version")]
    Tag(u32),
    /// A version that this message does not have.
    #[error("version {0} is not supported")]
    Version(i16),
    /// A stored record of an unknown type.
    #[error("unknown record type {0}")]
    UnknownType(i32),
    /// The frame of a metadata record has an unknown version.
    #[error("unknown frame version {0}")]
    Frame(i32),
    /// This many unexpected bytes follow a stored record.
    #[error("{0} bytes are left over")]
    Trailing(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    /// The field has a value other than its default, and the version has no such field.
    #[error("version {1} has no field {0}, but it is set")]
    Field(&'static str, i16),
    /// Null in a version where the field may not be null.
    #[error("{0} cannot be null in version {1}")]
    Null(&'static str, i16),
    /// A string of this many bytes is longer than Kafka allows.
    #[error("a string of {0} bytes is too long")]
    StringLength(usize),
    /// An array or byte string of 2 GiB or more.
    #[error("a value of length {0} is too long")]
    Length(usize),
    /// Raw tagged fields in a version that has none, or in the wrong order.
    #[error("raw tagged fields are out of order, or not allowed in this version")]
    Tags,
    /// A version that this message does not have.
    #[error("version {0} is not supported")]
    Version(i16),
}
