//! Recognizes the same type and the same field in different versions of an Avro or Protobuf schema.
//!
//! Masking hides from a reader the fields that have certain tags. A tag in one version must hide
//! the field in all versions, even after a rename, or older records would reveal it. Each version
//! is first reduced to an [`Outline`], in which a *record* is any named type, not a Kafka record.
//! Union-find then joins the records, and the fields, that are the same.
//!
//! Two types are the same if they share a full name or an alias, or if one takes the other's place in a field.
//! Two fields of the same type are the same if they share a name, an alias or a number.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::mem::take;

use super::Work;
use super::paths::Paths;
use crate::{Format, SchemaError};

/// The position of a field in an [`Outline`]: the index of its record, and its index in that
/// record.
pub(crate) type Place = (usize, usize);

/// The named types of a schema. The last one has no name, and one field that holds the whole value.
#[derive(Default)]
pub(crate) struct Outline(pub(crate) Vec<Record>);

/// A named type: an Avro record, a Protobuf message, or a *leaf*, which has no fields.
#[derive(Default)]
pub(crate) struct Record {
    /// The full name, then the aliases.
    pub(crate) names: Vec<String>,
    pub(crate) fields: Vec<Field>,
    /// A tag on the type hides all its fields, or for a leaf the fields that hold it.
    pub(crate) is_tagged: bool,
    /// Whether it is an enum or a fixed.
    pub(crate) is_leaf: bool,
    /// Protobuf: how many nested messages only its descriptor declares, for maps and groups.
    pub(crate) implied: usize,
}

#[derive(Default)]
pub(crate) struct Field {
    /// The name, then the aliases. A field that only holds types has none.
    pub(crate) names: Vec<String>,
    pub(crate) number: Option<i32>,
    pub(crate) is_tagged: bool,
    /// The named types that its values may have, as indexes into the outline.
    pub(crate) holds: Vec<usize>,
}

impl Outline {
    /// The fields that a value can have. A reference may define types that are not used.
    pub(super) fn reachable(&self) -> Vec<(Place, &Record, &Field)> {
        let mut to_visit = Vec::from_iter(self.0.len().checked_sub(1));
        let mut seen = HashSet::new();
        let mut fields = Vec::new();
        while let Some(owner) = to_visit.pop() {
            for (index, field) in self.0[owner].fields.iter().enumerate() {
                to_visit.extend(field.holds.iter().filter(|held| seen.insert(**held)));
                fields.push(((owner, index), &self.0[owner], field));
            }
        }
        fields
    }

    /// The approximate memory.
    pub(super) fn bytes(&self) -> usize {
        let bytes_for =
            |names: &[String]| 128 + names.iter().map(|name| 32 + name.len()).sum::<usize>();
        let fields =
            self.0.iter().flat_map(|record| &record.fields).map(|field| bytes_for(&field.names));
        fields.chain(self.0.iter().map(|record| bytes_for(&record.names))).sum()
    }
}

/// The result of following all types and fields.
pub(crate) struct Traced {
    /// The hidden fields of each outline.
    pub(crate) places: Vec<HashSet<Place>>,
    /// The *class* of each type of each outline: a number that the type shares with the same type
    /// in the other outlines.
    pub(crate) classes: Vec<Vec<usize>>,
}

fn simple_name(full: &str) -> &str {
    full.rsplit('.').next().unwrap_or(full)
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Key<'a> {
    Name(&'a str),
    Number(i32),
}

/// Disjoint sets (union-find), as the parent of each member.
#[derive(Default)]
struct Sets(Vec<usize>);

impl Sets {
    fn add(&mut self) -> usize {
        self.0.push(self.0.len());
        self.0.len() - 1
    }

    fn find(&mut self, mut member: usize) -> usize {
        while self.0[member] != member {
            self.0[member] = self.0[self.0[member]];
            member = self.0[member];
        }
        member
    }
}

/// The records and the fields of all versions, numbered in their order.
#[derive(Default)]
struct Lineage<'a> {
    records: Sets,
    fields: Sets,
    /// For each type, whether it is a leaf, and its name without the namespace.
    simple_names: Vec<(bool, &'a str)>,
    /// For each set of records, at the index of its root: its fields by their names and numbers.
    members: Vec<BTreeMap<Key<'a>, usize>>,
    /// For each set of fields, at the index of its root: the types that their values may have.
    holds: Vec<Vec<usize>>,
    /// The pairs that were found to be the same, and are not joined yet.
    same_records: Vec<(usize, usize)>,
    same_fields: Vec<(usize, usize)>,
}

impl<'a> Lineage<'a> {
    /// Adds a record with its fields, and returns its number. `base` is the number of the first
    /// record of its outline.
    fn add(&mut self, record: &'a Record, base: usize) -> usize {
        let mut members = BTreeMap::new();
        for field in &record.fields {
            let id = self.fields.add();
            self.holds.push(field.holds.iter().map(|held| base + held).collect());
            let names = field.names.iter().map(|name| Key::Name(name));
            let unnamed = field.names.is_empty().then_some(Key::Name(""));
            for key in names.chain(unnamed).chain(field.number.map(Key::Number)) {
                if let Some(other) = members.insert(key, id) {
                    self.same_fields.push((id, other));
                }
            }
        }

        self.members.push(members);
        let name = record.names.first().map_or("", |name| simple_name(name));
        self.simple_names.push((record.is_leaf, name));
        self.records.add()
    }

    /// Joins the pending pairs, and those that follow from them, until none is left. Records go
    /// first, so that `join_fields` does not take two types with the same name for a rename.
    fn join_pending(&mut self, work: &mut Work) -> Result<(), SchemaError> {
        loop {
            if let Some((a, b)) = self.same_records.pop() {
                self.join_records(a, b);
            } else if let Some((a, b)) = self.same_fields.pop() {
                self.join_fields(a, b, work)?;
            } else {
                return Ok(());
            }
        }
    }

    /// Joins the sets of two records. Their fields with the same name or number are then the same
    /// too.
    fn join_records(&mut self, a: usize, b: usize) {
        let mut pair = [self.records.find(a), self.records.find(b)];
        pair.sort_by_key(|id| self.members[*id].len());
        let [small, large] = pair;
        if small != large {
            self.records.0[small] = large;
            for (key, field) in take(&mut self.members[small]) {
                if let Some(other) = self.members[large].insert(key, field) {
                    self.same_fields.push((field, other));
                }
            }
        }
    }

    /// Joins the sets of the fields `a` and `b`, which are one field in different versions.
    fn join_fields(&mut self, a: usize, b: usize, work: &mut Work) -> Result<(), SchemaError> {
        let a = self.fields.find(a);
        let b = self.fields.find(b);
        if a == b {
            return Ok(());
        }
        self.fields.0[a] = b;

        // The joined field may have the types of both.
        work.spend(8 * (self.holds[a].len() + self.holds[b].len()))?;
        let [first, second] = [a, b].map(|field| {
            let held = take(&mut self.holds[field]).into_iter();
            held.map(|record| self.records.find(record)).collect::<BTreeSet<_>>()
        });
        self.holds[b] = first.union(&second).copied().collect();

        self.match_renamed_types(&first, &second);
        Ok(())
    }

    /// Given the types that one field has in two versions, finds which of them are the same. A type
    /// that only one side has is assumed to be renamed, or moved to another namespace. A wrong
    /// guess only hides more fields.
    fn match_renamed_types(&mut self, first: &BTreeSet<usize>, second: &BTreeSet<usize>) {
        // For each name without its namespace: the types that only `first` has, and only `second`.
        let mut by_name: BTreeMap<_, [Vec<usize>; 2]> = BTreeMap::new();
        for record in first.symmetric_difference(second) {
            let [only_first, only_second] = by_name.entry(self.simple_names[*record]).or_default();
            let side = if second.contains(record) { only_second } else { only_first };
            side.push(*record);
        }

        // Types with the same simple name on both sides have only changed their namespace. The
        // others are collected, with the leaves (enum and fixed types) apart from the types with
        // fields.
        let mut renamed_records: [Vec<usize>; 2] = Default::default();
        let mut renamed_leaves: [Vec<usize>; 2] = Default::default();
        for ((is_leaf, _), sides) in by_name {
            let has_counterpart = self.mark_as_same(&sides);
            if !has_counterpart {
                let renamed = if is_leaf { &mut renamed_leaves } else { &mut renamed_records };
                for (unpaired, side) in renamed.iter_mut().zip(sides) {
                    unpaired.extend(side);
                }
            }
        }

        // Nothing tells which of the remaining types became which, so they all count as one.
        self.mark_as_same(&renamed_records);
        self.mark_as_same(&renamed_leaves);
    }

    /// Takes all records of both sides for the same, if neither side is empty. Returns whether it
    /// did.
    fn mark_as_same(&mut self, sides: &[Vec<usize>; 2]) -> bool {
        let [first, second] = sides;
        if first.is_empty() || second.is_empty() {
            return false;
        }
        self.same_records.extend(first.iter().chain(second).map(|other| (first[0], *other)));
        true
    }
}

/// Whether a path names the field: by its full name, or without the namespace, or alone.
pub(super) fn is_named(
    paths: &Paths,
    record: &Record,
    field: &Field,
    work: &mut Work,
) -> Result<bool, SchemaError> {
    if paths.is_empty() {
        return Ok(false);
    }

    for owner in &record.names {
        for name in &field.names {
            let full = format!("{owner}.{name}");
            work.spend(8 + full.len() * paths.words() / 16)?;
            let short = &full[owner.len() - simple_name(owner).len()..];
            if [full.as_str(), short, name.as_str()].into_iter().any(|text| paths.matches(text)) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Numbers the records and the fields of all outlines in their order, and joins those that are the
/// same in different versions. `subjects` has the format and the subject of each outline.
fn join_versions<'a>(
    outlines: &'a [Outline],
    subjects: &[(Format, &str)],
    work: &mut Work,
) -> Result<Lineage<'a>, SchemaError> {
    let mut lineage = Lineage::default();
    let mut by_name = HashMap::new();
    let mut by_subject = HashMap::new();
    for (outline, subject @ (format, _)) in outlines.iter().zip(subjects) {
        // An outline counts its records from 0. `base` is the number of its first among all
        // records.
        let base = lineage.members.len();
        let mut last = None;
        for record in &outline.0 {
            let id = lineage.add(record, base);
            // Types of one format that share a full name or an alias are the same.
            for name in &record.names {
                if let Some(other) = by_name.insert((*format, name), id) {
                    lineage.same_records.push((id, other));
                }
            }
            last = Some(id);
        }

        // The last record holds the whole value, which is the same in all versions of a subject.
        if let Some(id) = last
            && let Some(other) = by_subject.insert(subject, id)
        {
            lineage.same_records.push((id, other));
        }

        // `same_records` is a queue of pairs to join, and joining them may reveal further pairs.
        // One version at a time, so that each is compared with all before it.
        lineage.join_pending(work)?;
    }
    Ok(lineage)
}

/// Finds the hidden fields of each outline. A field is hidden if any version has a hidden tag on
/// the field itself, on its record, or on an enum or fixed type of its values, or if one of `paths`
/// names it. `subjects` has the format and the subject of each outline.
pub(super) fn trace(
    outlines: &[Outline],
    subjects: &[(Format, &str)],
    paths: &Paths,
    work: &mut Work,
) -> Result<Traced, SchemaError> {
    let mut lineage = join_versions(outlines, subjects, work)?;

    // Find the class of each type, and the classes that any version tags. A class is a number
    // that a type shares with the same type in the other versions.
    let mut classes = Vec::new();
    let mut tagged_types = HashSet::new();
    let mut ids = 0..;
    for outline in outlines {
        let outline_classes: Vec<_> =
            ids.by_ref().take(outline.0.len()).map(|id| lineage.records.find(id)).collect();
        for (record, class) in outline.0.iter().zip(&outline_classes) {
            if record.is_tagged {
                tagged_types.insert(*class);
            }
        }
        classes.push(outline_classes);
    }

    // Likewise, a set holds the same field in all versions. Find the sets that any version tags.
    // The fields are visited in the order in which they were numbered, so `all_fields.len()` is the
    // number of the current one.
    let mut tagged_field_classes = HashSet::new();
    let mut all_fields = Vec::new();
    for (version, outline) in outlines.iter().enumerate() {
        let is_tagged = |record: usize| tagged_types.contains(&classes[version][record]);
        for (owner, record) in outline.0.iter().enumerate() {
            for (index, field) in record.fields.iter().enumerate() {
                let field_class = lineage.fields.find(all_fields.len());
                // A field without names is only a helper of the outline, such as the list of a
                // message's nested types, and does not take the tag of its record.
                let has_tagged_owner = is_tagged(owner) && !field.names.is_empty();
                let holds_tagged_leaf =
                    field.holds.iter().any(|&inner| outline.0[inner].is_leaf && is_tagged(inner));
                if field.is_tagged
                    || has_tagged_owner
                    || holds_tagged_leaf
                    || is_named(paths, record, field, work)?
                {
                    tagged_field_classes.insert(field_class);
                }
                all_fields.push((field_class, version, (owner, index)));
            }
        }
    }

    // Each member of such a set is hidden in its own version.
    let mut hidden = vec![HashSet::new(); outlines.len()];
    for (field_class, version, place) in all_fields {
        if tagged_field_classes.contains(&field_class) {
            hidden[version].insert(place);
        }
    }
    Ok(Traced { places: hidden, classes })
}
