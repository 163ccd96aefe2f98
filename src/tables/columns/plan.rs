//! Takes the rows of one schema apart into the columns of a file, with Parquet's levels of definition and repetition.

use std::ops::Range;

use parquet::schema::types::Type;

use super::layout::Sources;
use super::leaf::{BYTES_COST, LEVELS_COST, Leaf, Levels, NUMBER_COST};
use vltava_schemas::typed::Cell;

/// A column of a file, and the place of its value in a row.
pub(crate) struct Plan {
    /// The position in the struct around it; none if the schema lacks this field.
    source: Option<usize>,
    is_optional: bool,
    /// Whether it is a list or a map. Then `inner` has the element, or the key and the value.
    is_repeated: bool,
    inner: Vec<Self>,
    /// The numbers of all its leaves.
    leaves: Range<usize>,
}

impl Plan {
    pub(crate) fn new(schema: &Type, sources: &Sources) -> Self {
        Self::of(schema, sources, &mut 0)
    }

    fn of(column: &Type, sources: &Sources, next_leaf: &mut usize) -> Self {
        let info = column.get_basic_info();
        let is_repeated = column.is_group() && info.logical_type_ref().is_some();
        let fields = match column.is_group() {
            true if is_repeated => column.get_fields()[0].get_fields(),
            true => column.get_fields(),
            false => &[],
        };
        let first_leaf = *next_leaf;
        *next_leaf += usize::from(column.is_primitive());
        Self {
            source: info.has_id().then(|| sources.get(&info.id()).copied()).flatten(),
            is_optional: column.is_optional(),
            is_repeated,
            inner: fields.iter().map(|field| Self::of(field, sources, next_leaf)).collect(),
            leaves: first_leaf..*next_leaf,
        }
    }

    fn pick<'c, 'a>(&self, items: &'c [Cell<'a>]) -> &'c Cell<'a> {
        self.source.and_then(|at| items.get(at)).unwrap_or(&Cell::Null)
    }

    /// The memory that the leaves need for `cell`. A few bytes can make a long list of nulls in each of them.
    pub(crate) fn cost(&self, cell: &Cell<'_>) -> usize {
        match cell {
            Cell::Items(items) if !self.is_repeated => {
                self.inner.iter().map(|plan| plan.cost(plan.pick(items))).sum()
            }
            Cell::Items(items) if !items.is_empty() => {
                items.iter().zip(self.inner.iter().cycle()).map(|(it, plan)| plan.cost(it)).sum()
            }
            Cell::Null | Cell::Items(_) => LEVELS_COST * self.leaves.len(),
            Cell::Bytes(bytes) => BYTES_COST + bytes.len(),
            Cell::Decimal(_) => BYTES_COST + size_of::<i128>(),
            Cell::Long(_) | Cell::Double(_) => NUMBER_COST,
        }
    }

    /// Appends `cell`, which lies within `depth` lists.
    pub(super) fn append(&self, cell: &Cell<'_>, mut at: Levels, depth: i16, leaves: &mut [Leaf]) {
        at.definition += i16::from(self.is_optional && !matches!(cell, Cell::Null));
        match cell {
            Cell::Items(items) if !self.is_repeated => {
                self.inner.iter().for_each(|plan| plan.append(plan.pick(items), at, depth, leaves));
            }
            Cell::Items(items) if !items.is_empty() => {
                at.definition += 1;
                for element in items.chunks(self.inner.len()) {
                    for (plan, item) in self.inner.iter().zip(element) {
                        plan.append(item, at, depth + 1, leaves);
                    }
                    at.repetition = depth + 1;
                }
            }
            _ => leaves[self.leaves.clone()].iter_mut().for_each(|leaf| leaf.push(cell, at)),
        }
    }
}
