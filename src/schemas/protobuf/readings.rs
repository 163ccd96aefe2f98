//! The messages that the bytes of a record may be.
//!
//! A serializer takes the schema id from the registry, but the message indexes and the bytes from the class that it
//! was compiled with. So the indexes may count in any version, with or without the entries of maps. A field passes
//! only if its number is harmless in each message that they can name.
//!
//! A number that no version has shows a class that is not registered, whose indexes may count in any way. Then the
//! record may be any message beside the named one.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use crate::SchemaError;
use crate::masking::Work;
use crate::masking::lineage::{Outline, Record, Traced};

pub(super) const ANY: &str = "google.protobuf.Any";

/// Some of [`Traced::classes`].
pub(super) type Classes = BTreeSet<usize>;

/// One message in all its versions.
#[derive(Default)]
struct Class {
    /// Whether every number is hidden.
    is_opaque: bool,
    /// For each number, whether it is hidden, and the messages that it holds.
    numbers: BTreeMap<i32, (bool, Classes)>,
    holders: Vec<usize>,
    /// Whether it has a hidden field at any depth.
    may_hide: bool,
}

/// The messages of all versions: those that may hide a field, and the others.
pub(crate) struct Catalog(HashMap<usize, Class>, HashMap<usize, Class>);

impl Catalog {
    pub(crate) fn new(outlines: &[Outline], traced: &Traced) -> Self {
        let mut all = HashMap::<usize, Class>::new();
        let mut left = Vec::new();
        let has_hidden = traced.places.iter().any(|places| !places.is_empty());
        for ((outline, classes), places) in outlines.iter().zip(&traced.classes).zip(&traced.places)
        {
            for (owner, record) in outline.0.iter().enumerate().filter(|it| !it.1.is_leaf) {
                let class = classes[owner];
                if record.is_tagged || (has_hidden && record.names.iter().any(|name| name == ANY)) {
                    all.entry(class).or_default().is_opaque = true;
                    left.push(class);
                }
                for (index, field) in record.fields.iter().enumerate() {
                    let Some(number) = field.number else { continue };
                    let known = all.entry(class).or_default().numbers.entry(number).or_default();
                    known.0 |= places.contains(&(owner, index));
                    left.extend(known.0.then_some(class));
                    let held = field.holds.first().map(|held| classes[*held]);
                    if let Some(held) = held.filter(|held| known.1.insert(*held)) {
                        all.entry(held).or_default().holders.push(class);
                    }
                }
            }
        }
        while let Some(class) = left.pop() {
            let class = all.entry(class).or_default();
            class.may_hide = true;
            left.append(&mut class.holders);
        }
        let (hiding, others) = all.into_iter().partition(|(_, class)| class.may_hide);
        Self(hiding, others)
    }
}

/// The other readings of the records of one version.
pub(crate) struct Readings<'a> {
    pub(crate) catalog: &'a Catalog,
    pub(crate) outlines: &'a [Outline],
    pub(crate) traced: &'a Traced,
    pub(crate) version: usize,
    /// The versions from which a producer's classes may come, with this one.
    pub(crate) peers: Vec<usize>,
}

/// The meaning of some message indexes.
pub(super) struct Position {
    /// The message of the version itself.
    pub(super) message: usize,
    pub(super) rivals: Classes,
    /// Its numbers under which a message beside it, in any version, may hide something.
    pub(super) suspects: Vec<i32>,
    /// The position for each next index.
    pub(super) nested: Vec<usize>,
}

/// The messages that a message or a file declares.
pub(crate) fn declared(record: &Record) -> &[usize] {
    record.fields.last().map_or(&[], |field| &field.holds)
}

impl Readings<'_> {
    /// Those of `classes` that may hide more than `message` does.
    pub(super) fn rivals(&self, message: usize, mut classes: Classes) -> Classes {
        let own = self.traced.classes[self.version][message];
        classes.retain(|class| *class != own && self.catalog.0.contains_key(class));
        classes
    }

    /// The messages with hidden fields that a number may hold. None if a reading hides the number itself.
    pub(super) fn held(&self, message: usize, rivals: &Classes, number: i32) -> Option<Classes> {
        let own = self.traced.classes[self.version][message];
        let mut found = Classes::new();
        for id in rivals.iter().chain([&own]) {
            let Some(class) = self.catalog.0.get(id) else { continue };
            match class.numbers.get(&number) {
                _ if class.is_opaque && *id != own => return None,
                Some((true, _)) => return None,
                Some((_, held)) => {
                    found.extend(held.iter().filter(|it| self.catalog.0.contains_key(it)))
                }
                None => {}
            }
        }
        Some(found)
    }

    /// The numbers that any version of a message has.
    pub(super) fn numbers(&self, message: usize) -> impl Iterator<Item = i32> {
        let (own, Catalog(hiding, others)) =
            (self.traced.classes[self.version][message], self.catalog);
        hiding.get(&own).or(others.get(&own)).into_iter().flat_map(|it| it.numbers.keys().copied())
    }

    /// For each number, the messages declared in `outers` that may hide something under it. 0 stands for all numbers.
    fn hiders(
        &self,
        outers: &BTreeSet<(usize, usize)>,
        work: &mut Work,
    ) -> Result<BTreeMap<i32, Classes>, SchemaError> {
        let beside = outers.iter().flat_map(|&(version, outer)| {
            let all = declared(&self.outlines[version].0[outer]).iter();
            all.map(move |at| self.traced.classes[version][*at])
        });
        let mut found = BTreeMap::<i32, Classes>::new();
        for id in beside.collect::<Classes>() {
            let Some(class) = self.catalog.0.get(&id) else { continue };
            work.spend(8 * class.numbers.len())?;
            let hides = |held: &Classes| held.iter().any(|it| self.catalog.0.contains_key(it));
            let numbers =
                class.numbers.iter().filter(|(_, (is_hidden, held))| *is_hidden || hides(held));
            for number in numbers.map(|(number, _)| *number).chain(class.is_opaque.then_some(0)) {
                found.entry(number).or_default().insert(id);
            }
        }
        Ok(found)
    }

    /// The tree of all message indexes. Its first position is the file.
    pub(super) fn positions(&self, work: &mut Work) -> Result<Vec<Position>, SchemaError> {
        let file = |version: usize| (version, self.outlines[version].0.len() - 1);
        let files: BTreeSet<_> = self.peers.iter().map(|peer| file(*peer)).collect();
        let mut open = vec![(file(self.version).1, files, Vec::new())];
        let mut positions = Vec::new();
        while let Some((message, meant, suspects)) =
            open.get_mut(positions.len()).map(std::mem::take)
        {
            let record = &self.outlines[self.version].0[message];
            let first = open.len();
            let own = declared(record);
            let hiders = self.hiders(&meant, work)?;
            for index in (0..own.len() + record.implied).filter(|_| !own.is_empty()) {
                let mut inner = BTreeSet::new();
                for &(version, outer) in &meant {
                    let outer = &self.outlines[version].0[outer];
                    work.spend(8 + 8 * outer.implied)?;
                    let indexes = index.saturating_sub(outer.implied)..=index;
                    inner.extend(
                        indexes.filter_map(|at| Some((version, *declared(outer).get(at)?))),
                    );
                }
                work.spend(128)?;
                let at =
                    if index < own.len() { index } else { index.saturating_sub(record.implied) };
                let class = self.traced.classes[self.version][own[at]];
                let has_other = |number| {
                    hiders.get(&number).is_some_and(|all| all.iter().any(|it| *it != class))
                };
                let suspects =
                    self.numbers(own[at]).filter(|number| has_other(*number) || has_other(0));
                open.push((own[at], inner, suspects.collect()));
            }
            let classes = meant.iter().map(|(version, at)| self.traced.classes[*version][*at]);
            let rivals = self.rivals(message, classes.collect());
            positions.push(Position {
                message,
                rivals,
                suspects,
                nested: (first..open.len()).collect(),
            });
        }
        Ok(positions)
    }
}
