//! An application's types, apart from any format, and their random changes.
//!
//! A type is known by its index and a field by its number, whatever they are called. So the model knows which values
//! are secret without comparing schemas.

use std::collections::BTreeSet;

use vltava_schemas::Format;

/// The types below this index are records of the topic's own schema. The first is the record of Avro and JSON.
pub(super) const LOCAL: usize = 4;
/// A type without fields: a fixed, an enum or a string. It and the record before it may have subjects of their own.
pub(super) const LEAF: usize = LOCAL + 1;

pub(super) struct Dice(pub(super) u64);

impl Dice {
    pub(super) fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let wide = u128::from(self.0) * u128::from(self.0 ^ 0xe703_7ed1_a0b4_28db);
        ((wide >> 64) as u64 ^ wide as u64) as usize % end
    }

    pub(super) fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }

    pub(super) fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())]
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Shape {
    One,
    Optional,
    List,
    Map,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Tag {
    Inline,
    /// A path with the names of the type and the field.
    Path,
    /// A path for all fields of this name.
    Wildcard,
}

#[derive(Clone)]
pub(super) struct Field {
    pub(super) number: usize,
    /// The name, then the former ones.
    pub(super) names: Vec<String>,
    /// None for a string.
    pub(super) holds: Option<usize>,
    pub(super) shape: Shape,
    pub(super) tag: Option<Tag>,
}

#[derive(Clone, Default)]
pub(super) struct Type {
    /// The full name, then the former ones.
    pub(super) names: Vec<String>,
    pub(super) fields: Vec<Field>,
    pub(super) is_tagged: bool,
    numbers: usize,
}

#[derive(Clone)]
pub(super) struct Model {
    pub(super) format: Format,
    pub(super) types: Vec<Type>,
    /// The local types that are declared, in their order.
    pub(super) order: Vec<usize>,
    pub(super) has_references: bool,
    /// Protobuf: whether the messages are declared in another one, behind a map.
    pub(super) is_nested: bool,
    /// JSON: the pointer to the definitions, and whether objects refuse other properties.
    pub(super) folder: &'static str,
    pub(super) is_closed: bool,
}

impl Model {
    pub(super) fn new(dice: &mut Dice) -> Self {
        let named = |at| Type { names: vec![format!("p.T{at}")], ..Type::default() };
        let folders = ["definitions", "$defs", "components/schemas", "definitions/All/properties"];
        let mut model = Self {
            format: dice.pick(&[Format::Avro, Format::Protobuf, Format::Json]),
            types: (0..=LEAF).map(named).collect(),
            order: (0..=dice.below(2)).collect(),
            has_references: dice.one_in(3),
            is_nested: dice.one_in(6),
            folder: dice.pick(&folders),
            is_closed: dice.one_in(2),
        };
        for owner in (0..LEAF).chain(0..LEAF).chain([0]) {
            model.add_field(owner, dice);
        }
        model
    }

    fn any_type(&self, dice: &mut Dice) -> usize {
        dice.pick(&[&self.order[..], &[LOCAL, LEAF]].concat())
    }

    fn add_field(&mut self, owner: usize, dice: &mut Dice) {
        let holds = (owner < LOCAL && dice.one_in(2)).then(|| self.any_type(dice));
        let shapes = [Shape::One, Shape::One, Shape::Optional, Shape::List, Shape::Map];
        // A recursive type needs a way to end.
        let shape = dice.pick(&shapes[if holds.is_some_and(|it| it <= owner) { 2 } else { 0 }..]);
        let this = &mut self.types[owner];
        this.numbers += 1;
        let number = this.numbers;
        let names = vec![format!("f{}", this.numbers)];
        let field = Field { number, names, holds, shape, tag: None };
        this.fields.insert(dice.below(this.fields.len() + 1), field);
    }

    pub(super) fn change(&mut self, dice: &mut Dice) {
        let owner = self.any_type(dice);
        let format = self.format;
        let this = &mut self.types[owner];
        let at = dice.below(this.fields.len().max(1));
        match dice.below(11) {
            0 => this.is_tagged ^= true,
            1 => {
                let moved = dice.below(LOCAL);
                self.order.retain(|it| *it != moved);
                self.order.insert(dice.below(self.order.len() + 1), moved);
            }
            2 if format == Format::Avro => {
                let count = this.names.len();
                let names = [format!("p{count}.T{owner}"), format!("p.T{owner}v{count}")];
                this.names.insert(0, names[dice.below(2)].clone());
            }
            _ if owner == LEAF => {}
            3 | 4 => self.add_field(owner, dice),
            5 if this.fields.len() > 1 => drop(this.fields.remove(at)),
            6 => this.fields.swap(0, at),
            7 if format != Format::Json => {
                let name = format!("{}r", this.fields[at].names[0]);
                this.fields[at].names.insert(0, name);
            }
            8 => this.fields.iter_mut().for_each(|field| field.tag = None),
            _ => {
                let path =
                    if format == Format::Json && owner > 0 { Tag::Inline } else { Tag::Path };
                this.fields[at].tag =
                    Some(dice.pick(&[Tag::Inline, Tag::Inline, path, Tag::Wildcard]));
            }
        }
    }
}

/// The oracle: everything that a registered version has tagged.
#[derive(Default)]
pub(super) struct Secrets {
    types: BTreeSet<usize>,
    fields: BTreeSet<(usize, usize)>,
    /// The fields that a path of JSON names: only in the outermost object.
    outermost: BTreeSet<usize>,
    wildcards: BTreeSet<String>,
    names: BTreeSet<(usize, usize, String)>,
}

impl Secrets {
    pub(super) fn note(&mut self, model: &Model, owner: usize) {
        self.types.extend(model.types[owner].is_tagged.then_some(owner));
        for field in &model.types[owner].fields {
            let stated = if model.format == Format::Avro { field.names.len() } else { 1 };
            let names = field.names[..stated].iter();
            self.names.extend(names.map(|name| (owner, field.number, name.clone())));
            match field.tag {
                Some(Tag::Wildcard) => self.wildcards.insert(field.names[0].clone()),
                Some(Tag::Path) if model.format == Format::Json => {
                    self.outermost.insert(field.number)
                }
                Some(_) => self.fields.insert((owner, field.number)),
                None => false,
            };
        }
    }

    pub(super) fn has(&self, owner: usize, field: &Field, depth: usize) -> bool {
        let is_called = |name: &String| self.names.contains(&(owner, field.number, name.clone()));
        self.types.contains(&owner)
            || field.holds.is_some_and(|held| self.types.contains(&held))
            || self.fields.contains(&(owner, field.number))
            || (depth == 0 && self.outermost.contains(&field.number))
            || self.wildcards.iter().any(is_called)
    }
}
