//! Follows the fields of Avro and Protobuf through the versions of a subject, so that a tag in one counts for all.
//!
//! Two record types are the same if they share a full name or an alias, or if one takes the other's place in a field.
//! Two fields of the same type are the same if they share a name, an alias or a number.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::mem::take;

use super::Work;
use super::paths::Paths;
use crate::{Format, SchemaError};

/// A field of an [`Outline`]: the index of its record, and its index there.
pub(crate) type Place = (usize, usize);

/// The record types of a schema. The last one has no name, and one field that holds the whole value.
#[derive(Default)]
pub(crate) struct Outline(pub(crate) Vec<Record>);

#[derive(Default)]
pub(crate) struct Record {
    /// The full name, then the aliases.
    pub(crate) names: Vec<String>,
    pub(crate) fields: Vec<Field>,
}

#[derive(Default)]
pub(crate) struct Field {
    /// The name, then the aliases. A field that only holds types has none.
    pub(crate) names: Vec<String>,
    pub(crate) number: Option<i32>,
    pub(crate) is_tagged: bool,
    /// The record types that its values may have.
    pub(crate) holds: Vec<usize>,
}

impl Outline {
    pub(super) fn tagged_names(&self) -> impl Iterator<Item = &str> {
        let fields = self.0.iter().flat_map(|record| &record.fields);
        fields.filter(|field| field.is_tagged).flat_map(|field| &field.names).map(String::as_str)
    }
}

fn simple_name(full: &str) -> &str {
    full.rsplit('.').next().unwrap_or(full)
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Key<'a> {
    Name(&'a str),
    Number(i32),
}

/// Disjoint sets, as the parent of each member.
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
    simple_names: Vec<&'a str>,
    /// For each set of records, its fields.
    members: Vec<BTreeMap<Key<'a>, usize>>,
    /// For each set of fields, the records that it holds.
    holds: Vec<Vec<usize>>,
    same_records: Vec<(usize, usize)>,
    same_fields: Vec<(usize, usize)>,
}

impl<'a> Lineage<'a> {
    /// Adds a record of the outline whose first record has the number `base`.
    fn add(&mut self, record: &'a Record, base: usize) -> usize {
        let mut members = BTreeMap::new();
        for field in &record.fields {
            let id = self.fields.add();
            self.holds.push(field.holds.iter().map(|held| base + held).collect());
            let names = field.names.iter().map(|name| Key::Name(name));
            let unnamed = field.names.is_empty().then_some(Key::Name(""));
            for key in names.chain(unnamed).chain(field.number.map(Key::Number)) {
                self.same_fields.extend(members.insert(key, id).map(|other| (id, other)));
            }
        }
        self.members.push(members);
        self.simple_names.push(record.names.first().map_or("", |name| simple_name(name)));
        self.records.add()
    }

    /// Joins all that is the same. Records go first, so that a field finds those with equal names joined.
    fn settle(&mut self, work: &mut Work) -> Result<(), SchemaError> {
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

    fn join_records(&mut self, a: usize, b: usize) {
        let mut pair = [self.records.find(a), self.records.find(b)];
        pair.sort_by_key(|id| self.members[*id].len());
        let [small, large] = pair;
        if small != large {
            self.records.0[small] = large;
            for (key, field) in take(&mut self.members[small]) {
                let other = self.members[large].insert(key, field);
                self.same_fields.extend(other.map(|other| (field, other)));
            }
        }
    }

    fn join_fields(&mut self, a: usize, b: usize, work: &mut Work) -> Result<(), SchemaError> {
        let (a, b) = (self.fields.find(a), self.fields.find(b));
        if a == b {
            return Ok(());
        }
        self.fields.0[a] = b;
        work.spend(8 * (self.holds[a].len() + self.holds[b].len()))?;
        let [first, second] = [a, b].map(|field| {
            let held = take(&mut self.holds[field]).into_iter();
            held.map(|record| self.records.find(record)).collect::<BTreeSet<_>>()
        });
        self.holds[b] = first.union(&second).copied().collect();
        // The types that only one side has were renamed, or moved to another namespace.
        let mut by_name: BTreeMap<&str, [Vec<usize>; 2]> = BTreeMap::new();
        for record in first.symmetric_difference(&second) {
            let sides = by_name.entry(self.simple_names[*record]).or_default();
            sides[usize::from(second.contains(record))].push(*record);
        }
        let mut renamed = [Vec::new(), Vec::new()];
        for sides in by_name.into_values() {
            if !self.pair(&sides) {
                renamed.iter_mut().zip(sides).for_each(|(all, side)| all.extend(side));
            }
        }
        self.pair(&renamed);
        Ok(())
    }

    /// Takes all these records for the same, if both sides have some.
    fn pair(&mut self, [first, second]: &[Vec<usize>; 2]) -> bool {
        let Some(one) = first.first().filter(|_| !second.is_empty()) else { return false };
        self.same_records.extend(first.iter().chain(second).map(|other| (*one, *other)));
        true
    }
}

/// Whether a path names the field: by its full name, or without the namespace, or alone.
fn is_named(
    paths: &Paths,
    record: &Record,
    field: &Field,
    work: &mut Work,
) -> Result<bool, SchemaError> {
    for owner in record.names.iter().filter(|_| paths.words() > 0) {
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

/// The hidden fields of each outline. `subjects` has the format and the subject of each.
pub(super) fn hidden_places(
    outlines: &[Outline],
    subjects: &[(Format, &str)],
    paths: &Paths,
    work: &mut Work,
) -> Result<Vec<HashSet<Place>>, SchemaError> {
    let (mut lineage, mut by_name, mut by_subject) =
        (Lineage::default(), HashMap::new(), HashMap::new());
    for (outline, subject) in outlines.iter().zip(subjects) {
        let (base, mut last) = (lineage.members.len(), None);
        for record in &outline.0 {
            let id = lineage.add(record, base);
            for name in &record.names {
                let other = by_name.insert((subject.0, name), id);
                lineage.same_records.extend(other.map(|other| (id, other)));
            }
            last = Some(id);
        }
        let other = last.and_then(|id| by_subject.insert(subject, id));
        lineage.same_records.extend(last.zip(other));
        // One version at a time, so that each is compared with all before it.
        lineage.settle(work)?;
    }
    let (mut tagged, mut places) = (HashSet::new(), Vec::new());
    for (version, outline) in outlines.iter().enumerate() {
        for (owner, record) in outline.0.iter().enumerate() {
            for (index, field) in record.fields.iter().enumerate() {
                let set = lineage.fields.find(places.len());
                if field.is_tagged || is_named(paths, record, field, work)? {
                    tagged.insert(set);
                }
                places.push((set, version, (owner, index)));
            }
        }
    }
    let mut hidden = vec![HashSet::new(); outlines.len()];
    for (_, version, place) in places.into_iter().filter(|(set, ..)| tagged.contains(set)) {
        hidden[version].insert(place);
    }
    Ok(hidden)
}
