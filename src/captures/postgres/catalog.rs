//! What the database's catalog says about a publication, its tables and their types.
//!
//! The catalog shows the present, while the stream may still be in the past. So the stream's own
//! description of a table counts wherever it has one.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use super::connection::{Connection, unexpected_answer};
use super::visibility::Visibility;
use super::{Oid, identifier, literal};
use crate::failure::Result;

/// The most tables that one query should describe.
pub(crate) const TABLES_IN_QUERY: usize = 100;

/// The id of each partition of a table, with the number of its file.
pub(crate) type Partitions = BTreeSet<(Oid, Oid)>;

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Publication {
    /// Whether a new table is in the publication from its creation on.
    pub(crate) has_all_tables: bool,
    /// Whether it has insertions, updates, deletions and truncations.
    pub(crate) has_all_operations: bool,
}

/// A table of a publication.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub(crate) struct Published {
    pub(crate) oid: Oid,
    pub(crate) schema: String,
    pub(crate) name: String,
    /// Changes if the table leaves the publication and returns, or gets another filter.
    pub(crate) membership: Oid,
    /// The condition that published rows meet, as SQL.
    pub(crate) row_filter: Option<String>,
    /// The published columns, unless all are.
    pub(crate) column_list: Option<Vec<String>>,
    /// Changes with the names and the types of the columns.
    pub(crate) version: String,
    /// The schemas and the names of the partitioned tables above it.
    pub(crate) roots: Vec<(String, String)>,
    /// Set if it is partitioned.
    pub(crate) partitions: Option<Partitions>,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(crate) struct Table {
    pub(crate) oid: Oid,
    pub(crate) schema: String,
    pub(crate) name: String,
    pub(crate) is_partitioned: bool,
    /// The full names of the tables that it is a partition or an heir of, at any depth.
    pub(crate) ancestors: Vec<String>,
    /// Whether the replica identity is the whole row.
    pub(crate) logs_whole_rows: bool,
    /// The columns of the primary key. Without one, Debezium takes the first unique index.
    pub(crate) key: Vec<String>,
    /// Whether no two rows can have the same `key`: its index covers all rows, and has no nulls.
    pub(crate) is_key_strict: bool,
    /// The columns of the index that is the replica identity.
    pub(crate) identity: Vec<String>,
    pub(crate) columns: Vec<Column>,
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
    /// Such a column is missing from the stream.
    pub(crate) is_generated: bool,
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
}

pub(crate) type Types = BTreeMap<Oid, Type>;

impl Published {
    /// The name by which settings and messages mean the table.
    pub(crate) fn full_name(&self) -> String {
        format!("{}.{}", self.schema, self.name)
    }
}

impl Table {
    /// The name by which settings and messages mean the table.
    pub(crate) fn full_name(&self) -> String {
        format!("{}.{}", self.schema, self.name)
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
fn oid_array(oids: impl IntoIterator<Item = Oid>) -> String {
    let numbers = Vec::from_iter(oids.into_iter().map(|oid| oid.to_string()));
    format!("'{{{}}}'::oid[]", numbers.join(","))
}

/// The names of the key columns of the index `i`, as an expression. `INCLUDE` adds further columns.
const INDEX_COLUMNS: &str = "ARRAY(
    SELECT a.attname FROM unnest(i.indkey) WITH ORDINALITY AS k (attnum, place)
    JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = k.attnum
    WHERE k.place <= i.indnkeyatts ORDER BY k.place)";

// An `oid` becomes a string in JSON, so the queries cast each to `int8`. Columns that PostgreSQL 14
// lacks are read through `to_jsonb`, which gives null for them.
impl Connection {
    pub(crate) async fn publication(&mut self, name: &str) -> Result<Option<Publication>> {
        let sql = format!(
            "SELECT puballtables AS has_all_tables,
                    pubinsert AND pubupdate AND pubdelete AND pubtruncate AS has_all_operations
             FROM pg_publication WHERE pubname = {}",
            literal(name)
        );
        Ok(self.select(&sql).await?.pop())
    }

    pub(crate) async fn published_tables(&mut self, publication: &str) -> Result<Vec<Published>> {
        self.select(&format!(
            "SELECT c.oid::int8, n.nspname AS schema, c.relname AS name,
                    coalesce(member.oid::int8, 0) AS membership,
                    to_jsonb(listed)->>'rowfilter' AS row_filter,
                    CASE WHEN to_jsonb(member)->>'prattrs' IS NOT NULL
                         THEN to_jsonb(listed)->'attnames' END AS column_list,
                    (SELECT coalesce(hashtextextended(string_agg(
                                concat_ws(' ', attnum, attname, atttypid, atttypmod), ',' ORDER BY attnum
                            ), 0), 0)::text
                     FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0) AS version,
                    CASE WHEN c.relispartition THEN ARRAY(
                        SELECT json_build_array(nspname, relname)
                        FROM pg_partition_ancestors(c.oid) JOIN pg_class above ON above.oid = relid
                        JOIN pg_namespace home ON home.oid = above.relnamespace WHERE above.oid <> c.oid
                    ) ELSE '{{}}' END AS roots,
                    CASE WHEN c.relkind = 'p' THEN ARRAY(
                        WITH RECURSIVE below (id) AS (
                            SELECT c.oid UNION SELECT inhrelid FROM pg_inherits JOIN below ON inhparent = id)
                        SELECT json_build_array(id::int8, leaf.relfilenode::int8)
                        FROM below JOIN pg_class leaf ON leaf.oid = id WHERE leaf.relkind = 'r'
                    ) END AS partitions
             FROM pg_publication_tables listed
             JOIN pg_publication p ON p.pubname = listed.pubname
             JOIN pg_namespace n ON n.nspname = listed.schemaname
             JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = listed.tablename
             LEFT JOIN pg_publication_rel member ON member.prpubid = p.oid AND member.prrelid = c.oid
             WHERE listed.pubname = {}",
            literal(publication)
        ))
        .await
    }

    /// The schemas and the names of the tables that could be published without harm. Partitions are left out.
    pub(crate) async fn publishable_tables(&mut self) -> Result<Vec<(String, String)>> {
        let sql = "
            SELECT n.nspname, c.relname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
            WHERE c.relkind IN ('r', 'p') AND c.relpersistence = 'p' AND NOT c.relispartition
              AND n.nspname NOT IN ('pg_catalog', 'information_schema')
              AND (c.relreplident = 'f'
                   OR c.oid IN (SELECT indrelid FROM pg_index WHERE indisprimary OR indisreplident))
            ORDER BY 1, 2";
        let pair = |row: Vec<String>| {
            let [schema, name] = <[String; 2]>::try_from(row).map_err(|_| unexpected_answer())?;
            Ok((schema, name))
        };
        self.query(sql).await?.into_iter().map(pair).collect()
    }

    /// Whether any of these tables has ever had a row.
    pub(crate) async fn has_rows(&mut self, oids: Vec<Oid>) -> Result<bool> {
        let ids = oid_array(oids);
        let sql = format!("SELECT bool_or(pg_relation_size(id) > 0) FROM unnest({ids}) id");
        Ok(self.value(&sql).await? == "t")
    }

    /// Describes those of the tables that still exist.
    pub(crate) async fn tables(&mut self, oids: &[Oid]) -> Result<Vec<Table>> {
        self.select(&format!(
            "SELECT c.oid::int8, n.nspname AS schema, c.relname AS name,
                    c.relkind = 'p' AS is_partitioned, c.relreplident = 'f' AS logs_whole_rows,
                    ARRAY(WITH RECURSIVE above (id) AS (
                              SELECT inhparent FROM pg_inherits WHERE inhrelid = c.oid
                              UNION SELECT inhparent FROM pg_inherits JOIN above ON inhrelid = id)
                          SELECT nspname || '.' || relname FROM above JOIN pg_class parent ON parent.oid = id
                          JOIN pg_namespace home ON home.oid = parent.relnamespace ORDER BY 1) AS ancestors,
                    coalesce(best.names, '{{}}') AS key, coalesce(best.is_strict, false) AS is_key_strict,
                    coalesce((SELECT {INDEX_COLUMNS} FROM pg_index i
                              WHERE i.indrelid = c.oid AND i.indimmediate AND CASE c.relreplident
                                  WHEN 'd' THEN i.indisprimary WHEN 'i' THEN i.indisreplident END
                             ), '{{}}') AS identity,
                    (SELECT coalesce(json_agg(described ORDER BY number), '[]') FROM (
                        SELECT attnum AS number, attname AS name, atttypid::int8 AS type_oid,
                               atttypmod AS modifier, attnotnull OR t.typnotnull AS is_required,
                               attgenerated <> '' AS is_generated,
                               atthasmissing OR atthasdef OR attidentity <> '' AS is_filled,
                               attstorage IN ('x', 'e') AND atttypmod NOT BETWEEN 0 AND 500 AS may_be_large,
                               CASE WHEN attgenerated = '' THEN pg_get_expr(adbin, adrelid) END AS default
                        FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
                        LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum
                        WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped) described
                    ) AS columns
             FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
             LEFT JOIN LATERAL (
                 SELECT {INDEX_COLUMNS} AS names,
                        i.indpred IS NULL AND NOT EXISTS (
                            SELECT FROM pg_attribute
                            WHERE attrelid = c.oid AND attnum = ANY (i.indkey) AND NOT attnotnull
                        ) OR i.indisprimary AS is_strict
                 FROM pg_index i JOIN pg_class named ON named.oid = i.indexrelid
                 WHERE i.indrelid = c.oid AND i.indisunique AND i.indisvalid AND i.indexprs IS NULL
                 ORDER BY i.indisprimary DESC, named.relname LIMIT 1) best ON true
             WHERE c.oid = ANY ({})",
            oid_array(oids.iter().copied())
        ))
        .await
    }

    pub(crate) async fn table(&mut self, oid: Oid) -> Result<Option<Table>> {
        Ok(self.tables(&[oid]).await?.pop())
    }

    /// Describes types, with the bases of their domains and the elements of their arrays.
    pub(crate) async fn types(&mut self, oids: impl IntoIterator<Item = Oid>) -> Result<Types> {
        let sql = format!(
            "WITH RECURSIVE used (oid) AS (
                 SELECT unnest({})
                 UNION SELECT unnest(ARRAY[t.typbasetype, t.typelem]) FROM pg_type t JOIN used USING (oid))
             SELECT t.oid::int8, n.nspname AS schema, t.typname AS name, t.typbasetype::int8 AS base,
                    t.typtypmod AS modifier,
                    CASE WHEN t.typinput = 'array_in'::regproc THEN t.typelem::int8 ELSE 0 END AS element,
                    CASE WHEN t.typtype = 'e' THEN ARRAY(
                        SELECT enumlabel FROM pg_enum WHERE enumtypid = t.oid ORDER BY enumsortorder
                    ) END AS labels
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
