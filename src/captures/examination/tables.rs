//! Examines the tables that a capture's settings choose, and their publication.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use super::server::Server;
use super::{Examiner, sentence};
use crate::events::layout::Layout;
use crate::failure::Result;
use crate::hidden::Hidden;
use crate::postgres::Oid;
use crate::postgres::catalog::{Published, TABLES_IN_QUERY, Table, Types};
use crate::settings::names::{Expression, Patterns};
use crate::settings::{Options, Snapshots, unmatched_refusal};

/// Each table has a topic, and a state in the memory of the capture's broker.
const TABLES_MAX: usize = 5_000;

/// A table of the database, and what the capture's user may do with it.
#[derive(Deserialize)]
struct Candidate {
    oid: Oid,
    schema: String,
    name: String,
    /// The names of the schema and of the table, quoted where SQL needs that.
    quoted_schema: String,
    quoted: String,
    /// The partitioned table at the top if this is a partition, and else the table itself.
    root: Oid,
    is_logged: bool,
    may_use_schema: bool,
    may_read: bool,
    has_row_security: bool,
}

const CANDIDATES: &str = "
    SELECT c.oid::int8, n.nspname AS schema, c.relname AS name,
           quote_ident(n.nspname) AS quoted_schema, format('%I.%I', n.nspname, c.relname) AS quoted,
           coalesce(pg_partition_root(c.oid)::oid, c.oid)::int8 AS root, c.relpersistence = 'p' AS is_logged,
           has_schema_privilege(n.oid, 'USAGE') AS may_use_schema,
           has_table_privilege(c.oid, 'SELECT') AS may_read, row_security_active(c.oid) AS has_row_security
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't'
      AND n.nspname NOT IN ('pg_catalog', 'information_schema')
    ORDER BY n.nspname, c.relname";

/// What the look at one table after the other collects.
#[derive(Default)]
struct Survey {
    /// Whether the chosen tables must be in the publication. Otherwise the publication chooses.
    must_publish: bool,
    published: BTreeMap<Oid, Published>,
    /// The quoted names of the tables that the publication lacks.
    unpublished: Vec<String>,
    /// The table of each topic.
    topics: BTreeMap<String, String>,
}

impl Examiner<'_> {
    pub(super) async fn look_at_tables(&mut self, server: &Server) -> Result<()> {
        let name = &self.options.publication;
        let publication = self.database.publication(name).await?;
        if publication.as_ref().is_some_and(|publication| !publication.has_all_operations) {
            self.found
                .notes
                .push(format!("The publication {name} leaves some kinds of changes out."));
        }

        let published = self.database.published_tables(name).await?;
        let mut survey = Survey {
            must_publish: publication.is_none() || self.options.tables.included.is_some(),
            published: published.into_iter().map(|table| (table.oid, table)).collect(),
            ..Survey::default()
        };
        let all_tables: Vec<Candidate> = self.database.select(CANDIDATES).await?;
        self.refuse_unmatched_exclusions(&all_tables);
        let candidates = self.chosen_tables(all_tables, &survey);
        if candidates.len() > TABLES_MAX {
            self.found.obstacles.push(format!("A capture takes at most {TABLES_MAX} tables."));
            return Ok(());
        }

        let mut unmatched = column_expressions(self.options);
        for candidates in candidates.chunks(TABLES_IN_QUERY) {
            let oids = Vec::from_iter(candidates.iter().map(|candidate| candidate.oid));
            let mut tables = self.database.tables(&oids).await?;
            let type_oids =
                tables.iter().flat_map(|table| &table.columns).map(|column| column.type_oid);
            let types = self.database.types(BTreeSet::from_iter(type_oids)).await?;
            for table in &mut tables {
                Hidden::default().apply(self.options, table);
                if survey.published.contains_key(&table.oid) || table.has_identity() {
                    unmatched.retain(|expression| !has_column(table, expression));
                }
            }

            for candidate in candidates {
                if let Some(index) = tables.iter().position(|table| table.oid == candidate.oid) {
                    self.look_at_table(
                        server,
                        &mut survey,
                        candidate,
                        tables.swap_remove(index),
                        &types,
                    );
                }
            }
        }

        self.refuse_unmatched(unmatched, "column", column_expressions);
        self.note_misspellings(&candidates);
        if survey.topics.is_empty() && self.found.obstacles.is_empty() {
            self.refuse_for_lack_of_tables();
        }
        self.ask_for_publication(server, &survey, publication.is_some());
        Ok(())
    }

    /// Refuses the exclusions that match none of `all_tables`, since a misspelt one lets a table through.
    fn refuse_unmatched_exclusions(&mut self, all_tables: &[Candidate]) {
        let mut for_tables = excluded_tables(self.options);
        let mut for_schemas = excluded_schemas(self.options);
        for Candidate { schema, name, .. } in all_tables {
            for_tables.retain(|expression| !expression.matches(&format!("{schema}.{name}")));
            for_schemas.retain(|expression| !expression.matches(schema));
        }
        self.refuse_unmatched(for_tables, "table", excluded_tables);
        self.refuse_unmatched(for_schemas, "schema", excluded_schemas);
    }

    /// Refuses the `unmatched` expressions for this `kind` of names. One that is `listed` in the former
    /// settings too may hide something that was renamed, which only the running capture knows.
    fn refuse_unmatched(
        &mut self,
        unmatched: Vec<&Expression>,
        kind: &str,
        listed: fn(&Options) -> Vec<&Expression>,
    ) {
        let former = self.former.as_ref().map(listed).unwrap_or_default();
        for expression in unmatched {
            if former.iter().any(|other| other.text == expression.text) {
                let note = format!("{} matches no {kind} by its present name.", expression.text);
                self.found.notes.insert(0, note);
            } else {
                self.found.obstacles.push(format!("{}.", unmatched_refusal(expression, kind)));
            }
        }
    }

    /// Notes the expressions for included tables that match nothing. These notes come first, so that
    /// they are never cut off.
    fn note_misspellings(&mut self, candidates: &[Candidate]) {
        let mut notes = Vec::new();
        let names = candidates.iter().map(|table| format!("{}.{}", table.schema, table.name));
        let names = Vec::from_iter(names);
        for expression in self.options.tables.included.iter().flat_map(Patterns::expressions) {
            if !names.iter().any(|name| expression.matches(name)) {
                notes.push(format!("{} matches no table that is captured.", expression.text));
            }
        }
        self.found.notes.splice(..0, notes);
    }

    fn refuse_for_lack_of_tables(&mut self) {
        let mut why = String::from(
            "No table of the database can be captured with these settings. A table is named with its \
             schema, as in public.orders.",
        );
        if let Some(note) = self.found.notes.iter().find(|note| note.contains(" is left out")) {
            why = format!("{why} {note}");
        }
        self.found.obstacles.push(why);
    }

    /// The tables that the settings choose. A partitioned table and its partitions count only once.
    fn chosen_tables(&self, mut chosen: Vec<Candidate>, survey: &Survey) -> Vec<Candidate> {
        chosen.retain(|table| {
            let mut roots = survey.published.get(&table.oid).into_iter().flat_map(|it| &it.roots);
            self.options.chooses(&table.schema, &table.name)
                && !roots.any(|(schema, name)| self.options.excludes(schema, name))
        });

        let is_published = |table: &Candidate| survey.published.contains_key(&table.oid);
        let published_roots =
            BTreeSet::from_iter(chosen.iter().filter(|it| is_published(it)).map(|it| it.root));
        let chosen_oids = BTreeSet::from_iter(chosen.iter().map(|table| table.oid));
        chosen.retain(|table| {
            let has_chosen_root = table.root != table.oid && chosen_oids.contains(&table.root);
            is_published(table)
                || (survey.must_publish
                    && !published_roots.contains(&table.root)
                    && !has_chosen_root)
        });
        chosen
    }

    fn look_at_table(
        &mut self,
        server: &Server,
        survey: &mut Survey,
        candidate: &Candidate,
        table: Table,
        types: &Types,
    ) {
        let name = &candidate.quoted;
        let published = survey.published.get(&table.oid);
        if published.is_none() && !self.can_be_published(candidate, &table) {
            return;
        }
        if published.is_none() {
            survey.unpublished.push(name.clone());
        } else if !table.has_identity() {
            self.found.notes.push(format!(
                "{name} is published without a replica identity, so the database refuses its updates and \
                 deletions. REPLICA IDENTITY FULL mends that."
            ));
        }
        if self.options.snapshots != Snapshots::Never {
            self.look_at_rights(server, candidate);
        }

        let generated = Vec::from_iter(
            table.columns.iter().filter(|it| it.is_generated).map(|it| it.name.as_str()),
        );
        if !generated.is_empty() {
            let what = if self.options.reads_generated_columns {
                "are only in snapshots"
            } else {
                "are left out"
            };
            self.found
                .notes
                .push(format!("The generated columns of {name} {what}: {}.", generated.join(", ")));
        }

        self.published.extend(published.cloned());
        let column_list = published.and_then(|published| published.column_list.as_ref());
        match Layout::new(self.options, self.options.readable_part(table, column_list), types) {
            Ok(layout) => self.look_at_layout(survey, name, &layout),
            Err(failure) => self.found.obstacles.push(sentence(&failure.to_string())),
        }
    }

    /// Whether publishing a table does no harm. Otherwise notes why it is left out.
    fn can_be_published(&mut self, candidate: &Candidate, table: &Table) -> bool {
        let why = if !candidate.is_logged {
            "it is not logged"
        } else if !table.has_identity() {
            "it has no primary key, so publishing it would make its updates fail. Give it one, or \
             REPLICA IDENTITY FULL"
        } else {
            return true;
        };
        self.found.notes.push(format!("{} is left out, since {why}.", candidate.quoted));
        false
    }

    fn look_at_rights(&mut self, server: &Server, candidate: &Candidate) {
        let Candidate { quoted, quoted_schema, .. } = candidate;
        let user = &server.user;
        if !candidate.may_use_schema {
            self.require(
                format!("The user {user} may not use the schema {quoted_schema}."),
                format!("GRANT USAGE ON SCHEMA {quoted_schema} TO {user};"),
            );
        }
        if !candidate.may_read {
            self.require(
                format!("The user {user} may not read {quoted}."),
                format!("GRANT SELECT ON {quoted} TO {user};"),
            );
        }
        if candidate.has_row_security {
            self.require(
                format!("Row security would hide rows of {quoted} from the snapshot."),
                format!("ALTER ROLE {user} BYPASSRLS;"),
            );
        }
    }

    fn look_at_layout(&mut self, survey: &mut Survey, name: &str, layout: &Layout) {
        let log_whole_rows = format!("ALTER TABLE {name} REPLICA IDENTITY FULL;");
        let mut columns = layout.table.columns.iter().enumerate();
        let has_large_values =
            columns.any(|(index, column)| column.may_be_large && layout.uses(index));
        if let Some(column) = layout.key_outside_identity() {
            self.require(
                format!("A deletion in {name} would not tell {column}, which is in the key."),
                log_whole_rows,
            );
        } else if has_large_values && !layout.table.logs_whole_rows && layout.table.has_identity() {
            self.found.notes.push(format!(
                "An update of {name} leaves out unchanged values of over 2 KB. For a copy, the capture \
                 looks them up. This spares it the queries: {log_whole_rows}"
            ));
        }
        for column in &layout.omitted {
            self.found
                .notes
                .push(format!("The column {column} is left out, since its type is not supported."));
        }

        match survey.topics.insert(layout.topic.clone(), name.to_owned()) {
            Some(other) => self.found.obstacles.push(format!(
                "{other} and {name} would share the topic {}. Exclude or rename one.",
                layout.topic
            )),
            None => self
                .topics
                .push(self.options.topics.creatable(&layout.topic, layout.key_form.is_some())),
        }
    }

    /// Asks for a publication of the chosen tables. One of all tables would make the updates of those
    /// without a key fail.
    fn ask_for_publication(&mut self, server: &Server, survey: &Survey, exists: bool) {
        let publication = &server.publication;
        for (index, names) in survey.unpublished.chunks(20).enumerate() {
            let names = names.join(", ");
            if exists || index > 0 {
                self.require(
                    format!("The publication {publication} lacks {names}."),
                    format!("ALTER PUBLICATION {publication} ADD TABLE {names};"),
                );
            } else {
                self.require(
                    format!("The database has no publication {publication}."),
                    format!("CREATE PUBLICATION {publication} FOR TABLE {names} WITH (publish_via_partition_root);"),
                );
            }
        }
    }
}

/// Whether `expression` matches a column of `table`.
fn has_column(table: &Table, expression: &Expression) -> bool {
    let mut names = table.columns.iter().flat_map(|column| table.names_of(column));
    names.any(|name| expression.matches(&name))
}

/// The expressions that must match a column.
fn column_expressions(options: &Options) -> Vec<&Expression> {
    [options.hiding_expressions(), options.must_match(&options.columns.included)].concat()
}

fn excluded_tables(options: &Options) -> Vec<&Expression> {
    options.must_match(&options.tables.excluded)
}

fn excluded_schemas(options: &Options) -> Vec<&Expression> {
    options.must_match(&options.schemas.excluded)
}
