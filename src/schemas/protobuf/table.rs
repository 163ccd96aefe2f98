//! The fields of a message or the constants of an enum, resolved and indexed, so that a record costs no search.

use std::collections::{BTreeMap, HashMap};

use super::names::{Kind, Scope};
use super::tree::{Field, File, Label, Literal, Scalar, Setting, camel_case, option, word};
use super::wire::Raw;

#[derive(Debug, Default)]
pub(super) struct Table {
    /// The fields, in the order of their declarations. An enum has none.
    pub(super) fields: Vec<FieldInfo>,
    /// The indexes of the fields that the JSON output shows even if a record lacks them.
    pub(super) always_shown: Vec<usize>,
    pub(super) required: Vec<usize>,
    pub(super) special: Option<Special>,
    /// The index of a field or an enum constant by number. Of two aliases the first counts.
    pub(super) by_number: BTreeMap<i32, usize>,
    /// The index of a field or a constant by name. A field is also listed under its JSON name.
    pub(super) by_name: HashMap<String, usize>,
}

#[derive(Debug)]
pub(super) struct FieldInfo {
    pub(super) name: String,
    pub(super) json_name: String,
    pub(super) number: i32,
    pub(super) oneof: Option<usize>,
    /// The key type, if the field is a map.
    pub(super) map_key: Option<Scalar>,
    pub(super) kind: Kind,
    /// Whether the field is repeated; true for maps too.
    pub(super) is_repeated: bool,
    /// Whether an absent value differs from a zero.
    pub(super) has_presence: bool,
    pub(super) is_packed: bool,
    pub(super) is_group: bool,
}

/// The types of `google.protobuf` that have a form of their own in JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Special {
    Any,
    Timestamp,
    Duration,
    FieldMask,
    Value,
    NullValue,
    /// A message that stands for its one field, which has this name.
    Wrapper(&'static str),
}

impl Special {
    fn from_name(full_name: &str) -> Option<Self> {
        Some(match full_name.strip_prefix("google.protobuf.")? {
            "Any" => Self::Any,
            "Timestamp" => Self::Timestamp,
            "Duration" => Self::Duration,
            "FieldMask" => Self::FieldMask,
            "Value" => Self::Value,
            "NullValue" => Self::NullValue,
            "Struct" => Self::Wrapper("fields"),
            "ListValue" => Self::Wrapper("values"),
            "DoubleValue" | "FloatValue" | "Int64Value" | "UInt64Value" | "Int32Value"
            | "UInt32Value" | "BoolValue" | "StringValue" | "BytesValue" => Self::Wrapper("value"),
            _ => return None,
        })
    }
}

impl Table {
    /// Indexes the constants or the fields of the type `scope`. Each field gets a `FieldInfo`,
    /// with its resolved type and how it is encoded.
    pub(super) fn new(scope: Scope<'_>) -> Self {
        let mut table = Self { special: Special::from_name(&scope.full_name()), ..Self::default() };

        // An enum has only constants. Of several with one number, the first gives the name.
        let constants = scope.enumeration().into_iter().flat_map(|declared| &declared.constants);
        for (index, constant) in constants.enumerate() {
            table.by_number.entry(constant.number).or_insert(index);
            table.by_name.insert(constant.name.clone(), index);
        }

        let (Some(message), Some(file)) = (scope.message(), scope.file()) else { return table };
        // A file with an edition can ask that its message fields are written as groups.
        let messages_are_groups = is_delimited(&file.options).unwrap_or(false);
        for (index, field) in message.fields.iter().enumerate() {
            let field_info = FieldInfo::new(scope, file, field, messages_are_groups);
            table.by_number.entry(field_info.number).or_insert(index);
            // A field is found by both its names. A JSON name wins over another field's plain name.
            table.by_name.entry(field_info.name.clone()).or_insert(index);
            table.by_name.insert(field_info.json_name.clone(), index);
            // A field without presence cannot tell absent from zero, so JSON always shows it.
            if !field_info.has_presence {
                table.always_shown.push(index);
            }
            if field.label == Some(Label::Required) {
                table.required.push(index);
            }
            table.fields.push(field_info);
        }
        table
    }

    /// The field with this number, and its index.
    #[inline]
    pub(super) fn field_numbered(&self, number: i32) -> Option<(usize, &FieldInfo)> {
        let index = *self.by_number.get(&number)?;
        Some((index, self.fields.get(index)?))
    }

    pub(super) fn field_named(&self, name: &str) -> Option<&FieldInfo> {
        self.fields.get(*self.by_name.get(name)?)
    }
}

impl FieldInfo {
    /// Resolves a field. `has_groups` says that the file's options encode all messages as groups.
    fn new(scope: Scope<'_>, file: &File, field: &Field, has_groups: bool) -> Self {
        let shape = scope.shape(field);
        let is_message = matches!(shape.kind, Kind::Message(_) | Kind::Unknown);
        let is_repeated = field.is_repeated();
        let packs = word(&field.options, "packed").map_or(file.is_proto3(), |word| word == "true");
        let is_group =
            field.group().is_some() || is_delimited(&field.options).unwrap_or(has_groups);
        Self {
            name: field.name.clone(),
            json_name: word(&field.options, "json_name")
                .map_or_else(|| camel_case(&field.name), str::to_owned),
            number: field.number,
            oneof: field.oneof,
            map_key: shape.key,
            kind: shape.kind,
            is_repeated,
            has_presence: !is_repeated
                && (is_message || field.label.is_some() || field.oneof.is_some()),
            is_packed: is_repeated && packs && shape.key.is_none() && shape.kind.can_be_packed(),
            is_group: is_group && is_message && shape.key.is_none(),
        }
    }
}

/// Whether options from a descriptor with an edition ask to write messages as groups.
pub(super) fn is_delimited(options: &[Setting]) -> Option<bool> {
    let encoding =
        option(options, "features")?.get("message_encoding").and_then(Literal::as_str)?;
    Some(encoding == "DELIMITED")
}

impl Kind {
    /// The value of a field that is absent.
    pub(super) fn zero(self) -> Raw<'static> {
        match self {
            Self::Scalar(scalar) => Raw::zero(scalar),
            Self::Enum(_) => Raw::Varint(0),
            Self::Message(_) | Self::Unknown => Raw::Bytes(&[]),
        }
    }

    pub(super) fn can_be_packed(self) -> bool {
        !matches!(self.zero(), Raw::Bytes(_))
    }

    /// Whether a value has the wire type of this kind.
    pub(super) fn arrives_as(self, raw: Raw<'_>) -> bool {
        match (self, raw) {
            (Self::Message(_), Raw::Group(_)) | (Self::Unknown, _) => true,
            _ => raw.wire_type() == self.zero().wire_type(),
        }
    }
}

impl<'a> Scope<'a> {
    pub(super) fn constant_name(self, number: i32) -> Option<&'a str> {
        Some(&self.enumeration()?.constants.get(*self.table().by_number.get(&number)?)?.name)
    }

    pub(super) fn constant_number(self, name: &str) -> Option<i32> {
        Some(self.enumeration()?.constants.get(*self.table().by_name.get(name)?)?.number)
    }

    /// The message that the type URL of an `Any` names.
    pub(super) fn packed_type(self, url: &str) -> Option<Self> {
        self.type_named(url.rsplit('/').next()?).filter(|scope| scope.message().is_some())
    }
}
