//! Lists the tables of a publication, with all that tells whether they have changed.
//!
//! The view `pg_publication_tables` locks each table, and so waits for any migration. The listing reads
//! only the catalog's own tables instead. Each row there has the id of the transaction that has last
//! written it, its `xmin`, which also shows a change that was undone between two listings.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use serde::{Deserialize, Serialize};

use super::catalog::oid_array;
use super::connection::Connection;
use super::{Oid, identifier, literal};
use crate::failure::{Failure, Result};

/// The first version with row filters, column lists, and publications of schemas.
const FILTERS_VERSION: u32 = 150_000;
/// Lower ids belong to PostgreSQL's own tables and types.
const FIRST_USER_OID: Oid = 16_384;
/// Partitions are seldom nested more than twice. The limit ends a loop in a false catalog.
const DEPTH_MAX: usize = 64;
/// So many rows of a table are searched for one from before a rewrite.
const SAMPLE_ROWS: usize = 10_000;

#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct Publication {
    pub(crate) oid: Oid,
    /// Changes when the publication is created again, or is given options, be they the same.
    pub(crate) version: String,
    /// Whether a new table is in the publication from its creation on.
    pub(crate) has_all_tables: bool,
    /// Whether it has insertions, updates, deletions and truncations.
    pub(crate) has_all_operations: bool,
    /// The letters of the operations that it lacks, as in `skipped.operations`.
    pub(crate) lacking: Vec<String>,
    /// Whether the changes of a partition count as those of the partitioned table.
    pub(crate) is_via_root: bool,
    pub(crate) has_generated_columns: bool,
    server_version: u32,
    /// All transactions with a lower id had ended when the publication was read.
    pub(crate) horizon: u64,
}

/// A table of a publication.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Published {
    pub(crate) oid: Oid,
    pub(crate) schema: String,
    pub(crate) name: String,
    /// Changes if the table leaves the publication and returns, or gets another filter. It is 0
    /// unless the publication names the table itself.
    pub(crate) membership: Oid,
    /// Like `membership`, for a table that is published with its schema, or as a partition.
    pub(crate) route: String,
    pub(crate) has_row_filter: bool,
    /// The published columns, unless all are.
    pub(crate) column_list: Option<Vec<String>>,
    /// Whether the stream has the stored generated columns.
    pub(crate) has_generated_columns: bool,
    /// Changes with anything in the catalog that concerns the table, its partitions or its types.
    pub(crate) version: u64,
    /// Changes whenever a column is added or altered, be it to what it was.
    pub(crate) columns_version: i64,
    /// The number of its last column.
    pub(crate) last_column: i16,
    /// The schemas and the names of the partitioned tables above it.
    pub(crate) roots: Vec<(String, String)>,
    pub(crate) is_partitioned: bool,
    /// Where its rows are: by the ids of its partitions, or else by its own.
    pub(crate) files: BTreeMap<Oid, File>,
    /// Whether the log has the changes of all its partitions. It lacks unlogged and foreign ones.
    pub(crate) is_logged: bool,
}

/// The file of a table or of a partition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct File {
    /// At first the table's id. Each truncation and each rewrite gives it another.
    pub(crate) number: Oid,
    /// The table with its large values, or 0. `ALTER TABLE` replaces that too, but `VACUUM FULL` does not.
    pub(crate) toast: Oid,
    /// The transaction that has last changed the table's entry, unless it has altered a column too.
    pub(crate) writer: Option<u32>,
    /// Changes when a partition is detached and attached again.
    pub(crate) link: String,
}

/// A table that is in the publication, or is above or below one that may be.
#[derive(Default, Hash, Deserialize)]
struct Entry {
    oid: Oid,
    schema: String,
    name: String,
    is_partitioned: bool,
    is_logged: bool,
    /// The table that it is a partition of, and the transaction that has made it one.
    parent: Option<Oid>,
    link: Option<String>,
    membership: Oid,
    /// Set if the publication has all tables, or the table's schema.
    wholesale: Option<String>,
    has_row_filter: bool,
    column_list: Option<Vec<String>>,
    file: Oid,
    toast: Oid,
    writer: Option<u32>,
    last_column: i16,
    columns_version: i64,
    /// Changes with the table's own row, with its unique indexes, and with the types of its columns.
    version: String,
}

/// What has happened to a table since its creation.
#[derive(Deserialize)]
pub(crate) struct Past {
    pub(crate) oid: Oid,
    /// Whether it was never attached to a partitioned table, nor detached from one.
    pub(crate) has_stayed: bool,
    /// Whether no later transaction has changed its columns or replaced its file.
    pub(crate) is_unaltered: bool,
}

impl Published {
    /// The name by which settings and messages mean the table.
    pub(crate) fn full_name(&self) -> String {
        format!("{}.{}", self.schema, self.name)
    }
}

impl Entry {
    const fn is_member(&self) -> bool {
        self.membership != 0 || self.wholesale.is_some()
    }

    fn file(&self, link: String) -> File {
        File { number: self.file, toast: self.toast, writer: self.writer, link }
    }
}

/// Picks the tables under whose names the stream has changes, by the rules of PostgreSQL.
fn published(publication: &Publication, entries: &[Entry]) -> Vec<Published> {
    let by_oid = BTreeMap::from_iter(entries.iter().map(|entry| (entry.oid, entry)));
    let mut tables = BTreeMap::new();
    let mut partitions = Vec::new();

    for entry in entries {
        let above = std::iter::successors(Some(entry), |it| by_oid.get(&it.parent?).copied());
        let path = Vec::from_iter(above.take(DEPTH_MAX));
        let Some(top) = path.iter().rposition(|it| it.is_member()) else { continue };
        let links = Vec::from_iter(path[..top].iter().filter_map(|it| it.link.as_deref()));

        if publication.is_via_root && top > 0 {
            partitions.push((path[top].oid, entry, links.join(" ")));
        } else if entry.is_logged && (publication.is_via_root || !entry.is_partitioned) {
            let mut route = Vec::new();
            if !publication.has_all_tables {
                route.extend(path[1..=top].iter().map(|it| it.membership.to_string()));
                route.extend(path.iter().filter_map(|it| it.wholesale.clone()));
                route.extend(links.into_iter().map(str::to_owned));
            }
            tables.insert(entry.oid, describe(publication, &path, route.join(" ")));
        }
    }

    for (root, entry, link) in partitions {
        let Some(table) = tables.get_mut(&root) else { continue };
        // The order of the partitions may change.
        table.version = table.version.wrapping_add(hash(entry));
        if !entry.is_partitioned {
            table.is_logged &= entry.is_logged;
            table.files.insert(entry.oid, entry.file(link));
        }
    }
    tables.into_values().collect()
}

/// Describes the first table of `path`, without its partitions. The others are those above it.
fn describe(publication: &Publication, path: &[&Entry], route: String) -> Published {
    let entry = path[0];
    let own_file = (!entry.is_partitioned).then(|| (entry.oid, entry.file(String::new())));
    Published {
        oid: entry.oid,
        schema: entry.schema.clone(),
        name: entry.name.clone(),
        membership: entry.membership,
        version: hash((entry, &route, &publication.version)),
        route,
        has_row_filter: entry.has_row_filter && entry.wholesale.is_none(),
        column_list: entry.column_list.clone(),
        has_generated_columns: publication.has_generated_columns || entry.column_list.is_some(),
        columns_version: entry.columns_version,
        last_column: entry.last_column,
        roots: path[1..].iter().map(|it| (it.schema.clone(), it.name.clone())).collect(),
        is_partitioned: entry.is_partitioned,
        files: own_file.into_iter().collect(),
        is_logged: true,
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Changes with any enum, domain or composite type.
const TYPES_VERSION: &str = "concat_ws(' ',
    (SELECT sum(hashtext(concat(oid, xmin))) FROM pg_enum),
    (SELECT sum(hashtext(concat(oid, xmin))) FROM pg_type WHERE typtype = 'd'),
    (SELECT sum((SELECT sum(hashtext(xmin::text)) FROM pg_attribute WHERE attrelid = composite.oid))
     FROM pg_class composite WHERE relkind = 'c'))";

/// The query for the [`Entry`]s of a publication.
fn entries_query(publication: &Publication) -> String {
    let oid = publication.oid;
    let has_filters = publication.server_version >= FILTERS_VERSION;
    let wholesale = if publication.has_all_tables {
        "'all'".to_owned()
    } else if has_filters {
        // The dependency is written again when a table changes its schema.
        format!(
            "(SELECT concat_ws(' ', whole.oid, (
                  SELECT min(xmin::text) FROM pg_depend WHERE classid = 'pg_class'::regclass
                  AND objid = c.oid AND refclassid = 'pg_namespace'::regclass))
              FROM pg_publication_namespace whole WHERE pnpubid = {oid} AND pnnspid = c.relnamespace)"
        )
    } else {
        "NULL::text".to_owned()
    };
    let wholesale = format!(
        "CASE WHEN c.relkind IN ('r', 'p') AND c.relpersistence = 'p' AND c.oid >= {FIRST_USER_OID}
              THEN {wholesale} END"
    );
    let filters = if has_filters {
        "member.prqual IS NOT NULL AS has_row_filter,
         CASE WHEN member.prattrs IS NOT NULL THEN ARRAY(
             SELECT attname FROM pg_attribute WHERE attrelid = c.oid AND attnum = ANY (member.prattrs)
         ) END AS column_list"
    } else {
        "false AS has_row_filter, NULL AS column_list"
    };

    format!(
        "WITH RECURSIVE related (id) AS (
             (SELECT prrelid FROM pg_publication_rel WHERE prpubid = {oid}
              UNION ALL SELECT c.oid FROM pg_class c WHERE {wholesale} IS NOT NULL)
             UNION SELECT inhrelid FROM related JOIN pg_inherits ON inhparent = id
             WHERE (SELECT relispartition FROM pg_class WHERE oid = inhrelid))
         SELECT c.oid::int8, n.nspname AS schema, c.relname AS name, c.relkind = 'p' AS is_partitioned,
                c.relpersistence = 'p' AND c.relkind <> 'f' AS is_logged,
                link.inhparent::int8 AS parent, link.xmin::text AS link,
                coalesce(member.oid::int8, 0) AS membership, {wholesale} AS wholesale, {filters},
                c.relfilenode::int8 AS file, c.reltoastrelid::int8 AS toast, c.relnatts AS last_column,
                CASE WHEN own.is_altered IS NOT TRUE THEN c.xmin::text::int8 END AS writer,
                coalesce(own.version, 0) AS columns_version,
                concat_ws(' ', c.xmin, CASE WHEN own.has_user_types THEN {TYPES_VERSION} END, (
                    SELECT sum(hashtext(concat(indexrelid, xmin))) FROM pg_index
                    WHERE indrelid = c.oid AND indisunique)) AS version
         FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
         LEFT JOIN LATERAL (SELECT inhparent, xmin FROM pg_inherits
                            WHERE c.relispartition AND inhrelid = c.oid LIMIT 1) link ON true
         LEFT JOIN LATERAL (SELECT * FROM pg_publication_rel
                            WHERE prrelid = c.oid AND prpubid = {oid} LIMIT 1) member ON true
         CROSS JOIN LATERAL (
             SELECT hashtextextended(string_agg(xmin::text, ' ' ORDER BY attnum), 0) AS version,
                    bool_or(xmin = c.xmin) AS is_altered,
                    bool_or(atttypid >= {FIRST_USER_OID}) AS has_user_types
             FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0) own
         WHERE c.relkind = 'p' OR c.oid IN (SELECT id FROM related)"
    )
}

// An `oid` becomes a string in JSON, so the queries cast each to `int8`.
impl Connection {
    pub(crate) async fn publication(&mut self, name: &str) -> Result<Option<Publication>> {
        // `to_jsonb` gives null for the column that only PostgreSQL 18 has.
        let sql = format!(
            "SELECT oid::int8, concat_ws(' ', oid, xmin) AS version, puballtables AS has_all_tables,
                    pubinsert AND pubupdate AND pubdelete AND pubtruncate AS has_all_operations,
                    ARRAY(SELECT letter FROM (VALUES ('c', pubinsert), ('u', pubupdate),
                          ('d', pubdelete), ('t', pubtruncate)) kind (letter, is_on) WHERE NOT is_on) AS lacking,
                    pubviaroot AS is_via_root,
                    coalesce(to_jsonb(p)->>'pubgencols' = 's', false) AS has_generated_columns,
                    current_setting('server_version_num')::int AS server_version,
                    pg_snapshot_xmin(pg_current_snapshot())::text::int8 AS horizon
             FROM pg_publication p WHERE pubname = {}",
            literal(name)
        );
        Ok(self.select(&sql).await?.pop())
    }

    pub(crate) async fn tables_of(&mut self, publication: &Publication) -> Result<Vec<Published>> {
        let entries: Vec<Entry> = self.select(&entries_query(publication)).await?;
        Ok(published(publication, &entries))
    }

    /// The condition that the published rows of `table` meet, as SQL. This locks the table.
    pub(crate) async fn row_filter(&mut self, table: &Published) -> Result<Option<String>> {
        if !table.has_row_filter {
            return Ok(None);
        }
        let sql = format!(
            "SELECT pg_get_expr(prqual, prrelid) FROM pg_publication_rel WHERE oid = {}",
            table.membership
        );
        let filter = self.query(&sql).await?.pop().and_then(|mut row| row.pop());
        let changed =
            || Failure::Table("its filter in the publication has just changed".to_owned());
        filter.filter(|filter| !filter.is_empty()).ok_or_else(changed).map(Some)
    }

    /// The past of those tables that still exist. Nothing alters the system column `ctid`, so its row
    /// tells the transaction and the command that have created the table.
    pub(crate) async fn pasts(&mut self, oids: &[Oid]) -> Result<Vec<Past>> {
        self.select(&format!(
            "SELECT c.oid::int8,
                    bool_or(own.xmin = born.xmin AND own.cmin = born.cmin) AS has_stayed,
                    bool_and(own.xmin = born.xmin AND NOT own.attisdropped AND c.relfilenode = c.oid)
                        AS is_unaltered
             FROM pg_class c JOIN pg_attribute born ON born.attrelid = c.oid AND born.attname = 'ctid'
             JOIN pg_attribute own ON own.attrelid = c.oid AND own.attnum > 0
             WHERE c.oid = ANY ({}) GROUP BY c.oid",
            oid_array(oids.iter().copied())
        ))
        .await
    }

    /// Whether a table has never had a row. It fails at once if the table is locked.
    pub(crate) async fn is_blank(&mut self, oid: Oid) -> Result<bool> {
        let sql = format!("SET LOCAL lock_timeout = 1; SELECT pg_relation_size({oid}::oid) = 0");
        Ok(self.value(&sql).await? == "t")
    }

    /// Whether a table has a row that was written before the transaction `xid`, and has only nulls in
    /// the `new_columns`. It fails at once if the table is locked.
    pub(crate) async fn has_older_row(
        &mut self,
        oid: Oid,
        xid: u32,
        new_columns: &[&str],
    ) -> Result<bool> {
        let quoted_name = self.value(&format!("SELECT {oid}::oid::regclass")).await?;
        let names = String::from_iter(new_columns.iter().map(|it| format!(", {}", identifier(it))));
        let sql = format!(
            "SET LOCAL lock_timeout = 1;
             SELECT EXISTS (
                 SELECT FROM (SELECT age(xmin), num_nonnulls(NULL::int{names}) FROM ONLY {quoted_name}
                              LIMIT {SAMPLE_ROWS}) sample (age, filled)
                 WHERE age > age('{xid}'::xid) AND filled = 0)"
        );
        Ok(self.value(&sql).await? == "t")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The table 1 is partitioned, with the partition 2 and below it 3. The table 4 stands alone.
    fn listed(is_via_root: bool, members: &[Oid]) -> Vec<(Oid, Vec<Oid>)> {
        let entries =
            [(1, None), (2, Some(1)), (3, Some(2)), (4, None)].map(|(oid, parent)| Entry {
                oid,
                parent,
                is_partitioned: oid < 3,
                is_logged: true,
                membership: members.contains(&oid).into(),
                ..Entry::default()
            });
        let tables = published(&Publication { is_via_root, ..Publication::default() }, &entries);
        tables.into_iter().map(|table| (table.oid, table.files.into_keys().collect())).collect()
    }

    #[test]
    fn a_partition_counts_as_its_topmost_published_table_or_as_itself() {
        assert_eq!(listed(true, &[1, 3]), [(1, vec![3])]);
        assert_eq!(listed(true, &[2, 4]), [(2, vec![3]), (4, vec![4])]);
        assert_eq!(listed(false, &[1]), [(3, vec![3])]);
        assert!(listed(false, &[]).is_empty());
    }
}
