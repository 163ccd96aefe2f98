//! Schemas and values as Kafka Connect has them, whatever their encoding. Pure.

use std::borrow::Cow;

/// The name of the schema of decimals.
pub(crate) const DECIMAL: &str = "org.apache.kafka.connect.data.Decimal";

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Schema {
    pub(crate) shape: Shape,
    pub(crate) is_optional: bool,
    /// Names a struct, or the meaning of a value, such as `io.debezium.time.Date`.
    pub(crate) name: Option<String>,
    pub(crate) version: Option<u32>,
    pub(crate) doc: Option<&'static str>,
    pub(crate) parameters: Vec<(&'static str, String)>,
    pub(crate) default: Option<Datum<'static>>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Shape {
    Boolean,
    Int16,
    Int32,
    Int64,
    Float,
    Double,
    Text,
    Bytes,
    Array(Box<Schema>),
    /// Its keys are texts.
    Map(Box<Schema>),
    Struct(Vec<Field>),
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Field {
    pub(crate) name: String,
    pub(crate) schema: Schema,
    /// The tags by which a topic's settings can mask the field for some readers.
    pub(crate) tags: Vec<String>,
}

/// A value. Its schema says what it means.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Datum<'a> {
    Null,
    Boolean(bool),
    Int(i64),
    Float(f32),
    Double(f64),
    Text(Cow<'a, str>),
    Bytes(Cow<'a, [u8]>),
    /// A number without an exponent, with as many digits after its point as its schema's scale.
    Decimal(Cow<'a, str>),
    /// The elements of an array, or the fields of a struct.
    List(Vec<Self>),
    Map(Vec<(String, Self)>),
}

impl Shape {
    /// The schema of a value that is never null.
    pub(crate) const fn required(self) -> Schema {
        Schema {
            shape: self,
            is_optional: false,
            name: None,
            version: None,
            doc: None,
            parameters: Vec::new(),
            default: None,
        }
    }

    pub(crate) fn optional(self) -> Schema {
        self.required().optional()
    }

    /// The schema with the first version of the meaning `name`.
    pub(crate) fn meaning(self, name: &str) -> Schema {
        Schema { name: Some(name.to_owned()), version: Some(1), ..self.required() }
    }
}

impl Schema {
    pub(crate) fn optional(self) -> Self {
        Self { is_optional: true, ..self }
    }

    pub(crate) fn with_parameter(mut self, name: &'static str, value: impl ToString) -> Self {
        self.parameters.push((name, value.to_string()));
        self
    }

    pub(crate) fn parameter(&self, name: &str) -> Option<&str> {
        self.parameters.iter().find(|(key, _)| *key == name).map(|(_, value)| value.as_str())
    }

    /// The fields of a struct. Any other value has none.
    pub(crate) fn fields(&self) -> &[Field] {
        match &self.shape {
            Shape::Struct(fields) => fields,
            _ => &[],
        }
    }

    pub(crate) fn field(self, name: &str) -> Field {
        Field { name: name.to_owned(), schema: self, tags: Vec::new() }
    }
}

impl Datum<'_> {
    /// Copies what the value borrows.
    pub(crate) fn into_owned(self) -> Datum<'static> {
        match self {
            Self::Null => Datum::Null,
            Self::Boolean(value) => Datum::Boolean(value),
            Self::Int(value) => Datum::Int(value),
            Self::Float(value) => Datum::Float(value),
            Self::Double(value) => Datum::Double(value),
            Self::Text(text) => Datum::Text(text.into_owned().into()),
            Self::Bytes(bytes) => Datum::Bytes(bytes.into_owned().into()),
            Self::Decimal(text) => Datum::Decimal(text.into_owned().into()),
            Self::List(items) => Datum::List(items.into_iter().map(Datum::into_owned).collect()),
            Self::Map(entries) => {
                Datum::Map(entries.into_iter().map(|(key, it)| (key, it.into_owned())).collect())
            }
        }
    }
}
