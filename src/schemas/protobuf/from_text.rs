//! Parses a `.proto` text to a syntax tree: `outline` strips it, and `protox-parse` parses the declarations.

use std::collections::{BTreeMap, HashMap};
use std::mem::take;
use std::sync::Arc;

use prost_types::field_descriptor_proto::Type as ParsedType;
use prost_types::source_code_info::Location;
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, ServiceDescriptorProto,
};

use super::bundled::{enum_proto, file_proto, message_proto};
use super::cursor::{error_at, is_word_byte};
use super::outline::{self, Outline, Statement};
use super::tree::{
    Argument, Constant, Enum, Extend, ExtensionRanges, Field, File, Label, Literal, Message,
    Method, Oneof, Range, Reserved, Scalar, Service, Setting, Syntax, Type, option,
};
use super::{Reading, Result, invalid};
use crate::Strictness;

/// Parses a `.proto` text. `protox-parse` would lose the spelling of options and strings, so these
/// are first taken out into an *outline*, and it gets only the remaining skeleton. It gives the
/// declarations as a descriptor, and each gets back its options and strings by its position.
///
/// A *path* leads to an element of the descriptor, as in `SourceCodeInfo`: by a field number of
/// `descriptor.proto`, then an index in that list, and so on. `element_path` appends such a pair.
pub(super) fn file(text: &str, strictness: Strictness, reading: Reading) -> Result<File> {
    let outline = outline::read(text, strictness, reading)?;
    let mut parsed = protox_parse::parse("", &outline.skeleton).map_err(|error| {
        error_at(text, error.span().map_or(text.len(), |span| span.start), &error.to_string())
    })?;
    let mut locations = parsed.source_code_info.take().unwrap_or_default().location;
    locations.sort_by(|left, right| left.path.cmp(&right.path));
    let mut builder =
        Builder { outline, locations, reading, is_proto3: parsed.syntax() == "proto3" };

    let declared = if builder.is_proto3 { Syntax::Proto3 } else { Syntax::Proto2 };
    let mut file = File {
        // The syntax is kept only if the text has a `syntax` statement.
        syntax: builder.span(&[file_proto::SYNTAX]).is_some().then_some(declared),
        package: parsed.package().to_owned(),
        options: take(&mut builder.outline.options),
        ..File::default()
    };

    // The outline has the real text of each import. Public ones are taken out of the list by index.
    let mut paths = Vec::new();
    for index in 0..parsed.dependency.len() {
        paths.push(
            builder.statement(&element_path(&[], file_proto::DEPENDENCY, index))?.strings.pop(),
        );
    }
    let mut take_path = |index: &i32| paths.get_mut(usize::try_from(*index).ok()?)?.take();
    file.public_imports = parsed.public_dependency.iter().filter_map(&mut take_path).collect();
    // `Former` reads as Confluent's registry does, which drops weak imports. Otherwise they become
    // ordinary imports.
    if reading == Reading::Former {
        for index in &parsed.weak_dependency {
            take_path(index);
        }
    }
    file.imports = paths.into_iter().flatten().collect();

    // The parser lists the bodies of groups among the messages. A group in an `extend` takes its
    // body out of `nested`, and the plain messages remain.
    let mut nested = builder.nested(&[], file_proto::MESSAGE_TYPE, &parsed.message_type)?;
    file.extends = builder.extends(&[], file_proto::EXTENSION, &parsed.extension, &mut nested)?;
    file.messages = nested.declared.into_values().collect();
    file.enums = builder.enums(&[], file_proto::ENUM_TYPE, &parsed.enum_type)?;
    for (index, service) in parsed.service.iter().enumerate() {
        file.services
            .push(builder.service(&element_path(&[], file_proto::SERVICE, index), service)?);
    }
    Ok(file)
}

/// The path of an element of a list. `field` is the number of that list in `descriptor.proto`.
fn element_path(path: &[i32], field: i32, index: usize) -> Vec<i32> {
    [path, &[field, i32::try_from(index).unwrap_or(i32::MAX)]].concat()
}

struct Builder {
    outline: Outline,
    /// The source locations of the elements, sorted by path.
    locations: Vec<Location>,
    reading: Reading,
    is_proto3: bool,
}

/// The messages nested in a message or a file. `protox-parse` lists group bodies and map entries among them.
struct Nested<'a> {
    /// The declared messages by the index of their statement. A group field removes its body from here.
    declared: BTreeMap<usize, Arc<Message>>,
    /// The generated map entry messages, in the order of their fields.
    map_entries: std::vec::IntoIter<&'a DescriptorProto>,
}

impl Builder {
    /// The byte offsets of an element. They equal its columns, since the text given to the parser has one line.
    fn span(&self, path: &[i32]) -> Option<std::ops::Range<usize>> {
        let index = self.locations.binary_search_by(|location| location.path.as_slice().cmp(path));
        let [_, start, end] = self.locations[index.ok()?].span[..] else { return None };
        Some(usize::try_from(start).ok()?..usize::try_from(end).ok()?)
    }

    /// The index in the outline of the statement in which the element at `path` begins.
    fn statement_index(&self, path: &[i32]) -> Result<usize> {
        let index = self.span(path).and_then(|span| {
            let statements = &self.outline.statements;
            statements.partition_point(|statement| statement.start <= span.start).checked_sub(1)
        });
        index.map_or_else(|| invalid("the parser gave no position for a declaration"), Ok)
    }

    fn statement(&mut self, path: &[i32]) -> Result<&mut Statement> {
        let index = self.statement_index(path)?;
        Ok(&mut self.outline.statements[index])
    }

    fn inner_options(&mut self, path: &[i32]) -> Result<Vec<Setting>> {
        Ok(take(&mut self.statement(path)?.inner_options))
    }

    /// Converts the messages in the field `list` of the element at `path`, and sets the generated
    /// map entries aside.
    fn nested<'a>(
        &mut self,
        path: &[i32],
        list: i32,
        messages: &'a [DescriptorProto],
    ) -> Result<Nested<'a>> {
        let mut declared = BTreeMap::new();
        let mut map_entries = Vec::new();
        for (index, message) in messages.iter().enumerate() {
            // Options were stripped before parsing, so any options here were generated by `protox-parse`.
            if message.options.is_some() {
                map_entries.push(message);
            } else {
                let path = element_path(path, list, index);
                declared.insert(self.statement_index(&path)?, self.message(&path, message)?);
            }
        }
        Ok(Nested { declared, map_entries: map_entries.into_iter() })
    }

    /// Converts the message at `path`, and adds the options that the outline has kept for it. A
    /// path alternates field numbers of `descriptor.proto` and indexes.
    fn message(&mut self, path: &[i32], parsed: &DescriptorProto) -> Result<Arc<Message>> {
        // The nested messages include the bodies of groups and the entries of maps. The fields take
        // these out again, and the plain messages remain.
        let mut nested = self.nested(path, message_proto::NESTED_TYPE, &parsed.nested_type)?;
        // A descriptor's ranges exclude their ends, and those of a text include them.
        let ranges = parsed.reserved_range.iter().map(|range| (range.start(), range.end() - 1));
        let mut message = Message {
            name: parsed.name().to_owned(),
            options: self.inner_options(path)?,
            reserved: self.reserved(
                path,
                message_proto::RESERVED_RANGE,
                ranges.collect(),
                parsed.reserved_name.len(),
            )?,
            extends: self.extends(
                path,
                message_proto::EXTENSION,
                &parsed.extension,
                &mut nested,
            )?,
            enums: self.enums(path, message_proto::ENUM_TYPE, &parsed.enum_type)?,
            ..Message::default()
        };
        for (index, field) in parsed.field.iter().enumerate() {
            message.fields.push(self.field(
                &element_path(path, message_proto::FIELD, index),
                field,
                &mut nested,
            )?);
        }
        message.messages = nested.declared.into_values().collect();

        // The parser adds a oneof for each proto3 `optional` field, which the text does not have.
        // These come last and no converted field uses them, so keep only those that are in use.
        let count = message
            .fields
            .iter()
            .filter_map(|field| field.oneof)
            .max()
            .map_or(0, |index| index + 1);
        for (index, oneof) in parsed.oneof_decl.iter().take(count).enumerate() {
            let options =
                self.inner_options(&element_path(path, message_proto::ONEOF_DECL, index))?;
            message.oneofs.push(Oneof { name: oneof.name().to_owned(), options });
        }

        // One `extensions` statement can have several ranges, which share its options.
        let mut statements = BTreeMap::new();
        for (index, range) in parsed.extension_range.iter().enumerate() {
            let path = element_path(path, message_proto::EXTENSION_RANGE, index);
            let options = take(&mut self.statement(&path)?.options);
            statements
                .entry(self.statement_index(&path)?)
                .or_insert(ExtensionRanges { ranges: Vec::new(), options })
                .ranges
                .push(self.range(&path, range.start(), range.end() - 1));
        }
        message.extension_ranges = statements.into_values().collect();
        Ok(Arc::new(message))
    }

    /// Converts the field at `path`. The parser declares the body of a group and the entry of a map
    /// as nested messages, so such a field takes its message out of `nested`.
    fn field(
        &mut self,
        path: &[i32],
        parsed: &FieldDescriptorProto,
        nested: &mut Nested<'_>,
    ) -> Result<Field> {
        let plain_type =
            |field: &FieldDescriptorProto| match field.r#type.and_then(Scalar::from_type_number) {
                Some(scalar) => Type::Scalar(scalar),
                None => Type::Named(field.type_name().to_owned()),
            };
        // The parser resolves no names, so a field that names a message has no `type` yet. The type
        // `Message` therefore marks a map. Map entries are declared in the order of their fields.
        let kind = if parsed.r#type == Some(ParsedType::Group as i32) {
            nested.declared.remove(&self.statement_index(path)?).map(Type::Group)
        } else if parsed.r#type == Some(ParsedType::Message as i32) {
            nested.map_entries.next().and_then(|entry| {
                let [key, value] = entry.field.as_slice() else { return None };
                Some(Type::Map(Scalar::from_type_number(key.r#type?)?, Box::new(plain_type(value))))
            })
        } else {
            Some(plain_type(parsed))
        };
        let name = parsed.name().to_owned();
        let Some(kind) = kind else { return invalid(format!("the field '{name}' has no type")) };

        // The parser puts a proto3 `optional` field into a oneof that the text does not have.
        let oneof = if parsed.proto3_optional() { None } else { parsed.oneof_index };
        let has_label = oneof.is_none() && !matches!(kind, Type::Map(..));
        let label = Label::from_descriptor(parsed.label, self.is_proto3, parsed.proto3_optional());
        let written_options = take(&mut self.statement(path)?.options);
        let options = field_options(written_options, &name, &kind, self.reading)?;
        Ok(Field {
            label: if has_label { label } else { None },
            number: parsed.number(),
            oneof: oneof.and_then(|index| usize::try_from(index).ok()),
            options,
            name,
            kind,
        })
    }

    /// The range at `path` as it was written: `5` and `5 to 5` are kept apart.
    fn range(&self, path: &[i32], first: i32, last: i32) -> Range {
        let text = self.span(path).and_then(|span| self.outline.skeleton.get(span));
        Range { first, last: text.is_some_and(|text| text.contains("to")).then_some(last) }
    }

    /// Builds the `reserved` statements. The descriptor has their `ranges` in the field `list`, and
    /// a number of `names` in the next field.
    fn reserved(
        &mut self,
        path: &[i32],
        list: i32,
        ranges: Vec<(i32, i32)>,
        names: usize,
    ) -> Result<Vec<Vec<Reserved>>> {
        let mut statements: BTreeMap<usize, Vec<Reserved>> = BTreeMap::new();
        for (index, (first, last)) in ranges.into_iter().enumerate() {
            let path = element_path(path, list, index);
            let range = Reserved::Numbers(self.range(&path, first, last));
            statements.entry(self.statement_index(&path)?).or_default().push(range);
        }
        for index in 0..names {
            let statement = self.statement_index(&element_path(path, list + 1, index))?;
            let strings = take(&mut self.outline.statements[statement].strings);
            statements
                .entry(statement)
                .or_default()
                .extend(strings.into_iter().map(Reserved::Name));
        }
        Ok(statements.into_values().collect())
    }

    /// Converts the extensions in the field `list`, grouped by the `extend` block in which they
    /// stand.
    fn extends(
        &mut self,
        path: &[i32],
        list: i32,
        fields: &[FieldDescriptorProto],
        nested: &mut Nested<'_>,
    ) -> Result<Vec<Extend>> {
        let mut extends = Vec::new();
        let mut places = HashMap::new();
        for (index, parsed) in fields.iter().enumerate() {
            let path = element_path(path, list, index);
            let place = *places.entry(self.statement(&path)?.parent).or_insert_with(|| {
                extends.push(Extend { target: parsed.extendee().to_owned(), fields: Vec::new() });
                extends.len() - 1
            });
            extends[place].fields.push(self.field(&path, parsed, nested)?);
        }
        Ok(extends)
    }

    /// Converts the enums that the file or message at `path` declares. `list` is the number of the
    /// field of its descriptor that has them. Options come from the outline, as the parser never
    /// saw them.
    fn enums(
        &mut self,
        path: &[i32],
        list: i32,
        enums: &[EnumDescriptorProto],
    ) -> Result<Vec<Arc<Enum>>> {
        let mut result = Vec::new();
        for (index, parsed) in enums.iter().enumerate() {
            let path = element_path(path, list, index);
            let mut constants = Vec::new();
            for (index, constant) in parsed.value.iter().enumerate() {
                let options = take(
                    &mut self.statement(&element_path(&path, enum_proto::VALUE, index))?.options,
                );
                constants.push(Constant {
                    name: constant.name().to_owned(),
                    number: constant.number(),
                    options,
                });
            }

            // Unlike a message's ranges, those of an enum include their ends in a descriptor too.
            let ranges = parsed.reserved_range.iter().map(|range| (range.start(), range.end()));
            result.push(Arc::new(Enum {
                name: parsed.name().to_owned(),
                options: self.inner_options(&path)?,
                reserved: self.reserved(
                    &path,
                    enum_proto::RESERVED_RANGE,
                    ranges.collect(),
                    parsed.reserved_name.len(),
                )?,
                constants,
            }));
        }
        Ok(result)
    }

    fn service(&mut self, path: &[i32], parsed: &ServiceDescriptorProto) -> Result<Service> {
        let argument =
            |message: &str, is_stream| Argument { message: message.to_owned(), is_stream };
        let mut methods = Vec::new();
        for (index, method) in parsed.method.iter().enumerate() {
            methods.push(Method {
                name: method.name().to_owned(),
                request: argument(method.input_type(), method.client_streaming()),
                response: argument(method.output_type(), method.server_streaming()),
                options: self.inner_options(&element_path(path, 2, index))?,
            });
        }
        Ok(Service { name: parsed.name().to_owned(), options: self.inner_options(path)?, methods })
    }
}

/// Moves the options `default` and `json_name` of the field `field` to the end, and converts their
/// values to the literal that the field's type `kind` asks for: a text, bytes, or a bare word.
fn field_options(
    mut options: Vec<Setting>,
    field: &str,
    kind: &Type,
    reading: Reading,
) -> Result<Vec<Setting>> {
    for name in ["default", "json_name"] {
        let Some(value) = option(&options, name) else { continue };
        let text = value.as_str().unwrap_or_default().to_owned();
        let value = match (name, kind) {
            _ if matches!(value, Literal::Bytes(_)) => value.clone(),
            _ if value.as_str().is_none() => {
                return invalid(format!(
                    "the {name} of the field '{field}' must be a single value"
                ));
            }
            ("json_name", _) | (_, Type::Scalar(Scalar::String)) => Literal::Text(text),
            (_, Type::Scalar(Scalar::Bytes)) => {
                // Confluent's registry, which `Former` imitates, reads each character up to U+00FF
                // as one byte. `protoc` takes the text's UTF-8.
                let bytes: Option<Vec<u8>> =
                    text.chars().map(|letter| u8::try_from(letter).ok()).collect();
                match bytes {
                    Some(bytes) if reading == Reading::Former => Literal::Bytes(bytes),
                    _ => Literal::Bytes(text.into_bytes()),
                }
            }
            _ if !text.is_empty() && text.bytes().all(is_word_byte) => Literal::Word(text),
            _ => Literal::Text(text),
        };
        options.retain(|setting| !setting.is(name));
        options.push(Setting::plain(name, value));
    }
    Ok(options)
}
