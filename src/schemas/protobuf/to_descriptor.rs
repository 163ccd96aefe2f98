//! Encodes a syntax tree as a `FileDescriptorProto`. The field numbers are from `bundled.txt`.

use std::collections::HashSet;

use super::bundled::{RangeEnd, enum_proto, field_proto, file_proto, message_proto};
use super::names::{Kind, Scope};
use super::option_bytes::{self, Owner};
use super::table::is_delimited;
use super::tree::{
    Enum, Extend, Field, Label, Literal, Message, Range, Reserved, Service, Setting, Type, option,
    word,
};
use super::wire::Raw;
use super::{ProtobufSchema, normalize, print};

/// The file name in descriptors. A registry does not know the real one, and Confluent's uses this.
const FILE_NAME: &str = "default";
const TYPE_GROUP: i32 = 10;
const TYPE_MESSAGE: i32 = 11;
const TYPE_ENUM: i32 = 14;

/// A message that is being written.
#[derive(Default)]
struct Out(Vec<u8>);

impl Out {
    fn named(name: &str) -> Self {
        let mut out = Self::default();
        out.text(1, name);
        out
    }

    fn text(&mut self, number: i32, text: &str) {
        Raw::Bytes(text.as_bytes()).put(number, &mut self.0);
    }

    fn int(&mut self, number: i32, value: i32) {
        Raw::int(value).put(number, &mut self.0);
    }

    fn flag(&mut self, number: i32, is_set: bool) {
        if is_set {
            self.int(number, 1);
        }
    }

    fn message(&mut self, number: i32, message: &Self) {
        Raw::Bytes(&message.0).put(number, &mut self.0);
    }

    fn options(&mut self, number: i32, owner: Owner, scope: Scope<'_>, options: &[Setting]) {
        let bytes = option_bytes::write(owner, scope, options);
        if !bytes.is_empty() {
            self.message(number, &Self(bytes));
        }
    }
}

/// Serializes the schema's own file as a `FileDescriptorProto`.
pub(super) fn file(schema: &ProtobufSchema) -> Vec<u8> {
    let file = &schema.file;
    let scope = schema.package();
    let writer = Writer {
        is_proto3: file.is_proto3(),
        // A file with an edition can ask that its message fields are written as groups.
        has_groups: is_delimited(&file.options).unwrap_or(false),
    };

    let mut out = Out::named(FILE_NAME);
    if !file.package.is_empty() {
        out.text(file_proto::PACKAGE, &file.package);
    }

    // Omit an import that the schema has no reference for: a client would fail to find that file.
    // The schema's types resolve without it, so it can have declared only custom options.
    let imports = file
        .imports
        .iter()
        .map(|path| (path, false))
        .chain(file.public_imports.iter().map(|path| (path, true)));
    let mut seen = HashSet::new();
    let imports = imports.filter(|(path, _)| schema.imported(path).is_some() && seen.insert(*path));
    for (index, (path, is_public)) in (0..).zip(imports) {
        out.text(file_proto::DEPENDENCY, path);
        if is_public {
            out.int(file_proto::PUBLIC_DEPENDENCY, index);
        }
    }

    // The body of a group in an `extend` is declared as a message too.
    for message in
        file.messages.iter().chain(extension_fields(&file.extends).filter_map(Field::group))
    {
        out.message(file_proto::MESSAGE_TYPE, &writer.message(scope.child(&message.name), message));
    }
    for declared in &file.enums {
        out.message(file_proto::ENUM_TYPE, &enumeration(scope, declared));
    }
    for declared in &file.services {
        out.message(file_proto::SERVICE, &service(scope, declared));
    }
    writer.extends(scope, &file.extends, file_proto::EXTENSION, &mut out);
    out.options(file_proto::OPTIONS, Owner::File, scope, &file.options);
    if let Some(syntax) = file.syntax {
        out.text(file_proto::SYNTAX, syntax.name());
    }
    out.0
}

fn extension_fields(extends: &[Extend]) -> impl Iterator<Item = &Field> {
    extends.iter().flat_map(|extend| &extend.fields)
}

#[derive(Clone, Copy)]
struct Writer {
    is_proto3: bool,
    /// Whether the file's options make groups of all fields with a message.
    has_groups: bool,
}

impl Writer {
    /// Encodes a message as a `DescriptorProto`.
    fn message(self, scope: Scope<'_>, message: &Message) -> Out {
        let mut out = Out::named(&message.name);
        let mut oneofs = Vec::new();
        for oneof in &message.oneofs {
            let mut encoded = Out::named(&oneof.name);
            encoded.options(message_proto::ONEOF_OPTIONS, Owner::Oneof, scope, &oneof.options);
            oneofs.push(encoded);
        }

        // A proto3 `optional` field gets a synthetic oneof, whose name must not collide with any
        // other.
        let mut names: HashSet<String> = message
            .fields
            .iter()
            .map(|field| &field.name)
            .chain(message.oneofs.iter().map(|oneof| &oneof.name))
            .cloned()
            .collect();
        for field in &message.fields {
            let mut oneof = field.oneof;
            if self.is_optional(field) {
                let mut name = format!("_{}", field.name.strip_prefix('_').unwrap_or(&field.name));
                if names.contains(&name) {
                    name = format!("X{name}_{}", field.number);
                }
                oneof = Some(oneofs.len());
                oneofs.push(Out::named(&name));
                names.insert(name);
            }
            let mut encoded = self.field(scope, field);
            if let Some(index) = oneof {
                encoded.int(field_proto::ONEOF_INDEX, index as i32);
            }
            out.message(message_proto::FIELD, &encoded);
        }

        // Generated messages (groups, map entries) come last, so that the declared ones keep their indexes.
        let groups = message.fields.iter().chain(extension_fields(&message.extends));
        for nested in message.messages.iter().chain(groups.filter_map(Field::group)) {
            out.message(
                message_proto::NESTED_TYPE,
                &self.message(scope.child(&nested.name), nested),
            );
        }
        for entry in message.fields.iter().filter_map(|field| self.map_entry(scope, field)) {
            out.message(message_proto::NESTED_TYPE, &entry);
        }
        for declared in &message.enums {
            out.message(message_proto::ENUM_TYPE, &enumeration(scope, declared));
        }

        for statement in &message.extension_ranges {
            for numbers in &statement.ranges {
                let mut encoded = range(*numbers, RangeEnd::Exclusive);
                encoded.options(
                    message_proto::EXTENSION_RANGE_OPTIONS,
                    Owner::ExtensionRange,
                    scope,
                    &statement.options,
                );
                out.message(message_proto::EXTENSION_RANGE, &encoded);
            }
        }
        self.extends(scope, &message.extends, message_proto::EXTENSION, &mut out);
        out.options(message_proto::OPTIONS, Owner::Message, scope, &message.options);
        for oneof in &oneofs {
            out.message(message_proto::ONEOF_DECL, oneof);
        }
        reserved(&message.reserved, message_proto::RESERVED_RANGE, RangeEnd::Exclusive, &mut out);
        out
    }

    /// Whether the field has proto3's `optional`, which a descriptor expresses by a oneof of its own.
    fn is_optional(self, field: &Field) -> bool {
        self.is_proto3 && field.label == Some(Label::Optional)
    }

    /// Whether options ask to encode a field with a message as a group.
    fn is_group(self, scope: Scope<'_>, field: &Field) -> bool {
        !self.is_proto3
            && is_delimited(&field.options).unwrap_or(self.has_groups)
            && scope.shape(field).key.is_none()
            && scope.map_entry().is_none()
    }

    /// Encodes a field as a `FieldDescriptorProto`, without its oneof.
    fn field(self, scope: Scope<'_>, field: &Field) -> Out {
        let mut out = Out::named(&field.name);
        out.int(field_proto::NUMBER, field.number);
        let label = if field.is_repeated() { Some(Label::Repeated) } else { field.label };
        out.int(field_proto::LABEL, label.unwrap_or(Label::Optional) as i32);

        let full_name = |id| format!(".{}", scope.at(id).full_name());
        let (type_number, type_name) = match (&field.kind, scope.kind(&field.kind)) {
            (Type::Map(..), _) => {
                (TYPE_MESSAGE, Some(format!("{}.{}", full_name(scope.id), field.entry_name())))
            }
            (_, Kind::Scalar(scalar)) => (scalar as i32, None),
            (_, Kind::Enum(id)) => (TYPE_ENUM, Some(full_name(id))),
            (Type::Group(_), Kind::Message(id)) => (TYPE_GROUP, Some(full_name(id))),
            // An edition marks a group by an option on a plain message field.
            (_, Kind::Message(id)) if self.is_group(scope, field) => {
                (TYPE_GROUP, Some(full_name(id)))
            }
            (_, Kind::Message(id)) => (TYPE_MESSAGE, Some(full_name(id))),
            (written, Kind::Unknown) => (TYPE_MESSAGE, Some(written.text())),
        };
        out.int(field_proto::TYPE, type_number);
        if let Some(name) = type_name {
            out.text(field_proto::TYPE_NAME, &name);
        }

        if !self.is_proto3 {
            match option(&normalize::options(scope, &field.options), "default") {
                Some(Literal::Bytes(bytes)) => {
                    out.text(field_proto::DEFAULT_VALUE, &print::escaped_bytes(bytes))
                }
                Some(Literal::Word(text) | Literal::Text(text)) => {
                    out.text(field_proto::DEFAULT_VALUE, text)
                }
                _ => {}
            }
        }
        out.options(field_proto::OPTIONS, Owner::Field, scope, &field.options);
        if let Some(name) = word(&field.options, "json_name") {
            out.text(field_proto::JSON_NAME, name);
        }
        out.flag(field_proto::PROTO3_OPTIONAL, self.is_optional(field));
        out
    }

    /// Encodes the generated entry message of a map; `None` for any other field.
    fn map_entry(self, scope: Scope<'_>, field: &Field) -> Option<Out> {
        let Type::Map(key, value) = &field.kind else { return None };
        let mut out = Out::named(&field.entry_name());
        for (number, name, kind) in
            [(1, "key", Type::Scalar(*key)), (2, "value", (**value).clone())]
        {
            let name = name.to_owned();
            let options = Vec::new();
            let part = Field { label: None, kind, name, number, oneof: None, options };
            out.message(
                message_proto::FIELD,
                &Self { has_groups: false, ..self }.field(scope, &part),
            );
        }
        let mark = Setting::plain("map_entry", Literal::Word("true".to_owned()));
        out.options(message_proto::OPTIONS, Owner::Message, scope, &[mark]);
        Some(out)
    }

    fn extends(self, scope: Scope<'_>, extends: &[Extend], list: i32, out: &mut Out) {
        for extend in extends {
            let target = normalize::qualified(scope, &extend.target);
            for field in &extend.fields {
                let mut encoded = self.field(scope, field);
                encoded.text(2, &target);
                out.message(list, &encoded);
            }
        }
    }
}

/// Encodes a number range.
fn range(numbers: Range, range_end: RangeEnd) -> Out {
    let mut out = Out::default();
    out.int(1, numbers.first);
    out.int(2, numbers.end().saturating_add(range_end as i32));
    out
}

/// Writes the reserved ranges as field `list`, and the reserved names as the next field.
fn reserved(statements: &[Vec<Reserved>], list: i32, range_end: RangeEnd, out: &mut Out) {
    for entry in statements.iter().flatten() {
        match entry {
            Reserved::Numbers(numbers) => out.message(list, &range(*numbers, range_end)),
            Reserved::Name(name) => out.text(list + 1, name),
        }
    }
}

fn enumeration(scope: Scope<'_>, declared: &Enum) -> Out {
    let mut out = Out::named(&declared.name);
    for constant in &declared.constants {
        let mut encoded = Out::named(&constant.name);
        encoded.int(2, constant.number);
        encoded.options(3, Owner::Constant, scope, &constant.options);
        out.message(2, &encoded);
    }
    out.options(3, Owner::Enum, scope, &declared.options);
    reserved(&declared.reserved, enum_proto::RESERVED_RANGE, RangeEnd::Inclusive, &mut out);
    out
}

fn service(scope: Scope<'_>, declared: &Service) -> Out {
    let mut out = Out::named(&declared.name);
    for method in &declared.methods {
        let mut encoded = Out::named(&method.name);
        encoded.text(2, &normalize::qualified(scope, &method.request.message));
        encoded.text(3, &normalize::qualified(scope, &method.response.message));
        encoded.options(4, Owner::Method, scope, &method.options);
        encoded.flag(5, method.request.is_stream);
        encoded.flag(6, method.response.is_stream);
        out.message(2, &encoded);
    }
    out.options(3, Owner::Service, scope, &declared.options);
    out
}
