//! The columns of a table, and their evolution.
//!
//! A field keeps its column for as long as its type fits, and the column is widened where Iceberg allows that. After
//! any other change the field gets a second column. No column is removed, so records of all versions may come in any
//! order.
//!
//! A field is found by its name. Protobuf's number finds only one that was plainly renamed: Connect numbers fields by
//! their position, so that after a dropped one the same number is another field's.

use std::collections::{BTreeMap, BTreeSet};

use crate::iceberg::schema::{Field, Schema, Type};
use vltava_schemas::typed::{Member, Scalar, Shape};

/// The most columns of a table, nested ones included.
const COLUMNS_MAX: i32 = 4_000;
const NAME_CHARS_MAX: usize = 200;
/// The end of the keys of a text of JSON. In one column, nobody could tell that from a plain text.
const AS_JSON: &str = " as JSON";
/// The key of a column that a version of its message has lacked. Its number may be given to another field.
const DROPPED: &str = "was dropped";

type Keys = BTreeSet<String>;

/// For the id of each column, the position of its value in the struct around it.
pub(crate) type Sources = BTreeMap<i32, usize>;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Layout {
    pub(crate) schema: Schema,
    pub(crate) last_id: i32,
    /// The [keys](Member::keys) of the fields that each column takes. The writer leaves other columns out of its files.
    pub(crate) keys: BTreeMap<i32, Keys>,
}

impl Layout {
    /// The layout that also has room for rows with these members.
    pub(crate) fn with(&self, members: &[Member]) -> Result<(Self, Sources), String> {
        let mut next = self.clone();
        let mut sources = Sources::new();
        let mut fields = std::mem::take(&mut next.schema.fields);
        next.place_all(&mut fields, members, &mut sources);
        next.schema.fields = fields;
        // A row with only the writer's struct must always fit.
        if members.len() > 1 && next.last_id > COLUMNS_MAX.max(self.last_id) {
            Err(format!("the table would have more than {COLUMNS_MAX} columns"))
        } else {
            Ok((next, sources))
        }
    }

    /// Whether files of both layouts have the same columns.
    pub(crate) fn has_columns_of(&self, other: &Self) -> bool {
        self.schema == other.schema && self.keys.keys().eq(other.keys.keys())
    }

    /// The column at a path with dots, and those that its field has got for other types or in other messages.
    pub(crate) fn find(&self, path: &str) -> Vec<&Field> {
        let mut found = Vec::new();
        let mut within = vec![&self.schema.fields[..]];
        for name in path.split('.') {
            let is_its_key =
                |key: &String| key.trim_end_matches(AS_JSON).rsplit('.').next() == Some(name);
            let is_meant = |it: &&Field| {
                it.name.eq_ignore_ascii_case(name)
                    || self.keys.get(&it.id).is_some_and(|keys| keys.iter().any(is_its_key))
            };
            found = within.into_iter().flatten().filter(is_meant).collect();
            within = found.iter().map(|it: &&Field| it.kind.fields()).collect();
        }
        found
    }

    /// For each member, the place of its column among `fields`, if it has one.
    fn assign(&self, fields: &[Field], members: &[Member]) -> Vec<Option<usize>> {
        let none = Keys::new();
        let known = Vec::from_iter(fields.iter().map(|it| self.keys.get(&it.id).unwrap_or(&none)));
        let keys = Vec::from_iter(members.iter().map(keys_of));
        let numbers = Vec::from_iter(members.iter().map(number_key));
        let is_named = |one: usize, at: usize| members[one].name == fields[at].name;
        let has_key = |one: usize, at: usize| !known[at].is_disjoint(&keys[one]);
        let has_number =
            |one: usize, at: usize| numbers[one].as_ref().is_some_and(|it| known[at].contains(it));
        let claim = |places: &mut [Option<usize>], is_its: &dyn Fn(usize, usize) -> bool| {
            for (one, member) in members.iter().enumerate() {
                let is_free = |&at: &usize| {
                    is_its(one, at)
                        && fits(&fields[at].kind, &member.shape)
                        && !places.contains(&Some(at))
                };
                places[one] = places[one].or_else(|| (0..fields.len()).find(is_free));
            }
        };
        let mut places = vec![None; members.len()];
        claim(&mut places, &|one, at| {
            is_named(one, at) && (known[at].is_empty() || has_key(one, at))
        });
        claim(&mut places, &has_key);
        let Some((message, _)) = members.last().and_then(|it| it.number.as_ref()) else {
            return places;
        };
        // Release 0.3.0 has noted only numbers.
        let [by_number, by_name] = [' ', '.'].map(|it| format!("{message}{it}"));
        claim(&mut places, &|one, at| {
            let has = |start: &str| {
                known[at].iter().any(|key| {
                    key.starts_with(start) && key.ends_with(AS_JSON) == is_json(&members[one].shape)
                })
            };
            let is_second = fields[at]
                .name
                .rsplit_once('_')
                .is_some_and(|(stem, end)| stem == members[one].name && end.parse::<u16>().is_ok());
            (is_named(one, at) || (is_second && has_number(one, at)))
                && has(&by_number)
                && !has(&by_name)
        });
        let has_moved = |one: usize| {
            numbers[one].is_some() && places[one].is_some_and(|at| !has_number(one, at))
        };
        if !is_connects(message) && !(0..members.len()).any(has_moved) {
            let is_in_use =
                |at| (0..members.len()).any(|other| is_named(other, at) || has_key(other, at));
            claim(&mut places, &|one, at| {
                has_number(one, at) && !known[at].contains(DROPPED) && !is_in_use(at)
            });
        }
        places
    }

    fn place_all(&mut self, fields: &mut Vec<Field>, members: &[Member], sources: &mut Sources) {
        let places = self.assign(fields, members);
        if let Some((message, _)) = members.last().and_then(|it| it.number.as_ref()) {
            let start = format!("{message} ");
            for (_, field) in
                fields.iter().enumerate().filter(|(at, _)| !places.contains(&Some(*at)))
            {
                if let Some(keys) = self.keys.get_mut(&field.id)
                    && keys.iter().any(|key| key.starts_with(&start))
                {
                    keys.insert(DROPPED.to_owned());
                }
            }
        }
        for (position, member) in members.iter().enumerate() {
            let at = places[position].unwrap_or_else(|| {
                fields.push(Field {
                    id: self.next_id(),
                    name: free_name(fields, members, &member.name),
                    required: false,
                    kind: self.new_type(&member.shape),
                    others: Default::default(),
                });
                fields.len() - 1
            });
            sources.insert(fields[at].id, position);
            self.keys
                .entry(fields[at].id)
                .or_insert_with(|| Keys::from_iter(number_key(member)))
                .extend(keys_of(member));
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
            Shape::Meant(_, stored) => self.new_type(stored),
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

fn key_of(member: &Member, key: &str) -> String {
    format!("{key}{}", if is_json(&member.shape) { AS_JSON } else { "" })
}

fn keys_of(member: &Member) -> Keys {
    member.keys.iter().map(|key| key_of(member, key)).collect()
}

fn number_key(member: &Member) -> Option<String> {
    member.number.as_ref().map(|(message, number)| key_of(member, &format!("{message} {number}")))
}

/// Whether a message has a name that Connect's converter or Debezium gives.
fn is_connects(message: &str) -> bool {
    message.split('.').any(|it| ["Key", "Value"].contains(&it) || it.starts_with("ConnectDefault"))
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

/// Engines ignore the case of names, and take a dot for a step into a struct. A name that a member has as it is stays
/// free for that member.
fn free_name(fields: &[Field], members: &[Member], wanted: &str) -> String {
    let letters = wanted.chars().take(NAME_CHARS_MAX);
    let stem = String::from_iter(letters.map(|it| if it.is_alphanumeric() { it } else { '_' }));
    let taken = BTreeSet::from_iter(fields.iter().map(|field| field.name.to_lowercase()));
    let is_free = |name: &String| {
        let small = name.to_lowercase();
        let is_anothers = |it: &Member| it.name != wanted && (it.name == small || it.name == *name);
        !name.is_empty() && !taken.contains(&small) && !members.iter().any(is_anothers)
    };
    crate::naming::numbered(&stem).find(is_free).expect("there are more numbers than fields")
}
