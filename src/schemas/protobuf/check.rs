//! The checks beyond the grammar: those for every new schema, and those that `validateFields` adds.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::names::{Kind, Scope};
use super::tree::{Enum, Extend, Field, File, Message, Reserved, Type, word};
use super::{ProtobufSchema, Result, check_options, invalid};

/// Checks a new schema: its imports, its names and numbers, the types that it uses, and its
/// options.
pub(super) fn new_schema(schema: &ProtobufSchema) -> Result<()> {
    if schema.canonical.is_empty() {
        return invalid("the schema is empty");
    }
    imports(&schema.references)?;
    let file = &schema.file;
    let package = schema.package();
    declarations(package, Vec::new(), &file.messages, &file.enums, &file.extends)?;
    for method in file.services.iter().flat_map(|service| &service.methods) {
        for argument in [&method.request, &method.response] {
            message_type(package, &argument.message, &format!("the method '{}'", method.name))?;
        }
    }
    check_options::file(file, package)
}

/// Refuses an import cycle, by Kahn's algorithm: removes the files that nothing imports, one after
/// another. What remains lies on a cycle, or is imported from one.
fn imports(files: &HashMap<String, Arc<File>>) -> Result<()> {
    let imported = |path: &str| {
        let file = &files[path];
        file.imports.iter().chain(&file.public_imports).filter(|path| files.contains_key(*path))
    };
    // For each file, the number of imports that lead to it.
    let mut importers: HashMap<&String, usize> = files.keys().map(|path| (path, 0)).collect();
    for path in files.keys().flat_map(|path| imported(path)) {
        *importers.entry(path).or_default() += 1;
    }

    let mut unimported: Vec<&String> = files.keys().filter(|path| importers[path] == 0).collect();
    while let Some(importer) = unimported.pop() {
        for path in imported(importer) {
            let count = importers.entry(path).or_default();
            *count -= 1;
            if *count == 0 {
                unimported.push(path);
            }
        }
    }

    let mut in_cycle: Vec<&str> =
        importers.iter().filter(|(_, count)| **count > 0).map(|(path, _)| path.as_str()).collect();
    if in_cycle.is_empty() {
        return Ok(());
    }
    in_cycle.sort_unstable();
    in_cycle.truncate(10);
    invalid(format!("the imports form a cycle, among these files: {}", in_cycle.join(", ")))
}

/// Checks the contents of a file or a message: no name may be declared twice, each extension must
/// extend a message and have valid field types, and each nested message is checked in turn. `names`
/// has the names that are declared there besides those of `messages` and `enums`.
fn declarations(
    scope: Scope<'_>,
    mut names: Vec<String>,
    messages: &[Arc<Message>],
    enums: &[Arc<Enum>],
    extends: &[Extend],
) -> Result<()> {
    names.extend(messages.iter().map(|message| message.name.clone()));
    names.extend(enums.iter().map(|declared| declared.name.clone()));
    if let Some(name) = find_duplicate(&names) {
        return invalid(format!("'{name}' is declared twice in {}", place(scope)));
    }
    for declared in enums {
        if let Some(name) = find_duplicate(declared.constants.iter().map(|constant| &constant.name))
        {
            return invalid(format!("'{name}' is declared twice in the enum '{}'", declared.name));
        }
    }

    for extend in extends {
        message_type(scope, &extend.target, "an extension")?;
        for field in &extend.fields {
            field_type(scope, field, scope.kind(&field.kind))?;
        }
    }
    messages.iter().try_for_each(|declared| message(scope.child(&declared.name), declared))
}

fn message(scope: Scope<'_>, declared: &Message) -> Result<()> {
    if let Some(number) = find_duplicate(declared.fields.iter().map(|field| field.number)) {
        return invalid(format!("two fields of {} have the number {number}", place(scope)));
    }
    if let Some(name) = find_duplicate(declared.fields.iter().map(|field| &field.name)) {
        return invalid(format!("two fields of {} have the name '{name}'", place(scope)));
    }

    // Maps and groups implicitly declare messages, whose names must not collide with others.
    let mut names = Vec::new();
    for field in &declared.fields {
        field_type(scope, field, scope.shape(field).kind)?;
        if matches!(field.kind, Type::Map(..)) {
            names.push(field.entry_name());
        }
        names.extend(field.group().map(|body| body.name.clone()));
    }
    declarations(scope, names, &declared.messages, &declared.enums, &declared.extends)
}

fn field_type(scope: Scope<'_>, field: &Field, kind: Kind) -> Result<()> {
    let user = || format!("the field '{}' of {}", field.name, place(scope));
    match (kind, field.group()) {
        (_, Some(body)) => message(scope.child(&body.name), body),
        (Kind::Unknown, _) => unknown(&field.kind.text(), &user()),
        (Kind::Message(id), _) if scope.at(id).map_entry().is_some() => {
            invalid(format!("{} has a map entry as its type, but is not a map", user()))
        }
        _ => Ok(()),
    }
}

/// Checks that the type `name` is a message. `user` describes what uses it, for the error.
fn message_type(scope: Scope<'_>, name: &str, user: &str) -> Result<()> {
    match scope.resolve_type(name) {
        None => unknown(name, user),
        Some(resolved) if resolved.message().is_some() && resolved.map_entry().is_none() => Ok(()),
        Some(_) => invalid(format!("the type '{name}' of {user} must be a message")),
    }
}

fn unknown(name: &str, user: &str) -> Result<()> {
    invalid(format!(
        "the type '{name}' of {user} is unknown: declare it, or add a reference for the file that declares it"
    ))
}

fn place(scope: Scope<'_>) -> String {
    match scope.message() {
        Some(_) => format!("'{}'", scope.full_name()),
        None => "the file".to_owned(),
    }
}

fn find_duplicate<T: Copy + Eq + std::hash::Hash>(items: impl IntoIterator<Item = T>) -> Option<T> {
    let mut seen = HashSet::new();
    items.into_iter().find(|item| !seen.insert(*item))
}

/// Checks the rules of `protoc` for the numbers of fields and constants, in all messages and enums.
pub(super) fn numbers(file: &File) -> Result<()> {
    let mut enums: Vec<&Arc<Enum>> = file.enums.iter().collect();
    let mut messages: Vec<&Arc<Message>> = file.messages.iter().collect();
    while let Some(message) = messages.pop() {
        messages
            .extend(message.messages.iter().chain(message.fields.iter().filter_map(Field::group)));
        enums.extend(&message.enums);

        let in_reserved_range =
            message.fields.iter().find(|field| (19_000..20_000).contains(&field.number));
        if let Some(Field { name, .. }) = in_reserved_range {
            return invalid(format!(
                "the field '{name}' has a number from 19000 to 19999, which Protobuf reserves"
            ));
        }
        let members = message.fields.iter().map(|field| (field.number, field.name.as_str()));
        check_unreserved(&message.name, &message.reserved, members.collect())?;
    }

    for Enum { name, options, reserved, constants } in enums.into_iter().map(|shared| &**shared) {
        match constants.first() {
            None => return invalid(format!("the enum '{name}' has no constant")),
            Some(first) if first.number != 0 && file.is_proto3() => {
                return invalid(format!("the first constant of the enum '{name}' must be 0"));
            }
            Some(_) => {}
        }

        // Two constants with one number are aliases, which an enum must allow explicitly.
        let alias = find_duplicate(constants.iter().map(|constant| constant.number));
        if let Some(number) = alias
            && word(options, "allow_alias") != Some("true")
        {
            return invalid(format!(
                "two constants of the enum '{name}' are {number}: change one, or set allow_alias"
            ));
        }
        let members = constants.iter().map(|constant| (constant.number, constant.name.as_str()));
        check_unreserved(name, reserved, members.collect())?;
    }
    Ok(())
}

/// Fails if one of `members`, the fields or constants of `owner`, has a reserved name or number.
fn check_unreserved(
    owner: &str,
    reserved: &[Vec<Reserved>],
    mut members: Vec<(i32, &str)>,
) -> Result<()> {
    members.sort_unstable();
    let names: HashSet<&str> = members.iter().map(|(_, name)| *name).collect();
    for entry in reserved.iter().flatten() {
        let taken = match entry {
            Reserved::Name(name) => names.get(name.as_str()).copied(),
            Reserved::Numbers(range) => members
                .get(members.partition_point(|(number, _)| *number < range.first))
                .and_then(|(number, name)| (*number <= range.end()).then_some(*name)),
        };
        if let Some(name) = taken {
            return invalid(format!(
                "'{name}' in '{owner}' has a name or a number that is reserved"
            ));
        }
    }
    Ok(())
}
