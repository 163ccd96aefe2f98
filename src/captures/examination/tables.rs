//! Examines the tables that a capture's settings choose, and their publication.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use super::identity::{Family, Publishing};
use super::server::Server;
use super::{Examiner, sentence};
use crate::destination::Destination;
use crate::events::layout::Layout;
use crate::failure::Result;
use crate::hidden::Hidden;
use crate::keys;
use crate::postgres::Oid;
use crate::postgres::catalog::{TABLES_IN_QUERY, Table, Types};
use crate::postgres::listing::{Publication, Published};
use crate::settings::names::{Expression, Patterns};
use crate::settings::{Options, Snapshots, unmatched_refusal};
use vltava_protocol::advice::Sql;

/// Each table has a topic, and a state in the memory of the capture's broker.
const TABLES_MAX: usize = 5_000;
/// The most notes with advice that can be ignored.
const ADVICE_MAX: usize = 10;

/// A table of the database, and what the capture's user may do with it.
#[derive(Deserialize)]
struct Candidate {
    oid: Oid,
    schema: String,
    name: String,
    /// The partitioned table at the top if this is a partition, and else the table itself.
    root: Oid,
    is_logged: bool,
    /// Whether tables inherit from it. A statement that names it means those too.
    has_heirs: bool,
    may_use_schema: bool,
    may_read: bool,
    has_row_security: bool,
    /// The publications that name this table. They send nothing for a partitioned one without partitions.
    named_by: Vec<Oid>,
}

impl Candidate {
    fn in_sql(&self) -> String {
        Sql::Table(&self.schema, &self.name).to_string()
    }
}

const CANDIDATES: &str = "
    SELECT c.oid::int8, n.nspname AS schema, c.relname AS name,
           coalesce(pg_partition_root(c.oid)::oid, c.oid)::int8 AS root, c.relpersistence = 'p' AS is_logged,
           c.relkind = 'r' AND c.relhassubclass AS has_heirs,
           has_schema_privilege(n.oid, 'USAGE') AS may_use_schema,
           has_table_privilege(c.oid, 'SELECT') AS may_read, row_security_active(c.oid) AS has_row_security,
           ARRAY(SELECT prpubid::int8 FROM pg_publication_rel WHERE prrelid = c.oid) AS named_by
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't'
      AND n.nspname NOT IN ('pg_catalog', 'information_schema')
    ORDER BY n.nspname, c.relname";

/// What all publications of the database have in common.
#[derive(Default, Deserialize)]
struct Publications {
    /// The tables of which one has a list of columns. A partition counts as the table at its top.
    with_column_lists: BTreeSet<Oid>,
    /// These two are those of [`Publishing`].
    minds_generated: bool,
    all_have_generated: bool,
}

// `to_jsonb` gives null for the columns that earlier versions lack.
const PUBLICATIONS: &str = "
    SELECT ARRAY(SELECT coalesce(pg_partition_root(prrelid)::oid, prrelid)::int8 FROM pg_publication_rel member
                 WHERE to_jsonb(member)->>'prattrs' IS NOT NULL) AS with_column_lists,
           current_setting('server_version_num')::int >= 180000 AS minds_generated,
           NOT EXISTS (SELECT FROM pg_publication p
                       WHERE to_jsonb(p)->>'pubgencols' IS DISTINCT FROM 's') AS all_have_generated";

/// What the look at one table after the other collects.
#[derive(Default)]
struct Survey {
    /// Whether the chosen tables must be in the publication. Otherwise the publication chooses.
    must_publish: bool,
    publication: Option<Publication>,
    publications: Publications,
    published: BTreeMap<Oid, Published>,
    /// The tables that the publication lacks, as a statement names them.
    unpublished: Vec<String>,
    /// The schemas and the names of the chosen partitioned tables that it lacks, or has only as partitions.
    unpublished_roots: BTreeSet<(String, String)>,
    /// Whether an unpublished table needs the generated columns to be published.
    needs_generated: bool,
    /// The notes that come last.
    advice: Vec<String>,
    /// The table of each topic.
    topics: BTreeMap<String, String>,
}

impl Survey {
    fn publishing(&self, table: &Candidate) -> Publishing {
        let own = self.publication.as_ref();
        Publishing {
            has_column_list: self.publications.with_column_lists.contains(&table.root),
            minds_generated: self.publications.minds_generated,
            may_have_generated: own.is_none_or(|own| own.has_generated_columns),
            all_have_generated: own.is_some() && self.publications.all_have_generated,
        }
    }

    /// Whether the publication has partitions of `table` under their own names.
    fn has_partitions_of(&self, table: &Table) -> bool {
        let is_table =
            |(schema, name): &(String, String)| *schema == table.schema && *name == table.name;
        table.is_partitioned && self.published.values().any(|it| it.roots.iter().any(is_table))
    }

    /// Whether the publication has a partition as a part of a table above it.
    fn has_as_part(&self, partition: &Candidate) -> bool {
        let has_file = |table: &Published| table.files.contains_key(&partition.oid);
        partition.root != partition.oid
            && (self.published.contains_key(&partition.root)
                || self.published.values().any(has_file))
    }
}

impl Examiner<'_> {
    pub(super) async fn look_at_tables(
        &mut self,
        server: &Server,
        destination: &Destination,
    ) -> Result<()> {
        let name = &self.options.publication;
        let publication = self.database.publication(name).await?;
        if publication.as_ref().is_some_and(|publication| !publication.has_all_operations) {
            self.found
                .notes
                .push(format!("The publication {name} leaves some kinds of changes out."));
        }

        let published = match &publication {
            Some(publication) => self.database.tables_of(publication).await?,
            None => Vec::new(),
        };
        let mut survey = Survey {
            must_publish: publication.is_none() || self.options.tables.included.is_some(),
            publication,
            publications: self.database.select_one(PUBLICATIONS).await?,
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
                let topic = self.options.topics.name(&table.schema, &table.name);
                keys::choose(self.options, table, None, destination.as_copy(&topic));
                if survey.published.contains_key(&table.oid) || table.has_identity() {
                    unmatched.retain(|expression| !has_column(table, expression));
                }
            }

            for candidate in candidates {
                let Some(table) = tables.iter().find(|it| it.oid == candidate.oid) else {
                    continue;
                };
                let partitions = self.database.partitions(table).await?;
                let publishing = survey.publishing(candidate);
                let family = Family { table, partitions: &partitions, publishing };
                self.look_at_table(server, &mut survey, candidate, family, &types);
            }
        }

        self.refuse_unmatched(unmatched, "column", column_expressions);
        self.note_misspellings(&candidates);
        if survey.topics.is_empty() && self.found.obstacles.is_empty() {
            self.refuse_for_lack_of_tables();
        }
        self.ask_for_publication(server, &survey);
        self.give_advice(survey.advice);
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

    /// Notes the expressions for included tables that match nothing. These notes come first.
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
        family: Family<'_>,
        types: &Types,
    ) {
        let name = &candidate.in_sql();
        let published = survey.published.get(&candidate.oid).cloned();
        if published.is_none() && !self.plan_publishing(survey, candidate, family) {
            return;
        }
        if let Some(member) = family.without_identity() {
            self.found.notes.push(format!(
                "{} is published without a replica identity, so the database refuses its updates and \
                 deletions. It needs a primary key that is not deferrable, as its replica identity.",
                member.full_name()
            ));
        }
        if self.options.snapshots != Snapshots::Never {
            self.look_at_rights(server, candidate);
        }

        let readable = self.options.readable_part(family.table.clone(), published.as_ref());
        let is_streamed =
            |name: &str| readable.columns.iter().any(|it| it.name == name && !it.is_generated);
        let generated =
            family.table.columns.iter().filter(|it| it.is_generated && !is_streamed(&it.name));
        let generated = Vec::from_iter(generated.map(|it| it.name.as_str()));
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

        self.published.extend(published);
        match Layout::new(self.options, readable, types) {
            Ok(layout) => {
                self.look_at_identity(survey, name, &layout, family);
                self.look_at_layout(survey, name, &layout);
            }
            Err(failure) => self.found.obstacles.push(sentence(&failure.to_string())),
        }
    }

    /// Notes what the publication needs for a table that it lacks. Returns `false` if that would do harm
    /// or would not help, and then says why.
    fn plan_publishing(
        &mut self,
        survey: &mut Survey,
        candidate: &Candidate,
        family: Family<'_>,
    ) -> bool {
        let name = &candidate.in_sql();
        let table = family.table;
        let why_not = if candidate.is_logged {
            family.why_unpublishable()
        } else {
            Some("it is not logged".to_owned())
        };
        if let Some(why) = why_not {
            self.found.notes.push(format!("{name} is left out, since {why}."));
            return false;
        }

        if survey.has_as_part(candidate) {
            self.found.obstacles.push(format!(
                "The publication has the changes of {name} as those of the table that it is a partition \
                 of. Choose that table instead."
            ));
            return false;
        }

        if table.is_partitioned {
            survey.unpublished_roots.insert((table.schema.clone(), table.name.clone()));
        }
        // The database refuses ADD TABLE for a member, also if the publication sends nothing for it.
        let has_table =
            |it: &Publication| it.has_all_tables || candidate.named_by.contains(&it.oid);
        let is_member = survey.publication.as_ref().is_some_and(has_table);
        let is_via_root = survey.publication.as_ref().is_some_and(|it| it.is_via_root);
        if !is_member && (is_via_root || !survey.has_partitions_of(table)) {
            let only = if candidate.has_heirs { "ONLY " } else { "" };
            survey.unpublished.push(format!("{only}{name}"));
        }
        survey.needs_generated |= family.generated_in_identity().next().is_some();
        true
    }

    fn look_at_rights(&mut self, server: &Server, candidate: &Candidate) {
        let table = candidate.in_sql();
        let schema = Sql::Name(&candidate.schema);
        let user = Sql::Name(&server.user);
        if !candidate.may_use_schema {
            self.require(
                format!("The user {user} may not use the schema {schema}."),
                format!("GRANT USAGE ON SCHEMA {schema} TO {user};"),
            );
        }
        if !candidate.may_read {
            self.require(
                format!("The user {user} may not read {table}."),
                format!("GRANT SELECT ON {table} TO {user};"),
            );
        }
        if candidate.has_row_security {
            self.require(
                format!("Row security would hide rows of {table} from the snapshot."),
                format!("ALTER ROLE {user} BYPASSRLS;"),
            );
        }
    }

    /// Asks for whole rows in the log where the records need them, unless that would do harm.
    fn look_at_identity(
        &mut self,
        survey: &mut Survey,
        name: &str,
        layout: &Layout,
        family: Family<'_>,
    ) {
        let table = family.table;
        let why_not = family.why_not_whole_rows();
        let mut members = family.partitions.iter().chain([table]);
        if let Some(column) = members.find_map(|member| layout.key_outside_identity_of(member)) {
            let obstacle =
                format!("A deletion in {name} would not tell {column}, which is in the key.");
            if let Some(why) = why_not {
                self.found.obstacles.push(format!(
                    "{obstacle} Logging whole rows would make its updates fail, since {why}. Choose the \
                     columns of its replica identity with message.key.columns."
                ));
            } else {
                let hint =
                    if table.is_partitioned { " Each new partition needs the same." } else { "" };
                self.found.obstacles.push(format!("{obstacle}{hint}"));
                self.found.sql.extend(family.logging_whole_rows());
            }
            return;
        }

        let has_large_values = layout.written_columns().any(|column| column.may_be_large);
        if has_large_values && why_not.is_none() && table.has_identity() && !table.is_partitioned {
            survey.advice.extend(family.logging_whole_rows().map(|sql| {
                format!(
                    "An update of {name} leaves out unchanged values of over 2 KB. For a copy, the capture \
                     looks them up. This spares it the queries: {sql}"
                )
            }));
        }
    }

    fn give_advice(&mut self, advice: Vec<String>) {
        let more = advice.len().saturating_sub(ADVICE_MAX);
        self.found.notes.extend(advice.into_iter().take(ADVICE_MAX));
        if more > 0 {
            self.found.notes.push(format!("The same holds for {more} more."));
        }
    }

    /// Notes what keeps the records of a table from replacing each other as its rows do.
    fn look_at_key(&mut self, name: &str, layout: &Layout) {
        let table = &layout.table;
        let what = if layout.key_form.is_none() && self.options.topics.makes_copy(&layout.topic) {
            "has no key that tells all its rows apart, so its topic keeps each change, and is no copy"
        } else if layout.has_key_of_table() && !table.is_key_strict {
            "has a key that several rows can share, so a copy would have only one of them"
        } else if layout.has_key_of_table() && table.is_key_deferrable {
            "has a deferrable key, so a copy needs a repair after rows have exchanged their keys"
        } else {
            return;
        };
        self.found.notes.push(format!("{name} {what}."));
    }

    fn look_at_layout(&mut self, survey: &mut Survey, name: &str, layout: &Layout) {
        self.look_at_key(name, layout);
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
    fn ask_for_publication(&mut self, server: &Server, survey: &Survey) {
        let publication = Sql::Name(&server.publication);
        let exists = survey.publication.is_some();
        if survey.publication.as_ref().is_some_and(|publication| !publication.is_via_root) {
            self.ask_for_roots(server, survey);
        }

        let generated =
            if survey.needs_generated { ", publish_generated_columns = stored" } else { "" };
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
                    format!("CREATE PUBLICATION {publication} FOR TABLE {names} WITH (publish_via_partition_root{generated});"),
                );
            }
        }
    }

    /// Asks that the publication sends the changes of partitions under the names of the chosen
    /// partitioned tables. That would also move those of any other partition to another topic.
    fn ask_for_roots(&mut self, server: &Server, survey: &Survey) {
        let publication = Sql::Name(&server.publication);
        let Some((schema, name)) = survey.unpublished_roots.first() else { return };
        let is_chosen = |table: &&Published| self.options.chooses(&table.schema, &table.name);
        let has_chosen_partition =
            survey.published.values().filter(is_chosen).any(|it| !it.roots.is_empty());

        let obstacle = format!(
            "The publication {publication} sends the changes of {schema}.{name} under the names of its partitions."
        );
        if !has_chosen_partition {
            self.require(
                format!("{obstacle} The statement below changes that for all its readers."),
                format!("ALTER PUBLICATION {publication} SET (publish_via_partition_root = true);"),
            );
        } else if survey.unpublished.is_empty() {
            self.found
                .obstacles
                .push(format!("{obstacle} Choose those instead, as for the other tables."));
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
