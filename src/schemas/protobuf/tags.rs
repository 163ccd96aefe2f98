//! Reads Confluent's tags in the options of a schema, and compiles the plan that `mask` runs.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::ProtobufSchema;
use super::mask::{Action, Layout, ProtobufPlan};
use super::names::{Id, Kind, Scope};
use super::table::Column;
use super::tree::{Literal, Message, Setting, Type};
use super::wire::Raw;
use crate::SchemaError;
use crate::limits::DEPTH_MAX;
use crate::masking::lineage::{Field, Outline, Place, Record};
use crate::masking::{Hidden, Work};

/// Whether options such as `(confluent.field_meta).tags` or `(confluent.message_meta) = { tags: … }` have a hidden tag.
fn is_tagged(options: &[Setting], hidden: Hidden<'_>) -> bool {
    let has_tag = |tags: &Literal| {
        tags.elements().iter().filter_map(Literal::as_str).any(|it| hidden.has(it))
    };
    let mut metas = options.iter().filter(|it| it.is_extension && it.name.ends_with("_meta"));
    metas.any(|meta| match &meta.value {
        Literal::Map(entries) => entries.iter().any(|(name, tags)| name == "tags" && has_tag(tags)),
        tags => meta.path == ["tags"] && has_tag(tags),
    })
}

/// A message, or with the index of a field the entry of that map.
type Node = (Id, Option<usize>);

/// All messages of a schema and of its references, and the bundled ones that they use, in a fixed order.
struct Messages<'a> {
    root: Scope<'a>,
    nodes: Vec<Node>,
    indexes: HashMap<Node, usize>,
}

/// A field of a [`Node`].
struct Slot<'a> {
    name: &'a str,
    number: i32,
    kind: Kind,
    /// The index of the message or the map entry that it holds.
    holds: Option<usize>,
    options: &'a [Setting],
    /// None in the entry of a map.
    column: Option<&'a Column>,
}

impl<'a> Messages<'a> {
    fn of(schema: &'a ProtobufSchema) -> Self {
        let root = schema.names.root();
        let mut all = Self { root, nodes: Vec::new(), indexes: HashMap::new() };
        for file in schema.ordered.iter().chain([&schema.file]) {
            all.declared(root.child(&file.package), &file.messages);
        }
        all
    }

    fn index(&mut self, node: Node) -> usize {
        *self.indexes.entry(node).or_insert_with(|| {
            self.nodes.push(node);
            self.nodes.len() - 1
        })
    }

    fn declared(&mut self, scope: Scope<'_>, messages: &[Arc<Message>]) -> Vec<usize> {
        messages.iter().map(|message| self.index((scope.child(&message.name).id, None))).collect()
    }

    /// The messages that the first index of a record counts.
    fn outermost(&mut self, schema: &ProtobufSchema) -> Vec<usize> {
        let (file, package) = schema.records();
        self.declared(package, &file.messages)
    }

    /// The full name, the fields and the nested messages of a node. Adds the nodes that these lead to.
    fn visit(&mut self, index: usize) -> (String, Vec<Slot<'a>>, Vec<usize>) {
        let (id, map) = self.nodes[index];
        let scope = self.root.at(id);
        let Some(message) = scope.message() else { return Default::default() };
        let mut slots = Vec::new();
        let mut slot = |all: &mut Self, name, number, written: &Type, options, column| {
            let kind = scope.kind(written);
            let holds = match (written, kind) {
                (Type::Map(..), _) => Some(all.index((id, Some(slots.len())))),
                (_, Kind::Message(inner)) => Some(all.index((inner, None))),
                _ => None,
            };
            slots.push(Slot { name, number, kind, holds, options, column });
        };
        if let Some(field) = map.map(|index| &message.fields[index])
            && let Type::Map(key, value) = &field.kind
        {
            slot(self, "key", 1, &Type::Scalar(*key), &[][..], None);
            slot(self, "value", 2, value, &[][..], None);
            return (format!("{}.{}", scope.full_name(), field.entry_name()), slots, Vec::new());
        }
        for (field, column) in message.fields.iter().zip(&scope.table().columns) {
            let options = field.options.as_slice();
            slot(self, field.name.as_str(), field.number, &field.kind, options, Some(column));
        }
        (scope.full_name(), slots, self.declared(scope, &message.messages))
    }
}

impl ProtobufSchema {
    /// The outline. A tag on a message counts for all its fields, and one on an enum for the fields of that type.
    pub(crate) fn outline(&self, hidden: Hidden<'_>) -> Outline {
        let (mut all, mut records) = (Messages::of(self), Vec::new());
        let outermost = Field { holds: all.outermost(self), ..Field::default() };
        while let Some(&(id, map)) = all.nodes.get(records.len()) {
            let (name, slots, nested) = all.visit(records.len());
            let message = all.root.at(id).message().filter(|_| map.is_none());
            let is_whole = message.is_some_and(|message| is_tagged(&message.options, hidden));
            let fields = slots.iter().map(|slot| {
                let declared = match slot.kind {
                    Kind::Enum(id) => all.root.at(id).enumeration(),
                    _ => None,
                };
                Field {
                    names: vec![slot.name.to_owned()],
                    number: Some(slot.number),
                    is_tagged: is_whole
                        || is_tagged(slot.options, hidden)
                        || declared.is_some_and(|declared| is_tagged(&declared.options, hidden)),
                    holds: slot.holds.into_iter().collect(),
                }
            });
            let fields = fields.chain([Field { holds: nested, ..Field::default() }]).collect();
            records.push(Record { names: vec![name], fields });
        }
        records.push(Record { names: Vec::new(), fields: vec![outermost] });
        Outline(records)
    }

    pub(crate) fn plan(
        &self,
        hidden: &HashSet<Place>,
        work: &mut Work,
    ) -> Result<ProtobufPlan, SchemaError> {
        let (mut all, mut layouts, mut bytes) = (Messages::of(self), Vec::new(), 0);
        let (outermost, mut by_name) = (all.outermost(self), HashMap::new());
        while let Some(&(id, map)) = all.nodes.get(layouts.len()) {
            let index = layouts.len();
            let (name, slots, nested) = all.visit(index);
            let mut layout =
                Layout { nested, is_any: name == "google.protobuf.Any", ..Layout::default() };
            let (scope, mut blank) = (all.root.at(id), Vec::new());
            let required = &scope.table().required;
            for (at, slot) in slots.iter().enumerate() {
                let is_hidden = hidden.contains(&(index, at));
                layout.has_hidden |= is_hidden;
                if let Some(column) = slot.column.filter(|_| is_hidden)
                    && map.is_none()
                    && required.binary_search(&at).is_ok()
                {
                    put_empty(scope, column, 0, &mut blank, work)?;
                }
                layout.fields.push((slot.number, action(slot, is_hidden)));
            }
            // A number that a stored schema uses twice is hidden if one of its fields is.
            layout.fields.sort_by_key(|(number, action)| (*number, *action != Action::Drop));
            layout.fields.dedup_by_key(|(number, _)| *number);
            bytes += 256 + name.len() + blank.len() + 32 * slots.len();
            layout.blank = blank;
            by_name.insert(name.into_bytes(), index);
            layouts.push(layout);
        }
        spread_hidden(&mut layouts);
        Ok(ProtobufPlan { layouts, outermost, by_name, bytes })
    }
}

fn action(slot: &Slot<'_>, is_hidden: bool) -> Action {
    match slot.holds {
        _ if is_hidden => Action::Drop,
        Some(layout) => Action::Enter(layout),
        None if slot.kind == Kind::Unknown => Action::Drop,
        None => Action::Copy {
            wire_type: slot.kind.zero().wire_type(),
            may_be_packed: slot.column.is_some_and(|column| column.is_repeated),
        },
    }
}

/// Appends a required field of the message `scope` with an empty value.
fn put_empty(
    scope: Scope<'_>,
    column: &Column,
    depth: usize,
    out: &mut Vec<u8>,
    work: &mut Work,
) -> Result<(), SchemaError> {
    work.spend(64)?;
    let mut inner = Vec::new();
    let value = match column.kind {
        Kind::Enum(id) => {
            let first = scope.at(id).enumeration().and_then(|it| it.constants.first());
            Raw::int(first.map_or(0, |constant| constant.number))
        }
        Kind::Message(id) => {
            let table = scope.at(id).table();
            for at in table.required.iter().filter(|_| depth < DEPTH_MAX) {
                put_empty(scope.at(id), &table.columns[*at], depth + 1, &mut inner, work)?;
            }
            if column.is_group { Raw::Group(&inner) } else { Raw::Bytes(&inner) }
        }
        kind => kind.zero(),
    };
    value.put(column.number, out);
    Ok(())
}

/// Marks the messages that can hold a hidden field at any depth. An `Any` can hold every message.
fn spread_hidden(layouts: &mut [Layout]) {
    let mut holders = vec![Vec::new(); layouts.len()];
    for (index, layout) in layouts.iter().enumerate() {
        for (_, action) in &layout.fields {
            if let Action::Enter(inner) = action {
                holders[*inner].push(index);
            }
        }
    }
    let has_hidden = layouts.iter().any(|layout| layout.has_hidden);
    let is_start = |layout: &Layout| layout.has_hidden || layout.is_any && has_hidden;
    let mut left: Vec<_> = (0..layouts.len()).filter(|at| is_start(&layouts[*at])).collect();
    while let Some(index) = left.pop() {
        layouts[index].has_hidden = true;
        left.append(&mut holders[index]);
    }
}
