//! Converts the bytes of a `FileDescriptorProto` to a syntax tree. The field numbers are from `bundled.txt`.
//!
//! The syntax tree matches that of Confluent's registry: map entries stay messages, so that the message indexes in a
//! client's records stay valid, and a file with an edition is read as proto2. Only groups differ: Confluent's registry
//! makes plain messages of them, which are encoded in another way.

use std::collections::HashMap;
use std::sync::Arc;

use super::bundled::{RangeEnd, enum_proto, field_proto, file_proto, message_proto};
use super::cursor::Cursor;
use super::option_bytes::{self, Owner};
use super::outline::NESTING_MAX;
use super::tree::{
    Argument, Constant, Enum, Extend, ExtensionRanges, Field, File, Label, Literal, Message,
    Method, Oneof, Range, Reserved, Scalar, Service, Setting, Syntax, Type,
};
use super::wire::{self, Fields, Input, Raw};
use super::{Reading, Result, invalid};

const TYPE_GROUP: i32 = 10;

/// Converts a serialized `FileDescriptorProto`. `reading` says whether to read it as `protoc` does
/// (`Exact`), or as Confluent's registry does (`Former`).
pub(super) fn file(bytes: &[u8], reading: Reading) -> Result<File> {
    let fields = Fields::read(bytes)?;
    let syntax = match fields.text(file_proto::SYNTAX)?.as_deref() {
        Some("proto2") => Some(Syntax::Proto2),
        Some("proto3") => Some(Syntax::Proto3),
        _ => None,
    };
    let is_proto3 = syntax == Some(Syntax::Proto3);
    let has_package = fields.text(file_proto::PACKAGE)?.is_some_and(|package| !package.is_empty());
    let package = if has_package { name(&fields, file_proto::PACKAGE)? } else { String::new() };
    let scope = if has_package { format!(".{package}") } else { String::new() };

    // Public and weak imports are indexes into the list of all imports, and are taken out of it.
    let mut paths = fields
        .all(file_proto::DEPENDENCY)
        .map(|path| wire::text(path).map(Some))
        .collect::<Result<Vec<_>>>()?;
    let mut take_paths = |list: i32| -> Result<Vec<String>> {
        let indexes = sorted_indexes(&fields, list)?.into_iter();
        Ok(indexes.filter_map(|index| paths.get_mut(index)?.take()).collect())
    };
    let public_imports = take_paths(file_proto::PUBLIC_DEPENDENCY)?;
    // Confluent's registry drops weak imports. In an exact reading they stay as ordinary ones.
    if reading == Reading::Former {
        take_paths(file_proto::WEAK_DEPENDENCY)?;
    }

    Ok(File {
        syntax,
        package,
        imports: paths.into_iter().flatten().collect(),
        public_imports,
        options: option_bytes::read(Owner::File, &fields.merged(file_proto::OPTIONS))?,
        messages: each(&fields, file_proto::MESSAGE_TYPE, |part| {
            message(part, is_proto3, reading, &scope, 1)
        })?,
        enums: each(&fields, file_proto::ENUM_TYPE, enumeration)?,
        extends: extends(&fields, file_proto::EXTENSION, is_proto3)?,
        services: each(&fields, file_proto::SERVICE, service)?,
    })
}

/// A list of numbers, packed or not.
fn sorted_indexes(fields: &Fields<'_>, list: i32) -> Result<Vec<usize>> {
    let mut indexes = Vec::new();
    for value in fields.all(list) {
        let mut packed = Input(value.bytes());
        while !packed.0.is_empty() {
            indexes.push(packed.bare(0)?.bits() as usize);
        }
        if let Raw::Varint(index) = value {
            indexes.push(index as usize);
        }
    }
    indexes.sort_unstable();
    Ok(indexes)
}

/// Converts each message in the repeated field with the number `list`.
fn each<T>(
    fields: &Fields<'_>,
    list: i32,
    read: impl Fn(&Fields<'_>) -> Result<T>,
) -> Result<Vec<T>> {
    fields.all(list).map(|value| read(&Fields::read(value.bytes())?)).collect()
}

/// Reads a name, which may have dots. It is printed into a `.proto` text, so other characters are refused.
fn name(fields: &Fields<'_>, number: i32) -> Result<String> {
    let name = fields.text(number)?.unwrap_or_default();
    let is_valid =
        name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'.');
    if name.is_empty() || !is_valid {
        return invalid(format!("'{:.100}' is not a name", name.escape_default().to_string()));
    }
    Ok(name)
}

/// Converts a message descriptor. `scope` is the full name of the message's parent, with a leading
/// dot. `depth` is the level at which the message is nested.
fn message(
    fields: &Fields<'_>,
    is_proto3: bool,
    reading: Reading,
    scope: &str,
    depth: usize,
) -> Result<Arc<Message>> {
    if depth > NESTING_MAX {
        return invalid(format!("messages are nested more than {NESTING_MAX} deep"));
    }

    let own_name = name(fields, message_proto::NAME)?;
    // Truncates the names: an overlong one is refused later, and must not be copied for each nested message.
    let scope = format!("{scope:.600}.{own_name:.600}");
    let mut message = Message {
        name: own_name,
        options: option_bytes::read(Owner::Message, &fields.merged(message_proto::OPTIONS))?,
        reserved: reserved(fields, message_proto::RESERVED_RANGE, RangeEnd::Exclusive)?,
        fields: each(fields, message_proto::FIELD, |part| field(part, is_proto3))?,
        oneofs: each(fields, message_proto::ONEOF_DECL, |part| {
            let options =
                option_bytes::read(Owner::Oneof, &part.merged(message_proto::ONEOF_OPTIONS))?;
            Ok(Oneof { name: name(part, message_proto::ONEOF_NAME)?, options })
        })?,
        extension_ranges: each(fields, message_proto::EXTENSION_RANGE, |part| {
            let options = option_bytes::read(
                Owner::ExtensionRange,
                &part.merged(message_proto::EXTENSION_RANGE_OPTIONS),
            )?;
            Ok(ExtensionRanges { ranges: vec![range(part, RangeEnd::Exclusive)?], options })
        })?,
        extends: extends(fields, message_proto::EXTENSION, is_proto3)?,
        messages: each(fields, message_proto::NESTED_TYPE, |part| {
            message(part, is_proto3, reading, &scope, depth + 1)
        })?,
        enums: each(fields, message_proto::ENUM_TYPE, enumeration)?,
    };

    let orphan = message
        .fields
        .iter()
        .find(|field| field.oneof.is_some_and(|index| index >= message.oneofs.len()));
    if let Some(field) = orphan {
        return invalid(format!("the oneof of the field '{}' does not exist", field.name));
    }
    // Confluent's registry makes plain messages of groups, so only the exact reading restores them.
    if reading == Reading::Exact && !is_proto3 {
        let is_group = each(fields, message_proto::FIELD, |part| {
            Ok(part.int(field_proto::TYPE) == Some(TYPE_GROUP))
        })?;
        restore_groups(&mut message, &scope, &is_group);
    }
    Ok(Arc::new(message))
}

/// Turns the fields for which `is_group` is set back into proto2 groups.
///
/// A descriptor declares the body of a group as a nested message, whereas a `.proto` text has the
/// body within the field. Taking the body out of the nested messages would shift the message
/// indexes of those behind it, and records name their message by these indexes. So a body moves
/// into its field only if no message that a record could name follows it. The remaining groups stay
/// message fields, and get the option with which editions mark a group.
fn restore_groups(message: &mut Message, scope: &str, is_group: &[bool]) {
    let mut groups: Vec<&mut Field> = message
        .fields
        .iter_mut()
        .zip(is_group)
        .filter(|(_, is_group)| **is_group)
        .map(|(field, _)| field)
        .collect();
    // Each group field by the full name of its type.
    let index_by_type: HashMap<String, usize> =
        groups.iter().enumerate().map(|(index, field)| (field.kind.text(), index)).collect();

    // Move bodies from the end, past map entries, which no record names.
    let mut map_entries = Vec::new();
    while let Some(body) = message.messages.pop() {
        let field =
            index_by_type.get(&format!("{scope}.{}", body.name)).map(|index| &mut groups[*index]);
        // In a `.proto` text, a group field's name is derived from the group's name.
        let is_capital = body.name.starts_with(|first: char| first.is_ascii_uppercase());
        match field.filter(|field| is_capital && field.name == body.name.to_ascii_lowercase()) {
            Some(field) => field.kind = Type::Group(body),
            None if body.map_key().is_some() => map_entries.push(body),
            None => {
                message.messages.push(body);
                break;
            }
        }
    }
    message.messages.extend(map_entries.into_iter().rev());

    for field in groups.into_iter().filter(|field| field.group().is_none()) {
        let encoding = ("message_encoding".to_owned(), Literal::Word("DELIMITED".to_owned()));
        field.options.retain(|setting| !setting.is("features"));
        field.options.insert(0, Setting::plain("features", Literal::Map(vec![encoding])));
    }
}

/// Converts a field descriptor. Its default and its JSON name become options, as in a `.proto`
/// text.
fn field(fields: &Fields<'_>, is_proto3: bool) -> Result<Field> {
    let kind = match fields.int(field_proto::TYPE).and_then(Scalar::from_type_number) {
        Some(scalar) => Type::Scalar(scalar),
        None => Type::Named(name(fields, field_proto::TYPE_NAME)?),
    };

    let mut options = option_bytes::read(Owner::Field, &fields.merged(field_proto::OPTIONS))?;
    if let Some(default) = fields.text(field_proto::DEFAULT_VALUE)?
        && !is_proto3
    {
        let default = if matches!(kind, Type::Scalar(Scalar::Bytes)) {
            // A descriptor has a `bytes` default with C's escapes, so parse it as a string literal.
            match Cursor::new(&format!("\"{default}\""), 0, Reading::Exact).string_value()? {
                // Bytes are printed with escapes, which `protoc` and Confluent's registry read
                // alike.
                Literal::Text(text) => Literal::Bytes(text.into_bytes()),
                literal => literal,
            }
        } else {
            Literal::Text(default)
        };
        options.push(Setting::plain("default", default));
    }
    if let Some(json_name) = fields.text(field_proto::JSON_NAME)? {
        options.push(Setting::plain("json_name", Literal::Text(json_name)));
    }

    // The oneof of a proto3 `optional` field is synthetic, and does not appear in a text.
    let is_optional = fields.flag(field_proto::PROTO3_OPTIONAL);
    let oneof = if is_optional { None } else { fields.int(field_proto::ONEOF_INDEX) };
    let label = if oneof.is_some() {
        None
    } else {
        Label::from_descriptor(fields.int(field_proto::LABEL), is_proto3, is_optional)
    };
    Ok(Field {
        label,
        kind,
        name: name(fields, field_proto::NAME)?,
        number: fields.int(field_proto::NUMBER).unwrap_or(0),
        // A negative index becomes one that no oneof has, which `message` then refuses.
        oneof: oneof.map(|index| usize::try_from(index).unwrap_or(usize::MAX)),
        options,
    })
}

/// Reads a number range.
fn range(fields: &Fields<'_>, range_end: RangeEnd) -> Result<Range> {
    let (Some(first), Some(end)) = (fields.int(1), fields.int(2)) else {
        return invalid("a range lacks its start or its end");
    };
    Ok(Range::new(first, end.saturating_sub(range_end as i32)))
}

/// Reads the reserved ranges from field `list`, and the reserved names from the next field.
fn reserved(fields: &Fields<'_>, list: i32, range_end: RangeEnd) -> Result<Vec<Vec<Reserved>>> {
    let mut statements =
        each(fields, list, |part| Ok(vec![Reserved::Numbers(range(part, range_end)?)]))?;
    for name in fields.all(list + 1) {
        statements.push(vec![Reserved::Name(wire::text(name)?)]);
    }
    Ok(statements)
}

/// Reads the extensions in the field `list`, grouped by the message that they extend.
fn extends(fields: &Fields<'_>, list: i32, is_proto3: bool) -> Result<Vec<Extend>> {
    let mut extends = Vec::new();
    let mut places = HashMap::new();
    for (target, field) in each(fields, list, |part| Ok((name(part, 2)?, field(part, is_proto3)?)))?
    {
        let place = *places.entry(target).or_insert_with_key(|target| {
            extends.push(Extend { target: target.clone(), fields: Vec::new() });
            extends.len() - 1
        });
        extends[place].fields.push(field);
    }
    Ok(extends)
}

fn enumeration(fields: &Fields<'_>) -> Result<Arc<Enum>> {
    Ok(Arc::new(Enum {
        name: name(fields, 1)?,
        options: option_bytes::read(Owner::Enum, &fields.merged(3))?,
        reserved: reserved(fields, enum_proto::RESERVED_RANGE, RangeEnd::Inclusive)?,
        constants: each(fields, enum_proto::VALUE, |part| {
            let options = option_bytes::read(Owner::Constant, &part.merged(3))?;
            Ok(Constant { name: name(part, 1)?, number: part.int(2).unwrap_or(0), options })
        })?,
    }))
}

fn service(fields: &Fields<'_>) -> Result<Service> {
    Ok(Service {
        name: name(fields, 1)?,
        options: option_bytes::read(Owner::Service, &fields.merged(3))?,
        methods: each(fields, 2, |part| {
            Ok(Method {
                name: name(part, 1)?,
                request: Argument { message: name(part, 2)?, is_stream: part.flag(5) },
                response: Argument { message: name(part, 3)?, is_stream: part.flag(6) },
                options: option_bytes::read(Owner::Method, &part.merged(4))?,
            })
        })?,
    })
}
