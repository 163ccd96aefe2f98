//! The JSON that only Vltava writes: in tagged fields, in the metadata, and in notes on disks.
//!
//! Bytes that cannot be decoded are damaged, or come from a later release. They never count as absent: whoever meets
//! them keeps them, and reports that.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::wire::records::checksum;

/// The last field of a sealed object. Earlier releases skip it.
const SEAL: &str = ",\"crc\":";

/// The reason why bytes are not the JSON of a type. It never repeats them.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unreadable {
    /// They are no JSON, or their checksum is wrong.
    #[error("it is damaged")]
    Damaged,
    /// They have a field or a variant that this release does not know, or lack one.
    #[error("it has a form that this release does not know")]
    Unknown,
}

/// A type that has samples. Only the list in `json_types` implements it.
pub trait Private: Serialize + DeserializeOwned + listed::Listed {}

pub(crate) mod listed {
    pub trait Listed {}
}

/// The JSON of a private type, or of a part of one.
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
    has_all(encode(&value).as_bytes(), json.as_ref()).then_some(value).ok_or(Unreadable::Unknown)
}

/// Whether the JSON `new` has every field of `old`, with the same value.
pub fn has_all(new: &[u8], old: &[u8]) -> bool {
    new == old || matches!((parse(new), parse(old)), (Ok(new), Ok(old)) if covers(&new, &old))
}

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

/// The JSON of a struct with its checksum, for a file: a flipped bit in a time or an id would leave valid JSON.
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
