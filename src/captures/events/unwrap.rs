//! Debezium's transformation `ExtractNewRecordState`, which takes the row out of its event, so that a
//! record's value is only the row. Its users call that *unwrapping*. Pure.

use super::envelope::{self, AFTER, BEFORE, SOURCE, TRANSACTION};
use crate::settings::given::Given;
use crate::values::schema::{Datum, Field, Schema, Shape};
use vltava_protocol::text::OnOneLine;
use vltava_protocol::types::list_items;

/// The field that marks the rewritten row of a deletion, with the text `true`.
pub(crate) const DELETED: &str = "__deleted";
/// The fields of an event that can be named without their struct. Any other is one of `source`.
const TOP_FIELDS: [&str; 4] = ["op", "ts_ms", "ts_us", "ts_ns"];
const TRANSACTION_FIELDS: [&str; 3] = ["id", "total_order", "data_collection_order"];

/// The name and the value of a header.
pub(crate) type Header<'a> = (&'a str, Option<Vec<u8>>);

/// The settings of the transformation.
pub(crate) struct Unwrap {
    pub(crate) deletions: Deletions,
    /// Whether a rewritten row has its columns' defaults in place of nulls.
    replaces_nulls: bool,
    fields: Vec<Addition>,
    headers: Vec<Addition>,
}

/// What becomes of the event of a deletion, and of the tombstone that follows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Deletions {
    /// One record whose value is null. In JSON that is no tombstone, but the word `null`.
    Null,
    /// No record.
    Drop,
    /// The old row, marked by [`DELETED`].
    Rewrite,
    RewriteWithTombstone,
    /// Only a tombstone.
    Tombstone,
}

/// The value of the record that an event becomes.
pub(super) enum Unwrapped<'a> {
    Row(Datum<'a>),
    /// A null that still has the row's schema.
    Null,
    Tombstone,
    /// There is no record.
    Dropped,
}

/// A field of the event that is added to the row, or becomes a header.
struct Addition {
    /// Its new name, and its schema.
    field: Field,
    /// Its index in the event, and within that if it is in a struct.
    path: (usize, Option<usize>),
}

impl Unwrap {
    /// Reads the settings that begin with `prefix`.
    pub(crate) fn read(given: &mut Given, prefix: &str) -> Self {
        // Debezium 3.7 ignores these, and older releases obey them. So nobody can tell what is meant.
        for old in ["drop.tombstones", "delete.handling.mode"] {
            let key = format!("{prefix}{old}");
            if given.text(&key).is_some() {
                given.refuse(&key, "is outdated. Use delete.tombstone.handling.mode instead");
            }
        }

        let modes = [
            ("tombstone", Deletions::Null),
            ("drop", Deletions::Drop),
            ("rewrite", Deletions::Rewrite),
            ("rewrite-with-tombstone", Deletions::RewriteWithTombstone),
            ("delete-to-tombstone", Deletions::Tombstone),
        ];
        Self {
            deletions: given.choice(&format!("{prefix}delete.tombstone.handling.mode"), &modes),
            replaces_nulls: given.flag(&format!("{prefix}replace.null.with.default"), false),
            fields: read_additions(given, &format!("{prefix}add.fields")),
            headers: read_additions(given, &format!("{prefix}add.headers")),
        }
    }

    const fn rewrites(&self) -> bool {
        matches!(self.deletions, Deletions::Rewrite | Deletions::RewriteWithTombstone)
    }

    /// Whether the rows have their columns' defaults in place of nulls, whatever the converter does.
    pub(crate) const fn writes_defaults(&self) -> bool {
        self.rewrites() && self.replaces_nulls
    }

    /// The fields that follow those of the table's columns.
    pub(super) fn added_fields(&self) -> Vec<Field> {
        let mut fields = Vec::new();
        if self.rewrites() {
            fields.push(Shape::Text.optional().field(DELETED));
        }
        fields.extend(self.fields.iter().map(|addition| addition.field.clone()));
        fields
    }

    /// Unwraps an `event`, which has a value for each field of the envelope. `schema` is that of the result.
    pub(super) fn apply<'a>(&self, mut event: Vec<Datum<'a>>, schema: &Schema) -> Unwrapped<'a> {
        let before = std::mem::replace(&mut event[BEFORE], Datum::Null);
        let after = std::mem::replace(&mut event[AFTER], Datum::Null);
        let (mut row, is_deleted) = match (before, after) {
            (_, Datum::List(row)) => (row, false),
            (Datum::List(row), _) => match self.deletions {
                Deletions::Rewrite | Deletions::RewriteWithTombstone => (row, true),
                Deletions::Null => return Unwrapped::Null,
                Deletions::Tombstone => return Unwrapped::Tombstone,
                Deletions::Drop => return Unwrapped::Dropped,
            },
            // A truncation has no row.
            _ => return Unwrapped::Dropped,
        };

        if self.rewrites() {
            if self.replaces_nulls {
                replace_nulls(&mut row, schema);
            }
            row.push(Datum::Text(if is_deleted { "true" } else { "false" }.into()));
        }
        row.extend(self.fields.iter().map(|addition| addition.value_in(&event).clone()));
        Unwrapped::Row(Datum::List(row))
    }

    /// The headers that the record of an `event` gets.
    pub(super) fn headers(&self, event: &[Datum<'_>]) -> Vec<Header<'_>> {
        let mut headers = Vec::new();
        for addition in &self.headers {
            let value = match addition.value_in(event) {
                Datum::Text(text) => Some(text.as_bytes().to_vec()),
                Datum::Int(number) => Some(number.to_string().into_bytes()),
                _ => None,
            };
            headers.push((addition.field.name.as_str(), value));
        }
        headers
    }

    /// The tombstone after a deletion has the deletion's headers, and then these. So it has the operation
    /// twice, as Debezium's has.
    pub(super) fn tombstone_headers(&self) -> Vec<Header<'_>> {
        let operations = self.headers.iter().filter(|it| it.path == (envelope::OPERATION, None));
        operations.map(|it| (it.field.name.as_str(), Some(b"d".to_vec()))).collect()
    }
}

fn replace_nulls(row: &mut [Datum<'_>], schema: &Schema) {
    for (value, field) in row.iter_mut().zip(schema.fields()) {
        if let (Datum::Null, Some(default)) = (&value, &field.schema.default) {
            *value = default.clone();
        }
    }
}

/// Reads a list such as `op,source.ts_ms:changed_at` from the setting `key`, with the prefix of its names.
fn read_additions(given: &mut Given, key: &str) -> Vec<Addition> {
    let prefix_key = format!("{key}.prefix");
    let default_prefix = if given.has(&prefix_key) { "" } else { "__" };
    let prefix = given.text(&prefix_key).unwrap_or_else(|| default_prefix.to_owned());

    let mut additions = Vec::new();
    for item in list_items(&given.text(key).unwrap_or_default()) {
        match Addition::parse(item, &prefix) {
            Some(addition) => additions.push(addition),
            None => given.refuse(key, format!("names {}, which no event has", OnOneLine(item))),
        }
    }
    additions
}

impl Addition {
    /// Reads `[STRUCT.]FIELD[:NEW_NAME]`. Returns `None` unless that is a text or a number in an event.
    fn parse(item: &str, prefix: &str) -> Option<Self> {
        let (source, new_name) = match item.split_once(':') {
            Some((source, new_name)) => (source, new_name.to_owned()),
            None => (item, item.replace('.', "_")),
        };
        let (parent, name) = match source.split_once('.') {
            Some(("source", name)) => (Some(SOURCE), name),
            Some(("transaction", name)) => (Some(TRANSACTION), name),
            Some(_) => return None,
            None if TOP_FIELDS.contains(&source) => (None, source),
            None if TRANSACTION_FIELDS.contains(&source) => (Some(TRANSACTION), source),
            None => (Some(SOURCE), source),
        };

        // The fields that can be added are the same for all tables.
        let event = envelope::schema("", Shape::Struct(Vec::new()).required());
        let fields = parent.map_or(event.fields(), |index| event.fields()[index].schema.fields());
        let index = fields.iter().position(|field| field.name == name)?;
        let schema = Schema { default: None, ..fields[index].schema.clone().optional() };
        let path = parent.map_or((index, None), |parent| (parent, Some(index)));
        Some(Self { field: schema.field(&format!("{prefix}{new_name}")), path })
    }

    fn value_in<'e, 'a>(&self, event: &'e [Datum<'a>]) -> &'e Datum<'a> {
        let (index, inner_index) = self.path;
        match (&event[index], inner_index) {
            (Datum::List(fields), Some(inner_index)) => &fields[inner_index],
            // A struct that is null has only nulls.
            (value, _) => value,
        }
    }
}
