//! The JSON that only Vltava writes: in tagged fields, in the metadata, and in notes on disks.
//!
//! Bytes that cannot be decoded are damaged, or come from a later release. They must never be
//! treated as absent: the code that finds them keeps them, and reports that it cannot read them.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::wire::records::checksum;

/// The last field of a sealed object. Earlier releases skip it.
const SEAL: &str = ",\"crc\":";

/// The reason why bytes cannot be decoded as a type. The message never quotes the bytes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unreadable {
    /// They are no JSON, or their checksum is wrong.
    #[error("it is damaged")]
    Damaged,
    /// They have a field or a variant that this release does not know, or lack one.
    #[error("it has a form that this release does not know")]
    Unknown,
}

/// A type of our own JSON, of which the golden files have samples. Only the types that are listed
/// in `json_types` implement it.
pub trait Private: Serialize + DeserializeOwned + listed::Listed {}

pub(crate) mod listed {
    pub trait Listed {}
}

/// Encodes a [`Private`] type, or a part of one, as JSON.
pub fn encode(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("all keys of these values are strings or numbers")
}

fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T, Unreadable> {
    serde_json::from_slice(json)
        .map_err(|error| if error.is_data() { Unreadable::Unknown } else { Unreadable::Damaged })
}

/// Reads the result of [`encode`]. It skips the fields that a later release has added.
pub fn decode<T: Private>(json: impl AsRef<[u8]>) -> Result<T, Unreadable> {
    parse(json.as_ref())
}

/// Like [`decode`], for a value that may be written back: it refuses fields that would be lost then.
pub fn decode_all<T: Private>(json: impl AsRef<[u8]>) -> Result<T, Unreadable> {
    let value = decode(&json)?;
    if !has_all(encode(&value).as_bytes(), json.as_ref()) {
        return Err(Unreadable::Unknown);
    }
    Ok(value)
}

/// Whether the JSON `new` has every field of `old`, with the same value.
pub fn has_all(new: &[u8], old: &[u8]) -> bool {
    new == old || matches!((parse(new), parse(old)), (Ok(new), Ok(old)) if covers(&new, &old))
}

/// Whether `new` contains everything in `old`. A missing field counts as null.
fn covers(new: &Value, old: &Value) -> bool {
    match (new, old) {
        (Value::Object(new), Value::Object(old)) => {
            old.iter().all(|(name, old)| covers(new.get(name).unwrap_or(&Value::Null), old))
        }
        (Value::Array(new), Value::Array(old)) => {
            new.len() == old.len() && new.iter().zip(old).all(|(new, old)| covers(new, old))
        }
        _ => new == old,
    }
}

/// Encodes a struct for a file, with a checksum as its last field. Without the checksum, a flipped
/// bit in a time or an id would leave valid JSON.
pub fn seal(value: &impl Private) -> String {
    let json = encode(value);
    let fields = json.strip_suffix('}').expect("only structs are sealed");
    format!("{fields}{SEAL}{}}}", checksum(json.as_bytes()))
}

/// Reads the result of [`seal`], or that of [`encode`] from releases up to 0.3.0. It refuses unknown fields, so a
/// damaged name of the checksum does not pass for a file without one.
pub fn unseal<T: Private>(json: &[u8]) -> Result<T, Unreadable> {
    let text = std::str::from_utf8(json).map_err(|_| Unreadable::Damaged)?;
    let Some((fields, sum)) = text.rsplit_once(SEAL) else { return decode_all(text) };

    let json = format!("{fields}}}");
    if sum.trim_end() != format!("{}}}", checksum(json.as_bytes())) {
        return Err(Unreadable::Damaged);
    }
    decode_all(json)
}
