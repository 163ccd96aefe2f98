//! The normal form of a file: full names, sorted fields and options, and `map<>` for the entries of descriptors.
//!
//! It is Confluent's normal form, with two differences. A redundant `json_name` is left out, because some clients'
//! descriptors have one for every field. Numbers keep all their digits.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use super::names::{Kind, Scope};
use super::tree::{
    Argument, Constant, Enum, Extend, ExtensionRanges, Field, File, Literal, Message, Method,
    Oneof, Range, Reserved, Service, Setting, Syntax, Type, camel_case,
};

fn sorted(paths: &[String]) -> Vec<String> {
    let mut paths = paths.to_vec();
    paths.sort_unstable();
    paths.dedup();
    paths
}

/// Returns the normal form of `file`, whose names are resolved from `package`.
pub(super) fn file(file: &File, package: Scope<'_>) -> File {
    File {
        syntax: file.syntax.filter(|syntax| *syntax == Syntax::Proto3),
        package: file.package.clone(),
        imports: sorted(&file.imports),
        public_imports: sorted(&file.public_imports),
        options: options(package, &file.options),
        messages: messages(package, &file.messages),
        enums: enums(package, &file.enums),
        extends: extends(package, &file.extends),
        services: file.services.iter().map(|declared| service(package, declared)).collect(),
    }
}

fn messages(scope: Scope<'_>, declared: &[Arc<Message>]) -> Vec<Arc<Message>> {
    let kept = declared.iter().filter(|declared| declared.map_key().is_none());
    kept.map(|declared| message(scope.child(&declared.name), declared)).collect()
}

/// Normalizes a message: sorts its fields, oneofs and extension ranges, and drops its map entries.
fn message(scope: Scope<'_>, declared: &Message) -> Arc<Message> {
    let mut fields: Vec<Field> =
        declared.fields.iter().map(|declared_field| field(scope, declared_field)).collect();
    fields.sort_by_key(|field| field.number);

    // Oneofs are sorted by their lowest field numbers, and each field gets the new index of its
    // oneof.
    let mut oneofs = Vec::new();
    let mut new_indexes = HashMap::new();
    // The fields are sorted already, so the oneofs are met in the wanted order.
    for index in fields.iter_mut().filter_map(|field| field.oneof.as_mut()) {
        let Some(oneof) = declared.oneofs.get(*index) else { continue };
        *index = *new_indexes.entry(*index).or_insert_with(|| {
            oneofs
                .push(Oneof { name: oneof.name.clone(), options: options(scope, &oneof.options) });
            oneofs.len() - 1
        });
    }

    // Each extension range gets a statement of its own, with the options of the one that it was in.
    let mut extension_ranges = Vec::new();
    for statement in &declared.extension_ranges {
        for range in &statement.ranges {
            let ranges = vec![Range::new(range.first, range.end())];
            extension_ranges
                .push(ExtensionRanges { ranges, options: options(scope, &statement.options) });
        }
    }
    extension_ranges.sort_by_key(|statement| statement.ranges.first().copied());

    Arc::new(Message {
        name: declared.name.clone(),
        options: options(scope, &declared.options),
        reserved: reserved(&declared.reserved),
        fields,
        oneofs,
        extension_ranges,
        extends: extends(scope, &declared.extends),
        messages: messages(scope, &declared.messages),
        enums: enums(scope, &declared.enums),
    })
}

/// Normalizes a field: qualifies its type, writes a map as `map<>`, and drops a redundant
/// `json_name`.
fn field(scope: Scope<'_>, declared: &Field) -> Field {
    let shape = scope.shape(declared);
    let value = match (shape.written, shape.kind) {
        (Type::Group(body), _) => Type::Group(message(scope.child(&body.name), body)),
        (_, Kind::Enum(id) | Kind::Message(id)) => {
            Type::Named(format!(".{}", scope.at(id).full_name()))
        }
        (written, _) => written.clone(),
    };

    let mut options = options(scope, &declared.options);
    let usual = camel_case(&declared.name);
    options.retain(|setting| !setting.is("json_name") || setting.value.as_str() != Some(&usual));
    let (label, kind) = match shape.key {
        Some(key) => (None, Type::Map(key, Box::new(value))),
        None => (declared.label, value),
    };
    let Field { number, oneof, .. } = *declared;
    Field { label, kind, name: declared.name.clone(), number, oneof, options }
}

fn reserved(statements: &[Vec<Reserved>]) -> Vec<Vec<Reserved>> {
    let shortest = |entry: &Reserved| match entry {
        Reserved::Numbers(range) => vec![Reserved::Numbers(Range::new(range.first, range.end()))],
        name => vec![name.clone()],
    };
    let mut statements: Vec<_> = statements.iter().flatten().map(shortest).collect();
    statements.sort();
    statements
}

/// The full name of a type with a leading dot, or the name itself if nothing declares it.
pub(super) fn qualified(scope: Scope<'_>, name: &str) -> String {
    scope
        .resolve_type(name)
        .map_or_else(|| name.to_owned(), |resolved| format!(".{}", resolved.full_name()))
}

/// Merges the `extend` blocks for the same message, and sorts their fields.
fn extends(scope: Scope<'_>, declared: &[Extend]) -> Vec<Extend> {
    let mut extends = Vec::new();
    let mut places = HashMap::new();
    for extend in declared {
        let place = *places.entry(qualified(scope, &extend.target)).or_insert_with_key(|target| {
            extends.push(Extend { target: target.clone(), fields: Vec::new() });
            extends.len() - 1
        });
        extends[place]
            .fields
            .extend(extend.fields.iter().map(|declared_field| field(scope, declared_field)));
    }
    for extend in &mut extends {
        extend.fields.sort_by_key(|field| field.number);
    }
    extends
}

fn enums(scope: Scope<'_>, declared: &[Arc<Enum>]) -> Vec<Arc<Enum>> {
    declared.iter().map(|declared| enumeration(scope, declared)).collect()
}

/// Normalizes an enum: sorts its constants by number, and aliases by name.
fn enumeration(scope: Scope<'_>, declared: &Enum) -> Arc<Enum> {
    let mut constants = Vec::new();
    for constant in &declared.constants {
        let options = options(scope, &constant.options);
        constants.push(Constant { name: constant.name.clone(), number: constant.number, options });
    }
    constants.sort_by(|left, right| (left.number, &left.name).cmp(&(right.number, &right.name)));

    Arc::new(Enum {
        name: declared.name.clone(),
        options: options(scope, &declared.options),
        reserved: reserved(&declared.reserved),
        constants,
    })
}

fn service(scope: Scope<'_>, declared: &Service) -> Service {
    let argument = |argument: &Argument| Argument {
        message: qualified(scope, &argument.message),
        is_stream: argument.is_stream,
    };
    let methods = declared.methods.iter().map(|method| Method {
        name: method.name.clone(),
        request: argument(&method.request),
        response: argument(&method.response),
        options: options(scope, &method.options),
    });
    Service {
        name: declared.name.clone(),
        options: options(scope, &declared.options),
        methods: methods.collect(),
    }
}

/// Normalizes a list of options, and sorts it by name. A custom option whose declaration is known
/// gets its full name. Unless it is repeated, all the statements that set parts of it are merged
/// into one.
pub(super) fn options(scope: Scope<'_>, declared: &[Setting]) -> Vec<Setting> {
    let mut result = Vec::new();
    let mut to_merge: HashMap<String, (Scope<'_>, Vec<Literal>)> = HashMap::new();
    for setting in declared {
        let declaration =
            if setting.is_extension { scope.resolve_extension(&setting.name) } else { None };
        let Some(declaration) = declaration else {
            result.push(Setting { value: literal(scope, &setting.value), ..setting.clone() });
            continue;
        };

        // `(a).b.c = 1` becomes `(a) = { b: { c: 1 } }`. Within braces, the name of an extension
        // stands in square brackets and not in parentheses.
        let nest = |value: Literal, part: &String| {
            Literal::Map(vec![(part.replace('(', "[").replace(')', "]"), value)])
        };
        let value = literal(scope, &setting.path.iter().rev().fold(setting.value.clone(), nest));
        if declaration.extension().is_some_and(Field::is_repeated) {
            result.push(extension(declaration.full_name(), value));
        } else {
            let (_, values) =
                to_merge.entry(declaration.full_name()).or_insert((declaration, Vec::new()));
            values.push(value);
        }
    }

    for (name, (declaration, values)) in to_merge {
        let kind =
            declaration.extension().map_or(Kind::Unknown, |field| declaration.kind(&field.kind));
        result.push(extension(name, merge_single(scope, kind, values)));
    }
    result.sort_by(|left, right| left.name.cmp(&right.name));
    result
}

fn extension(name: String, value: Literal) -> Setting {
    Setting { name, is_extension: true, path: Vec::new(), value }
}

/// Merges the `values` that several statements give to one option, or to one of its fields, which
/// has the type `kind` and is not repeated. Messages (`Literal::Map`) are merged key by key. Of any
/// other values the last one wins.
fn merge_single(scope: Scope<'_>, kind: Kind, mut values: Vec<Literal>) -> Literal {
    if values.len() == 1 || !values.iter().all(|value| matches!(value, Literal::Map(_))) {
        return values.pop().unwrap_or(Literal::Map(Vec::new()));
    }
    let mut by_key: BTreeMap<String, Vec<Literal>> = BTreeMap::new();
    for value in values {
        let Literal::Map(entries) = value else { continue };
        for (key, value) in entries {
            by_key.entry(key).or_default().push(value);
        }
    }

    let mut merged = Vec::new();
    for (key, values) in by_key {
        // The declaration of the field that the key names.
        let field_info = match kind {
            Kind::Message(id) => scope.at(id).table().field_named(&key),
            _ => None,
        };
        // A key that is not declared counts as repeated, so that no value is lost.
        let value = match field_info {
            Some(field_info) if !field_info.is_repeated => {
                merge_single(scope, field_info.kind, values)
            }
            _ => merge_repeated(values),
        };
        merged.push((key, value));
    }
    Literal::Map(merged)
}

fn merge_repeated(mut values: Vec<Literal>) -> Literal {
    if values.len() > 1 {
        let mut seen = HashSet::new();
        let elements = values.iter().flat_map(Literal::elements);
        values = elements.filter(|element| seen.insert(*element)).cloned().collect();
    }
    single_or_list(values)
}

fn single_or_list(elements: Vec<Literal>) -> Literal {
    <[Literal; 1]>::try_from(elements).map_or_else(Literal::List, |[single]| single)
}

/// Normalizes an option's value: its numbers, and in a map the order of keys and the names of
/// extensions. Keys with an empty list are dropped.
fn literal(scope: Scope<'_>, value: &Literal) -> Literal {
    match value {
        Literal::Word(word) => Literal::Word(number(word).unwrap_or_else(|| word.clone())),
        Literal::Text(_) | Literal::Bytes(_) => value.clone(),
        Literal::List(elements) => {
            Literal::List(elements.iter().map(|element| literal(scope, element)).collect())
        }
        Literal::Map(entries) => {
            let mut sorted = BTreeMap::new();
            for (key, value) in entries.iter().filter(|(_, value)| !value.elements().is_empty()) {
                let name = key.strip_prefix('[').and_then(|key| key.strip_suffix(']'));
                let extension = name.and_then(|name| scope.resolve_extension(name));
                let key = extension.map_or_else(
                    || key.clone(),
                    |extension| format!("[{}]", extension.full_name()),
                );
                let elements = value.elements().iter().map(|element| literal(scope, element));
                sorted.entry(key).or_insert_with(|| single_or_list(elements.collect()));
            }
            Literal::Map(sorted.into_iter().collect())
        }
    }
}

/// A number in decimal digits, without needless ones. None if the word is no number.
pub(super) fn number(word: &str) -> Option<String> {
    let (sign, digits) = word.strip_prefix('-').map_or((1, word), |digits| (-1, digits));
    if !digits.starts_with(|first: char| first.is_ascii_digit() || first == '.') {
        return None;
    }

    let whole = match digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X")) {
        Some(hex) => u64::from_str_radix(hex, 16),
        None => u64::from_str_radix(digits, if digits.starts_with('0') { 8 } else { 10 }),
    };
    if let Ok(whole) = whole {
        return Some((sign * i128::from(whole)).to_string());
    }

    let float: f64 = word.strip_suffix(['f', 'F']).unwrap_or(word).parse().ok()?;
    match float.abs() {
        0.0 => Some("0".to_owned()),
        1e-7..1e21 => Some(float.to_string()),
        size => size.is_finite().then(|| format!("{float:e}")),
    }
}
