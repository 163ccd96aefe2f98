//! Notices when the keys of a database's rows take another form. Pure.
//!
//! A table of last values finds the old row of a key by the key's hash. With another primary key,
//! or with other settings of the converter, the same row has another hash. Its old version would
//! then stay beside the new one, and outlast its deletion.

use serde_json::Value;

use crate::schemas::RecordType;
use vltava_schemas::typed::{Scalar, Shape};

/// The table's property with the form of the last key.
pub(crate) const KEY_FORM: &str = "vltava.key-form";
/// The reason why the table may have stale rows after a change of the form.
pub(crate) const CHANGED: &str =
    "the key has other fields or another encoding than before, so earlier rows are not replaced";

/// The form of the keys that a table has got lately.
#[derive(Default)]
pub(crate) struct KeyForm {
    /// `None` until the table has got a row of a database. Other topics may mix their keys.
    pub(crate) text: Option<String>,
    /// The number of the type that `text` describes. It saves describing each key.
    type_number: Option<usize>,
}

impl KeyForm {
    /// Takes the next key, with its type if it has a schema. Returns whether the key before it had
    /// another form.
    pub(super) fn advance(&mut self, key: &[u8], key_type: Option<&RecordType>) -> bool {
        let type_number = key_type.map(|key_type| key_type.number);
        if type_number.is_some() && type_number == self.type_number {
            return false;
        }
        self.type_number = type_number;

        let form = match key_type {
            Some(key_type) => Some(describe_shape(key_type.shape())),
            None => describe_bytes(key),
        };
        let Some(form) = form else { return false };
        let has_changed = self.text.as_ref().is_some_and(|earlier| *earlier != form);
        self.text = Some(form);
        has_changed
    }
}

/// Describes what the hash of a decoded key depends on: neither the order of its fields, nor the
/// width of its numbers. Tables store these texts, so they must not change.
fn describe_shape(shape: &Shape) -> String {
    let word = match shape {
        Shape::Struct(members) => {
            let describe = |name, shape| format!("{name}: {}", describe_shape(shape));
            let mut fields = Vec::from_iter(members.iter().map(|it| describe(&it.name, &it.shape)));
            fields.sort();
            return format!("({})", fields.join(", "));
        }
        Shape::Meant(_, stored) => return describe_shape(stored),
        Shape::Scalar(Scalar::Int | Scalar::Long | Scalar::Decimal(..)) => "number",
        Shape::Scalar(Scalar::Float | Scalar::Double) => "float",
        Shape::Scalar(Scalar::Boolean) => "boolean",
        Shape::Scalar(Scalar::Date) => "date",
        Shape::Scalar(Scalar::Time) => "time",
        Shape::Scalar(Scalar::Instant | Scalar::LocalTime) => "timestamp",
        Shape::Scalar(Scalar::String | Scalar::Binary) | Shape::Json => "bytes",
        Shape::List(_) | Shape::Map(..) => "list",
    };
    word.to_owned()
}

/// Describes a key without a schema. It is hashed as it is, so the order of its fields counts.
/// Returns `None` if a field is null, which does not show its type.
fn describe_bytes(key: &[u8]) -> Option<String> {
    let Ok(Value::Object(fields)) = serde_json::from_slice(key) else {
        return Some("bytes".to_owned());
    };
    if fields.values().any(Value::is_null) {
        return None;
    }

    let fields = fields.iter().map(|(name, value)| {
        format!("{name}: {}", if value.is_string() { "text" } else { "value" })
    });
    Some(format!("JSON ({})", Vec::from_iter(fields).join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_schemas::typed::Member;

    #[test]
    fn forms_keep_their_texts() {
        let key = |id| {
            let tenant = Member::named("tenant", Shape::Scalar(Scalar::String));
            Shape::Struct(vec![tenant, Member::named("id", Shape::Scalar(id))])
        };
        assert_eq!(describe_shape(&key(Scalar::Int)), "(id: number, tenant: bytes)");
        assert_eq!(describe_shape(&key(Scalar::Long)), "(id: number, tenant: bytes)");
        assert_eq!(
            describe_bytes(br#"{"shop":"a","id":1}"#).unwrap(),
            "JSON (shop: text, id: value)"
        );
        assert_eq!(describe_bytes(b"17").unwrap(), "bytes");
        assert_eq!(describe_bytes(br#"{"shop":null}"#), None);
    }
}
