//! Turns the settings of a capture into a checked [`Options`]. Pure.
//!
//! The names and the defaults are those of Debezium's connector for PostgreSQL, so that its file works
//! as it is. Each part takes its own settings out of `given`, and what is left at the end is ignored
//! with a note or refused by name. No setting is dropped in silence.

pub(crate) mod database;
pub(crate) mod given;
pub(crate) mod names;
#[cfg(test)]
mod tests;
mod topics;
mod transforms;

use std::num::NonZeroU32;

use self::database::Database;
use self::given::Given;
use self::names::{Expression, Filter, Patterns};
use self::topics::Topics;
use self::transforms::Transforms;
use crate::events::form::Format;
use crate::events::masks::Masks;
use crate::events::unwrap::Unwrap;
use crate::postgres::catalog::{Column, Table};
use crate::postgres::listing::Published;
use crate::values::Modes;
use vltava_protocol::captures::{PUBLICATION, SLOT, Settings};
use vltava_protocol::types::{Millis, list_items};

const CHECKED_ROWS_PER_SECOND: NonZeroU32 = NonZeroU32::new(100_000).expect("it is not zero");
const DAY_MS: Millis = 24 * 3_600_000;
const CHECK_INTERVAL: &str = "verify.interval.ms";
/// The setting with the expressions that may match nothing.
const UNMATCHED: &str = "unmatched.expressions";

/// All that a capture's settings say.
pub(crate) struct Options {
    /// Whether the settings are those of a connector, whose consumers expect Debezium's records.
    pub(crate) is_connector: bool,
    pub(crate) database: Database,
    pub(crate) slot: String,
    /// Whether standbys may keep a copy of the slot. That needs PostgreSQL 17.
    pub(crate) slot_fails_over: bool,
    /// The size of the log that the slot may keep before that is a problem.
    pub(crate) kept_bytes_max: i64,
    pub(crate) publication: String,
    pub(crate) snapshots: Snapshots,
    /// Whether a table is read again as soon as its topic may differ from it.
    pub(crate) repairs_by_itself: bool,
    /// Whether a change that cannot be written is left out even of a topic that is no copy.
    pub(crate) tolerates_errors: bool,
    /// The time between two scheduled checks; `None` if there are none.
    pub(crate) check_interval_ms: Option<Millis>,
    /// Whether the first of them is due at once, and not only after that time.
    pub(crate) checks_at_once: bool,
    /// The most rows of the database, or records of a topic, that a check reads in a second. It also
    /// limits a repair that the capture has begun by itself.
    pub(crate) checked_rows_per_second: NonZeroU32,
    pub(crate) topics: Topics,
    pub(crate) schemas: Filter,
    pub(crate) tables: Filter,
    pub(crate) columns: Filter,
    /// The expressions of other settings that may match nothing, such as one for a future column.
    unmatched: Patterns,
    /// Whether snapshots have the generated columns that the stream lacks.
    pub(crate) reads_generated_columns: bool,
    /// The entries of `message.key.columns`: tables, and the columns that make their keys.
    pub(crate) custom_keys: Vec<(Patterns, Patterns)>,
    pub(crate) masks: Masks,
    /// For each tag, the columns that get it in their schema of Avro.
    pub(crate) tags: Vec<(String, Patterns)>,
    pub(crate) modes: Modes,
    pub(crate) key_format: Format,
    pub(crate) value_format: Format,
    /// Set if the values are rows, and not events.
    pub(crate) unwrap: Option<Unwrap>,
    /// The compatibility that a new subject of the schema registry gets.
    pub(crate) compatibility: Option<String>,
    /// Whether the names of fields, and those of schemas, are made valid for Avro.
    pub(crate) adjusts_field_names: bool,
    pub(crate) adjusts_schema_names: bool,
    /// Whether a tombstone follows each deletion.
    pub(crate) writes_tombstones: bool,
    /// The letters of the operations that are left out, such as `t` for truncations.
    pub(crate) skipped: Vec<String>,
    /// Whether the user has said that messages of `pg_logical_emit_message` are not wanted.
    pub(crate) excluded_messages: Option<Patterns>,
    /// What the user should know about the settings.
    pub(crate) notes: Vec<String>,
}

/// When the rows of tables are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Snapshots {
    /// When a table joins the capture.
    Initial,
    /// Only in a repair.
    Never,
    /// Like `Initial`, and also when the slot is lost.
    WhenNeeded,
}

impl Options {
    /// Reads `settings`. The error has a sentence for each mistake.
    pub(crate) fn read(settings: &Settings) -> Result<Self, Vec<String>> {
        let given = &mut Given::new(settings);
        let key_format = Format::read(given, "key");
        let value_format = Format::read(given, "value");
        let has_avro = key_format.is_avro || value_format.is_avro;
        let adjustments = [("none", has_avro), ("avro", true)];
        let Transforms { unwrap, routers } = Transforms::read(given);
        let repairs_by_itself = given.flag("repair.automatically", false);

        let mut options = Self {
            is_connector: given.has("connector.class"),
            database: Database::read(given),
            slot: read_slot(given),
            slot_fails_over: given.flag("slot.failover", false),
            kept_bytes_max: given.number("slot.warning.bytes", 1 << 30),
            publication: given.required(PUBLICATION),
            snapshots: given.choice(
                "snapshot.mode",
                &[
                    ("initial", Snapshots::Initial),
                    ("no_data", Snapshots::Never),
                    ("never", Snapshots::Never),
                    ("when_needed", Snapshots::WhenNeeded),
                ],
            ),
            repairs_by_itself,
            tolerates_errors: given.choice("errors.tolerance", &[("all", true), ("none", false)]),
            checks_at_once: given.has(CHECK_INTERVAL),
            check_interval_ms: read_check_interval(given, repairs_by_itself),
            checked_rows_per_second: given
                .number("verify.rows.per.second", CHECKED_ROWS_PER_SECOND),
            topics: Topics::read(given, routers),
            schemas: Filter::read(given, "schema"),
            tables: Filter::read(given, "table"),
            columns: Filter::read(given, "column"),
            unmatched: given.patterns(UNMATCHED).unwrap_or_default(),
            reads_generated_columns: given.flag("include.generated.columns", true),
            custom_keys: read_custom_keys(given),
            masks: Masks::read(given),
            tags: read_tags(given, value_format),
            modes: Modes::read(given),
            key_format,
            value_format,
            unwrap,
            compatibility: given.text("schema.compatibility"),
            adjusts_field_names: given.choice("field.name.adjustment.mode", &adjustments),
            adjusts_schema_names: given.choice("schema.name.adjustment.mode", &adjustments),
            writes_tombstones: given.flag("tombstones.on.delete", true),
            skipped: read_skipped(given),
            excluded_messages: given.patterns("message.prefix.exclude.list"),
            notes: Vec::new(),
        };

        // A capture creates no publication in any mode, but prints the SQL for it.
        let modes = ["all_tables", "disabled", "filtered", "no_tables"].map(|mode| (mode, ()));
        given.choice("publication.autocreate.mode", &modes);
        given.judge_rest();

        if !given.mistakes.is_empty() {
            return Err(std::mem::take(&mut given.mistakes));
        }
        options.notes = std::mem::take(&mut given.notes);
        Ok(options)
    }

    /// Whether the settings choose a table.
    pub(crate) fn chooses(&self, schema: &str, table: &str) -> bool {
        self.schemas.passes(schema) && self.tables.passes(&format!("{schema}.{table}"))
    }

    /// Whether a table is left out by an expression, and not merely missing from a list of included ones.
    pub(crate) fn excludes(&self, schema: &str, table: &str) -> bool {
        self.schemas.excludes(schema) || self.tables.excludes(&format!("{schema}.{table}"))
    }

    /// The lists of columns that are excluded, masked or tagged.
    fn hiding_lists(&self) -> impl Iterator<Item = &Patterns> {
        let tagged = self.tags.iter().map(|(_, columns)| columns);
        self.columns.excluded.iter().chain(self.masks.patterns()).chain(tagged)
    }

    /// Whether the column with this `full_name` is excluded, masked or tagged.
    pub(crate) fn hides(&self, full_name: &str) -> bool {
        self.hiding_lists().any(|list| list.may_match(full_name))
    }

    /// Whether a `column` is written, be it masked.
    pub(crate) fn writes(&self, table: &Table, column: &Column) -> bool {
        table.names_of(column).iter().all(|name| self.columns.passes(name))
    }

    /// The expressions that must hide a column.
    pub(crate) fn hiding_expressions(&self) -> Vec<&Expression> {
        self.must_match(self.hiding_lists())
    }

    /// The expressions in `lists` that must match something.
    pub(crate) fn must_match<'a>(
        &self,
        lists: impl IntoIterator<Item = &'a Patterns>,
    ) -> Vec<&'a Expression> {
        let expressions = lists.into_iter().flat_map(Patterns::expressions);
        let allowed = self.unmatched.expressions();
        expressions.filter(|it| allowed.iter().all(|other| other.text != it.text)).collect()
    }

    /// A table with only the columns that a snapshot reads. A generated column that the stream has
    /// then counts as an ordinary one.
    pub(crate) fn readable_part(&self, mut table: Table, published: Option<&Published>) -> Table {
        let column_list = published.and_then(|published| published.column_list.as_ref());
        let streams_generated = published.is_some_and(|published| published.has_generated_columns);
        table.columns.retain_mut(|column| {
            column.is_generated &= column.is_virtual || !streams_generated;
            let is_published = column_list.is_none_or(|names| names.contains(&column.name));
            is_published && (self.reads_generated_columns || !column.is_generated)
        });
        table
    }

    /// Whether the operation with this `letter` is left out.
    pub(crate) fn skips(&self, letter: &str) -> bool {
        self.skipped.iter().any(|skipped| skipped == letter)
    }
}

/// Why an `expression` is refused that matches no name of this `kind`, such as `column`.
pub(crate) fn unmatched_refusal(expression: &Expression, kind: &str) -> String {
    let example = match kind {
        "column" => "public.orders.note",
        "table" => "public.orders",
        _ => "public",
    };
    format!(
        "{} matches no {kind}. A {kind} is named as in {example}. Correct or remove the expression, \
         or list it in {UNMATCHED} if it is for a {kind} that is still to come",
        expression.text
    )
}

fn read_slot(given: &mut Given) -> String {
    let slot = given.required(SLOT);
    let is_plain = |letter: char| matches!(letter, 'a'..='z' | '0'..='9' | '_');
    if slot.len() > 63 || !slot.chars().all(is_plain) {
        given.refuse(SLOT, "may have up to 63 lowercase letters, digits and underscores");
    }
    slot
}

fn read_check_interval(given: &mut Given, repairs_by_itself: bool) -> Option<Millis> {
    let interval_ms = given.number(CHECK_INTERVAL, if repairs_by_itself { DAY_MS } else { 0 });
    if interval_ms != 0 && interval_ms < 1_000 {
        given.refuse(CHECK_INTERVAL, "must be 0, or at least 1000");
    }
    (interval_ms != 0).then_some(interval_ms)
}

/// Reads a list such as `public.visit:person,page;public.other:id`.
fn read_custom_keys(given: &mut Given) -> Vec<(Patterns, Patterns)> {
    const KEY: &str = "message.key.columns";
    let text = given.text(KEY).unwrap_or_default();

    let mut keys = Vec::new();
    for entry in text.split(';').filter(|entry| !entry.trim().is_empty()) {
        match entry.rsplit_once(':') {
            Some((table, columns)) => {
                keys.push((given.parse_patterns(KEY, table), given.parse_patterns(KEY, columns)));
            }
            None => given.refuse(KEY, "must have the form schema.table:column,column;…"),
        }
    }
    keys
}

fn read_tags(given: &mut Given, value_format: Format) -> Vec<(String, Patterns)> {
    let mut tags = Vec::new();
    for (tag, columns) in given.below("column.tag.") {
        let key = format!("column.tag.{tag}");
        if !value_format.is_avro {
            given.refuse(&key, "needs value.converter=avro, since tags are in registered schemas");
        }
        tags.push((tag, given.parse_patterns(&key, &columns)));
    }
    tags
}

fn read_skipped(given: &mut Given) -> Vec<String> {
    const KEY: &str = "skipped.operations";
    let text = given.text(KEY).unwrap_or_else(|| "t".to_owned());
    let letters = Vec::from_iter(list_items(&text).map(str::to_owned));
    if !letters.iter().all(|letter| ["c", "u", "d", "t", "none"].contains(&letter.as_str())) {
        given.refuse(KEY, "must be none, or some of c, u, d and t");
    }
    letters
}
