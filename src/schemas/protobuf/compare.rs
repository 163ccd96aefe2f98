//! Whether one schema reads the records of another, by the rules of Confluent's registry.
//!
//! Messages are paired by name, and fields by number. The messages of references count as far as a field uses them.
//! Such pairs wait in a list, because a chain of types may be longer than the stack.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use super::ProtobufSchema;
use super::names::{Id, Kind, Scope, Shape};
use super::tree::{Field, File, Label, Message, Scalar, Type};
use crate::{Incompatibility, READER, WRITER};

/// The work limit of a comparison. A field costs [`FIELD_WORK`], and a finding the bytes of its message.
const WORK_MAX: usize = 64 << 20;
const FIELD_WORK: usize = 64;
const REPORTED_MAX: usize = 100;
const NEW_NUMBER: &str = "keep the type, or add a field with a new number";

/// Returns the reasons why `reader` cannot read all records of `writer`.
pub(super) fn schemas(writer: &ProtobufSchema, reader: &ProtobufSchema) -> Vec<Incompatibility> {
    let packages = Pair { writer: writer.package(), reader: reader.package() };
    let files = Pair { writer: &*writer.file, reader: &*reader.file };
    let mut comparer = Comparer {
        files,
        pairs: vec![packages],
        places: HashMap::new(),
        current: 0,
        findings: Vec::new(),
        work: 0,
    };

    if files.writer.package != files.reader.package {
        let Pair { writer, reader } = files.map(|file| &file.package);
        let problem = format!(
            "The package is '{writer}' in the {WRITER} schema and '{reader}' in the {READER} schema: keep the package, or use another subject"
        );
        comparer.report("PACKAGE_CHANGED", "#/", &problem);
    }

    // Compare the file's own messages, and then the pairs of referenced types that their fields add
    // to `pairs`. The first entry stands for the files themselves. `current` is the index of the
    // pair to which new findings belong.
    comparer.nested(packages, "#", files.map(|file| file.messages.as_slice()));
    while let Some(&pair) = comparer.pairs.get(comparer.current + 1) {
        comparer.current += 1;
        comparer.message(pair, &format!("#/{}", local_name(pair.writer).replace('.', "/")));
    }

    // The comparison stops early at this limit, so its findings would be incomplete.
    if comparer.work > WORK_MAX {
        let problem =
            "The schemas are too large to compare: make them smaller, or use the level NONE";
        return vec![incompatibility("SCHEMA_TOO_COMPLEX", "#/", problem)];
    }
    comparer.incompatibilities()
}

fn incompatibility(kind: &'static str, path: &str, problem: &str) -> Incompatibility {
    Incompatibility::new(kind, path, format!("{{errorType:\"{kind}\", description:\"{problem}\"}}"))
}

/// The corresponding elements of the two schemas.
#[derive(Clone, Copy)]
struct Pair<T> {
    writer: T,
    reader: T,
}

impl<T> Pair<T> {
    fn map<U>(self, change: impl Fn(T) -> U) -> Pair<U> {
        Pair { writer: change(self.writer), reader: change(self.reader) }
    }
}

struct Finding {
    /// The index of the message pair in which the incompatibility was found.
    pair: usize,
    /// If set, the finding applies only if the message pair with this index is incompatible.
    depends_on: Option<usize>,
    incompatibility: Incompatibility,
}

struct Comparer<'a> {
    files: Pair<&'a File>,
    /// The scopes to compare: the two packages, then message pairs with at least one side in a referenced schema.
    pairs: Vec<Pair<Scope<'a>>>,
    /// The index in `pairs` of each pair of messages, by the writer's and the reader's id.
    places: HashMap<(Id, Id), usize>,
    /// The index in `pairs` of the message pair that is being compared.
    current: usize,
    findings: Vec<Finding>,
    work: usize,
}

impl<'a> Comparer<'a> {
    fn report(&mut self, kind: &'static str, path: &str, problem: &str) {
        self.report_if(None, kind, path, problem);
    }

    fn report_if(
        &mut self,
        depends_on: Option<usize>,
        kind: &'static str,
        path: &str,
        problem: &str,
    ) {
        self.work += problem.len() + path.len();
        if self.work <= WORK_MAX {
            let incompatibility = incompatibility(kind, path, problem);
            self.findings.push(Finding { pair: self.current, depends_on, incompatibility });
        }
    }

    /// Returns the findings that hold, causes before their effects. A finding that depends on
    /// another pair of messages holds only if that pair is incompatible, directly or through
    /// further pairs.
    fn incompatibilities(mut self) -> Vec<Incompatibility> {
        // Start from the pairs with a finding of their own, and spread to the pairs that use them.
        let mut dependent_pairs = vec![Vec::new(); self.pairs.len()];
        let mut to_mark = Vec::new();
        for finding in &self.findings {
            match finding.depends_on {
                Some(used) => dependent_pairs[used].push(finding.pair),
                None => to_mark.push(finding.pair),
            }
        }

        let mut incompatible = HashSet::new();
        while let Some(pair) = to_mark.pop() {
            if incompatible.insert(pair) {
                to_mark.append(&mut dependent_pairs[pair]);
            }
        }

        // Each kind of finding is reported once for each path. The sort puts the causes first.
        self.findings.sort_by_key(|finding| finding.depends_on.is_some());
        let mut seen = HashSet::new();
        self.findings
            .into_iter()
            .filter(|finding| finding.depends_on.is_none_or(|used| incompatible.contains(&used)))
            .map(|finding| finding.incompatibility)
            .filter(|incompatibility| {
                seen.insert((incompatibility.kind, incompatibility.path.clone()))
            })
            .take(REPORTED_MAX)
            .collect()
    }

    /// Compares the messages that two files or two messages declare, paired by name. The reader
    /// must have each message of the writer. Enums may change freely.
    fn nested(&mut self, scopes: Pair<Scope<'a>>, path: &str, declared: Pair<&'a [Arc<Message>]>) {
        self.work += FIELD_WORK * (declared.writer.len() + declared.reader.len());
        let mut reader_names: HashSet<&String> =
            declared.reader.iter().map(|message| &message.name).collect();
        // Group bodies count as declared messages, because a descriptor stores them as such.
        let fields = scopes.reader.message().into_iter().flat_map(|message| &message.fields);
        reader_names.extend(fields.filter_map(Field::group).map(|body| &body.name));

        let mut seen = HashSet::new();
        for name in declared.writer.iter().map(|message| &message.name) {
            if !seen.insert(name) {
                continue;
            }
            let inner = scopes.map(|scope| scope.child(name));
            let path = format!("{path}/{name}");
            if reader_names.contains(name) {
                self.message(inner, &path);
            } else if inner.writer.map_entry().is_none() {
                // The entry of a map is exempt: only a binary descriptor declares it as a message,
                // so a reader that was given as a text cannot have it.
                let problem = format!(
                    "The message at '{path}' is in the {WRITER} schema, but not in the {READER} schema: declare it in both"
                );
                self.report("MESSAGE_REMOVED", &path, &problem);
            }
        }
    }

    /// Compares two messages: their oneofs, their fields by number, and their nested messages. A
    /// field may be added or removed, unless it is `required`.
    fn message(&mut self, scopes: Pair<Scope<'a>>, path: &str) {
        let (Some(writer), Some(reader)) = (scopes.writer.message(), scopes.reader.message())
        else {
            return;
        };
        self.work += FIELD_WORK * (1 + writer.fields.len() + reader.fields.len());
        // The caller of the whole comparison sees that the limit is passed, and reports that.
        if self.work > WORK_MAX {
            return;
        }

        let messages = Pair { writer, reader };
        let fields: Pair<BTreeMap<i32, &Field>> = messages
            .map(|message| message.fields.iter().map(|field| (field.number, field)).collect());
        self.oneofs(messages, &fields, path);

        for (number, field) in &fields.writer {
            match fields.reader.get(number) {
                Some(reader_field) => {
                    let path = field_path(path, reader, reader_field);
                    self.field(scopes, Pair { writer: field, reader: reader_field }, &path);
                }
                None if field.label == Some(Label::Required) => {
                    self.report_required_field("REQUIRED_FIELD_REMOVED", path, field, WRITER);
                }
                None => {}
            }
        }
        for (number, field) in &fields.reader {
            if field.label == Some(Label::Required) && !fields.writer.contains_key(number) {
                self.report_required_field("REQUIRED_FIELD_ADDED", path, field, READER);
            }
        }

        self.nested(scopes, path, messages.map(|message| message.messages.as_slice()));
    }

    fn report_required_field(&mut self, kind: &'static str, path: &str, field: &Field, side: &str) {
        let path = format!("{path}/{}", field.number);
        let problem = format!(
            "The required field '{}' at '{path}' is only in the {side} schema: keep required fields, and make new fields optional",
            field.name
        );
        self.report(kind, &path, &problem);
    }

    /// Reports the oneofs of the reader that join fields which the writer can set together, and the
    /// oneofs of the writer that have lost a member. `fields` has each message's fields by number.
    fn oneofs(
        &mut self,
        messages: Pair<&Message>,
        fields: &Pair<BTreeMap<i32, &Field>>,
        path: &str,
    ) {
        // Fields that a record could have together must not become mutually exclusive.
        for (oneof, members) in messages.reader.oneofs.iter().zip(messages.reader.oneof_members()) {
            let writer_fields =
                || members.iter().filter_map(|member| fields.writer.get(&member.number));
            // Count the values that the writer can set at once: each field outside a oneof, and one
            // per oneof.
            let plain_field_count = writer_fields().filter(|field| field.oneof.is_none()).count();
            let oneofs: HashSet<usize> = writer_fields().filter_map(|field| field.oneof).collect();
            if plain_field_count + oneofs.len() > 1 {
                let path = format!("{path}/{}", oneof.name);
                let kind = if plain_field_count > 1 {
                    "MULTIPLE_FIELDS_MOVED_TO_ONEOF"
                } else {
                    "FIELD_MOVED_TO_EXISTING_ONEOF"
                };
                let problem = format!(
                    "The oneof at '{path}' in the {READER} schema has fields that can be set together in the {WRITER} schema: leave the fields where they were, or give them new numbers"
                );
                self.report(kind, &path, &problem);
            }
        }

        // A oneof may be removed as a whole, but may not lose a member.
        let reader_oneof_names: HashSet<&String> =
            messages.reader.oneofs.iter().map(|oneof| &oneof.name).collect();
        for (oneof, members) in messages.writer.oneofs.iter().zip(messages.writer.oneof_members()) {
            let (kept, lost): (Vec<&Field>, Vec<&Field>) =
                members.into_iter().partition(|member| fields.reader.contains_key(&member.number));
            let is_removed_as_whole = kept.is_empty() && !reader_oneof_names.contains(&oneof.name);
            if is_removed_as_whole {
                continue;
            }
            for field in lost {
                let path = field_path(path, messages.writer, field);
                let problem = format!(
                    "The field '{}' of the oneof at '{path}' is in the {WRITER} schema, but not in the {READER} schema: declare it in both",
                    field.name
                );
                self.report("ONEOF_FIELD_REMOVED", &path, &problem);
            }
        }
    }

    /// Compares two fields with the same number: whether they are maps, their wire types, their
    /// labels, and the names of their message types.
    fn field(&mut self, scopes: Pair<Scope<'a>>, fields: Pair<&'a Field>, path: &str) {
        let writer = scopes.writer.shape(fields.writer);
        let reader = scopes.reader.shape(fields.reader);
        let describe_difference = |writer: &str, reader: &str, advice: &str| {
            format!(
                "The field '{}' at '{path}' is {writer} in the {WRITER} schema and {reader} in the {READER} schema: {advice}",
                fields.reader.name
            )
        };
        let describe_type_change =
            |advice: &str| describe_difference(&type_text(writer), &type_text(reader), advice);

        // Scalars of one wire family can be read as each other. A message has no family, and a
        // field that is no map has no key.
        let shapes = Pair { writer, reader };
        let value_families = shapes.map(|shape| wire_family(shape.kind));
        let key_families = shapes.map(|shape| shape.key.map(Kind::Scalar).and_then(wire_family));
        let is_only_one_a_map = key_families.writer.is_some() != key_families.reader.is_some();
        let is_only_one_a_scalar =
            value_families.writer.is_some() != value_families.reader.is_some();

        if is_only_one_a_map || is_only_one_a_scalar {
            self.report("FIELD_KIND_CHANGED", path, &describe_type_change(NEW_NUMBER));
        } else if key_families.writer != key_families.reader
            || value_families.writer != value_families.reader
        {
            self.report("FIELD_SCALAR_KIND_CHANGED", path, &describe_type_change(NEW_NUMBER));
        } else if let Some(scalar) = value_families.writer {
            // Repeated numbers may be packed, which a single field cannot read. Strings and bytes
            // never are.
            if let (Some(from), Some(to)) = (fields.writer.label, fields.reader.label)
                && from != to
                && scalar != Scalar::Bytes
                && writer.key.is_none()
            {
                let advice = "keep the label, or add a field with a new number";
                self.report(
                    "FIELD_NUMERIC_LABEL_CHANGED",
                    path,
                    &describe_difference(from.name(), to.name(), advice),
                );
            }
        } else if let (Kind::Message(from), Kind::Message(to)) = (writer.kind, reader.kind) {
            // The two message types must have the same name, and must be compatible themselves.
            let types = Pair { writer: scopes.writer.at(from), reader: scopes.reader.at(to) };
            let has_group = fields.writer.group().is_some();
            if local_name(types.writer) != local_name(types.reader) {
                self.report("FIELD_NAMED_TYPE_CHANGED", path, &describe_type_change(NEW_NUMBER));
            } else if let Some(pair) = self.pair_to_compare(types, has_group) {
                // The types are compared later, and this finding counts only if they turn out to be
                // incompatible. Types that are compared where they are declared need no finding.
                let problem = format!(
                    "The field '{}' at '{path}' has the type {}, which has changed in an incompatible way: use a compatible version of it",
                    fields.reader.name,
                    types.reader.full_name()
                );
                self.report_if(Some(pair), "FIELD_NAMED_TYPE_CHANGED", path, &problem);
            }
        } else if writer.written.text() != reader.written.text() {
            // One of the types cannot be resolved, so only their names can be compared.
            self.report("FIELD_NAMED_TYPE_CHANGED", path, &describe_type_change(NEW_NUMBER));
        }
    }

    /// Queues two messages for comparison, and returns their index in `pairs`. Returns `None` if
    /// they are the same bundled type, or are compared where they are declared.
    fn pair_to_compare(&mut self, types: Pair<Scope<'a>>, has_group: bool) -> Option<usize> {
        let is_in = |scope: Scope<'_>, file| {
            scope.file().is_some_and(|declaring| std::ptr::eq(declaring, file))
        };
        let are_own =
            is_in(types.writer, self.files.writer) && is_in(types.reader, self.files.reader);
        let writer = types.writer.id;
        let reader = types.reader.id;
        if (are_own && !has_group) || (writer.is_bundled && writer == reader) {
            return None;
        }
        Some(*self.places.entry((writer, reader)).or_insert_with(|| {
            self.pairs.push(types);
            self.pairs.len() - 1
        }))
    }
}

fn field_path(path: &str, message: &Message, field: &Field) -> String {
    match field.oneof.and_then(|index| message.oneofs.get(index)) {
        Some(oneof) => format!("{path}/{}/{}", oneof.name, field.number),
        None => format!("{path}/{}", field.number),
    }
}

/// The name of a type without its package.
fn local_name(scope: Scope<'_>) -> String {
    let name = scope.full_name();
    let package = scope.file().map_or("", |file| &file.package);
    name.strip_prefix(package).unwrap_or(&name).trim_start_matches('.').to_owned()
}

fn type_text(shape: Shape<'_>) -> String {
    match shape.key {
        Some(key) => Type::Map(key, Box::new(shape.written.clone())).text(),
        None => shape.written.text(),
    }
}

/// Maps all wire-compatible types to one representative scalar. None for a message.
fn wire_family(kind: Kind) -> Option<Scalar> {
    Some(match kind {
        Kind::Message(_) | Kind::Unknown => return None,
        Kind::Enum(_)
        | Kind::Scalar(Scalar::Int32 | Scalar::Uint32 | Scalar::Uint64 | Scalar::Bool) => {
            Scalar::Int64
        }
        Kind::Scalar(Scalar::Sint32) => Scalar::Sint64,
        Kind::Scalar(Scalar::Sfixed32) => Scalar::Fixed32,
        Kind::Scalar(Scalar::Sfixed64) => Scalar::Fixed64,
        Kind::Scalar(Scalar::String) => Scalar::Bytes,
        Kind::Scalar(other) => other,
    })
}
