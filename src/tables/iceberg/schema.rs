//! The schema of a table, as JSON has it. What other engines have added is kept.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use vltava_schemas::typed::Scalar;

const NAMES: [(Scalar, &str); 11] = [
    (Scalar::Boolean, "boolean"),
    (Scalar::Int, "int"),
    (Scalar::Long, "long"),
    (Scalar::Float, "float"),
    (Scalar::Double, "double"),
    (Scalar::Date, "date"),
    (Scalar::Time, "time"),
    (Scalar::Instant, "timestamptz"),
    (Scalar::LocalTime, "timestamp"),
    (Scalar::String, "string"),
    (Scalar::Binary, "binary"),
];

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename = "struct", rename_all = "kebab-case")]
pub(crate) struct Schema {
    pub(crate) schema_id: i32,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    identifier_field_ids: Vec<i32>,
    pub(crate) fields: Vec<Field>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Field {
    pub(crate) id: i32,
    pub(crate) name: String,
    pub(crate) required: bool,
    #[serde(rename = "type")]
    pub(crate) kind: Type,
    #[serde(flatten)]
    pub(crate) others: Map<String, Value>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "lowercase", rename_all_fields = "kebab-case")]
pub(crate) enum Type {
    Struct {
        fields: Vec<Field>,
    },
    List {
        element_id: i32,
        element: Box<Self>,
        element_required: bool,
    },
    Map {
        key_id: i32,
        key: Box<Self>,
        value_id: i32,
        value: Box<Self>,
        value_required: bool,
    },
    #[serde(untagged)]
    Primitive(String),
}

impl Type {
    pub(crate) fn from_scalar(scalar: Scalar) -> Self {
        Self::Primitive(match scalar {
            Scalar::Decimal(precision, scale) => format!("decimal({precision}, {scale})"),
            _ => {
                NAMES.iter().filter(|(other, _)| *other == scalar).map(|(_, name)| *name).collect()
            }
        })
    }

    /// The fields of a struct, also of one in lists and maps.
    pub(crate) fn fields(&self) -> &[Field] {
        match self {
            Self::Struct { fields } => fields,
            Self::List { element: inner, .. } | Self::Map { value: inner, .. } => inner.fields(),
            Self::Primitive(_) => &[],
        }
    }

    /// The scalar of a primitive type. `None` for a nested type, and for a type that the writer
    /// never uses.
    pub(crate) fn scalar(&self) -> Option<Scalar> {
        let Self::Primitive(name) = self else { return None };
        let Some(digits) = name.strip_prefix("decimal(") else {
            return NAMES.iter().find(|(_, other)| other == name).map(|(scalar, _)| *scalar);
        };
        let (precision, scale) = digits.strip_suffix(')')?.split_once(',')?;
        let precision = precision.trim().parse().ok().filter(|digits| *digits <= 38)?;
        Some(Scalar::Decimal(precision, scale.trim().parse().ok()?))
    }
}
