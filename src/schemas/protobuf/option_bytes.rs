//! The options of descriptors, from bytes and to bytes, by their declarations in `bundled.txt`.
//!
//! As in Confluent's registry, a descriptor carries Protobuf's own options and `confluent.Meta`, and no custom ones.
//! Options are printed in the order of those declarations.

use super::names::{Kind, Scope};
use super::table::FieldInfo;
use super::tree::{Literal, Scalar, Setting};
use super::wire::{self, Fields, Raw};
use super::{Result, bundled, normalize};

/// The field number of Confluent's `Meta` extension in each options message.
const META: i32 = 1088;
/// Options that Confluent's registry does not know, and so leaves out of the text that it stores for a descriptor.
const UNKNOWN_TO_CONFLUENT: [&str; 5] =
    ["lazy", "unverified_lazy", "weak", "message_set_wire_format", "uninterpreted_option"];

/// The kind of declaration that has the options.
#[derive(Clone, Copy)]
pub(super) enum Owner {
    File,
    Message,
    Field,
    Oneof,
    ExtensionRange,
    Enum,
    Constant,
    Service,
    Method,
}

impl Owner {
    /// The options message for this kind of declaration, and the name of Confluent's extension of it.
    pub(super) fn declarations(self) -> (Scope<'static>, Option<&'static str>) {
        let (message, meta) = match self {
            Self::File => ("FileOptions", Some("confluent.file_meta")),
            Self::Message => ("MessageOptions", Some("confluent.message_meta")),
            Self::Field => ("FieldOptions", Some("confluent.field_meta")),
            Self::Oneof => ("OneofOptions", None),
            Self::ExtensionRange => ("ExtensionRangeOptions", None),
            Self::Enum => ("EnumOptions", Some("confluent.enum_meta")),
            Self::Constant => ("EnumValueOptions", Some("confluent.enum_value_meta")),
            Self::Service => ("ServiceOptions", None),
            Self::Method => ("MethodOptions", None),
        };
        (bundled::scope("google.protobuf").child(message), meta)
    }
}

/// Decodes the serialized options of a declaration of the kind `owner`.
pub(super) fn read(owner: Owner, bytes: &[u8]) -> Result<Vec<Setting>> {
    let mut options = Vec::new();
    if bytes.is_empty() {
        return Ok(options);
    }

    // Protobuf's own options are the fields of a message such as `FieldOptions`.
    let (options_message, confluent_extension) = owner.declarations();
    for (name, value) in read_entries(options_message, bytes)? {
        for element in value.elements() {
            options.push(Setting::plain(&name, element.clone()));
        }
    }

    // Confluent's options are one extension of that message, with the field number `META`.
    if let Some(name) = confluent_extension {
        let bytes = Fields::read(bytes)?.merged(META);
        let entries = read_entries(bundled::scope("confluent.Meta"), &bytes)?;
        if !entries.is_empty() {
            options.push(Setting {
                is_extension: true,
                ..Setting::plain(name, Literal::Map(entries))
            });
        }
    }
    Ok(options)
}

/// Decodes the fields of an options message. No such message contains itself, so the recursion ends.
fn read_entries(message: Scope<'_>, bytes: &[u8]) -> Result<Vec<(String, Literal)>> {
    let fields = Fields::read(bytes)?;
    let mut entries = Vec::new();
    for field_info in &message.table().fields {
        if UNKNOWN_TO_CONFLUENT.contains(&field_info.name.as_str()) {
            continue;
        }
        let mut values = Vec::new();
        for raw in fields.all(field_info.number).filter(|raw| field_info.kind.arrives_as(*raw)) {
            values.extend(read_value(message, field_info, raw)?);
        }
        let value = match values.pop() {
            None => continue,
            Some(last) if field_info.is_repeated => Literal::List([values, vec![last]].concat()),
            Some(last) => last,
        };
        entries.push((field_info.name.clone(), value));
    }
    Ok(entries)
}

/// Decodes one value of a field of the options message `message`, which `field_info` describes.
/// Returns `None` if it has no form as a literal, as an unknown constant of an enum has none.
fn read_value(message: Scope<'_>, field_info: &FieldInfo, raw: Raw<'_>) -> Result<Option<Literal>> {
    // The entry of a map has the key as field 1 and the value as field 2.
    if field_info.map_key.is_some() {
        let fields = Fields::read(raw.bytes())?;
        let key = fields.text(1)?.unwrap_or_default();
        let value = fields.text(2)?.unwrap_or_default();
        // For the two parameters of a decimal, Confluent's registry prints the value before the
        // key.
        let is_reversed = key == "precision" || key == "scale";
        let mut entry = vec![
            ("key".to_owned(), Literal::Text(key)),
            ("value".to_owned(), Literal::Text(value)),
        ];
        if is_reversed {
            entry.reverse();
        }
        return Ok(Some(Literal::Map(entry)));
    }

    Ok(match field_info.kind {
        Kind::Scalar(Scalar::String) => Some(Literal::Text(wire::text(raw)?)),
        Kind::Scalar(Scalar::Bool) => Some(Literal::Word((raw.bits() != 0).to_string())),
        Kind::Scalar(_) => Some(Literal::Word((raw.bits() as i32).to_string())),
        Kind::Enum(id) => {
            let name = message.at(id).constant_name(raw.bits() as i32);
            name.map(|name| Literal::Word(name.to_owned()))
        }
        Kind::Message(id) => Some(Literal::Map(read_entries(message.at(id), raw.bytes())?)),
        Kind::Unknown => None,
    })
}

/// The bytes of the options that a descriptor can carry. `scope` is the place where they were written.
pub(super) fn write(owner: Owner, scope: Scope<'_>, options: &[Setting]) -> Vec<u8> {
    let mut out = Vec::new();
    if options.is_empty() {
        return out;
    }
    let (message, meta) = owner.declarations();
    for Setting { name, is_extension, value, .. } in normalize::options(scope, options) {
        if is_extension && meta == Some(&name) {
            Raw::Bytes(&write_message(bundled::scope("confluent.Meta"), &value))
                .put(META, &mut out);
        } else if !is_extension && name != "features" {
            // `features` is left out: Protobuf libraries refuse it in a file without an edition.
            write_entry(message, &name, &value, &mut out);
        }
    }
    out
}

fn write_message(message: Scope<'_>, value: &Literal) -> Vec<u8> {
    let mut out = Vec::new();
    if let Literal::Map(entries) = value {
        for (name, value) in entries {
            write_entry(message, name, value, &mut out);
        }
    }
    out
}

/// Appends the field `name` of an options message, once for each element of `value`. Unknown
/// fields, and values that do not fit their field, are left out.
fn write_entry(message: Scope<'_>, name: &str, value: &Literal, out: &mut Vec<u8>) {
    let Some(field_info) = message.table().field_named(name) else { return };
    // Confluent's registry does not know these options, and so would leave them out.
    if UNKNOWN_TO_CONFLUENT.contains(&name) {
        return;
    }

    for value in value.elements() {
        let mut bytes = Vec::new();
        let raw = match (field_info.kind, value.as_str()) {
            // Each element of a map is one of its entries.
            _ if field_info.map_key.is_some() => {
                for (number, part) in [(1, "key"), (2, "value")] {
                    let text = value.get(part).and_then(Literal::as_str).unwrap_or_default();
                    Raw::Bytes(text.as_bytes()).put(number, &mut bytes);
                }
                Some(Raw::Bytes(&bytes))
            }
            (Kind::Message(id), None) => {
                bytes = write_message(message.at(id), value);
                Some(Raw::Bytes(&bytes))
            }
            (Kind::Scalar(Scalar::String), Some(text)) => Some(Raw::Bytes(text.as_bytes())),
            (Kind::Scalar(Scalar::Bool), Some(word)) => Some(Raw::int((word == "true").into())),
            (Kind::Scalar(_), Some(word)) => word.parse().ok().map(Raw::int),
            (Kind::Enum(id), Some(word)) => message.at(id).constant_number(word).map(Raw::int),
            _ => None,
        };
        if let Some(raw) = raw {
            raw.put(field_info.number, out);
        }
    }
}
