//! How the rows of one table become keys and values: its chosen columns, with their kinds and masks. Pure.

use std::collections::BTreeSet;

use super::envelope;
use super::form::Form;
use super::masks::Mask;
use super::unwrap::Unwrap;
use crate::failure::{Failure, Result};
use crate::postgres::catalog::{Column, Table, Types};
use crate::postgres::wire::Cell;
use crate::settings::Options;
use crate::settings::names::{avro_full_name, avro_name};
use crate::tables::column_checksum;
use crate::values::schema::{Datum, Field, Schema, Shape};
use crate::values::{Kind, Modes};
use vltava_protocol::text::OnOneLine;
use vltava_protocol::wire::records::checksum;

pub(crate) struct Layout {
    /// The table, with a column for each cell of the rows.
    pub(crate) table: Table,
    pub(crate) topic: String,
    /// The columns of the row in an event.
    values: Vec<Output>,
    /// The columns of the key; none if the records have no key.
    keys: Vec<Output>,
    /// The columns by which a snapshot can go through the table, and can tell which row a change is
    /// about. Without any, the table is read in one piece.
    pub(crate) row_key: Vec<usize>,
    /// The columns that are left out because of their type.
    pub(crate) omitted: Vec<String>,
    pub(crate) key_form: Option<Form>,
    pub(crate) value_form: Form,
    /// The form of an unwrapped deletion. It is for JSON, since Avro has a tombstone instead.
    pub(super) null_form: Option<Form>,
}

/// A column that is written.
#[derive(Clone)]
struct Output {
    /// The index of its cell in a row.
    index: usize,
    kind: Kind,
    mask: Option<Mask>,
    field: Field,
}

/// Why a row cannot be written with a layout. Each has the index of a column.
#[derive(Debug, PartialEq)]
pub(crate) enum Misfit {
    /// The column is required now, but was not at the time of the row. Or its value has no form but null.
    Null(usize),
    /// The text is not of the column's type.
    Unreadable(usize),
    /// The change does not tell the key, because the column is not in the replica identity.
    MissingKey(usize),
}

/// Which state of a row is converted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Age {
    /// The row before a change. It may have only the columns of the replica identity.
    Old,
    New,
}

impl Layout {
    /// Fails if the table cannot be captured with these `options`.
    pub(crate) fn new(options: &Options, table: Table, types: &Types) -> Result<Self> {
        let mut values = Vec::new();
        let mut omitted = Vec::new();
        for (index, column) in table.columns.iter().enumerate() {
            if !options.writes(&table, column) {
                continue;
            }
            match Output::new(options, &table, types, index)? {
                Some(output) => values.push(output),
                None => omitted.push(full_name(&table, column)),
            }
        }
        let added_fields = options.unwrap.as_ref().map(Unwrap::added_fields).unwrap_or_default();
        check_names(&table, &values, &added_fields)?;
        let keys = key_outputs(options, &table, &values)?;

        let topic = options.topics.name(&table.schema, &table.name);
        let mut name = options.topics.original_name(&table.schema, &table.name);
        if options.adjusts_schema_names {
            name = avro_full_name(&name);
        }
        let key_schema = struct_of(&keys, Vec::new(), format!("{name}.Key"));
        let key_form = (!keys.is_empty()).then(|| Form::new(options.key_format, key_schema));

        let format = options.value_format;
        let row_schema = struct_of(&values, added_fields, format!("{name}.Value"));
        let has_null_form = options.unwrap.is_some() && !format.is_avro;
        // Debezium adds no fields to a row that is null.
        let null_schema = struct_of(&values, Vec::new(), format!("{name}.Value")).optional();
        let null_form = has_null_form.then(|| Form::new(format, null_schema));
        let value_form = match options.unwrap {
            Some(_) => Form::new(format, row_schema),
            None => Form::new(format, envelope::schema(&name, row_schema)),
        };

        let row_key = row_key(&table, &values);
        Ok(Self { table, topic, values, keys, row_key, omitted, key_form, value_form, null_form })
    }

    /// Whether the column at `index` is written.
    pub(crate) fn uses(&self, index: usize) -> bool {
        self.values.iter().any(|output| output.index == index)
    }

    /// Whether PostgreSQL has left a value out of `row` that would be written.
    pub(crate) fn lacks_value(&self, row: &[Cell]) -> bool {
        self.values.iter().any(|output| row[output.index] == Cell::Unchanged)
    }

    pub(crate) fn written_columns(&self) -> impl Iterator<Item = &Column> {
        self.values.iter().map(|output| &self.table.columns[output.index])
    }

    fn key_columns(&self) -> impl Iterator<Item = &Column> {
        self.keys.iter().map(|output| &self.table.columns[output.index])
    }

    /// Whether the records have the table's key, and not one that the settings have chosen.
    pub(crate) fn has_key_of_table(&self) -> bool {
        !self.keys.is_empty() && self.key_columns().map(|column| &column.name).eq(&self.table.key)
    }

    /// Changes if the same row may get a key with other bytes. `None` if the records have no key.
    pub(crate) fn key_checksum(&self) -> Option<u32> {
        let mut bytes = self.key_form.as_ref()?.written_schema();
        bytes.extend(self.key_columns().flat_map(|column| column_checksum(column).to_be_bytes()));
        Some(checksum(&bytes))
    }

    /// Whether a record could not hold a value of `row`.
    pub(crate) fn loses_value(&self, row: &[Cell]) -> bool {
        self.has_value(row, Kind::may_lose, Kind::loses)
    }

    /// Whether `row` has a label that its enum lacks, as the catalog has described that.
    pub(crate) fn has_unknown_label(&self, row: &[Cell]) -> bool {
        self.has_value(row, Kind::has_labels, Kind::lacks_label)
    }

    /// Whether a value of `row` passes `test`. Most kinds are not worth a look at their texts.
    fn has_value(
        &self,
        row: &[Cell],
        is_worth_look: impl Fn(&Kind) -> bool,
        test: impl Fn(&Kind, &str) -> bool,
    ) -> bool {
        self.values.iter().filter(|output| is_worth_look(&output.kind)).any(|output| {
            row[output.index].text().ok().flatten().is_some_and(|text| test(&output.kind, text))
        })
    }

    /// The name of a column of the key that the updates and deletions of `table` would not tell. That
    /// is the layout's table, or one of its partitions.
    pub(crate) fn key_outside_identity_of(&self, table: &Table) -> Option<&str> {
        // Without any identity, PostgreSQL publishes no update and no deletion at all.
        if table.logs_whole_rows || !table.has_identity() {
            return None;
        }
        let mut names = self.key_columns().map(|column| &column.name);
        names.find(|name| !table.identity.contains(name)).map(String::as_str)
    }

    /// The key of `row`, which has a cell for each column.
    pub(super) fn key<'a>(&self, row: &'a [Cell], age: Age) -> Result<Datum<'a>, Misfit> {
        if age == Age::Old
            && let Some(name) = self.key_outside_identity_of(&self.table)
        {
            let index = self.table.columns.iter().position(|column| column.name == name);
            return Err(Misfit::MissingKey(index.unwrap_or(0)));
        }

        // A partition may log less of its old rows than its table claims.
        let may_be_partial = age == Age::Old && self.table.is_partitioned;
        let convert = |output: &Output| match &row[output.index] {
            Cell::Unchanged => Err(Misfit::MissingKey(output.index)),
            Cell::Null if may_be_partial && !output.field.schema.is_optional => {
                Err(Misfit::MissingKey(output.index))
            }
            // No value may stand in for a part of a key, so it is converted like that of a new row.
            cell => output.convert(cell, Age::New),
        };
        self.keys.iter().map(convert).collect::<Result<_, _>>().map(Datum::List)
    }

    /// The fields of `row`, which has a cell for each column.
    pub(super) fn value<'a>(&self, row: &'a [Cell], age: Age) -> Result<Datum<'a>, Misfit> {
        let mut fields = Vec::with_capacity(self.values.len());
        for output in &self.values {
            fields.push(output.convert(&row[output.index], age)?);
        }
        Ok(Datum::List(fields))
    }

    /// Like [`Self::value`] for a new row, as if no column were required.
    pub(super) fn nullable_value<'a>(&self, row: &'a [Cell]) -> Result<Datum<'a>, Misfit> {
        let convert = |output: &Output| match output.convert(&row[output.index], Age::New) {
            Err(Misfit::Null(_)) => Ok(Datum::Null),
            converted => converted,
        };
        self.values.iter().map(convert).collect::<Result<_, _>>().map(Datum::List)
    }

    /// The schema of [`Self::nullable_value`].
    pub(super) fn nullable_row_schema(&self) -> Schema {
        let mut outputs = self.values.clone();
        for output in &mut outputs {
            output.field.schema.is_optional = true;
        }
        struct_of(&outputs, Vec::new(), "Row".to_owned())
    }

    /// The failure for a row that no layout could write.
    pub(crate) fn failure(&self, misfit: &Misfit) -> Failure {
        let (Misfit::Null(index) | Misfit::Unreadable(index) | Misfit::MissingKey(index)) = misfit;
        let column = full_name(&self.table, &self.table.columns[*index]);
        match misfit {
            Misfit::MissingKey(_) => Failure::Table(format!(
                "a change does not tell its key, since {column} is not in the replica identity. Give \
                 the table REPLICA IDENTITY FULL"
            )),
            _ => Failure::Table(format!(
                "a value of {column} cannot be converted. Exclude that column"
            )),
        }
    }
}

impl Output {
    /// Describes the column at `index`; `None` if its type is not known.
    fn new(options: &Options, table: &Table, types: &Types, index: usize) -> Result<Option<Self>> {
        let column = &table.columns[index];
        let name = full_name(table, column);
        let Some(kind) = options.modes.kind(types, column.type_oid, column.modifier) else {
            return Ok(None);
        };

        let type_name = types.get(&column.type_oid).map_or("", |described| described.name.as_str());
        let default = column.default.as_ref().and_then(|sql| kind.default(type_name, sql));
        let mut schema = Schema { is_optional: !column.is_required, default, ..kind.schema() };

        // Debezium would write such a column unmasked.
        let length = Modes::length(types, column.type_oid, column.modifier);
        let names = table.names_of(column);
        let mask = options.masks.of_column(&names, length);
        if let Some(mask) = &mask {
            schema = mask.schema(schema).ok_or_else(|| {
                Failure::Table(format!(
                    "{name} cannot be masked, since it is no text. Exclude it instead"
                ))
            })?;
        }

        let field_name =
            if options.adjusts_field_names { avro_name(&column.name) } else { column.name.clone() };
        let tags = options
            .tags
            .iter()
            .filter(|(_, columns)| names.iter().any(|name| columns.may_match(name)));
        let field =
            Field { name: field_name, schema, tags: tags.map(|(tag, _)| tag.clone()).collect() };
        Ok(Some(Self { index, kind, mask, field }))
    }

    fn convert<'a>(&self, cell: &'a Cell, age: Age) -> Result<Datum<'a>, Misfit> {
        let schema = &self.field.schema;
        let unreadable = || Misfit::Unreadable(self.index);
        let mut datum = match cell.text().map_err(|_| unreadable())? {
            Some(text) => self.kind.convert(text).ok_or_else(unreadable)?,
            None if *cell == Cell::Unchanged => self.kind.placeholder(),
            None => Datum::Null,
        };

        if datum == Datum::Null && !schema.is_optional {
            if age == Age::New {
                return Err(Misfit::Null(self.index));
            }
            datum = schema.default.clone().unwrap_or_else(|| self.kind.zero());
        }
        Ok(match &self.mask {
            // A hashed or a shortened placeholder would pass for a value.
            Some(Mask::Hash(_) | Mask::Cut(_)) if *cell == Cell::Unchanged => datum,
            Some(mask) => mask.apply(datum),
            None => datum,
        })
    }
}

/// The name by which settings and messages mean a column.
fn full_name(table: &Table, column: &Column) -> String {
    format!("{}.{}", table.full_name(), column.name)
}

fn struct_of(outputs: &[Output], added_fields: Vec<Field>, name: String) -> Schema {
    let fields = outputs.iter().map(|output| output.field.clone()).chain(added_fields).collect();
    Schema { name: Some(name), ..Shape::Struct(fields).required() }
}

/// Refuses columns whose names have become equal when they were made valid for Avro, or are those
/// of `added_fields`.
fn check_names(table: &Table, values: &[Output], added_fields: &[Field]) -> Result<()> {
    let mut names = BTreeSet::new();
    let mut fields = values.iter().map(|output| &output.field).chain(added_fields);
    match fields.find(|field| !names.insert(&field.name)) {
        Some(second) => Err(Failure::Table(format!(
            "the records of {} would have two fields {}. Exclude or rename one",
            OnOneLine(&table.full_name()),
            second.name
        ))),
        None => Ok(()),
    }
}

/// The columns of the records' keys: those that `message.key.columns` names, or else the table's key.
fn key_outputs(options: &Options, table: &Table, values: &[Output]) -> Result<Vec<Output>> {
    let mut custom = Vec::new();
    for (tables, columns) in &options.custom_keys {
        if tables.matches(&table.full_name()) || tables.matches(&table.name) {
            let names = table.columns.iter().map(|column| &column.name);
            custom.extend(names.filter_map(|name| Some((columns.position(name)?, name.clone()))));
        }
    }
    custom.sort_by_key(|(position, _)| *position);
    let custom = Vec::from_iter(custom.into_iter().map(|(_, name)| name));
    let names = if custom.is_empty() { &table.key } else { &custom };

    // Debezium would write a hidden column into the key all the same.
    let find = |name: &String| {
        in_clear(table, values, name).cloned().ok_or_else(|| {
            Failure::Table(format!(
                "{}.{name} is in the table's key, but is excluded, masked, generated or of an unknown \
                 type. Choose another key with message.key.columns",
                table.full_name()
            ))
        })
    };
    names.iter().map(find).collect()
}

/// The column `name`, if it is written as it is, both by snapshots and by the stream.
fn in_clear<'a>(table: &Table, values: &'a [Output], name: &str) -> Option<&'a Output> {
    values.iter().find(|output| {
        let column = &table.columns[output.index];
        column.name == name && !column.is_generated && output.mask.is_none()
    })
}

/// See [`Layout::row_key`]. The position of a snapshot stores these values in a topic that has no masks.
/// So none may be hidden, or have a tag by which the table's topic could mask it.
fn row_key(table: &Table, values: &[Output]) -> Vec<usize> {
    let names = match (table.identity.is_empty(), table.is_key_strict) {
        (false, _) => &table.identity,
        (true, true) => &table.key,
        (true, false) => return Vec::new(),
    };
    let index_of = |name: &String| {
        let output = in_clear(table, values, name)?;
        output.field.tags.is_empty().then_some(output.index)
    };
    names.iter().map(index_of).collect::<Option<_>>().unwrap_or_default()
}
