//! What the database's catalog says about tables and their types. No query here locks a table.
//!
//! The catalog shows the present, while the stream may still be in the past. So the stream's own
//! description of a table counts wherever it has one.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::connection::{Connection, unexpected_answer};
use super::visibility::Visibility;
use super::{Oid, identifier, literal};
use crate::failure::Result;

/// The most tables that one query should describe.
pub(crate) const TABLES_IN_QUERY: usize = 100;

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub(crate) struct Table {
    pub(crate) oid: Oid,
    pub(crate) schema: String,
    pub(crate) name: String,
    pub(crate) is_partitioned: bool,
    /// The full names of the tables that it is a partition or an heir of, at any depth.
    pub(crate) ancestors: Vec<String>,
    /// Whether the replica identity is the whole row.
    pub(crate) logs_whole_rows: bool,
    /// The primary key, and then the other unique indexes in the order of their names.
    pub(crate) indexes: Vec<UniqueIndex>,
    /// The columns of the first of the `indexes`, as in Debezium, until [`crate::keys`] has chosen.
    #[serde(skip)]
    pub(crate) key: Vec<String>,
    /// These two are those of the index of `key`.
    #[serde(skip)]
    pub(crate) is_key_strict: bool,
    #[serde(skip)]
    pub(crate) is_key_deferrable: bool,
    /// The columns of the index that is the replica identity.
    pub(crate) identity: Vec<String>,
    pub(crate) columns: Vec<Column>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub(crate) struct UniqueIndex {
    pub(crate) names: Vec<String>,
    pub(crate) is_primary: bool,
    /// Whether no two rows can have the same values: the index covers all rows, and has no nulls.
    pub(crate) is_strict: bool,
    /// Whether two rows can have them all the same, within a transaction.
    pub(crate) is_deferrable: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub(crate) struct Column {
    /// A column keeps its number when it is renamed, and no number is used twice.
    pub(crate) number: i16,
    pub(crate) name: String,
    pub(crate) type_oid: Oid,
    /// The length or the precision of the type; -1 if it has none.
    pub(crate) modifier: i32,
    pub(crate) is_required: bool,
    /// Such a column is missing from the stream, unless it is stored and the publication asks for it.
    pub(crate) is_generated: bool,
    pub(crate) is_virtual: bool,
    /// Whether the rows got a value when the column was added.
    pub(crate) is_filled: bool,
    /// Whether PostgreSQL may store a value outside its row.
    pub(crate) may_be_large: bool,
    /// The default, as SQL.
    pub(crate) default: Option<String>,
    /// The full names under which the settings have hidden it: see [`crate::hidden`].
    #[serde(skip)]
    pub(crate) hidden_as: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct Type {
    pub(crate) oid: Oid,
    pub(crate) schema: String,
    pub(crate) name: String,
    /// The type that a domain is based on, and else 0.
    pub(crate) base: Oid,
    /// The modifier that a domain gives to its base.
    pub(crate) modifier: i32,
    /// The type of an array's elements, and else 0.
    pub(crate) element: Oid,
    /// The values of an enum.
    pub(crate) labels: Option<Vec<String>>,
    /// The types of the fields of a composite type.
    pub(crate) fields: Vec<Oid>,
    /// What the texts of stored values depend on: each label of an enum with its id, which is higher
    /// for a later one, and each field of a composite type with the id 0.
    pub(crate) parts: Vec<(Oid, String)>,
}

pub(crate) type Types = BTreeMap<Oid, Type>;

impl Table {
    /// The name by which settings and messages mean the table.
    pub(crate) fn full_name(&self) -> String {
        format!("{}.{}", self.schema, self.name)
    }

    /// Makes an `index` the key of the records.
    pub(crate) fn use_key(&mut self, index: UniqueIndex) {
        self.key = index.names;
        self.is_key_strict = index.is_strict;
        self.is_key_deferrable = index.is_deferrable;
    }

    /// All names by which the settings may hide a `column`. The first is its own.
    pub(crate) fn names_of(&self, column: &Column) -> Vec<String> {
        let mut names = vec![format!("{}.{}", self.full_name(), column.name)];
        names.extend_from_slice(&column.hidden_as);
        names
    }

    pub(crate) fn quoted_name(&self) -> String {
        format!("{}.{}", identifier(&self.schema), identifier(&self.name))
    }

    /// The table in a `FROM`. A table that inherits from it is published by itself, so it is left out.
    pub(crate) fn as_source(&self) -> String {
        let only = if self.is_partitioned { "" } else { "ONLY " };
        format!("{only}{}", self.quoted_name())
    }

    /// Whether PostgreSQL can publish updates and deletions. Otherwise it refuses them once the table
    /// is in a publication.
    pub(crate) fn has_identity(&self) -> bool {
        self.logs_whole_rows || !self.identity.is_empty()
    }
}

/// A list of ids as an array of SQL.
pub(super) fn oid_array(oids: impl IntoIterator<Item = Oid>) -> String {
    let numbers = Vec::from_iter(oids.into_iter().map(|oid| oid.to_string()));
    format!("'{{{}}}'::oid[]", numbers.join(","))
}

/// The names of the key columns of the index `i`, as an expression. `INCLUDE` adds further columns.
const INDEX_COLUMNS: &str = "ARRAY(
    SELECT a.attname FROM unnest(i.indkey) WITH ORDINALITY AS k (attnum, place)
    JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = k.attnum
    WHERE k.place <= i.indnkeyatts ORDER BY k.place)";

/// Selects the fields of the type `t`, if it is composite.
const FIELDS: &str =
    "FROM pg_attribute WHERE attrelid = t.typrelid AND attnum > 0 AND NOT attisdropped";

/// A table that could be published.
#[derive(Deserialize)]
pub(crate) struct Publishable {
    pub(crate) schema: String,
    pub(crate) name: String,
    /// See [`Table::has_identity`].
    pub(crate) has_identity: bool,
}

// An `oid` becomes a string in JSON, so the queries cast each to `int8`.
impl Connection {
    /// The logged tables of the database. Partitions are left out.
    pub(crate) async fn publishable_tables(&mut self) -> Result<Vec<Publishable>> {
        self.select(
            "SELECT n.nspname AS schema, c.relname AS name,
                    c.relreplident = 'f' OR c.oid IN (
                        SELECT indrelid FROM pg_index WHERE indimmediate AND (indisprimary OR indisreplident)
                    ) AS has_identity
             FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
             WHERE c.relkind IN ('r', 'p') AND c.relpersistence = 'p' AND NOT c.relispartition
               AND n.nspname NOT IN ('pg_catalog', 'information_schema')
             ORDER BY 1, 2",
        )
        .await
    }

    pub(crate) async fn has_table(&mut self, schema: &str, name: &str) -> Result<bool> {
        let sql = format!(
            "SELECT EXISTS (SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
                            WHERE c.relkind IN ('r', 'p') AND n.nspname = {} AND c.relname = {})",
            literal(schema),
            literal(name)
        );
        Ok(self.value(&sql).await? == "t")
    }

    /// Describes the partitions that have the rows of `table`, at any depth.
    pub(crate) async fn partitions(&mut self, table: &Table) -> Result<Vec<Table>> {
        if !table.is_partitioned {
            return Ok(Vec::new());
        }
        let sql = format!(
            "WITH RECURSIVE below (id) AS (
                 SELECT {}::oid UNION SELECT inhrelid FROM pg_inherits JOIN below ON inhparent = id)
             SELECT id FROM below JOIN pg_class c ON c.oid = id WHERE c.relkind = 'r' ORDER BY id",
            table.oid
        );
        let rows = self.query(&sql).await?;
        let oids: Vec<Oid> = rows.iter().flatten().filter_map(|id| id.parse().ok()).collect();

        let mut partitions = Vec::new();
        for oids in oids.chunks(TABLES_IN_QUERY) {
            partitions.extend(self.tables(oids).await?);
        }
        Ok(partitions)
    }

    /// Describes those of the tables that still exist.
    pub(crate) async fn tables(&mut self, oids: &[Oid]) -> Result<Vec<Table>> {
        // With the id of its table, `pg_get_expr` would lock that. A default names no column.
        let sql = format!(
            "SELECT c.oid::int8, n.nspname AS schema, c.relname AS name,
                    c.relkind = 'p' AS is_partitioned, c.relreplident = 'f' AS logs_whole_rows,
                    ARRAY(WITH RECURSIVE above (id) AS (
                              SELECT inhparent FROM pg_inherits WHERE inhrelid = c.oid
                              UNION SELECT inhparent FROM pg_inherits JOIN above ON inhrelid = id)
                          SELECT nspname || '.' || relname FROM above JOIN pg_class parent ON parent.oid = id
                          JOIN pg_namespace home ON home.oid = parent.relnamespace ORDER BY 1) AS ancestors,
                    (SELECT coalesce(json_agg(described ORDER BY is_primary DESC, relname), '[]') FROM (
                        SELECT {INDEX_COLUMNS} AS names, i.indisprimary AS is_primary, named.relname,
                               NOT i.indimmediate AS is_deferrable,
                               i.indpred IS NULL AND NOT EXISTS (
                                   SELECT FROM pg_attribute WHERE attrelid = c.oid AND NOT attnotnull
                                   AND attnum = ANY ((i.indkey::int2[])[:i.indnkeyatts - 1])
                               ) OR i.indisprimary AS is_strict
                        FROM pg_index i JOIN pg_class named ON named.oid = i.indexrelid
                        WHERE i.indrelid = c.oid AND i.indisunique AND i.indisvalid AND i.indexprs IS NULL
                    ) described) AS indexes,
                    coalesce((SELECT {INDEX_COLUMNS} FROM pg_index i
                              WHERE i.indrelid = c.oid AND i.indimmediate AND CASE c.relreplident
                                  WHEN 'd' THEN i.indisprimary WHEN 'i' THEN i.indisreplident END
                             ), '{{}}') AS identity,
                    (SELECT coalesce(json_agg(described ORDER BY number), '[]') FROM (
                        SELECT attnum AS number, attname AS name, atttypid::int8 AS type_oid,
                               atttypmod AS modifier, attnotnull OR t.typnotnull AS is_required,
                               attgenerated <> '' AS is_generated, attgenerated = 'v' AS is_virtual,
                               atthasmissing OR atthasdef OR attidentity <> '' AS is_filled,
                               attstorage IN ('x', 'e') AND atttypmod NOT BETWEEN 0 AND 500 AS may_be_large,
                               CASE WHEN attgenerated = '' THEN pg_get_expr(adbin, 0) END AS default
                        FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
                        LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum
                        WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped) described
                    ) AS columns
             FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
             WHERE c.oid = ANY ({})",
            oid_array(oids.iter().copied())
        );
        let mut tables: Vec<Table> = self.select(&sql).await?;
        for table in &mut tables {
            table.use_key(table.indexes.first().cloned().unwrap_or_default());
        }
        Ok(tables)
    }

    pub(crate) async fn table(&mut self, oid: Oid) -> Result<Option<Table>> {
        Ok(self.tables(&[oid]).await?.pop())
    }

    /// Describes types, with all that they are made of: bases, elements and fields.
    pub(crate) async fn types(&mut self, oids: impl IntoIterator<Item = Oid>) -> Result<Types> {
        let sql = format!(
            "WITH RECURSIVE used (oid) AS (
                 SELECT unnest({})
                 UNION SELECT unnest(ARRAY[t.typbasetype, t.typelem] || ARRAY(SELECT atttypid {FIELDS}))
                 FROM pg_type t JOIN used USING (oid))
             SELECT t.oid::int8, n.nspname AS schema, t.typname AS name, t.typbasetype::int8 AS base,
                    t.typtypmod AS modifier,
                    CASE WHEN t.typinput = 'array_in'::regproc THEN t.typelem::int8 ELSE 0 END AS element,
                    CASE WHEN t.typtype = 'e' THEN ARRAY(
                        SELECT enumlabel FROM pg_enum WHERE enumtypid = t.oid ORDER BY enumsortorder
                    ) END AS labels,
                    ARRAY(SELECT atttypid::int8 {FIELDS}) AS fields,
                    ARRAY(SELECT json_build_array(id, part) FROM (
                              SELECT oid::int8, concat_ws(' ', xmin, enumlabel) FROM pg_enum WHERE enumtypid = t.oid
                              UNION ALL SELECT 0, concat_ws(' ', attnum, atttypid) {FIELDS}) parts (id, part)
                          ORDER BY id, part) AS parts
             FROM used JOIN pg_type t USING (oid) JOIN pg_namespace n ON n.oid = t.typnamespace",
            oid_array(oids)
        );
        let types: Vec<Type> = self.select(&sql).await?;
        Ok(types.into_iter().map(|described| (described.oid, described)).collect())
    }

    /// The transactions that this connection's present transaction, or else a new one, sees.
    pub(crate) async fn visibility(&mut self) -> Result<Visibility> {
        let text = self.value("SELECT pg_current_snapshot()").await?;
        Visibility::parse(&text).ok_or_else(unexpected_answer)
    }
}
