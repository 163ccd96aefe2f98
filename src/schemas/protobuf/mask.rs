//! Masks Protobuf records: drops the *hidden* fields, which have a tag such as `PII` that the
//! reader may not see, and the fields that the schema lacks. [`crate::masking`] gives the overview.
//!
//! A hidden field gets a *pseudonym* (a keyed hash) if its tag has those, and a *blank* (an empty
//! value) if it is required. `tags` compiles the plan, which has a [`Layout`] for each message.
//! `readings` explains why the bytes of a record may be another message than its prefix says.

use std::collections::{BTreeSet, HashMap};
use std::ops::RangeInclusive;

use super::tree::Scalar;
use super::wire::{Input, Raw};
use crate::framing::{Frame, write_varint};
use crate::limits::VALUE_DEPTH_MAX;
use crate::masking::lineage::Place;
use crate::masking::{CUT_OFF, Misfit, Outcome, Output, TOO_DEEP};

/// The fields of `google.protobuf.Any`.
const ANY_URL: i32 = 1;
const ANY_VALUE: i32 = 2;

/// What happens to a field of a record.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Action {
    Drop,
    /// Drops a hidden field, which is expected with this wire type.
    Hide {
        wire_type: u64,
        may_be_packed: bool,
    },
    Copy {
        wire_type: u64,
        may_be_packed: bool,
    },
    /// Masks a message by the layout with this index.
    Enter(usize),
    /// Writes the pseudonym of the tag with this index.
    Hash(usize, Scalar),
}

/// The plan for one message.
#[derive(Default)]
pub(super) struct Layout {
    /// The fields, in the order of their numbers.
    pub(super) fields: Vec<(i32, Action)>,
    /// The numbers that any version of the message has, in order.
    pub(super) numbers: Vec<i32>,
    /// The numbers that the message leaves to extensions.
    pub(super) extensions: Vec<RangeInclusive<i32>>,
    /// The hidden fields that are required, with empty values.
    pub(super) blank: Vec<u8>,
    pub(super) is_any: bool,
    pub(super) has_hidden: bool,
}

impl Layout {
    /// The action for the field `number`. Most messages number their fields from 1 without gaps, so
    /// that position is tried before the search.
    fn action(&self, number: i32) -> Action {
        match self.fields.get(number as usize - 1) {
            Some((field_number, action)) if *field_number == number => *action,
            _ => {
                let position =
                    self.fields.binary_search_by_key(&number, |(field_number, _)| *field_number);
                position.map_or(Action::Drop, |index| self.fields[index].1)
            }
        }
    }

    /// Whether a registered version of the message can have written the field `number`.
    fn knows(&self, number: i32) -> bool {
        self.numbers.binary_search(&number).is_ok()
            || self.extensions.iter().any(|range| range.contains(&number))
    }
}

pub(crate) struct ProtobufPlan {
    pub(super) layouts: Vec<Layout>,
    /// The tree of message indexes, from the file on: a layout, and the position for each next index.
    pub(super) positions: Vec<(usize, Vec<usize>)>,
    /// The fields that are hidden only because their bytes may be those of another message.
    pub(crate) ambiguous: BTreeSet<Place>,
    /// The layout of each message by its full name, for the content of an `Any`.
    pub(super) by_name: HashMap<Vec<u8>, usize>,
    /// Whether any message of any version has a hidden field.
    pub(super) hides_any: bool,
    pub(crate) bytes: usize,
}

impl ProtobufPlan {
    /// The layout that the message indexes of a record name, and the payload behind them.
    pub(crate) fn message_of<'a>(&self, frame: &Frame<'a>) -> Result<(usize, &'a [u8]), Misfit> {
        let mut position = &self.positions[0];
        let payload = frame.follow_indexes(|index| {
            let (_, nested) = position;
            position = &self.positions[*nested.get(index)?];
            Some(())
        });
        let (layout, _) = position;
        Ok((*layout, payload.ok_or("its message indexes name no message of its schema")?))
    }

    /// Copies the message in `payload` to `out`, without its hidden and its unknown fields.
    /// `layout` is the index of that message's layout.
    pub(crate) fn run(
        &self,
        layout: usize,
        payload: &[u8],
        out: Output<'_>,
    ) -> Result<Outcome, Misfit> {
        let mut run = Run { plan: self, out, has_dropped: false, contradicts_schema: false };
        run.message(layout, payload, 0)?;

        // The producer's generated code is not registered. It may have numbered its messages and its
        // fields in any way, so each field of the record may hold a hidden value.
        let is_unsafe = run.contradicts_schema && self.hides_any;
        let has_hidden = self.layouts[layout].has_hidden || is_unsafe;
        Ok(Outcome {
            is_changed: has_hidden || run.has_dropped,
            has_hidden,
            has_lost: run.has_dropped,
            is_unsafe,
        })
    }

    /// The action for the value of an `Any`, which is dropped unless the schema has its type.
    fn any_value_action(&self, bytes: &[u8]) -> Result<Action, Misfit> {
        let mut input = Input(bytes);
        let mut url = &[][..];
        while let Some((number, raw)) = input.field().map_err(|_| CUT_OFF)? {
            if let (ANY_URL, Raw::Bytes(text)) = (number, raw) {
                url = text;
            }
        }
        let name = url.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        Ok(self.by_name.get(name).map_or(Action::Drop, |layout| Action::Enter(*layout)))
    }
}

struct Run<'a, 'o> {
    plan: &'a ProtobufPlan,
    out: Output<'o>,
    has_dropped: bool,
    /// Whether a number was met that no version has, or a hidden field with another wire type.
    contradicts_schema: bool,
}

impl Run<'_, '_> {
    /// Appends the masked form of the message in `bytes`, by the layout with the index `layout`.
    ///
    /// The layout has an action for each field number: `Copy` the field, `Enter` it to mask the
    /// message within, `Hash` it to a pseudonym, or `Drop` it. Adjacent fields that pass unchanged
    /// are copied in one piece.
    fn message(&mut self, layout: usize, bytes: &[u8], depth: usize) -> Result<(), Misfit> {
        if depth > VALUE_DEPTH_MAX {
            return Err(TOO_DEEP);
        }
        let plan = self.plan;
        let layout = &plan.layouts[layout];
        // The content of an `Any` is a message of the type that its URL names.
        let any_action = if layout.is_any { Some(plan.any_value_action(bytes)?) } else { None };

        // `pending` begins at the first byte that is neither copied nor dropped.
        let mut input = Input(bytes);
        let mut pending = bytes;
        loop {
            let unread_before = input.0.len();
            let Some((number, raw)) = input.field().map_err(|_| CUT_OFF)? else { break };
            let action = match (layout.action(number), any_action) {
                (Action::Copy { .. }, Some(any_action)) if number == ANY_VALUE => any_action,
                (action, _) => action,
            };

            // A field that passes unchanged stays in `pending`.
            if let Action::Copy { wire_type, may_be_packed } = action
                && (raw.wire_type() == wire_type || (may_be_packed && matches!(raw, Raw::Bytes(_))))
            {
                continue;
            }

            // This field changes, so copy all that precedes it.
            self.out.bytes.extend_from_slice(&pending[..pending.len() - unread_before]);
            pending = input.0;
            let field_key = u64::from(number.unsigned_abs()) << 3 | raw.wire_type();
            match (action, raw) {
                (Action::Hash(tag, kind), raw) => self.hash(number, tag, kind, raw)?,
                (Action::Enter(inner), Raw::Bytes(bytes)) => {
                    write_varint(field_key, self.out.bytes);
                    self.with_length(inner, bytes, depth + 1)?;
                }
                (Action::Enter(inner), Raw::Group(bytes)) => {
                    write_varint(field_key, self.out.bytes);
                    self.message(inner, bytes, depth + 1)?;
                    // The wire type that ends a group follows the one that starts it.
                    write_varint(field_key + 1, self.out.bytes);
                }
                // The wire type is wrong, which no compatible change of a schema causes. So another
                // message was written. If any message has a hidden field (`hides_any`), each number
                // of this record may then hold a hidden value.
                (Action::Copy { .. } | Action::Enter(_), _) if plan.hides_any => {
                    return Err("a field has another wire type than its schema");
                }
                (Action::Hide { wire_type, may_be_packed }, raw) => {
                    self.has_dropped = true;
                    // A group is a message with other delimiters.
                    let found = if let Raw::Group(bytes) = raw { Raw::Bytes(bytes) } else { raw };
                    let is_packed = may_be_packed && matches!(raw, Raw::Bytes(_));
                    self.contradicts_schema |= found.wire_type() != wire_type && !is_packed;
                }
                _ => {
                    self.has_dropped = true;
                    self.contradicts_schema |= !layout.knows(number);
                }
            }
        }

        self.out.bytes.extend_from_slice(pending);
        // Required fields that were dropped come last, with empty values.
        if layout.blank.is_empty() { Ok(()) } else { self.out.put_replacement(&layout.blank) }
    }

    /// Appends the field `number` with the pseudonym of its value `raw`, which has the type `kind`.
    /// `tag` is the index of the tag whose key computes the pseudonym.
    fn hash(&mut self, number: i32, tag: usize, kind: Scalar, raw: Raw<'_>) -> Result<(), Misfit> {
        let pseudonyms = &mut self.out.pseudonyms[tag];
        let mut pseudonym = |value: i128| pseudonyms.number(value).cast_unsigned();
        let text;
        let hashed = match (kind, raw) {
            (Scalar::String | Scalar::Bytes, Raw::Bytes(value)) => {
                text = pseudonyms.text(value);
                Raw::Bytes(&text)
            }
            (Scalar::Int64, Raw::Varint(bits)) => Raw::Varint(pseudonym(bits.cast_signed().into())),
            (Scalar::Uint64, Raw::Varint(bits)) => Raw::Varint(pseudonym(bits.into())),
            (Scalar::Sint64, Raw::Varint(bits)) => {
                // Undo the zigzag encoding, and redo it for the pseudonym, which is never negative.
                Raw::Varint(pseudonym(i128::from(bits >> 1) ^ -i128::from(bits & 1)) << 1)
            }
            (Scalar::Fixed64, Raw::Fixed64(bits)) => Raw::Fixed64(pseudonym(bits.into())),
            (Scalar::Sfixed64, Raw::Fixed64(bits)) => {
                Raw::Fixed64(pseudonym(bits.cast_signed().into()))
            }
            // A packed list of numbers. Each becomes a field of its own, which readers accept too.
            (_, Raw::Bytes(packed)) => {
                let mut input = Input(packed);
                while !input.0.is_empty() {
                    let element = input.bare(Raw::zero(kind).wire_type()).map_err(|_| CUT_OFF)?;
                    self.hash(number, tag, kind, element)?;
                }
                return Ok(());
            }
            _ => return Err("a field has another wire type than its schema"),
        };

        hashed.put(number, self.out.bytes);
        // An empty replacement only checks that the output has not grown too much.
        self.out.put_replacement(&[])
    }

    /// Appends the masked form of a nested message, after its new length. The length takes the
    /// fewest bytes possible, since padding would tell how long the message was with its hidden
    /// values.
    fn with_length(&mut self, layout: usize, bytes: &[u8], depth: usize) -> Result<(), Misfit> {
        let start = self.out.bytes.len();
        // Most lengths take one byte.
        self.out.bytes.push(0);
        self.message(layout, bytes, depth)?;
        let out = &mut *self.out.bytes;
        let end = out.len();
        match end - start - 1 {
            length @ ..0x80 => out[start] = length as u8,
            length => {
                // Encode the length at the end, move the message up, and put the length in front.
                write_varint(length as u64, out);
                let mut digits = [0; 10];
                let count = out.len() - end;
                digits[..count].copy_from_slice(&out[end..]);
                out.copy_within(start + 1..end, start + count);
                out[start..start + count].copy_from_slice(&digits[..count]);
                out.pop();
            }
        }
        Ok(())
    }
}
