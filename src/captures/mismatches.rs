//! Finds the tables whose topics may differ from them, for the report, the repairs and the checks. Pure.
//!
//! Most reasons matter only for a topic that is meant to be a copy. Any other is a history of changes,
//! and that is still right.

use std::collections::BTreeSet;

use crate::definition::Definition;
use crate::doubts::{Doubt, Flaw};
use crate::postgres::Oid;
use crate::postgres::listing::Publication;
use crate::settings::Options;
use crate::tables::Tables;
use vltava_protocol::text::OnOneLine;

/// Says whether a topic is a copy, if it exists.
pub(crate) type IsCopy<'a> = &'a dyn Fn(&str) -> Option<bool>;

#[derive(Debug, Default)]
pub(crate) struct Mismatch {
    /// `None` for a table that is gone.
    pub(crate) oid: Option<Oid>,
    /// The table's full name.
    pub(crate) name: String,
    pub(crate) topic: String,
    pub(crate) flaw: Option<Flaw>,
    pub(crate) doubts: BTreeSet<Doubt>,
    /// The doubts for which it is being repaired.
    mending: BTreeSet<Doubt>,
}

impl Mismatch {
    /// The table's name and all reasons.
    pub(crate) fn text(&self) -> String {
        let doubts = self.doubts.union(&self.mending).map(|doubt| doubt.words());
        let mut reasons = Vec::from_iter(self.flaw.map(Flaw::words).into_iter().chain(doubts));
        if !self.mending.is_empty() {
            reasons.push("is being repaired");
        }
        format!("{} {}", OnOneLine(&self.name), reasons.join(", and "))
    }
}

pub(crate) fn find(
    options: &Options,
    tables: &Tables,
    publication: &Publication,
    is_copy: IsCopy<'_>,
) -> Vec<Mismatch> {
    // A lacking truncation shows in the table's file.
    let lacks_operations =
        publication.lacking.iter().any(|letter| letter != "t" && !options.skips(letter));
    // A table without a key cannot have the copy that the settings ask for, but its history stands in.
    let is_meant_as_copy = |topic: &str| match is_copy(topic) {
        Some(true) => true,
        Some(false) if !tables.was_keyless(topic) => false,
        _ => options.topics.makes_copy(topic),
    };

    let mut mismatches = Vec::new();
    let mut used_topics = BTreeSet::new();
    for (table, _) in tables.chosen() {
        let Some(notes) = tables.notes.table(table.oid) else { continue };
        let Some(definition) = &notes.definition else { continue };
        let topic = &definition.topic;
        used_topics.insert(topic);

        let mut doubts = notes.doubts.clone();
        let mut flaw = None;
        if is_meant_as_copy(topic) {
            flaw = flaw_of(definition, is_copy(topic))
                .or(lacks_operations.then_some(Flaw::LackingOperations));
        } else {
            doubts.retain(|doubt| doubt.always_matters());
        }
        if flaw.is_some() || !doubts.is_empty() || !notes.mending.is_empty() {
            let mending = notes.mending.clone();
            let name = table.full_name();
            let topic = topic.clone();
            mismatches.push(Mismatch { oid: Some(table.oid), name, topic, flaw, doubts, mending });
        }
    }

    for (topic, notes) in tables.notes.topics() {
        let (schema, name) = &notes.table;
        if !used_topics.contains(topic)
            && !notes.is_dismissed
            && options.chooses(schema, name)
            && options.topics.name(schema, name) == *topic
            && is_meant_as_copy(topic)
        {
            mismatches.push(Mismatch {
                name: format!("{schema}.{name}"),
                topic: topic.clone(),
                flaw: Some(Flaw::Gone),
                ..Mismatch::default()
            });
        }
    }
    mismatches
}

/// The flaw of a table whose topic is meant as a copy. `is_copy` says whether it is one, if it exists.
const fn flaw_of(definition: &Definition, is_copy: Option<bool>) -> Option<Flaw> {
    match (definition.key, is_copy) {
        (None, Some(true)) => Some(Flaw::NoKey),
        (Some(_), Some(false)) => Some(Flaw::LateKey),
        _ => definition.flaw,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tables::Occasion;
    use crate::tables::tests::{after_snapshot, published};
    use crate::testing::options;

    /// The report on a capture of copies, in which the topic of `notes` was created without a key.
    fn texts(tables: &Tables) -> Vec<String> {
        let options = options(&[("topic.creation.default.cleanup.policy", "compact")]);
        let is_copy = |topic: &str| Some(!topic.ends_with("notes"));
        find(&options, tables, &Publication::default(), &is_copy)
            .iter()
            .map(Mismatch::text)
            .collect()
    }

    #[test]
    fn a_table_that_has_left_or_has_got_its_key_late_is_named() {
        let mut tables = after_snapshot();
        assert!(texts(&tables).is_empty());

        tables.notes.change(2).definition.as_mut().unwrap().key = Some(7);
        let listing = vec![published(2, "notes")];
        tables.follow(&options(&[]), listing, Occasion::Later, &BTreeSet::new());
        let expected = [("notes", Flaw::LateKey), ("orders", Flaw::Gone)];
        assert_eq!(
            texts(&tables),
            expected.map(|(it, flaw)| format!("public.{it} {}", flaw.words()))
        );
    }

    #[test]
    fn a_doubt_that_does_not_matter_for_a_history_hides_no_finding() {
        let mut tables = after_snapshot();
        tables.doubt(1, Doubt::ChangedColumns);
        tables.follow_check(1, Some(Doubt::DifferentRows));
        let mismatches = find(&options(&[]), &tables, &Publication::default(), &|_| Some(false));
        assert_eq!(mismatches[0].doubts, BTreeSet::from([Doubt::DifferentRows]));
    }

    #[test]
    fn a_table_is_named_until_its_own_repair_has_ended() {
        let mut tables = after_snapshot();
        tables.doubt(1, Doubt::Rewritten);
        tables.mend(1);
        assert!(texts(&tables)[0].ends_with("without any event, and is being repaired"));
        tables.end_snapshot(1);
        assert!(texts(&tables).is_empty());
    }
}
