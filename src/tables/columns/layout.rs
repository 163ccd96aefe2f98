//! The columns of a table, and their evolution.
//!
//! A field keeps its column for as long as its type fits, and the column is widened where Iceberg allows that. After
//! any other change the field gets a second column. No column is removed, so records of all versions may come in any
//! order.

use std::collections::{BTreeMap, BTreeSet};

use crate::iceberg::schema::{Field, Schema, Type};
use vltava_schemas::typed::{Member, Scalar, Shape};

/// The most columns of a table, nested ones included.
const COLUMNS_MAX: i32 = 4_000;
const NAME_CHARS_MAX: usize = 200;

/// For the id of each column, the position of its value in the struct around it.
pub(crate) type Sources = BTreeMap<i32, usize>;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Layout {
    pub(crate) schema: Schema,
    pub(crate) last_id: i32,
    /// The [keys](Member::keys) of the fields that each column takes. The writer leaves other columns out of its files.
    pub(crate) keys: BTreeMap<i32, BTreeSet<String>>,
}

impl Layout {
    /// The layout that also has room for rows with these members.
    pub(crate) fn with(&self, members: &[Member]) -> Result<(Self, Sources), String> {
        let mut next = self.clone();
        let mut sources = Sources::new();
        let mut fields = std::mem::take(&mut next.schema.fields);
        next.place_all(&mut fields, members, &mut sources);
        next.schema.fields = fields;
        match next.last_id > COLUMNS_MAX.max(self.last_id) {
            true => Err(format!("the table would have more than {COLUMNS_MAX} columns")),
            false => Ok((next, sources)),
        }
    }

    fn place_all(&mut self, fields: &mut Vec<Field>, members: &[Member], sources: &mut Sources) {
        for (position, member) in members.iter().enumerate() {
            // In one column, nobody could tell a text of JSON from a plain text.
            let suffix = if is_json(&member.shape) { " as JSON" } else { "" };
            let keys = BTreeSet::from_iter(member.keys.iter().map(|key| format!("{key}{suffix}")));
            let is_its_column = |field: &Field| {
                let known = self.keys.get(&field.id);
                known.map_or(field.name == member.name, |known| !known.is_disjoint(&keys))
                    && !sources.contains_key(&field.id)
                    && fits(&field.kind, &member.shape)
            };
            let at = fields.iter().position(is_its_column).unwrap_or_else(|| {
                fields.push(Field {
                    id: self.next_id(),
                    name: free_name(fields, &member.name),
                    required: false,
                    kind: self.new_type(&member.shape),
                    others: Default::default(),
                });
                fields.len() - 1
            });
            sources.insert(fields[at].id, position);
            self.keys.entry(fields[at].id).or_default().extend(keys);
            self.place(&mut fields[at].kind, &member.shape, sources);
        }
    }

    fn place(&mut self, kind: &mut Type, shape: &Shape, sources: &mut Sources) {
        match (kind, shape) {
            (Type::Struct { fields }, Shape::Struct(members)) => {
                self.place_all(fields, members, sources);
            }
            (Type::List { element: inner, .. }, Shape::List(shape))
            | (Type::Map { value: inner, .. }, Shape::Map(_, shape)) => {
                self.place(inner, shape, sources);
            }
            (kind, Shape::Scalar(new)) if kind.scalar().is_some_and(|old| widens(old, *new)) => {
                *kind = Type::of(*new);
            }
            _ => {}
        }
    }

    /// The type for a shape, whose structs are still empty.
    fn new_type(&mut self, shape: &Shape) -> Type {
        match shape {
            Shape::Scalar(scalar) => Type::of(*scalar),
            Shape::Json => Type::of(Scalar::String),
            Shape::Struct(_) => Type::Struct { fields: Vec::new() },
            Shape::List(element) => Type::List {
                element_id: self.next_id(),
                element: self.new_type(element).into(),
                element_required: false,
            },
            Shape::Map(key, value) => Type::Map {
                key_id: self.next_id(),
                key: Type::of(*key).into(),
                value_id: self.next_id(),
                value: self.new_type(value).into(),
                value_required: false,
            },
        }
    }

    const fn next_id(&mut self) -> i32 {
        self.last_id = self.last_id.saturating_add(1);
        self.last_id
    }
}

fn is_json(shape: &Shape) -> bool {
    match shape {
        Shape::List(inner) | Shape::Map(_, inner) => is_json(inner),
        _ => *shape == Shape::Json,
    }
}

/// Whether a column can take the values of a shape, perhaps after it is widened.
fn fits(kind: &Type, shape: &Shape) -> bool {
    match (kind, shape) {
        (Type::Struct { .. }, Shape::Struct(_)) => true,
        (Type::List { element, element_required: false, .. }, Shape::List(shape)) => {
            fits(element, shape)
        }
        (Type::Map { key, value, value_required: false, .. }, Shape::Map(scalar, shape)) => {
            key.scalar() == Some(*scalar) && fits(value, shape)
        }
        (_, Shape::Json) => kind.scalar() == Some(Scalar::String),
        (_, &Shape::Scalar(new)) => {
            kind.scalar().is_some_and(|old| old == new || widens(old, new) || widens(new, old))
        }
        _ => false,
    }
}

const fn widens(old: Scalar, new: Scalar) -> bool {
    match (old, new) {
        (Scalar::Int, Scalar::Long) | (Scalar::Float, Scalar::Double) => true,
        (Scalar::Decimal(few, scale), Scalar::Decimal(more, same)) => few < more && scale == same,
        _ => false,
    }
}

/// Engines ignore the case of names, and take a dot for a step into a struct.
fn free_name(fields: &[Field], wanted: &str) -> String {
    let letters = wanted.chars().take(NAME_CHARS_MAX);
    let stem = String::from_iter(letters.map(|it| if it.is_alphanumeric() { it } else { '_' }));
    let taken = BTreeSet::from_iter(fields.iter().map(|field| field.name.to_lowercase()));
    let is_free = |name: &String| !name.is_empty() && !taken.contains(&name.to_lowercase());
    crate::naming::numbered(&stem).find(is_free).expect("there are more numbers than fields")
}
