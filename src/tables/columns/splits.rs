//! Notices when a change of a database's columns leaves its copy, a table of last values, behind. Pure.
//!
//! A database that changes its columns sends no events for the rows. So after a rename or a new type,
//! the rows that have not changed since keep their values in the old column. They lack the default of
//! a new column, and show their old values in one that was dropped and added again.
//! All that the writer sees is a row that has other columns than the last one.

use std::collections::BTreeMap;

use super::layout::{AS_JSON, Keys, Layout, Sources, free_name, is_further_column};
use crate::iceberg::schema::Field;
use crate::rows::RECORD_KEY;
use vltava_protocol::types::Millis;

/// The table's property with the timestamp of the row with which the columns last changed.
pub(crate) const COLUMNS_CHANGED_AT: &str = "vltava.columns-changed-at";
/// The key that marks a column which the last row from the database lacked. With it, a column that
/// was dropped long ago is not taken for the old half of a new one.
const ABSENT: &str = "was absent";
/// The parts by which the reasons are recognized. Tables store them, so they must not change.
const SPLIT: &str = "which older rows still use";
const ADDED_AGAIN: &str = "was added again, and older rows have its former values";
const LACKING_DEFAULT: &str = "older rows lack the default of the new column";

/// A row from a database.
pub(crate) struct Row<'a> {
    /// Its columns.
    pub(crate) sources: &'a Sources,
    pub(crate) timestamp: Millis,
    /// Whether the database may have a default for the value at this position of the row.
    pub(crate) may_have_default: &'a dyn Fn(usize) -> bool,
}

/// Compares the layout `before` a `row` with the one `after` it, and returns the reasons why the
/// table may now differ from the database. The columns that the row lacks are marked in `after`,
/// and `changed_at` follows the changes.
pub(crate) fn find(
    before: &Layout,
    after: &mut Layout,
    row: &Row<'_>,
    changed_at: &mut Option<Millis>,
) -> Vec<String> {
    let is_new = |column: &Field| column.id > before.last_id;
    let is_of_rows =
        |column: &Field| !column.name.starts_with('_') && before.keys.contains_key(&column.id);
    let has_older_rows = before.schema.fields.iter().any(is_of_rows);
    // Another partition may still have rows from before the last change. They do not undo it.
    let is_late = changed_at.is_some_and(|time| row.timestamp < time);

    let mut added = None;
    let mut missing = None;
    let mut reasons = Vec::new();
    for column in &after.schema.fields {
        let Some(keys) = after.keys.get_mut(&column.id) else { continue };
        if keys.iter().any(|key| key.starts_with(RECORD_KEY)) {
            continue;
        }

        let name = &column.name;
        match row.sources.get(&column.id) {
            Some(_) if is_new(column) && is_late => {
                added.get_or_insert(name);
                keys.insert(ABSENT.to_owned());
            }
            Some(position) if is_new(column) => {
                added.get_or_insert(name);
                if has_older_rows && (row.may_have_default)(*position) {
                    reasons.push(lacks_default(name));
                }
            }
            Some(_) if !is_late && keys.contains(ABSENT) => {
                keys.remove(ABSENT);
                reasons.push(format!("the column {name} {ADDED_AGAIN}"));
            }
            None if !keys.contains(ABSENT) => {
                missing.get_or_insert(name);
                if !is_late {
                    keys.insert(ABSENT.to_owned());
                }
            }
            Some(_) | None => {}
        }
    }

    if !is_late && (added.or(missing).is_some() || !reasons.is_empty()) {
        *changed_at = Some(row.timestamp);
    }
    if let Some((added, missing)) = added.zip(missing) {
        reasons.retain(|why| *why != lacks_default(added));
        reasons.push(format!("new rows have the column {added} instead of {missing}, {SPLIT}"));
    }
    reasons
}

fn lacks_default(column: &str) -> String {
    format!("{LACKING_DEFAULT} {column}")
}

/// Whether [`find`] has given this `reason`.
pub(crate) fn is_reason(reason: &str) -> bool {
    is_split(reason) || reason.ends_with(ADDED_AGAIN) || reason.starts_with(LACKING_DEFAULT)
}

/// Whether a `reason` says that new rows have another column than older ones.
pub(crate) fn is_split(reason: &str) -> bool {
    reason.ends_with(SPLIT)
}

/// Whether a row with these `sources` has other columns than the database has now.
pub(crate) fn has_former_columns(layout: &Layout, sources: &Sources) -> bool {
    layout.schema.fields.iter().any(|column| {
        let Some(keys) = layout.keys.get(&column.id) else { return false };
        !keys.iter().any(|key| key.starts_with(RECORD_KEY))
            && keys.contains(ABSENT) == sources.contains_key(&column.id)
    })
}

/// The columns that the database's last row lacked.
pub(crate) fn absent_columns(layout: &Layout) -> impl Iterator<Item = &Field> {
    layout.schema.fields.iter().filter(|column| is_absent(&layout.keys, column) == Some(true))
}

/// The columns in which fields had their values while they had another type.
pub(crate) fn columns_of_former_types(layout: &Layout) -> impl Iterator<Item = &Field> {
    absent_columns(layout).filter(|former| {
        layout.schema.fields.iter().any(|column| replaces(&layout.keys, column, former))
    })
}

/// Whether a field has its values in a column with a spare name.
pub(crate) fn is_misnamed(layout: &Layout) -> bool {
    restore_names(&mut layout.clone())
}

/// Gives each column that a field has got for another type the name of the field's former column. No
/// row may use that any more. Returns whether a name has changed.
///
/// The former column stays under another name, since an erasure must find its values in old files.
pub(crate) fn restore_names(layout: &mut Layout) -> bool {
    let Layout { schema, keys, .. } = layout;
    let fields = &mut schema.fields;
    let mut has_renamed = false;
    for former in 0..fields.len() {
        if is_absent(keys, &fields[former]) != Some(true) {
            continue;
        }
        let name = fields[former].name.clone();
        let aside = format!("{name}_former");
        let is_successor = |column: &Field| {
            let has_spare_name = is_further_column(&column.name, &name)
                || column.name == aside
                || is_further_column(&column.name, &aside);
            has_spare_name && replaces(keys, column, &fields[former])
        };
        let Some(present) = fields.iter().position(is_successor) else { continue };

        fields[present].name = name;
        fields[former].name = free_name(fields, &[], &aside);
        has_renamed = true;
    }
    has_renamed
}

/// `None` for a column that the writer does not fill.
fn is_absent(keys: &BTreeMap<i32, Keys>, column: &Field) -> Option<bool> {
    keys.get(&column.id).map(|keys| keys.contains(ABSENT))
}

/// Whether `column` now gets the values of the field that `former` has had.
fn replaces(keys: &BTreeMap<i32, Keys>, column: &Field, former: &Field) -> bool {
    let (Some(one), Some(other)) = (keys.get(&column.id), keys.get(&former.id)) else {
        return false;
    };
    !one.contains(ABSENT)
        && one.iter().any(|key| other.iter().any(|other| without_json(other) == without_json(key)))
}

fn without_json(key: &str) -> &str {
    key.trim_end_matches(AS_JSON)
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_schemas::typed::{Member, Scalar, Shape};

    /// The reasons for rows with these versions of their columns. A column is a long, or a text if
    /// its name ends with `$`. Those that begin with `#` are in the key, and those
    /// with `=` have a default. A version that begins with `<` is older than all others.
    fn reasons(versions: &[&str]) -> Vec<String> {
        follow(&mut Layout::default(), versions)
    }

    /// Like [`reasons`], for a table that has this `layout`.
    fn follow(layout: &mut Layout, versions: &[&str]) -> Vec<String> {
        let member = |name: &str| {
            let scalar = if name.ends_with('$') { Scalar::String } else { Scalar::Long };
            Member::named(name.trim_matches(['$', '#', '=']), Shape::Scalar(scalar))
        };

        let mut reasons = Vec::new();
        let mut changed_at = None;
        for version in versions {
            let timestamp = if version.starts_with('<') { 1 } else { 2 };
            let version = version.trim_start_matches('<');
            let key = version.split(' ').filter(|name| name.starts_with('#')).map(member).collect();
            let mut members = vec![Member::named(RECORD_KEY, Shape::Struct(key))];
            members.extend(version.split(' ').map(member));

            let (mut next, sources) = layout.with(&members).unwrap();
            let may_have_default =
                &|position: usize| version.contains(&format!("{}=", members[position].name));
            let row = Row { sources: &sources, timestamp, may_have_default };
            reasons.extend(find(layout, &mut next, &row, &mut changed_at));
            *layout = next;
        }
        reasons
    }

    #[test]
    fn columns_that_are_only_added_or_dropped_are_no_split() {
        assert!(reasons(&["#id a", "#id a b", "#id b", "#id b c"]).is_empty());
    }

    #[test]
    fn a_column_that_is_added_with_a_default_is_reported() {
        assert_eq!(reasons(&["#id a=", "#id a= b=", "#id a= b="]), [lacks_default("b")]);
        assert_eq!(reasons(&["#id a=", "#id b="]).len(), 1, "a rename is only a split");
    }

    #[test]
    fn a_column_that_returns_is_reported() {
        assert!(reasons(&["#id a", "#id", "#id a"])[0].contains("column a was added again"));
    }

    #[test]
    fn older_rows_of_another_partition_bring_no_column_back() {
        assert!(reasons(&["#id a", "#id a b", "<#id a", "#id a b"]).is_empty());
        assert!(reasons(&["#id a", "#id", "<#id a", "#id"]).is_empty());
        assert_eq!(reasons(&["#id b", "<#id a", "#id b"]).len(), 1, "a rename is still a split");
    }

    #[test]
    fn a_new_type_or_name_splits_a_column() {
        assert!(reasons(&["#id a", "#id a$"])[0].contains("column a_2 instead of a,"));
        assert!(reasons(&["#id a", "#id b"])[0].contains("column b instead of a,"));
    }

    #[test]
    fn a_column_with_a_new_type_gets_the_name_of_the_former_one() {
        let mut layout = Layout::default();
        let mut columns_after = |versions: &[&str]| {
            follow(&mut layout, versions);
            restore_names(&mut layout);
            let columns = layout.schema.fields.iter().skip(2);
            let texts = columns.map(|it| format!("{} {:?}", it.name, it.kind.scalar().unwrap()));
            Vec::from_iter(texts).join(", ")
        };
        assert_eq!(columns_after(&["#id a", "#id a$"]), "a_former Long, a String");
        assert_eq!(columns_after(&["#id a$"]), "a_former Long, a String");
        assert_eq!(columns_after(&["#id a"]), "a Long, a_former String");
        // Another field may happen to have such a name.
        assert_eq!(columns_after(&["#id a_2"]), "a Long, a_former String, a_2 Long");
    }
}
