//! A `.proto` file as it was written, without its comments. Names of types are not resolved here.

use std::sync::Arc;

/// The highest number of a field.
pub(super) const NUMBER_MAX: i32 = (1 << 29) - 1;

#[derive(Debug, Default)]
pub(super) struct File {
    pub(super) syntax: Option<Syntax>,
    /// The package name; empty if there is none.
    pub(super) package: String,
    pub(super) imports: Vec<String>,
    pub(super) public_imports: Vec<String>,
    pub(super) options: Vec<Setting>,
    pub(super) messages: Vec<Arc<Message>>,
    pub(super) enums: Vec<Arc<Enum>>,
    pub(super) extends: Vec<Extend>,
    pub(super) services: Vec<Service>,
}

impl File {
    pub(super) fn is_proto3(&self) -> bool {
        self.syntax == Some(Syntax::Proto3)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Syntax {
    Proto2,
    Proto3,
}

impl Syntax {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Proto2 => "proto2",
            Self::Proto3 => "proto3",
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Message {
    pub(super) name: String,
    pub(super) options: Vec<Setting>,
    /// The reserved numbers and names, one list for each `reserved` statement.
    pub(super) reserved: Vec<Vec<Reserved>>,
    /// The fields, including those of the oneofs.
    pub(super) fields: Vec<Field>,
    pub(super) oneofs: Vec<Oneof>,
    pub(super) extension_ranges: Vec<ExtensionRanges>,
    pub(super) extends: Vec<Extend>,
    pub(super) messages: Vec<Arc<Self>>,
    pub(super) enums: Vec<Arc<Enum>>,
}

impl Message {
    pub(super) fn oneof_members(&self) -> Vec<Vec<&Field>> {
        let mut members = vec![Vec::new(); self.oneofs.len()];
        for field in &self.fields {
            if let Some(list) = field.oneof.and_then(|index| members.get_mut(index)) {
                list.push(field);
            }
        }
        members
    }

    /// The type of the key, if this is the message that a descriptor has for the entries of a map.
    pub(super) fn map_key(&self) -> Option<Scalar> {
        let is_entry = word(&self.options, "map_entry") == Some("true")
            && self.messages.is_empty()
            && self.enums.is_empty();
        let [key, value] = self.fields.as_slice() else { return None };
        match (&key.kind, &value.kind) {
            (Type::Scalar(Scalar::Float | Scalar::Double | Scalar::Bytes), _) => None,
            (Type::Scalar(scalar), Type::Scalar(_) | Type::Named(_)) => {
                (is_entry && key.name == "key" && value.name == "value").then_some(*scalar)
            }
            _ => None,
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Field {
    pub(super) label: Option<Label>,
    pub(super) kind: Type,
    pub(super) name: String,
    pub(super) number: i32,
    /// An index into the oneofs of the message.
    pub(super) oneof: Option<usize>,
    /// The field's options; `default` and `json_name` come last.
    pub(super) options: Vec<Setting>,
}

impl Field {
    pub(super) fn is_repeated(&self) -> bool {
        self.label == Some(Label::Repeated) || matches!(self.kind, Type::Map(..))
    }

    pub(super) fn group(&self) -> Option<&Arc<Message>> {
        match &self.kind {
            Type::Group(body) => Some(body),
            _ => None,
        }
    }

    /// The name that `protoc` gives to the message for the entries of a map.
    pub(super) fn entry_name(&self) -> String {
        camel_case(&format!("_{}", self.name)) + "Entry"
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Label {
    Optional = 1,
    Required = 2,
    Repeated = 3,
}

impl Label {
    /// Converts a descriptor's label number. Singular proto3 fields have a label only if they are `optional`.
    pub(super) fn from_descriptor(
        number: Option<i32>,
        is_proto3: bool,
        is_optional: bool,
    ) -> Option<Self> {
        match number {
            Some(3) => Some(Self::Repeated),
            _ if is_proto3 => is_optional.then_some(Self::Optional),
            Some(2) => Some(Self::Required),
            _ => Some(Self::Optional),
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Optional => "optional",
            Self::Required => "required",
            Self::Repeated => "repeated",
        }
    }
}

#[derive(Clone, Debug)]
pub(super) enum Type {
    Scalar(Scalar),
    Named(String),
    Map(Scalar, Box<Self>),
    Group(Arc<Message>),
}

impl Type {
    /// The type as it is written in a `.proto` text.
    pub(super) fn text(&self) -> String {
        match self {
            Self::Scalar(scalar) => scalar.name().to_owned(),
            Self::Named(name) => name.clone(),
            Self::Map(key, value) => format!("map<{}, {}>", key.name(), value.text()),
            Self::Group(body) => body.name.clone(),
        }
    }
}

/// The scalar types, with their numbers in descriptors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scalar {
    Double = 1,
    Float = 2,
    Int64 = 3,
    Uint64 = 4,
    Int32 = 5,
    Fixed64 = 6,
    Fixed32 = 7,
    Bool = 8,
    String = 9,
    Bytes = 12,
    Uint32 = 13,
    Sfixed32 = 15,
    Sfixed64 = 16,
    Sint32 = 17,
    Sint64 = 18,
}

const SCALARS: [(Scalar, &str); 15] = [
    (Scalar::Double, "double"),
    (Scalar::Float, "float"),
    (Scalar::Int64, "int64"),
    (Scalar::Uint64, "uint64"),
    (Scalar::Int32, "int32"),
    (Scalar::Fixed64, "fixed64"),
    (Scalar::Fixed32, "fixed32"),
    (Scalar::Bool, "bool"),
    (Scalar::String, "string"),
    (Scalar::Bytes, "bytes"),
    (Scalar::Uint32, "uint32"),
    (Scalar::Sfixed32, "sfixed32"),
    (Scalar::Sfixed64, "sfixed64"),
    (Scalar::Sint32, "sint32"),
    (Scalar::Sint64, "sint64"),
];

impl Scalar {
    pub(super) fn from_type_number(number: i32) -> Option<Self> {
        SCALARS.iter().map(|(scalar, _)| *scalar).find(|scalar| *scalar as i32 == number)
    }

    pub(super) fn name(self) -> &'static str {
        SCALARS.iter().find(|(scalar, _)| *scalar == self).map_or("", |(_, name)| name)
    }
}

#[derive(Debug)]
pub(super) struct Oneof {
    pub(super) name: String,
    pub(super) options: Vec<Setting>,
}

/// Numbers from `first` to `last`, both included. `5 to 5` is not printed as `5`, so `last` may be absent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Range {
    pub(super) first: i32,
    pub(super) last: Option<i32>,
}

impl Range {
    /// The range in its shortest spelling.
    pub(super) fn new(first: i32, last: i32) -> Self {
        Self { first, last: (last != first).then_some(last) }
    }

    pub(super) fn end(self) -> i32 {
        self.last.unwrap_or(self.first)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reserved {
    Numbers(Range),
    Name(String),
}

/// An `extensions` statement.
#[derive(Debug)]
pub(super) struct ExtensionRanges {
    pub(super) ranges: Vec<Range>,
    pub(super) options: Vec<Setting>,
}

#[derive(Debug)]
pub(super) struct Extend {
    pub(super) target: String,
    pub(super) fields: Vec<Field>,
}

#[derive(Debug)]
pub(super) struct Enum {
    pub(super) name: String,
    pub(super) options: Vec<Setting>,
    pub(super) reserved: Vec<Vec<Reserved>>,
    pub(super) constants: Vec<Constant>,
}

#[derive(Debug)]
pub(super) struct Constant {
    pub(super) name: String,
    pub(super) number: i32,
    pub(super) options: Vec<Setting>,
}

#[derive(Debug)]
pub(super) struct Service {
    pub(super) name: String,
    pub(super) options: Vec<Setting>,
    pub(super) methods: Vec<Method>,
}

#[derive(Debug)]
pub(super) struct Method {
    pub(super) name: String,
    pub(super) request: Argument,
    pub(super) response: Argument,
    pub(super) options: Vec<Setting>,
}

#[derive(Debug)]
pub(super) struct Argument {
    pub(super) message: String,
    pub(super) is_stream: bool,
}

/// An option with its value, such as `(confluent.field_meta).tags = "PII"`.
#[derive(Clone, Debug)]
pub(super) struct Setting {
    pub(super) name: String,
    /// Whether the name stands in parentheses.
    pub(super) is_extension: bool,
    /// The parts of the option name after the first, each with its parentheses if it has any.
    pub(super) path: Vec<String>,
    pub(super) value: Literal,
}

impl Setting {
    pub(super) fn plain(name: &str, value: Literal) -> Self {
        Self { name: name.to_owned(), is_extension: false, path: Vec::new(), value }
    }

    pub(super) fn is(&self, name: &str) -> bool {
        !self.is_extension && self.name == name
    }
}

/// The value of an option.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Literal {
    /// A number, a constant, `true` or `false`, in its own spelling.
    Word(String),
    Text(String),
    /// The default of a field of the type `bytes`, or a string that is not UTF-8.
    Bytes(Vec<u8>),
    Map(Vec<(String, Self)>),
    List(Vec<Self>),
}

impl Literal {
    pub(super) fn as_str(&self) -> Option<&str> {
        match self {
            Self::Word(text) | Self::Text(text) => Some(text),
            _ => None,
        }
    }

    /// The elements of a list, or else the value itself.
    pub(super) fn elements(&self) -> &[Self] {
        match self {
            Self::List(elements) => elements,
            single => std::slice::from_ref(single),
        }
    }

    pub(super) fn get(&self, key: &str) -> Option<&Self> {
        let Self::Map(entries) = self else { return None };
        entries.iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }
}

/// The last value of one of Protobuf's own options.
pub(super) fn option<'a>(options: &'a [Setting], name: &str) -> Option<&'a Literal> {
    options.iter().rev().find(|setting| setting.is(name)).map(|setting| &setting.value)
}

/// As [`option`], but only for a value that is a word or a string.
pub(super) fn word<'a>(options: &'a [Setting], name: &str) -> Option<&'a str> {
    option(options, name)?.as_str()
}

/// The name of a field in JSON: `first_name` becomes `firstName`.
pub(super) fn camel_case(name: &str) -> String {
    let mut parts = name.split('_');
    let mut result = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let mut letters = part.chars();
        result.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        result.extend(letters);
    }
    result
}
