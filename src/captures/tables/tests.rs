//! Tests of the states of tables, and the tables with which other tests begin.

use super::*;
use crate::definition::Definition;
use crate::postgres::listing::File;
use crate::testing::options;

/// Follows a listing, in which no table is born in the stream.
fn follow(tables: &mut Tables, options: &Options, listing: Vec<Published>, occasion: Occasion) {
    tables.follow(options, listing, occasion, &BTreeSet::new());
}

pub(crate) fn published(oid: Oid, name: &str) -> Published {
    Published { oid, schema: "public".to_owned(), name: name.to_owned(), ..Default::default() }
}

fn binding(name: &str, keyed: bool) -> Binding {
    Binding { name: format!("shop.public.{name}"), id: TopicId::ONE, key: Vec::new(), keyed }
}

/// The tables of a capture that has read `orders`, and `notes`, which has no key.
pub(crate) fn after_snapshot() -> Tables {
    let mut tables = Tables::default();
    follow(
        &mut tables,
        &options(&[]),
        vec![published(1, "orders"), published(2, "notes")],
        Occasion::Start,
    );
    assert_eq!(tables.unread, [2, 1]);
    for (oid, name, keyed) in [(1, "orders", true), (2, "notes", false)] {
        tables.bind(oid, binding(name, keyed), false);
        tables.note_topic(("public", name), &binding(name, keyed));
        tables.end_snapshot(oid);

        let mut definition = Definition::default();
        definition.topic = binding(name, keyed).name;
        definition.key = keyed.then_some(1);
        tables.notes.change(oid).definition = Some(definition);
    }
    tables
}

#[test]
fn a_table_that_joins_is_read_unless_the_stream_has_all_its_rows() {
    let listing = || vec![published(1, "orders"), published(3, "later")];
    let mut tables = after_snapshot();
    follow(&mut tables, &options(&[]), listing(), Occasion::Later);
    assert_eq!(tables.unread, [3]);
    assert!(!tables.progress(3).unwrap().is_repair);

    let mut tables = after_snapshot();
    tables.follow(&options(&[]), listing(), Occasion::Later, &[3].into());
    assert!(tables.unread.is_empty());
}

#[test]
fn a_table_that_was_left_out_for_a_while_is_repaired() {
    let mut tables = after_snapshot();
    let without_orders = options(&[("table.exclude.list", "public.orders")]);
    follow(&mut tables, &without_orders, vec![published(1, "orders")], Occasion::Later);
    follow(&mut tables, &options(&[]), vec![published(1, "orders")], Occasion::Later);
    assert!(tables.progress(1).unwrap().is_repair);

    let mut tables = after_snapshot();
    follow(
        &mut tables,
        &options(&[]),
        vec![Published { membership: 9, ..published(1, "orders") }],
        Occasion::Later,
    );
    assert!(tables.progress(1).unwrap().is_repair);
}

#[test]
fn after_a_gap_rows_without_keys_are_not_written_again() {
    let mut tables = after_snapshot();
    follow(
        &mut tables,
        &options(&[]),
        vec![published(11, "orders"), published(12, "notes")],
        Occasion::Gap,
    );
    assert_eq!(tables.unread, [11]);
    assert!(tables.has_doubt(12, Doubt::MissedChanges));
}

#[test]
fn a_repair_begins_again_in_a_replaced_topic() {
    let mut tables = after_snapshot();
    tables.repair(&options(&[]), 1);
    tables.bind(1, binding("orders", true), true);
    tables.change(1).snapshot.as_mut().unwrap().sweep_from = Some(vec![7]);

    tables.bind(1, Binding { id: TopicId::ZERO, ..binding("orders", true) }, false);
    assert_eq!(tables.progress(1).unwrap().sweep_from, None);
}

#[test]
fn only_changes_of_columns_that_reach_older_rows_are_a_doubt() {
    let column = |number, name: &str, type_oid, is_filled| Column {
        number,
        name: name.to_owned(),
        type_oid,
        is_filled,
        ..Default::default()
    };
    let doubt_after = |columns: Vec<Column>| {
        let mut tables = after_snapshot();
        for columns in [vec![column(1, "note", 1043, false)], columns] {
            tables.follow_columns(&options(&[]), &crate::testing::table("orders", columns));
        }
        tables.get(1).unwrap().doubt
    };

    assert_eq!(doubt_after(vec![column(1, "note", 25, false), column(2, "new", 23, false)]), None);
    let changed = Some(Doubt::ChangedColumns);
    assert_eq!(
        doubt_after(vec![column(1, "note", 1043, false), column(2, "new", 23, true)]),
        changed
    );
    assert_eq!(doubt_after(vec![column(1, "renamed", 1043, false)]), changed);
    assert_eq!(doubt_after(vec![column(2, "note", 1043, false)]), changed);
}

#[test]
fn a_table_that_takes_the_topic_of_another_is_repaired() {
    let mut tables = after_snapshot();
    let listing = vec![published(11, "orders"), published(12, "notes")];
    tables.follow(&options(&[]), listing, Occasion::Later, &[11, 12].into());
    assert!(tables.progress(11).unwrap().is_repair);
    assert!(tables.has_doubt(12, Doubt::MissedChanges));
}

#[test]
fn a_change_is_a_doubt_unless_the_snapshot_can_begin_after_it() {
    let mut tables = after_snapshot();
    tables.begin_snapshot(1, true);
    tables.change(1).snapshot.as_mut().unwrap().sweep_from = Some(vec![7]);
    tables.note_change(&options(&[]), 1, Doubt::ChangedKey);
    assert_eq!((tables.doubts(1).count(), &tables.progress(1).unwrap().sweep_from), (0, &None));

    tables.change(1).snapshot.as_mut().unwrap().after = Some(vec!["9".to_owned()]);
    tables.note_change(&options(&[]), 1, Doubt::ChangedKey);
    assert!(tables.has_doubt(1, Doubt::ChangedKey));
}

#[test]
fn a_state_has_only_a_doubt_that_release_0_5_0_knows() {
    let mut tables = after_snapshot();
    tables.doubt(1, Doubt::Rewritten);
    assert_eq!(tables.get(1).unwrap().doubt, None);
    tables.doubt(1, Doubt::OtherTopic);

    let without_notes = Tables::new(tables.states, Hidden::default(), Notes::default());
    assert_eq!(Vec::from_iter(without_notes.doubts(1)), [Doubt::OtherTopic]);
}

#[test]
fn a_truncation_that_a_listing_has_met_first_needs_no_repair() {
    let mut tables = after_snapshot();
    let file = File { writer: Some(9), ..File::default() };
    tables.notes.change(1).definition.as_mut().unwrap().storage.files.insert(1, file);
    tables.doubt(1, Doubt::Rewritten);
    tables.mend(1);

    tables.follow_truncation(1, 8);
    assert_eq!(tables.unread, [1]);
    tables.follow_truncation(1, 9);
    assert!(tables.unread.is_empty() && !tables.is_mending(1));
}
