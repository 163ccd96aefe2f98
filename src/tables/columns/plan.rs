//! Takes the rows of one schema apart into the columns of a file, with Parquet's levels of definition and repetition.

use std::ops::Range;

use parquet::schema::types::Type;

use super::layout::Sources;
use super::leaf::{BYTES_COST, LEVELS_COST, Leaf, Levels, NUMBER_COST};
use vltava_schemas::typed::Cell;

/// A column of a file, and the place of its value in a row.
pub(crate) struct Plan {
    /// The position of its value in the struct around it; `None` if the rows' schema lacks this
    /// field.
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
        Self::for_column(schema, sources, &mut 0)
    }

    /// The plan for `column` and all columns within it. `next_leaf` is the number of its first
    /// leaf, and is moved past its last one.
    fn for_column(column: &Type, sources: &Sources, next_leaf: &mut usize) -> Self {
        let info = column.get_basic_info();
        let is_repeated = column.is_group() && info.logical_type_ref().is_some();
        let fields = if is_repeated {
            // Skip the repeated group that Parquet puts into each list and map.
            column.get_fields()[0].get_fields()
        } else if column.is_group() {
            column.get_fields()
        } else {
            &[]
        };

        let first_leaf = *next_leaf;
        *next_leaf += usize::from(column.is_primitive());
        Self {
            source: if info.has_id() { sources.get(&info.id()).copied() } else { None },
            is_optional: column.is_optional(),
            is_repeated,
            inner: fields.iter().map(|field| Self::for_column(field, sources, next_leaf)).collect(),
            leaves: first_leaf..*next_leaf,
        }
    }

    /// Picks this column's value from the `items` of the struct around it.
    fn pick<'c, 'a>(&self, items: &'c [Cell<'a>]) -> &'c Cell<'a> {
        self.source.and_then(|index| items.get(index)).unwrap_or(&Cell::Null)
    }

    /// The bytes of memory that the leaves need for `cell`. This can be far more than the record's
    /// size, since a few bytes can make a long list of nulls in each leaf.
    pub(crate) fn cost(&self, cell: &Cell<'_>) -> usize {
        match cell {
            Cell::Items(items) if !self.is_repeated => {
                self.inner.iter().map(|plan| plan.cost(plan.pick(items))).sum()
            }
            Cell::Items(items) if !items.is_empty() => items
                .iter()
                .zip(self.inner.iter().cycle())
                .map(|(item, plan)| plan.cost(item))
                .sum(),
            Cell::Null | Cell::Items(_) => LEVELS_COST * self.leaves.len(),
            Cell::Bytes(bytes) => BYTES_COST + bytes.len(),
            Cell::Decimal(_) => BYTES_COST + size_of::<i128>(),
            Cell::Long(_) | Cell::Double(_) => NUMBER_COST,
        }
    }

    /// Takes the value `cell` of this column apart, and appends its primitive values to the
    /// `leaves`, the primitive columns of the file. This is Parquet's record shredding (from
    /// Dremel).
    ///
    /// The column lies within `depth` lists, and `levels` are those of the value around it. The
    /// definition level counts the optional values and lists on the path that are present. The
    /// repetition level is the depth of the list in which a value begins a further element.
    pub(super) fn append(
        &self,
        cell: &Cell<'_>,
        mut levels: Levels,
        depth: i16,
        leaves: &mut [Leaf],
    ) {
        if self.is_optional && !matches!(cell, Cell::Null) {
            levels.definition += 1;
        }

        match cell {
            // A struct.
            Cell::Items(items) if !self.is_repeated => {
                for plan in &self.inner {
                    plan.append(plan.pick(items), levels, depth, leaves);
                }
            }
            // A list or a map with elements.
            Cell::Items(items) if !items.is_empty() => {
                levels.definition += 1;
                // The items of a map are its keys and values in turn.
                for element in items.chunks(self.inner.len()) {
                    for (plan, item) in self.inner.iter().zip(element) {
                        plan.append(item, levels, depth + 1, leaves);
                    }
                    // Only the first element inherits the repetition level from outside.
                    levels.repetition = depth + 1;
                }
            }
            // A single value, or a null or an empty list, which each leaf within must record.
            _ => {
                for leaf in &mut leaves[self.leaves.clone()] {
                    leaf.push(cell, levels);
                }
            }
        }
    }
}
