//! The rules of Avro's schema resolution, with the kinds and paths of Java's `SchemaCompatibility`.
//! Unlike Java's, they also refuse a logical type that would give stored values another meaning.

use std::collections::HashMap;

use super::{AvroSchema, Enum, Id, Kind, Logical, Primitive, Record, Type, split_name};
use crate::comparison::{Comparison, Finding, Pair};
use crate::mismatch::short;
use crate::{ADVICE, Incompatibility, READER, WRITER};

pub(super) fn compare(reader: &AvroSchema, writer: &AvroSchema) -> Vec<Incompatibility> {
    let rules = Rules { readers: &reader.types, writers: &writer.types };
    let explain = |finding: Finding| {
        let field = field_at(reader, &finding.path);
        explain(finding, field)
    };
    Comparison::run(reader.root, writer.root, |pair, run| rules.judge(pair, run), explain)
}

struct Rules<'a> {
    readers: &'a [Type],
    writers: &'a [Type],
}

fn pair(reader: Id, writer: Id) -> Pair {
    Pair { reader, writer, is_swapped: false }
}

impl Rules<'_> {
    /// Judges whether one type of the reader can read one type of the writer. `run.refuse` records
    /// a reason against that, and `run.require` makes the verdict depend on a nested pair of types.
    fn judge(&self, ids: Pair, run: &mut Comparison) {
        let reader = &self.readers[ids.reader];
        let writer = &self.writers[ids.writer];
        // Two records, two enums or two fixed types must also agree in their names.
        if reader.keyword() == writer.keyword() {
            check_names(reader, writer, run);
        }

        match (&reader.kind, &writer.kind) {
            (Kind::Union(branches), _) => self.union(branches, ids.writer, run),
            // The writer may have used any of its branches, so the reader must read each.
            (_, Kind::Union(branches)) => {
                for (position, branch) in branches.iter().enumerate() {
                    run.require(pair(ids.reader, *branch), || format!("/{position}"));
                }
            }
            (Kind::Primitive(reader), Kind::Primitive(writer)) if can_read(*reader, *writer) => {
                self.check_logical_types(ids, run);
            }
            (Kind::Array(reader), Kind::Array(writer)) => {
                run.require(pair(*reader, *writer), || "/items".to_owned());
            }
            (Kind::Map(reader), Kind::Map(writer)) => {
                run.require(pair(*reader, *writer), || "/values".to_owned());
            }
            (Kind::Record(reader), Kind::Record(writer)) => check_fields(reader, writer, run),
            (Kind::Enum(reader), Kind::Enum(writer)) => check_symbols(reader, writer, run),
            (Kind::Fixed(reader), Kind::Fixed(writer)) => {
                if reader != writer {
                    let detail = format!("expected: {writer}, found: {reader}");
                    run.refuse("FIXED_SIZE_MISMATCH", "/size", &detail);
                }
                self.check_logical_types(ids, run);
            }
            _ => {
                let [reader, writer] = [reader, writer].map(|side| side.keyword().to_uppercase());
                let detail =
                    format!("reader type: {reader} not compatible with writer type: {writer}");
                run.refuse("TYPE_MISMATCH", "", &detail);
            }
        }
    }

    /// Checks that the reader's logical type gives the writer's values their meaning.
    fn check_logical_types(&self, ids: Pair, run: &mut Comparison) {
        let reader = &self.readers[ids.reader];
        let writer = &self.writers[ids.writer];
        if !keeps_meaning(reader, writer) {
            let detail = format!("expected: {}, found: {}", meaning(writer), meaning(reader));
            run.refuse("LOGICAL_TYPE_MISMATCH", "", &detail);
        }
    }

    /// Checks that the reader's union, which has `branches`, can read the type `writer`, or each of
    /// its branches if it is a union too. A named type is compared only with the branches that have
    /// its name, and an unnamed type with all unnamed branches.
    fn union(&self, branches: &[Id], writer: Id, run: &mut Comparison) {
        // The reader's branches by their simple names and their aliases. Unnamed ones are under
        // `None`.
        let mut by_name: HashMap<Option<&str>, Vec<Id>> = HashMap::new();
        for branch in branches {
            let name = self.readers[*branch].name.as_ref();
            let aliases = name.iter().flat_map(|name| &name.aliases).map(|alias| Some(&**alias));
            for key in aliases.chain([name.map(|name| split_name(&name.full).1)]) {
                run.spend_on_name(key.unwrap_or_default());
                by_name.entry(key).or_default().push(*branch);
            }
        }

        // A writer type that is no union counts as a union with one branch.
        let (writer_branches, is_union) = match &self.writers[writer].kind {
            Kind::Union(ids) => (ids.as_slice(), true),
            _ => (std::slice::from_ref(&writer), false),
        };
        for (position, id) in writer_branches.iter().enumerate() {
            let writer = &self.writers[*id];
            run.spend_on_name(writer.label());
            let full_name = writer.name.as_ref().map(|name| name.full.as_str());
            // The simple name finds a branch of that name, and the full name a branch with that
            // alias.
            let keys = [full_name.map(|full_name| split_name(full_name).1), full_name];
            let candidates = keys.iter().filter_map(|key| by_name.get(key)).flatten();
            let path = || if is_union { format!("/{position}") } else { String::new() };

            // A reader takes the branch of the writer's own primitive type, even if the value could
            // be promoted to another branch.
            let same_primitive = candidates.clone().find(|branch| {
                matches!(writer.kind, Kind::Primitive(_))
                    && self.readers[**branch].keyword() == writer.keyword()
            });
            if let Some(branch) = same_primitive {
                run.require(pair(*branch, *id), path);
                continue;
            }
            if run.first_fit(candidates.clone().map(|branch| pair(*branch, *id))).is_some() {
                continue;
            }

            let detail =
                format!("reader union lacking writer type: {}", writer.keyword().to_uppercase());
            run.refuse("MISSING_UNION_BRANCH", &path(), &detail);
            // Java reports only the missing branch. But if a branch of the same name and kind
            // exists, the user needs to know why it is incompatible, so add its findings too.
            let same_kind = candidates
                .into_iter()
                .find(|branch| self.readers[**branch].keyword() == writer.keyword());
            if let Some(branch) = same_kind {
                run.require(pair(*branch, *id), path);
            }
        }
    }
}

/// Whether `writer` is the type `reader`, or can be promoted to it.
fn can_read(reader: Primitive, writer: Primitive) -> bool {
    use Primitive::{Bytes, Double, Float, Int, Long, String};
    reader == writer
        || matches!(
            (reader, writer),
            (Long, Int)
                | (Float, Int | Long)
                | (Double, Int | Long | Float)
                | (Bytes, String)
                | (String, Bytes)
        )
}

/// The name of a type's logical type, if it has a valid one.
fn logical_name(avro_type: &Type) -> Option<&str> {
    avro_type.logical?;
    property(avro_type, "logicalType")
}

/// The kind and the unit of a time as Debezium names them, in the place of a logical type.
fn debezium_time(avro_type: &Type) -> Option<&str> {
    property(avro_type, "connect.name").filter(|name| name.starts_with("io.debezium.time."))
}

fn property<'a>(avro_type: &'a Type, name: &str) -> Option<&'a str> {
    let (_, value) = avro_type.properties.iter().find(|(key, _)| key == name)?;
    value.as_str()
}

/// What the values of a type stand for, in a message.
fn meaning(avro_type: &Type) -> String {
    match avro_type.logical {
        Some(Logical::Decimal { precision, scale }) => format!("decimal({precision},{scale})"),
        _ => logical_name(avro_type)
            .or_else(|| debezium_time(avro_type))
            .unwrap_or("no logical type")
            .to_owned(),
    }
}

/// Whether a value that `writer` has stored means the same to `reader`.
fn keeps_meaning(reader: &Type, writer: &Type) -> bool {
    if let Some(Logical::Decimal { precision, scale }) = reader.logical
        && let Some(Logical::Decimal { precision: written_precision, scale: written_scale }) =
            writer.logical
    {
        return scale == written_scale && precision >= written_precision;
    }

    match (logical_name(reader), logical_name(writer)) {
        (Some(read), Some(written)) => read == written,
        // A time or a UUID stays the same number or text without its logical type. The bytes of a
        // decimal mean nothing without it.
        (Some(name), None) | (None, Some(name)) => !matches!(name, "decimal" | "big-decimal"),
        (None, None) => debezium_time(reader)
            .zip(debezium_time(writer))
            .is_none_or(|(read, written)| read == written),
    }
}

/// Checks that two named types have the same simple name, or that the reader has the writer's full
/// name as an alias.
fn check_names(reader: &Type, writer: &Type, run: &mut Comparison) {
    let (Some(reader), Some(writer)) = (&reader.name, &writer.name) else { return };
    run.spend_on_name(&reader.full);
    run.spend((1 + reader.aliases.len()) * (1 + writer.full.len() / 32));
    if split_name(&reader.full).1 != split_name(&writer.full).1
        && !reader.aliases.contains(&writer.full)
    {
        run.refuse("NAME_MISMATCH", "/name", &format!("expected: {}", short(&writer.full)));
    }
}

/// Checks that each field of the reader has a default, or matches exactly one compatible field of
/// the writer by its name or its aliases.
fn check_fields(reader: &Record, writer: &Record, run: &mut Comparison) {
    for (position, field) in reader.fields.iter().enumerate() {
        let aliases = field.aliases.iter().filter(|alias| **alias != field.name);
        let names = aliases.chain([&field.name]).inspect(|name| run.spend_on_name(name));
        let written: Vec<_> = names.filter_map(|name| writer.field(name)).collect();
        let kind = match written[..] {
            [] if field.default.is_some() => continue,
            [] => "READER_FIELD_MISSING_DEFAULT_VALUE",
            [written] => {
                run.require(pair(field.id, written.id), || format!("/fields/{position}/type"));
                continue;
            }
            _ => "READER_FIELD_AMBIGUOUS",
        };
        run.refuse(kind, &format!("/fields/{position}"), &field.name);
    }
}

/// Checks that the reader knows all of the writer's symbols, unless it has a default.
fn check_symbols(reader: &Enum, writer: &Enum, run: &mut Comparison) {
    if reader.default.is_some() {
        return;
    }
    let symbols =
        writer.symbols.iter().map(String::as_str).inspect(|symbol| run.spend_on_name(symbol));
    let mut missing: Vec<_> =
        symbols.filter(|name| !reader.positions.contains_key(*name)).collect();
    if !missing.is_empty() {
        missing.sort_unstable();
        run.refuse("MISSING_ENUM_SYMBOLS", "/symbols", &format!("[{}]", missing.join(", ")));
    }
}

/// The name of the field of `reader` in whose type `path` ends, after those of the fields around it.
/// None if the path leads through no field, or through a union that has several records.
fn field_at(reader: &AvroSchema, path: &str) -> Option<String> {
    let mut id = reader.root;
    let mut names = Vec::new();
    let mut segments = path.split('/');
    while let Some(segment) = segments.next() {
        // A path does not say which branch of the reader's union it takes.
        let branches = match &reader.types[id].kind {
            Kind::Union(branches) => branches.as_slice(),
            _ => std::slice::from_ref(&id),
        };
        let kinds = Vec::from_iter(
            branches.iter().map(|branch| &reader.types[*branch].kind).filter(|kind| {
                matches!(
                    (segment, kind),
                    ("fields", Kind::Record(_))
                        | ("items", Kind::Array(_))
                        | ("values", Kind::Map(_))
                )
            }),
        );
        match kinds[..] {
            [] => {}
            [Kind::Array(inner) | Kind::Map(inner)] => id = *inner,
            [Kind::Record(record)] => {
                let field = record.fields.get(segments.next()?.parse::<usize>().ok()?)?;
                if segments.next() == Some("type") {
                    names.push(field.name.as_str());
                    id = field.id;
                }
            }
            _ => return None,
        }
    }
    (!names.is_empty()).then(|| short(&names.join(".")).to_string())
}

/// Words a finding in the shape of Confluent's messages. Each kind has two pieces of advice: the
/// first applies if the new schema is the reader, the second if it is the writer. `READER`,
/// `WRITER` and `ADVICE` are placeholders, which `Incompatibility::message` fills in once it is
/// known which schema is the new one.
fn explain(Finding { kind, path, detail }: Finding, field: Option<String>) -> Incompatibility {
    let place = field.map(|name| format!(", in the field '{name}'")).unwrap_or_default();
    let path = if path.is_empty() { "/".to_owned() } else { path };
    let (problem, advice) = match kind {
        "READER_FIELD_MISSING_DEFAULT_VALUE" => (
            format!(
                "The {WRITER} schema does not write the field '{detail}', and the {READER} schema has no default for it"
            ),
            [
                "Give the field a default, or its former name as an alias",
                "Keep the field: only one with a default can be removed",
            ],
        ),
        "READER_FIELD_AMBIGUOUS" => (
            format!(
                "The field '{detail}' of the {READER} schema matches several fields of the {WRITER} schema"
            ),
            [
                "Remove one of its aliases",
                "Do not use one of its aliases as the name of another field",
            ],
        ),
        "NAME_MISMATCH" => (
            "The type has another name".to_owned(),
            ["Keep the name, or add the former full name to its aliases", "Keep the name"],
        ),
        "FIXED_SIZE_MISMATCH" => (
            "The fixed type has another size".to_owned(),
            ["Keep the size, and add another field"; 2],
        ),
        "LOGICAL_TYPE_MISMATCH" => (
            format!(
                "The logical type in the {READER} schema would misread the values of the {WRITER} schema"
            ),
            ["Keep the logical type with its unit or scale, and add another field"; 2],
        ),
        "MISSING_ENUM_SYMBOLS" => (
            format!(
                "The {WRITER} schema can write the symbols {detail}, which the {READER} schema does not know"
            ),
            [
                "Keep these symbols, or give the enum a default",
                "First register a version whose enum has a default",
            ],
        ),
        "MISSING_UNION_BRANCH" => (
            format!(
                "The {WRITER} schema can write a type that no branch of the union in the {READER} schema reads"
            ),
            [
                "Keep a branch that reads this type",
                "Leave the union as it was, and add another field",
            ],
        ),
        _ => (
            format!("The type in the {READER} schema cannot read the type in the {WRITER} schema"),
            [
                "Keep the type, widen it (int to long, float to double), or use a union of both",
                "Keep the type, and add another field",
            ],
        ),
    };

    let template = format!(
        "{{errorType:'{kind}', description:'{problem}{place} (path '{path}'). {ADVICE}', additionalInfo:'{detail}'}}"
    );
    Incompatibility::new(kind, path, template).with_advice(advice)
}
