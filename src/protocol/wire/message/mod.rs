//! The traits of messages, and `message!`, the language of their schemas.
//!
//! ```text
//! message! {
//!     /// Asks for records.                                    a message: its versions, and the first flexible one
//!     FetchRequest (4..=18, flexible 12) {
//!         [4..=14] replica_id: i32 = -1;                       in versions 4 to 14, with the default −1
//!         max_wait_ms: i32;                                    in every version of the struct
//!         [7.., ignorable] session_id: i32;                    from 7; earlier versions drop it, while without
//!         topics: Vec<FetchTopic>;                             `ignorable` a value other than the default is an error
//!         name: Option<String> [null 10..];                    null only from 10; without `[null …]` always
//!         @0 [12..] cluster_id: Option<String>;                tagged field 0, not written if it has its default
//!     }
//!     /// One of the `topics`.                                 a struct within: no versions of its own
//!     FetchTopic { … }
//! }
//! ```
//!
//! Untagged fields are in the order of the wire, and tagged ones follow by number. Names are Kafka's in snake case,
//! from which the camel case of its JSON follows. Decoding leaves the bytes after a message to the caller.

use std::fmt::Debug;
use std::ops::RangeInclusive;

use bytes::Bytes;
use serde_json::Value;

use super::api_key::ApiKey;
use super::codec::{DecodeError, EncodeError, Reader, Wire, Writer};

/// The first flexible version of a message that has none.
pub(crate) const NEVER_FLEXIBLE: i16 = i16::MAX;

/// A request, a response, a header or a stored record, in all its versions.
pub trait Message: Wire + Default + Clone + PartialEq + Debug {
    /// Kafka's name of the message.
    const NAME: &'static str;
    /// The versions that can be read and written.
    const VERSIONS: RangeInclusive<i16>;
    /// From this version on, lengths are compact and structs have tagged fields (KIP-482).
    const FLEXIBLE_FROM: i16;

    /// Whether `version` is flexible.
    fn is_flexible(version: i16) -> bool {
        version >= Self::FLEXIBLE_FROM
    }

    /// Reads a message of `version`. Bytes after it stay in the reader.
    fn decode(reader: &mut Reader, version: i16) -> Result<Self, DecodeError> {
        if !Self::VERSIONS.contains(&version) {
            return Err(DecodeError::Version(version));
        }
        reader.set_flexible(Self::is_flexible(version));
        Self::read(reader, version)
    }

    /// Writes the message in `version`. After an error the writer's buffer holds a part of it.
    fn encode(&self, writer: &mut Writer, version: i16) -> Result<(), EncodeError> {
        if !Self::VERSIONS.contains(&version) {
            return Err(EncodeError::Version(version));
        }
        writer.set_flexible(Self::is_flexible(version));
        self.write(writer, version)
    }

    /// The message in Kafka's JSON for `version`: without fields that the version lacks, and without tagged fields at
    /// their default; bytes as base64.
    fn to_json(&self, version: i16) -> Value {
        self.json(version)
    }

    /// Reads a version (an i16) and a message of that version, as coordinators and the consumer protocol store them.
    /// Returns both.
    fn decode_versioned(bytes: Bytes) -> Result<(Self, i16), DecodeError> {
        let mut reader = Reader::new(bytes);
        let version = reader.i16()?;
        Ok((Self::decode(&mut reader, version)?, version))
    }

    /// Writes the version (an i16), then the message.
    fn encode_versioned(&self, version: i16) -> Result<Bytes, EncodeError> {
        let mut writer = Writer::new();
        writer.i16(version);
        self.encode(&mut writer, version)?;
        Ok(writer.freeze())
    }
}

/// A request, with the type of its response.
pub trait Request: Message {
    /// The request's API.
    const KEY: ApiKey;
    /// The response, which has the version of the request.
    type Response: Message;
}

/// Whether a message has the versions of its API. The compiler checks this for each request and each response.
pub(crate) const fn has_versions_of<M: Message>(key: ApiKey) -> bool {
    let defined = M::VERSIONS;
    let listed = key.versions();
    *defined.start() == *listed.start() && *defined.end() == *listed.end()
}

/// Kafka's name of a field: `topic_id` is `topicId`. Only `kRaft…` does not follow from its snake case.
pub(crate) fn camel(snake: &str) -> String {
    let snake = snake.trim_start_matches("r#");
    let mut camel = String::with_capacity(snake.len());
    let mut upper = false;
    for letter in snake.chars() {
        match letter {
            '_' => upper = true,
            letter if upper => {
                camel.push(letter.to_ascii_uppercase());
                upper = false;
            }
            letter => camel.push(letter),
        }
    }
    match camel.strip_prefix("kraft") {
        Some(rest) => format!("kRaft{rest}"),
        None => camel,
    }
}

/// Adds a field to a message's JSON. Not inlined: there are thousands of fields.
#[inline(never)]
pub(crate) fn insert_field(object: &mut serde_json::Map<String, Value>, snake: &str, value: Value) {
    object.insert(camel(snake), value);
}

/// The default of a field: the stated one, or that of its type.
macro_rules! default_value {
    ($type:ty) => {
        <$type as Default>::default()
    };
    ($type:ty, $default:expr) => {
        $default
    };
}

/// Whether a version has a field.
macro_rules! in_versions {
    ($version:ident) => {
        true
    };
    ($version:ident, $versions:pat) => {
        matches!($version, $versions)
    };
}

/// Fails the encoding if a field that the version lacks has a value other than its default, unless
/// the field is ignorable. The three rules are for a field of all versions, an ignorable field, and
/// any other field.
macro_rules! absent {
    ($message:ident $version:ident $name:ident, $type:ty, [$($default:expr)?]) => {};
    ($message:ident $version:ident $name:ident, $type:ty, [$($default:expr)?] $versions:pat, $ignorable:ident) => {};
    ($message:ident $version:ident $name:ident, $type:ty, [$($default:expr)?] $versions:pat) => {
        if !matches!($version, $versions)
            && $message.$name != $crate::wire::message::default_value!($type $(, $default)?)
        {
            return Err($crate::wire::codec::EncodeError::Field(stringify!($name), $version));
        }
    };
}

/// Defines messages and the structs within them, in the schema language of the module's header.
macro_rules! message {
    ($(
        $(#[$doc:meta])*
        $name:ident $(($min:literal ..= $max:literal $(, flexible $flexible:literal)?))? {
            $($([$versions:pat $(, $ignorable:ident)?])? $field:ident: $type:ty $([null $null:pat])?
                $(= $default:expr)?;)*
            $(@$tag:literal $([$tag_versions:pat $(, $tag_ignorable:ident)?])? $tag_field:ident: $tag_type:ty
                $(= $tag_default:expr)?;)*
        }
    )*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq)]
        pub struct $name {
            $(pub $field: $type,)*
            $(pub $tag_field: $tag_type,)*
            pub unknown_tags: $crate::wire::codec::UnknownTags,
        }

        #[allow(unused_imports, unused_variables, unused_mut, unused_assignments)]
        const _: () = {
        use $crate::wire::codec::{DecodeError, EncodeError, Reader, UnknownTags, Wire, Writer};
        use $crate::wire::message::{absent, default_value, in_versions, insert_field};

        impl Default for $name {
            fn default() -> Self {
                Self {
                    $($field: default_value!($type $(, $default)?),)*
                    $($tag_field: default_value!($tag_type $(, $tag_default)?),)*
                    unknown_tags: UnknownTags::default(),
                }
            }
        }

        impl Wire for $name {
            fn read(reader: &mut Reader, version: i16) -> Result<Self, DecodeError> {
                let mut message = Self {
                    $($field: if in_versions!(version $(, $versions)?) {
                        Wire::read(reader, version)?
                    } else {
                        default_value!($type $(, $default)?)
                    },)*
                    $($tag_field: default_value!($tag_type $(, $tag_default)?),)*
                    unknown_tags: UnknownTags::default(),
                };

                // Fields that are nullable only in some versions.
                $($(if message.$field.is_none() && !matches!(version, $null) {
                    return Err(DecodeError::Null);
                })?)*

                if reader.is_flexible() {
                    for _ in 0..reader.tag_count()? {
                        let (tag, size) = reader.tag()?;
                        match tag {
                            $($tag => {
                                if !in_versions!(version $(, $tag_versions)?) {
                                    return Err(DecodeError::Tag(tag));
                                }
                                message.$tag_field = Wire::read_tagged(reader, version)?;
                            })*
                            _ => reader.unknown_tag(tag, size, &mut message.unknown_tags)?,
                        }
                    }
                }
                Ok(message)
            }

            fn write(&self, writer: &mut Writer, version: i16) -> Result<(), EncodeError> {
                $(
                    $(if self.$field.is_none() && !matches!(version, $null) {
                        return Err(EncodeError::Null(stringify!($field), version));
                    })?
                    absent!(self version $field, $type, [$($default)?] $($versions $(, $ignorable)?)?);
                    if in_versions!(version $(, $versions)?) {
                        self.$field.write(writer, version)?;
                        $crate::wire::message::note_error!(self writer $field);
                    }
                )*

                // Count the tagged fields. A variable named after each one says whether it is written.
                let mut tags = self.unknown_tags.len();
                $(
                    absent!(self version $tag_field, $tag_type, [$($tag_default)?]
                        $($tag_versions $(, $tag_ignorable)?)?);
                    let $tag_field = in_versions!(version $(, $tag_versions)?)
                        && self.$tag_field != default_value!($tag_type $(, $tag_default)?);
                    tags += usize::from($tag_field);
                )*
                writer.tag_count(tags)?;

                // Tags must ascend, so the unknown fields are written between the known ones.
                let mut next_tag = 0;
                $(if $tag_field {
                    self.unknown_tags.write(writer, next_tag, $tag)?;
                    writer.tagged($tag, |writer| self.$tag_field.write_tagged(writer, version))?;
                    next_tag = $tag + 1;
                })*
                self.unknown_tags.write(writer, next_tag, u32::MAX)
            }

            #[allow(unreachable_code)]
            fn throttle_time_ms(&mut self) -> Option<&mut i32> {
                $($crate::wire::message::throttle_field!(self $field);)*
                None
            }

            fn json(&self, version: i16) -> serde_json::Value {
                let mut object = serde_json::Map::new();
                $(if in_versions!(version $(, $versions)?) {
                    insert_field(&mut object, stringify!($field), self.$field.json(version));
                })*
                $(if in_versions!(version $(, $tag_versions)?)
                    && self.$tag_field != default_value!($tag_type $(, $tag_default)?)
                {
                    insert_field(&mut object, stringify!($tag_field), self.$tag_field.json(version));
                })*
                serde_json::Value::Object(object)
            }
        }
        };

        $(impl $crate::wire::message::Message for $name {
            const NAME: &'static str = stringify!($name);
            const VERSIONS: std::ops::RangeInclusive<i16> = $min..=$max;
            const FLEXIBLE_FROM: i16 = $crate::wire::message::flexible_from!($($flexible)?);
        })?
    )*};
}

/// Finds the throttle time, which has the same name in all responses.
macro_rules! throttle_field {
    ($message:ident throttle_time_ms) => {
        return Some(&mut $message.throttle_time_ms)
    };
    ($message:ident $other:ident) => {};
}

/// Tells the writer of an error code, which has the same name in all responses.
macro_rules! note_error {
    ($message:ident $writer:ident error_code) => {
        $writer.note_error($message.error_code)
    };
    ($message:ident $writer:ident $other:ident) => {};
}

/// The first flexible version of a message: the stated one, or none.
macro_rules! flexible_from {
    () => {
        crate::wire::message::NEVER_FLEXIBLE
    };
    ($version:literal) => {
        $version
    };
}

/// Ties a request to its API and its response.
macro_rules! request {
    ($key:ident: $request:ident => $response:ident) => {
        impl $crate::wire::message::Request for $request {
            const KEY: $crate::wire::api_key::ApiKey = $crate::wire::api_key::ApiKey::$key;
            type Response = $response;
        }

        const _: () = assert!(
            $crate::wire::message::has_versions_of::<$request>($crate::wire::api_key::ApiKey::$key)
                && $crate::wire::message::has_versions_of::<$response>(
                    $crate::wire::api_key::ApiKey::$key
                ),
            concat!(
                "the messages of ",
                stringify!($key),
                " have other versions than its row in `api_key`"
            ),
        );
    };
}

/// An enum over the kinds of records that one log holds, by Kafka's number of each.
macro_rules! record_types {
    ($(#[$doc:meta])* $name:ident { $($variant:ident($type:ident) = $key:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq)]
        #[allow(clippy::large_enum_variant)]
        pub enum $name {
            $($variant($type),)*
        }

        impl $name {
            /// The names of all variants.
            pub const VARIANTS: &[&str] = &[$(stringify!($variant),)*];

            /// Kafka's number of the record's type.
            pub fn key(&self) -> i16 {
                match self {
                    $(Self::$variant(_) => $key,)*
                }
            }

            /// Kafka's name of the record's type.
            pub fn name(&self) -> &'static str {
                match self {
                    $(Self::$variant(_) => <$type as $crate::wire::message::Message>::NAME,)*
                }
            }

            /// The record without its frame, as Kafka's JSON converters print it.
            pub fn to_json(&self, version: i16) -> serde_json::Value {
                match self {
                    $(Self::$variant(record) => $crate::wire::codec::Wire::json(record, version),)*
                }
            }

            fn decode_body(key: i32, version: i16, reader: &mut $crate::wire::codec::Reader)
                -> Result<Self, $crate::wire::codec::DecodeError> {
                match key {
                    $($key => <$type as $crate::wire::message::Message>::decode(reader, version).map(Self::$variant),)*
                    _ => Err($crate::wire::codec::DecodeError::UnknownType(key)),
                }
            }

            fn encode_body(&self, version: i16, writer: &mut $crate::wire::codec::Writer)
                -> Result<(), $crate::wire::codec::EncodeError> {
                match self {
                    $(Self::$variant(record) => $crate::wire::message::Message::encode(record, writer, version),)*
                }
            }
        }

        $(impl From<$type> for $name {
            fn from(record: $type) -> Self {
                Self::$variant(record)
            }
        })*
    };
}

/// Framing as coordinators frame a record's key: an i16 type, then the key, whose version is always 0.
macro_rules! typed_key {
    ($name:ident) => {
        impl $name {
            /// Reads a record's key.
            pub fn decode(bytes: bytes::Bytes) -> Result<Self, $crate::wire::codec::DecodeError> {
                let mut reader = $crate::wire::codec::Reader::new(bytes);
                let key = reader.i16()?;
                Self::decode_body(i32::from(key), 0, &mut reader)
            }

            /// Writes a record's key.
            pub fn encode(&self) -> Result<bytes::Bytes, $crate::wire::codec::EncodeError> {
                let mut writer = $crate::wire::codec::Writer::new();
                writer.i16(self.key());
                self.encode_body(0, &mut writer)?;
                Ok(writer.freeze())
            }
        }
    };
}

/// Framing as coordinators frame a record's value: an i16 version, then the value, whose type its key tells.
macro_rules! versioned_value {
    ($name:ident) => {
        impl $name {
            /// Reads the value of a record whose key is of the type `key`.
            pub fn decode(
                key: i16,
                bytes: bytes::Bytes,
            ) -> Result<Self, $crate::wire::codec::DecodeError> {
                let mut reader = $crate::wire::codec::Reader::new(bytes);
                let version = reader.i16()?;
                Self::decode_body(i32::from(key), version, &mut reader)
            }

            /// Writes a record's value in `version`.
            pub fn encode(
                &self,
                version: i16,
            ) -> Result<bytes::Bytes, $crate::wire::codec::EncodeError> {
                let mut writer = $crate::wire::codec::Writer::new();
                writer.i16(version);
                self.encode_body(version, &mut writer)?;
                Ok(writer.freeze())
            }
        }
    };
}

/// The frame of metadata and remote log records: frame version 1, type and version as varints, then the record.
macro_rules! framed_record {
    ($name:ident) => {
        impl $name {
            /// Reads a record's value; bytes beyond it are refused.
            pub fn decode(bytes: bytes::Bytes) -> Result<Self, $crate::wire::codec::DecodeError> {
                Self::decode_with_version(bytes).map(|(record, _)| record)
            }

            /// Reads a record's value and the version it was written in.
            pub fn decode_with_version(
                bytes: bytes::Bytes,
            ) -> Result<(Self, i16), $crate::wire::codec::DecodeError> {
                let mut reader = $crate::wire::codec::Reader::new(bytes);
                let frame = reader.uvarint()? as i32;
                if frame != 1 {
                    return Err($crate::wire::codec::DecodeError::Frame(frame));
                }
                let key = reader.uvarint()? as i32;
                let version = reader.uvarint()? as i32;
                let version = i16::try_from(version)
                    .map_err(|_| $crate::wire::codec::DecodeError::Version(i16::MAX))?;
                let record = Self::decode_body(key, version, &mut reader)?;
                match reader.remaining() {
                    0 => Ok((record, version)),
                    left => Err($crate::wire::codec::DecodeError::Trailing(left)),
                }
            }

            /// Writes a record's value in `version`.
            pub fn encode(
                &self,
                version: i16,
            ) -> Result<bytes::Bytes, $crate::wire::codec::EncodeError> {
                let mut writer = $crate::wire::codec::Writer::new();
                writer.uvarint(1);
                writer.uvarint(self.key() as u32);
                writer.uvarint(version as u32);
                self.encode_body(version, &mut writer)?;
                Ok(writer.freeze())
            }
        }
    };
}

pub(crate) use {
    absent, default_value, flexible_from, framed_record, in_versions, message, note_error,
    record_types, request, throttle_field, typed_key, versioned_value,
};

#[cfg(test)]
mod tests;
