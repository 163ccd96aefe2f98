//! The columns of a table, and their evolution.
//!
//! A *member* is a field in the schema of the records, and a [`Field`] is a column of the Iceberg
//! table. Each column remembers *keys*: texts that identify the members which it has taken, such as
//! their names and Protobuf numbers.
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
/// The suffix of the keys of a field that is stored as JSON text. It keeps such a field out of a
/// column of plain texts, in which nobody could tell the two apart.
pub(super) const AS_JSON: &str = " as JSON";
/// The key that marks a column whose field was missing in a version of its Protobuf message. The
/// field's number may have been given to another field.
const DROPPED: &str = "was dropped";

/// The strings by which a column is recognized as that of a field.
pub(super) type Keys = BTreeSet<String>;

/// For the id of each column, the position of its value in the struct around it.
pub(crate) type Sources = BTreeMap<i32, usize>;

/// The schema of a table, and which fields of the records go into which of its columns.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Layout {
    pub(crate) schema: Schema,
    /// The highest id that a column has had.
    pub(crate) last_id: i32,
    /// The [keys](Member::keys) of the fields that each column takes. The writer leaves other columns out of its files.
    pub(crate) keys: BTreeMap<i32, Keys>,
}

impl Layout {
    /// Returns a layout that also has columns for rows with these members, and where in such a row
    /// each column finds its value.
    pub(crate) fn with(&self, members: &[Member]) -> Result<(Self, Sources), String> {
        let mut next = self.clone();
        let mut sources = Sources::new();
        let mut fields = std::mem::take(&mut next.schema.fields);
        next.give_columns(&mut fields, members, &mut sources);
        next.schema.fields = fields;

        // A row with only the writer's struct must always fit.
        if members.len() > 1 && next.last_id > COLUMNS_MAX.max(self.last_id) {
            return Err(format!("the table would have more than {COLUMNS_MAX} columns"));
        }
        Ok((next, sources))
    }

    /// Whether files of both layouts have the same columns.
    pub(crate) fn has_columns_of(&self, other: &Self) -> bool {
        self.schema == other.schema && self.keys.keys().eq(other.keys.keys())
    }

    /// Finds the column at a dotted `path`, and the further columns that the same field has got for
    /// other types or in other messages.
    pub(crate) fn find(&self, path: &str) -> Vec<&Field> {
        let mut matches: Vec<&Field> = Vec::new();
        let mut within = vec![&self.schema.fields[..]];
        for name in path.split('.') {
            let ends_with_name =
                |key: &String| key.trim_end_matches(AS_JSON).rsplit('.').next() == Some(name);
            matches = within
                .into_iter()
                .flatten()
                .filter(|field| {
                    field.name.eq_ignore_ascii_case(name)
                        || self
                            .keys
                            .get(&field.id)
                            .is_some_and(|keys| keys.iter().any(ends_with_name))
                })
                .collect();
            within = matches.iter().map(|field| field.kind.fields()).collect();
        }
        matches
    }

    /// Matches the `members` of a struct with its existing columns, the `fields`. Returns for each
    /// member the index of its column, or `None` if it needs a new one.
    ///
    /// The rules are tried in turn, from the most certain to the least. Each matches only members
    /// and columns that are still free, and whose types fit.
    fn assign(&self, fields: &[Field], members: &[Member]) -> Vec<Option<usize>> {
        let no_keys = Keys::new();
        let column_keys =
            Vec::from_iter(fields.iter().map(|field| self.keys.get(&field.id).unwrap_or(&no_keys)));
        let member_keys = Vec::from_iter(members.iter().map(keys_of));
        let numbers = Vec::from_iter(members.iter().map(number_key));

        // Each of these compares a member with a column, both given by their index.
        let has_name = |member: usize, column: usize| members[member].name == fields[column].name;
        let is_further = |member: usize, column: usize| {
            is_further_column(&fields[column].name, &members[member].name)
        };
        let has_key =
            |member: usize, column: usize| !column_keys[column].is_disjoint(&member_keys[member]);
        let has_number = |member: usize, column: usize| {
            numbers[member].as_ref().is_some_and(|number| column_keys[column].contains(number))
        };

        // First by the name, unless the column's keys show that it belongs to another member. Then
        // by the keys alone.
        let mut columns = vec![None; members.len()];
        match_free_columns(&mut columns, fields, members, |member, column| {
            has_name(member, column) && (column_keys[column].is_empty() || has_key(member, column))
        });
        match_free_columns(&mut columns, fields, members, has_key);

        // The other rules are only for Protobuf.
        let Some(message) = protobuf_message(members) else { return columns };

        // Next, the columns of release 0.3.0, by their names. For Protobuf a key is
        // `MESSAGE NUMBER` or `MESSAGE.NAME`, and that release has stored only the first kind.
        let number_prefix = format!("{message} ");
        let name_prefix = format!("{message}.");
        match_free_columns(&mut columns, fields, members, |member, column| {
            // A key counts only if the column and the member agree on whether they hold JSON text.
            let has_key_with = |prefix: &str| {
                column_keys[column].iter().any(|key| {
                    key.starts_with(prefix)
                        && key.ends_with(AS_JSON) == is_json(&members[member].shape)
                })
            };
            let has_only_old_keys = has_key_with(&number_prefix) && !has_key_with(&name_prefix);

            // The name of a further column differs from the field's, so it must have its number.
            let is_same_field = has_name(member, column)
                || (is_further(member, column) && has_number(member, column));
            has_only_old_keys && is_same_field
        });

        // Then the column that a field of the same name has in another message. A topic may have
        // several types of events, and a query for a field should find them all.
        match_free_columns(&mut columns, fields, members, |member, column| {
            let key_ending = key_of(&members[member], &format!(".{}", members[member].name));
            let has_namesake = column_keys[column].iter().any(|key| key.ends_with(&key_ending));
            // The writer's own members have no number.
            let is_of_message = numbers[member].is_some();
            is_of_message
                && has_namesake
                && (has_name(member, column) || is_further(member, column))
        });

        // Last, a renamed field is found by its number. That is safe only if the numbers are
        // stable: the message is not Connect's, and no matched field has a new number.
        let is_renumbered = (0..members.len()).any(|member| {
            numbers[member].is_some()
                && columns[member].is_some_and(|column| !has_number(member, column))
        });
        if !is_named_by_connect(message) && !is_renumbered {
            match_free_columns(&mut columns, fields, members, |member, column| {
                let was_dropped = column_keys[column].contains(DROPPED);
                let is_claimed_by = |other| has_name(other, column) || has_key(other, column);
                has_number(member, column) && !was_dropped && !(0..members.len()).any(is_claimed_by)
            });
        }
        columns
    }

    /// Gives each of the `members` of a struct a column among `fields`, which it adds or widens if
    /// necessary, at any depth. Notes in `sources`, for each column's id, the position of its
    /// member in the struct.
    fn give_columns(&mut self, fields: &mut Vec<Field>, members: &[Member], sources: &mut Sources) {
        let columns = self.assign(fields, members);

        // Mark the columns of this Protobuf message that this version has no field for, so that a
        // later field with the same number is not taken for a renamed one.
        if let Some(message) = protobuf_message(members) {
            let number_prefix = format!("{message} ");
            for (column, field) in fields.iter().enumerate() {
                if !columns.contains(&Some(column))
                    && let Some(keys) = self.keys.get_mut(&field.id)
                    && keys.iter().any(|key| key.starts_with(&number_prefix))
                {
                    keys.insert(DROPPED.to_owned());
                }
            }
        }

        for (position, member) in members.iter().enumerate() {
            let column = columns[position].unwrap_or_else(|| {
                fields.push(Field {
                    id: self.next_id(),
                    name: free_name(fields, members, &member.name),
                    required: false,
                    kind: self.new_type(&member.shape),
                    others: Default::default(),
                });
                fields.len() - 1
            });
            let field = &mut fields[column];
            sources.insert(field.id, position);
            remember(self.keys.entry(field.id).or_default(), member);
            self.extend_type(&mut field.kind, &member.shape, sources);
        }
    }

    /// Extends the type of a column, at any depth, so that it takes the values of `shape`.
    fn extend_type(&mut self, kind: &mut Type, shape: &Shape, sources: &mut Sources) {
        match (kind, shape) {
            (Type::Struct { fields }, Shape::Struct(members)) => {
                self.give_columns(fields, members, sources);
            }
            (Type::List { element: inner, .. }, Shape::List(shape))
            | (Type::Map { value: inner, .. }, Shape::Map(_, shape)) => {
                self.extend_type(inner, shape, sources);
            }
            (kind, Shape::Scalar(new)) if kind.scalar().is_some_and(|old| widens(old, *new)) => {
                *kind = Type::from_scalar(*new);
            }
            _ => {}
        }
    }

    /// The type of a new column for `shape`. Its structs are still empty, until
    /// [`Self::extend_type`] fills them.
    fn new_type(&mut self, shape: &Shape) -> Type {
        match shape {
            Shape::Scalar(scalar) => Type::from_scalar(*scalar),
            Shape::Json => Type::from_scalar(Scalar::String),
            Shape::Meant(_, stored) => self.new_type(stored),
            Shape::Struct(_) => Type::Struct { fields: Vec::new() },
            Shape::List(element) => Type::List {
                element_id: self.next_id(),
                element: self.new_type(element).into(),
                element_required: false,
            },
            Shape::Map(key, value) => Type::Map {
                key_id: self.next_id(),
                key: Type::from_scalar(*key).into(),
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

/// Gives each member that has no entry in `columns` yet the first free column that `matches` it and
/// can take its values. `matches` gets the index of the member and that of the column.
fn match_free_columns(
    columns: &mut [Option<usize>],
    fields: &[Field],
    members: &[Member],
    matches: impl Fn(usize, usize) -> bool,
) {
    for (index, member) in members.iter().enumerate() {
        if columns[index].is_none() {
            columns[index] = (0..fields.len()).find(|&column| {
                matches(index, column)
                    && fits(&fields[column].kind, &member.shape)
                    && !columns.contains(&Some(column))
            });
        }
    }
}

/// The name of the Protobuf message whose fields are the `members`, if they are from one. It asks
/// the last member, because in a row the writer's own columns come first.
fn protobuf_message(members: &[Member]) -> Option<&str> {
    let (message, _) = members.last()?.number.as_ref()?;
    Some(message)
}

fn key_of(member: &Member, key: &str) -> String {
    format!("{key}{}", if is_json(&member.shape) { AS_JSON } else { "" })
}

fn keys_of(member: &Member) -> Keys {
    member.keys.iter().map(|key| key_of(member, key)).collect()
}

/// The key for the number of a Protobuf field.
fn number_key(member: &Member) -> Option<String> {
    member.number.as_ref().map(|(message, number)| key_of(member, &format!("{message} {number}")))
}

/// Adds a member to the `keys` of its column. Of each Protobuf message, a column remembers only the
/// first number, so that a later change of the number shows.
fn remember(keys: &mut Keys, member: &Member) {
    if let Some((message, _)) = &member.number {
        let number_prefix = format!("{message} ");
        if !keys.iter().any(|key| key.starts_with(&number_prefix)) {
            keys.extend(number_key(member));
        }
    }
    keys.extend(keys_of(member));
}

/// Whether a column is one such as `price_2`, which the field `price` gets when its type changes.
pub(super) fn is_further_column(column: &str, field: &str) -> bool {
    column.rsplit_once('_').is_some_and(|(stem, end)| stem == field && end.parse::<u16>().is_ok())
}

/// Whether a message has a name that Connect's converter or Debezium gives.
fn is_named_by_connect(message: &str) -> bool {
    message
        .split('.')
        .any(|part| ["Key", "Value"].contains(&part) || part.starts_with("ConnectDefault"))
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

/// Whether Iceberg allows a column to change from the type `old` to the wider type `new`.
const fn widens(old: Scalar, new: Scalar) -> bool {
    match (old, new) {
        (Scalar::Int, Scalar::Long) | (Scalar::Float, Scalar::Double) => true,
        (Scalar::Decimal(few, scale), Scalar::Decimal(more, same)) => few < more && scale == same,
        _ => false,
    }
}

/// Chooses the name of a new column beside `fields`, as close to `wanted` as possible.
///
/// Engines ignore the case of names, and take a dot for a step into a struct. A name that another
/// of the `members` has as it is stays free for that member.
pub(super) fn free_name(fields: &[Field], members: &[Member], wanted: &str) -> String {
    let letters = wanted.chars().take(NAME_CHARS_MAX);
    let stem = String::from_iter(letters.map(|c| if c.is_alphanumeric() { c } else { '_' }));
    let taken = BTreeSet::from_iter(fields.iter().map(|field| field.name.to_lowercase()));
    let is_free = |name: &String| {
        let lowercase = name.to_lowercase();
        let is_reserved = members.iter().any(|member| {
            member.name != wanted && (member.name == lowercase || member.name == *name)
        });
        !name.is_empty() && !taken.contains(&lowercase) && !is_reserved
    };
    crate::naming::numbered(&stem).find(is_free).expect("there are more numbers than fields")
}
