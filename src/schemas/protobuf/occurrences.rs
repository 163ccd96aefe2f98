//! Sorts the values of a message by their fields.
//!
//! A field may occur several times in a payload, and in any order. Its last value counts if it is a scalar, a list has
//! all of them, and the occurrences of a message are merged.

use std::collections::BTreeMap;

use smallvec::SmallVec;

use super::Result;
use super::names::Kind;
use super::table::{FieldInfo, Table};
use super::tree::Scalar;
use super::wire::{Input, Raw};
use crate::limits::Budget;

/// One value of a field.
#[derive(Clone, Copy)]
pub(super) struct Occurrence<'a> {
    /// The index of the field in its message's table.
    index: usize,
    pub(super) raw: Raw<'a>,
}

/// The occurrences of a value that stands alone, such as a whole payload or an element of a list.
pub(super) const fn only(raw: Raw<'_>) -> [Occurrence<'_>; 1] {
    [Occurrence { index: 0, raw }]
}

/// The value that counts for a scalar or an enum of the type `kind`.
pub(super) fn last<'a>(kind: Kind, values: &[Occurrence<'a>]) -> Raw<'a> {
    values.last().map_or_else(|| kind.zero(), |value| value.raw)
}

/// The values of one message, in the order of their fields' declarations.
pub(super) struct Fields<'a> {
    table: &'a Table,
    values: SmallVec<[Occurrence<'a>; 16]>,
    /// The number of the last field that was skipped because the schema lacks it.
    pub(super) unknown: Option<i32>,
}

impl<'a> Fields<'a> {
    /// Reads `parts`, the occurrences of a message with the fields of `table`.
    pub(super) fn read(
        table: &'a Table,
        parts: &[Occurrence<'a>],
        budget: &mut Budget,
    ) -> Result<Self> {
        let mut fields = Self { table, values: SmallVec::new(), unknown: None };
        let mut in_oneofs = 0;
        for part in parts {
            let mut input = Input(part.raw.bytes());
            while let Some((number, raw)) = input.field()? {
                match table.field_numbered(number).filter(|(_, field_info)| fits(field_info, raw)) {
                    Some((index, field_info)) => {
                        budget.spend(size_of::<Raw<'_>>())?;
                        in_oneofs += usize::from(field_info.oneof.is_some());
                        fields.values.push(Occurrence { index, raw });
                    }
                    None => fields.unknown = Some(number),
                }
            }
        }

        if in_oneofs > 1 {
            fields.drop_replaced_members();
        }
        if !fields.values.is_sorted_by_key(|value| value.index) {
            fields.values.sort_by_key(|value| value.index);
        }
        Ok(fields)
    }

    /// A member of a oneof replaces all earlier values of that oneof, unless it follows itself.
    fn drop_replaced_members(&mut self) {
        // Going backwards, the member of each oneof whose values still count.
        let mut counting = BTreeMap::new();
        self.values.reverse();
        self.values.retain(|value| {
            let Some(oneof) = self.table.fields[value.index].oneof else { return true };
            let member = counting.entry(oneof).or_insert(Some(value.index));
            member.take_if(|index| *index != value.index);
            member.is_some()
        });
        self.values.reverse();
    }

    /// The index and the values of each field that occurs, or that counts as zero if it is absent.
    pub(super) fn iter(&self) -> impl Iterator<Item = (usize, &[Occurrence<'a>])> {
        let mut values = &self.values[..];
        let mut always_shown = self.table.always_shown.iter().copied().peekable();
        std::iter::from_fn(move || {
            let occurring = values.first().map(|value| value.index);
            let is_next = |index: &usize| occurring.is_none_or(|occurring| *index <= occurring);
            let index = always_shown.next_if(is_next).or(occurring)?;
            let count = values.iter().take_while(|value| value.index == index).count();
            Some((index, values.split_off(..count)?))
        })
    }

    /// The field with this name in JSON, and its values.
    pub(super) fn named(&self, json_name: &str) -> Option<(&'a FieldInfo, &[Occurrence<'a>])> {
        let mut fields = self.iter().map(|(index, values)| (&self.table.fields[index], values));
        fields.find(|(field_info, _)| field_info.json_name == json_name)
    }
}

/// Whether a value has the wire type of its field. Otherwise it counts as an unknown field.
fn fits(field_info: &FieldInfo, raw: Raw<'_>) -> bool {
    match raw {
        Raw::Bytes(_) if field_info.is_repeated => true,
        _ => field_info.map_key.is_none() && field_info.kind.arrives_as(raw),
    }
}

/// An entry of a map.
pub(super) struct Entry<'a> {
    pub(super) key: Raw<'a>,
    pub(super) values: SmallVec<[Occurrence<'a>; 1]>,
}

impl<'a> Entry<'a> {
    pub(super) fn read(
        key_type: Scalar,
        kind: Kind,
        raw: Raw<'a>,
        budget: &mut Budget,
    ) -> Result<Self> {
        let mut entry = Self { key: Raw::zero(key_type), values: SmallVec::new() };
        let mut input = Input(raw.bytes());
        while let Some((number, raw)) = input.field()? {
            if number == 1 && Kind::Scalar(key_type).arrives_as(raw) {
                entry.key = raw;
            } else if number == 2 && kind.arrives_as(raw) {
                budget.spend(size_of::<Raw<'_>>())?;
                entry.values.extend(only(raw));
            }
        }
        Ok(entry)
    }
}

/// Visits each element of a repeated field, whether it is packed or not.
pub(super) fn each_element<'a>(
    kind: Kind,
    values: &[Occurrence<'a>],
    mut visit: impl FnMut(&[Occurrence<'a>]) -> Result<()>,
) -> Result<()> {
    for value in values {
        if kind.arrives_as(value.raw) {
            visit(&[*value])?;
            continue;
        }
        let mut packed = Input(value.raw.bytes());
        while !packed.0.is_empty() {
            visit(&only(packed.bare(kind.zero().wire_type())?))?;
        }
    }
    Ok(())
}
