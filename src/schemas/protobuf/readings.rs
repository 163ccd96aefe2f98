//! Finds all the messages that the bytes of a Protobuf record may be.
//!
//! Masking removes *hidden* fields, those with a tag that the reader may not see, by their numbers.
//! So it must know which message a record is. The record's prefix has a schema id and *message
//! indexes*: `[1, 0]` is the first message declared within the second message of the file.
//!
//! A serializer takes the schema id from the registry, but the message indexes and the bytes from
//! the generated code that it was compiled with. So the indexes may refer to any version, and may
//! or may not count the entries of maps. A field passes only if its number is harmless in each
//! message that the indexes can name. The messages besides the one in the record's own version are
//! called its rivals.
//!
//! A number that no version has shows generated code that is not registered, whose indexes may
//! count in any way. Nothing of such a record is served.
//!
//! A class, in this file, is one message in all its versions: see [`Traced::classes`].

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
    numbers: BTreeMap<i32, NumberUse>,
    /// The classes that have a field of this class.
    holders: Vec<usize>,
    /// Whether it has a hidden field at any depth.
    may_hide: bool,
}

/// What a field number stands for in the versions of a message.
#[derive(Default)]
struct NumberUse {
    /// Whether any version hides it.
    is_hidden: bool,
    /// The messages that it holds in any version.
    nested_classes: Classes,
}

/// The messages of all versions, by their class.
pub(crate) struct Catalog {
    /// The messages that have a hidden field at any depth.
    hiding: HashMap<usize, Class>,
    others: HashMap<usize, Class>,
}

impl Catalog {
    /// Merges the versions of each message into its class, and finds the classes that have a hidden
    /// field at any depth. `outlines` has the types of each version, and `traced` their classes and
    /// the places of their hidden fields.
    pub(crate) fn new(outlines: &[Outline], traced: &Traced) -> Self {
        let mut by_class = HashMap::<usize, Class>::new();
        let mut to_mark = Vec::new();
        let has_hidden = traced.places.iter().any(|places| !places.is_empty());
        for ((outline, classes), places) in outlines.iter().zip(&traced.classes).zip(&traced.places)
        {
            // A record of an outline is a named type, and a leaf is an enum, which has no fields.
            for (owner, record) in
                outline.0.iter().enumerate().filter(|(_, record)| !record.is_leaf)
            {
                let class = classes[owner];
                // A tag on a message hides all its fields. An `Any` may hold any message, so it
                // counts as tagged as soon as anything is hidden.
                if record.is_tagged || (has_hidden && record.names.iter().any(|name| name == ANY)) {
                    by_class.entry(class).or_default().is_opaque = true;
                    to_mark.push(class);
                }

                for (index, field) in record.fields.iter().enumerate() {
                    // The field without a number only lists the messages declared within this one.
                    let Some(number) = field.number else { continue };
                    let usage =
                        by_class.entry(class).or_default().numbers.entry(number).or_default();
                    usage.is_hidden |= places.contains(&(owner, index));
                    if usage.is_hidden {
                        to_mark.push(class);
                    }
                    // If the field's type is a message, note this class as one that contains it.
                    if let Some(nested_class) = field.holds.first().map(|&index| classes[index])
                        && usage.nested_classes.insert(nested_class)
                    {
                        by_class.entry(nested_class).or_default().holders.push(class);
                    }
                }
            }
        }

        // Spread the mark from each class with a hidden field to the classes that contain it.
        // `append` empties `holders`, so a recursive message ends the loop too.
        while let Some(class) = to_mark.pop() {
            let class = by_class.entry(class).or_default();
            class.may_hide = true;
            to_mark.append(&mut class.holders);
        }

        let (hiding, others) = by_class.into_iter().partition(|(_, class)| class.may_hide);
        Self { hiding, others }
    }

    fn may_hide(&self, class: usize) -> bool {
        self.hiding.contains_key(&class)
    }
}

/// What is needed to find the messages that the records of one version may really be.
pub(crate) struct Readings<'a> {
    pub(crate) catalog: &'a Catalog,
    pub(crate) outlines: &'a [Outline],
    pub(crate) traced: &'a Traced,
    pub(crate) version: usize,
    /// The versions from which a producer's generated code may come, including this one.
    pub(crate) peers: Vec<usize>,
}

/// What one list of message indexes may stand for.
pub(super) struct Position {
    /// The message of the version itself.
    pub(super) message: usize,
    /// The other messages with hidden fields that these indexes may name.
    pub(super) rivals: Classes,
    /// The position for each next index.
    pub(super) nested: Vec<usize>,
}

/// The messages that a message or a file declares.
pub(crate) fn declared(record: &Record) -> &[usize] {
    record.fields.last().map_or(&[], |field| &field.holds)
}

impl Readings<'_> {
    /// Returns those of `classes` that may hide a field, except for the class of `message` itself.
    pub(super) fn rivals(&self, message: usize, mut classes: Classes) -> Classes {
        let own_class = self.traced.classes[self.version][message];
        classes.retain(|class| *class != own_class && self.catalog.may_hide(*class));
        classes
    }

    /// Returns the messages with hidden fields that the field `number` may hold, in `message` or in
    /// one of its `rivals`. Returns `None` if any of these hides the number itself.
    pub(super) fn nested_hiding_messages(
        &self,
        message: usize,
        rivals: &Classes,
        number: i32,
    ) -> Option<Classes> {
        let own_class = self.traced.classes[self.version][message];
        let mut hiding_messages = Classes::new();
        for id in rivals.iter().chain([&own_class]) {
            let Some(class) = self.catalog.hiding.get(id) else { continue };
            if class.is_opaque && *id != own_class {
                return None;
            }
            let Some(usage) = class.numbers.get(&number) else { continue };
            if usage.is_hidden {
                return None;
            }
            hiding_messages
                .extend(usage.nested_classes.iter().filter(|id| self.catalog.may_hide(**id)));
        }
        Some(hiding_messages)
    }

    /// The numbers that any version of a message has.
    pub(super) fn numbers(&self, message: usize) -> impl Iterator<Item = i32> {
        let id = self.traced.classes[self.version][message];
        let Catalog { hiding, others } = self.catalog;
        hiding
            .get(&id)
            .or(others.get(&id))
            .into_iter()
            .flat_map(|class| class.numbers.keys().copied())
    }

    /// Builds the tree of all lists of message indexes that a record of this version may have,
    /// breadth first. The first position is the empty list, which stands for the file.
    ///
    /// The *peers* are the versions with which the record's producer may have been compiled.
    pub(super) fn positions(&self, work: &mut Work) -> Result<Vec<Position>, SchemaError> {
        // The last entry of an outline stands for the file.
        let file = |version: usize| (version, self.outlines[version].0.len() - 1);
        let files: BTreeSet<_> = self.peers.iter().map(|peer| file(*peer)).collect();

        // Each entry of the queue becomes the position with the same index. It has the message that
        // the indexes name in this version, and the messages that they may name in all peers.
        let (_, own_file) = file(self.version);
        let mut queue = vec![(own_file, files)];
        let mut positions = Vec::new();
        while let Some((message, candidates)) = queue.get_mut(positions.len()).map(std::mem::take) {
            let record = &self.outlines[self.version].0[message];
            let first_child = queue.len();
            let nested = declared(record);

            // An index may also count the implied messages, which maps and groups declare.
            let index_count = if nested.is_empty() { 0 } else { nested.len() + record.implied };
            for index in 0..index_count {
                let child_candidates = self.messages_at_index(index, &candidates, work)?;
                work.spend(128)?;

                // An index beyond the declared messages must have counted the implied ones.
                let declared_index =
                    if index < nested.len() { index } else { index.saturating_sub(record.implied) };
                queue.push((nested[declared_index], child_candidates));
            }

            let classes =
                candidates.iter().map(|(version, index)| self.traced.classes[*version][*index]);
            let rivals = self.rivals(message, classes.collect());
            positions.push(Position {
                message,
                rivals,
                nested: (first_child..queue.len()).collect(),
            });
        }
        Ok(positions)
    }

    /// Returns the messages that `index` may name within `outers`, if any number of implied
    /// messages was counted before it. Both are pairs of a version and a message or file in it.
    fn messages_at_index(
        &self,
        index: usize,
        outers: &BTreeSet<(usize, usize)>,
        work: &mut Work,
    ) -> Result<BTreeSet<(usize, usize)>, SchemaError> {
        let mut messages = BTreeSet::new();
        for &(version, outer) in outers {
            let outer = &self.outlines[version].0[outer];
            work.spend(8 + 8 * outer.implied)?;
            for position in index.saturating_sub(outer.implied)..=index {
                if let Some(message) = declared(outer).get(position) {
                    messages.insert((version, *message));
                }
            }
        }
        Ok(messages)
    }
}
