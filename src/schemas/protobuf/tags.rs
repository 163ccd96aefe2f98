//! Reads Confluent's tags in the options of a schema, and compiles the plan that `mask` runs.
//!
//! Masking removes from a record the *hidden* fields: those with a tag, such as `PII`, that the
//! reader may not see. [`crate::masking`] gives the overview. A record's bytes may be another
//! message than its prefix says. Such a message is a *rival* (see `readings`), and a field is also
//! hidden if a rival hides its number.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::ProtobufSchema;
use super::mask::{Action, Layout, ProtobufPlan};
use super::names::{Id, Kind, Scope};
use super::readings::{ANY, Classes, Readings};
use super::table::FieldInfo;
use super::tree::{Literal, Message, Scalar, Setting, Type};
use super::wire::Raw;
use crate::SchemaError;
use crate::limits::DEPTH_MAX;
use crate::masking::lineage::{Field, Outline, Record};
use crate::masking::numbered::Numbered;
use crate::masking::{Approval, Hidden, Work};

/// Whether options such as `(confluent.field_meta).tags` or `(confluent.message_meta) = { tags: … }` have a hidden tag.
fn is_tagged(options: &[Setting], hidden: Hidden<'_>) -> bool {
    let has_tag = |tags: &Literal| {
        tags.elements().iter().filter_map(Literal::as_str).any(|tag| hidden.has(tag))
    };
    let mut metas =
        options.iter().filter(|setting| setting.is_extension && setting.name.ends_with("_meta"));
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
    nodes: Numbered<Node>,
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
    field_info: Option<&'a FieldInfo>,
}

impl<'a> Messages<'a> {
    fn new(schema: &'a ProtobufSchema) -> Self {
        let root = schema.names.root();
        let mut messages = Self { root, nodes: Numbered::new(Vec::new()) };
        for file in schema.ordered.iter().chain([&schema.file]) {
            messages.declared(root.child(&file.package), &file.messages);
        }
        messages
    }

    /// Numbers the `messages` that are declared in `scope`, and returns their indexes.
    fn declared(&mut self, scope: Scope<'_>, messages: &[Arc<Message>]) -> Vec<usize> {
        messages
            .iter()
            .map(|message| self.nodes.number((scope.child(&message.name).id, None)))
            .collect()
    }

    /// The messages that the first index of a record counts.
    fn outermost(&mut self, schema: &ProtobufSchema) -> Vec<usize> {
        let (file, package) = schema.records();
        self.declared(package, &file.messages)
    }

    /// Returns the full name of the node `index`, its fields (*slots*), and the indexes of the
    /// messages declared within it. A node is a message, or the entry type of one of its maps,
    /// which is known by the index of that map field. Nodes that are met for the first time are
    /// numbered, to be visited later.
    fn visit(&mut self, index: usize) -> (String, Vec<Slot<'a>>, Vec<usize>) {
        let (id, map_field) = self.nodes.values[index];
        let scope = self.root.at(id);
        let Some(message) = scope.message() else { return Default::default() };

        let mut slots = Vec::new();
        let mut add_slot =
            |messages: &mut Self, name, number, written: &Type, options, field_info| {
                let kind = scope.kind(written);
                // The node that a value of this field is, if it is a message or a map.
                let holds = match (written, kind) {
                    (Type::Map(..), _) => Some(messages.nodes.number((id, Some(slots.len())))),
                    (_, Kind::Message(inner)) => Some(messages.nodes.number((inner, None))),
                    _ => None,
                };
                slots.push(Slot { name, number, kind, holds, options, field_info });
            };

        // On the wire, the entry of a map is a message with the fields `key = 1` and `value = 2`.
        if let Some(field) = map_field.map(|index| &message.fields[index])
            && let Type::Map(key, value) = &field.kind
        {
            add_slot(self, "key", 1, &Type::Scalar(*key), &[][..], None);
            add_slot(self, "value", 2, value, &[][..], None);
            return (format!("{}.{}", scope.full_name(), field.entry_name()), slots, Vec::new());
        }

        for (field, field_info) in message.fields.iter().zip(&scope.table().fields) {
            let options = field.options.as_slice();
            add_slot(
                self,
                field.name.as_str(),
                field.number,
                &field.kind,
                options,
                Some(field_info),
            );
        }
        (scope.full_name(), slots, self.declared(scope, &message.messages))
    }

    /// Visits all nodes.
    fn visit_all(&mut self) -> Vec<(String, Vec<Slot<'a>>, Vec<usize>)> {
        let mut visited = Vec::new();
        while visited.len() < self.nodes.values.len() {
            visited.push(self.visit(visited.len()));
        }
        visited
    }
}

/// Whether a message or an enum has a hidden tag: on itself, on its file, or on one of its constants.
fn is_type_tagged(scope: Scope<'_>, hidden: Hidden<'_>) -> bool {
    let constants = scope.enumeration().into_iter().flat_map(|declared| &declared.constants);
    let type_options = scope
        .message()
        .map(|message| &message.options)
        .or(scope.enumeration().map(|declared| &declared.options));
    constants
        .map(|constant| &constant.options)
        .chain(type_options)
        .chain(scope.file().map(|file| &file.options))
        .any(|options| is_tagged(options, hidden))
}

/// What a layout is compiled for.
#[derive(Clone, PartialEq, Eq, Hash)]
struct State {
    /// The index of the message.
    message: usize,
    /// The other messages with hidden fields that its bytes may be.
    rivals: Classes,
    approval: Approval,
}

impl ProtobufSchema {
    /// Reduces this schema to its named types, their fields and their hidden tags, which is the
    /// form in which versions are compared. First come the messages, each with an extra last field
    /// that holds the messages declared within it. Then come the enums, and a last entry that holds
    /// the top-level messages.
    pub(crate) fn outline(&self, hidden: Hidden<'_>) -> Outline {
        let mut messages = Messages::new(self);
        let mut records = Vec::new();
        let mut enums = Numbered::new(Vec::new());
        let outermost = Field { holds: messages.outermost(self), ..Field::default() };

        let visited = messages.visit_all();
        for ((name, slots, nested), &(id, map_field)) in
            visited.into_iter().zip(&messages.nodes.values)
        {
            // The entry of a map has no declaration of its own.
            let message = if map_field.is_none() { messages.root.at(id).message() } else { None };
            let fields = slots.iter().map(|slot| {
                // The enums follow all messages in the outline.
                let leaf = match slot.kind {
                    Kind::Enum(id) => Some(messages.nodes.values.len() + enums.number(id)),
                    _ => None,
                };
                let oneof =
                    slot.field_info.and_then(|field_info| message?.oneofs.get(field_info.oneof?));
                Field {
                    names: vec![slot.name.to_owned()],
                    number: Some(slot.number),
                    is_tagged: is_tagged(slot.options, hidden)
                        || oneof.is_some_and(|oneof| is_tagged(&oneof.options, hidden)),
                    holds: slot.holds.into_iter().chain(leaf).collect(),
                }
            });

            // A descriptor declares a nested message for each map and each group, and a producer
            // may count these in its message indexes.
            let declared_fields = message.into_iter().flat_map(|message| &message.fields);
            let implied = declared_fields
                .filter(|field| matches!(field.kind, Type::Map(..) | Type::Group(_)))
                .count();
            let declarations = Field { holds: nested, ..Field::default() };
            records.push(Record {
                names: vec![name],
                fields: fields.chain([declarations]).collect(),
                is_tagged: message.is_some() && is_type_tagged(messages.root.at(id), hidden),
                is_leaf: false,
                implied,
            });
            for declared in message.into_iter().flat_map(|message| &message.enums) {
                enums.number(messages.root.at(id).child(&declared.name).id);
            }
        }

        // A top-level enum is added even if no field uses it, because an importing schema may.
        for declared in &self.file.enums {
            enums.number(self.package().child(&declared.name).id);
        }
        records.extend(enums.values.into_iter().map(|id| messages.root.at(id)).map(|scope| {
            let names = vec![scope.full_name()];
            let is_tagged = is_type_tagged(scope, hidden);
            Record { names, is_tagged, is_leaf: true, ..Record::default() }
        }));

        records.push(Record { fields: vec![outermost], ..Record::default() });
        Outline(records)
    }

    /// Compiles the plan that masks the records of this schema. A *layout* has the action for each
    /// field of a message. There is one for each message, and more for a message that occurs with
    /// different rivals or approved fields. A *state* is such a combination, and has the same index
    /// as its layout.
    ///
    /// `readings` knows the hidden fields and the rivals in all versions. `approval` is the topic's
    /// list of the fields that may be shown. `readings_without_tag` has, for each tag with
    /// pseudonyms, the readings as they would be if that tag were not hidden.
    pub(crate) fn plan(
        &self,
        readings: &Readings<'_>,
        readings_without_tag: &[Readings<'_>],
        approval: &Approval,
        work: &mut Work,
    ) -> Result<ProtobufPlan, SchemaError> {
        let mut nodes = Messages::new(self);
        // The result is not needed, but the call numbers the messages as `outline` does.
        nodes.outermost(self);
        let messages = nodes.visit_all();

        // The first layouts are those of the messages themselves, which an `Any` finds by name.
        let plain_state =
            |message| State { message, rivals: Classes::new(), approval: Approval::All };
        let mut states = Numbered::new((0..messages.len()).map(plain_state).collect());

        // A record's prefix names its message by a list of indexes. Each possible list, a position,
        // gets a layout. The first position is the empty list: it stands for the file, and its
        // layout is only a filler.
        let mut positions = Vec::new();
        for (message_index, position) in readings.positions(work)?.into_iter().enumerate() {
            let layout = if message_index == 0 {
                0
            } else {
                states.number(State {
                    message: position.message,
                    rivals: position.rivals,
                    approval: approval.clone(),
                })
            };
            positions.push((layout, position.nested));
        }

        // Compile a layout for each state. That may add the states of the messages that its fields
        // hold, which this loop then reaches in turn.
        let mut layouts = Vec::new();
        let mut ambiguous = BTreeSet::new();
        let mut bytes = 48 * positions.len();
        while let Some(state) = states.values.get(layouts.len()).cloned() {
            let message_index = state.message;
            let rivals = &state.rivals;
            let (name, slots, _) = &messages[message_index];
            let (scope_id, _) = nodes.nodes.values[message_index];
            let scope = nodes.root.at(scope_id);
            work.spend((128 + 16 * slots.len()) * (1 + rivals.len() + state.approval.cost() / 16))?;

            // A field that only a rival has is dropped as unknown. So with rivals every record
            // counts as having hidden fields, or the outcome would tell whether such a field was
            // set.
            let mut layout =
                Layout { is_any: name == ANY, has_hidden: !rivals.is_empty(), ..Layout::default() };
            for (field_index, slot) in slots.iter().enumerate() {
                let field_action =
                    action(name, slot, &state, readings, readings_without_tag, &mut states);
                layout.has_hidden |= matches!(field_action, None | Some(Action::Hash(..)));
                // No action means that the field is hidden, and gets no pseudonym.
                if field_action.is_none() {
                    let is_tagged = readings.traced.places[readings.version]
                        .contains(&(message_index, field_index));
                    // The user is told about the fields that are hidden though they have no tag.
                    if !is_tagged {
                        ambiguous.insert((message_index, field_index));
                    }
                    // A parser would refuse the message without a required field, so prepare an
                    // empty value for it, which `mask` appends.
                    if let Some(field_info) = slot.field_info
                        && scope.table().required.binary_search(&field_index).is_ok()
                    {
                        put_empty(scope, field_info, 0, &mut layout.blank, work)?;
                    }
                }
                layout.fields.push((slot.number, field_action.unwrap_or_else(|| hide(slot))));
            }

            layout.extensions = extension_ranges(scope);
            layout.numbers = readings.numbers(message_index).collect();
            // A number that a stored schema uses twice is dropped if one of its fields is.
            layout.fields.sort_by_key(|(number, action)| {
                (*number, !matches!(action, Action::Drop | Action::Hide { .. }))
            });
            layout.fields.dedup_by_key(|(number, _)| *number);
            bytes += 256 + name.len() + layout.blank.len() + 32 * layout.numbers.len();
            layouts.push(layout);
        }

        // A message that contains one with a hidden field, at any depth, has a hidden field too.
        spread_hidden(&mut layouts);
        let hides_any = *approval != Approval::All
            || readings.traced.places.iter().any(|places| !places.is_empty());
        let by_name = messages.into_iter().map(|(name, ..)| name.into_bytes()).zip(0..).collect();
        Ok(ProtobufPlan { layouts, positions, ambiguous, by_name, hides_any, bytes })
    }
}

/// Decides what happens to the field `slot` of the message named `owner`: it is copied, entered as
/// a nested message, or replaced by a pseudonym. Returns `None` if the field is hidden and gets no
/// pseudonym. `state` has the message's rivals, and its part of the topic's list of approved
/// fields. For a field that holds a message, adds that message's state to `states`.
fn action(
    owner: &str,
    slot: &Slot<'_>,
    state: &State,
    readings: &Readings<'_>,
    readings_without_tag: &[Readings<'_>],
    states: &mut Numbered<State>,
) -> Option<Action> {
    let State { message, rivals, approval } = state;

    // A list of approved fields treats a timestamp, a wrapper and the entry of a map as one value:
    // their inner fields share the approval of the field that holds them.
    let is_one_value = owner.strip_prefix("google.protobuf.").is_some_and(|name| {
        matches!(name, "Timestamp" | "Duration")
            || (name.ends_with("Value") && !matches!(name, "Value" | "ListValue"))
    });
    let field_approval = if is_one_value || slot.field_info.is_none() {
        approval.clone()
    } else {
        approval.for_field(slot.name)
    };
    // Hide a field that the list does not approve. A field that holds a message need only lead to a
    // listed field.
    let is_approved =
        !field_approval.is_empty() && (slot.holds.is_some() || field_approval.is_listed());
    // An `Any` may hold any message, so it needs the approval of everything within it.
    let is_restricted_any = owner == ANY && *approval != Approval::All;
    if !is_approved || is_restricted_any {
        return None;
    }

    // The first part is `None` if this message or a rival hides the number. Otherwise it has the
    // messages with hidden fields that the number may hold: the rivals of the nested message.
    match (readings.nested_hiding_messages(*message, rivals, slot.number), slot.holds, slot.kind) {
        (Some(hiding_messages), Some(inner), _) => {
            let rivals = readings.rivals(inner, hiding_messages);
            Some(Action::Enter(states.number(State {
                message: inner,
                rivals,
                approval: field_approval,
            })))
        }
        // No message here, but another version or a rival may have one with hidden fields under
        // this number. Then `copy` hides the field if its wire type could be that of a message.
        (Some(hiding_messages), None, _) => copy(slot, !hiding_messages.is_empty()),
        // A hidden scalar gets the pseudonyms of the first tag without which it would be shown.
        (None, None, Kind::Scalar(kind)) => {
            use Scalar::{Bytes, Fixed64, Int64, Sfixed64, Sint64, Uint64};
            // Smaller numbers have too few values for pseudonyms that do not collide.
            let can_be_hashed = matches!(
                kind,
                Scalar::String | Bytes | Int64 | Uint64 | Sint64 | Fixed64 | Sfixed64
            );
            if !can_be_hashed {
                return None;
            }
            let tag = readings_without_tag.iter().position(|other_tags| {
                other_tags
                    .nested_hiding_messages(*message, rivals, slot.number)
                    .is_some_and(|hiding_messages| hiding_messages.is_empty())
            })?;
            Some(Action::Hash(tag, kind))
        }
        (None, ..) => None,
    }
}

/// The action for a hidden field that gets no pseudonym.
fn hide(slot: &Slot<'_>) -> Action {
    let may_be_packed = slot.field_info.is_some_and(|field_info| field_info.is_repeated);
    let expected = match slot.kind {
        // The kind of a map is that of its values, but the field holds entries.
        _ if slot.holds.is_some() => Raw::Bytes(&[]),
        Kind::Unknown => return Action::Drop,
        kind => kind.zero(),
    };
    Action::Hide { wire_type: expected.wire_type(), may_be_packed }
}

/// The field numbers that the message `scope` leaves to extensions.
fn extension_ranges(scope: Scope<'_>) -> Vec<RangeInclusive<i32>> {
    let statements = scope.message().into_iter().flat_map(|message| &message.extension_ranges);
    statements
        .flat_map(|statement| &statement.ranges)
        .map(|range| range.first..=range.last.unwrap_or(range.first))
        .collect()
}

/// The action for a field that holds no message. None if its bytes may be a message with hidden fields all the same.
fn copy(slot: &Slot<'_>, may_be_message: bool) -> Option<Action> {
    let may_be_packed = slot.field_info.is_some_and(|field_info| field_info.is_repeated);
    match slot.kind {
        Kind::Unknown => Some(Action::Drop),
        kind if may_be_message && (may_be_packed || !kind.can_be_packed()) => None,
        kind => Some(Action::Copy { wire_type: kind.zero().wire_type(), may_be_packed }),
    }
}

/// Appends the required field `field_info` of the message `scope` with an empty value: zero, the
/// first constant of an enum, or a message that has only its own required fields.
fn put_empty(
    scope: Scope<'_>,
    field_info: &FieldInfo,
    depth: usize,
    out: &mut Vec<u8>,
    work: &mut Work,
) -> Result<(), SchemaError> {
    work.spend(64)?;
    let mut inner = Vec::new();
    let value = match field_info.kind {
        Kind::Enum(id) => {
            let first = scope.at(id).enumeration().and_then(|declared| declared.constants.first());
            Raw::int(first.map_or(0, |constant| constant.number))
        }
        Kind::Message(id) => {
            let table = scope.at(id).table();
            if depth < DEPTH_MAX {
                for index in &table.required {
                    put_empty(scope.at(id), &table.fields[*index], depth + 1, &mut inner, work)?;
                }
            }
            if field_info.is_group { Raw::Group(&inner) } else { Raw::Bytes(&inner) }
        }
        kind => kind.zero(),
    };
    value.put(field_info.number, out);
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
    let is_start = |layout: &Layout| layout.has_hidden || (layout.is_any && has_hidden);
    let mut to_mark: Vec<_> =
        (0..layouts.len()).filter(|index| is_start(&layouts[*index])).collect();
    while let Some(index) = to_mark.pop() {
        layouts[index].has_hidden = true;
        to_mark.append(&mut holders[index]);
    }
}
