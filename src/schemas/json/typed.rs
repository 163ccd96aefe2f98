//! The types of a JSON Schema, and its records, for the columns of a table.
//!
//! Only types count: a record is not validated. The properties that an open object does not declare go together into
//! one more member, as JSON. So does a value that may have several types.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::JsonSchema;
use super::model::{Additional, Criterion, Id, Kind, Object, Rules, Typed};
use crate::SchemaError;
use crate::decimal::Decimal;
use crate::document::{Fractions, Json, Reader, Token};
use crate::given::Name;
use crate::limits::Budget;
use crate::mismatch::{Mismatch, short};
use crate::repeats::keep_last;
use crate::typed::{Cell, Meaning, Member, Scalar, Shape, Walk};

/// The name of the member for undeclared properties, and its key.
const OTHER: &str = "_other";
const OTHER_KEY: &str = "other properties";

fn is_other(member: &Member) -> bool {
    member.name == OTHER && member.keys == [OTHER_KEY]
}

impl JsonSchema {
    pub(crate) fn shape(&self, has_meanings: bool) -> Result<Shape, SchemaError> {
        self.shape_of(self.root, &mut Walk::new(has_meanings))
    }

    /// Returns the type of the table column that holds values of the node `id`. A *meaning* is what
    /// a value stands for beyond its JSON type, such as a date or a decimal.
    fn shape_of(&self, id: Id, walk: &mut Walk<Id>) -> Result<Shape, SchemaError> {
        // The node has the values of an `enum` or a `const` as JSON texts, so a string begins with
        // a quote.
        let is_text = |key: &String| key.starts_with('"') || key == "null";
        let meaning = if walk.has_meanings { self.nodes[self.follow(id)].meaning } else { None };
        // A decimal is a number or base64, and a double would lose digits. So it is read as JSON.
        if let Some(decimal @ (Meaning::Decimal(Some(_)) | Meaning::WideDecimal(_))) = meaning {
            return Ok(Shape::Meant(decimal, Shape::Json.into()));
        }

        // `enter` gives a column of JSON texts if the node contains itself or lies too deep.
        let stored = walk.enter(self.follow(id), |walk| match self.kind(id) {
            Kind::Typed(typed) => self.typed_shape(typed, walk),
            Kind::Enum(keys) if keys.iter().all(is_text) => Ok(Shape::Scalar(Scalar::String)),
            Kind::Const(key) if is_text(key) => Ok(Shape::Scalar(Scalar::String)),
            Kind::Combined(criterion, branches) => {
                let non_null = branches.iter().filter(|branch| {
                    !matches!(self.kind(branch.id), Kind::Typed(Typed { rules: Rules::Null, .. }))
                });
                let shapes = non_null.map(|branch| self.shape_of(branch.id, walk));
                Ok(combined(*criterion, shapes.collect::<Result<_, _>>()?))
            }
            _ => Ok(Shape::Json),
        })?;

        // A `format` such as `date-time` gives the meaning `Instant(1)`, and is made for strings.
        // On a number it does not tell the unit, so the meaning is dropped.
        let has_no_unit =
            meaning == Some(Meaning::Instant(1)) && stored != Shape::Scalar(Scalar::String);
        Ok(walk.with_meaning(if has_no_unit { None } else { meaning }, stored))
    }

    fn typed_shape(&self, typed: &Typed, walk: &mut Walk<Id>) -> Result<Shape, SchemaError> {
        Ok(match &typed.rules {
            Rules::Object(object) => self.object_shape(object, walk)?,
            _ if !typed.is_demanded => Shape::Json,
            Rules::Null => Shape::Json,
            Rules::Boolean => Shape::Scalar(Scalar::Boolean),
            Rules::String { .. } => Shape::Scalar(Scalar::String),
            Rules::Number { is_integer: true, .. } => Shape::Scalar(Scalar::Long),
            Rules::Number { .. } => Shape::Scalar(Scalar::Double),
            Rules::Array(array) => match array.items {
                Some(id) if array.tuple.is_none() => Shape::List(self.shape_of(id, walk)?.into()),
                _ => Shape::Json,
            },
        })
    }

    /// The members of a struct are sorted by name, but the one for other properties comes last.
    fn object_shape(&self, object: &Object, walk: &mut Walk<Id>) -> Result<Shape, SchemaError> {
        let rest = object.patterns.is_empty().then_some(object.rest.additional);
        if object.properties.is_empty() {
            let Some(Additional::Schema(id)) = rest else { return Ok(Shape::Json) };
            return Ok(Shape::Map(Scalar::String, self.shape_of(id, walk)?.into()));
        }
        let mut members = Vec::new();
        for (name, id) in &object.properties {
            members.push(Member::named(name, self.shape_of(*id, walk)?));
        }
        if rest != Some(Additional::False) {
            members
                .push(Member { name: OTHER.to_owned(), ..Member::named(OTHER_KEY, Shape::Json) });
        }
        Ok(Shape::Struct(members))
    }
}

/// Returns the shape for the branches of `allOf`, `anyOf` or `oneOf`: their common shape, or for an
/// `allOf` of structs their merged members, or else JSON.
fn combined(criterion: Criterion, mut shapes: Vec<Shape>) -> Shape {
    shapes.retain(|shape| criterion != Criterion::All || *shape != Shape::Json);
    shapes.dedup();
    if shapes.len() == 1 {
        return shapes.remove(0);
    }

    let mut merged = BTreeMap::new();
    for shape in shapes {
        let (Criterion::All, Shape::Struct(members)) = (criterion, shape) else {
            return Shape::Json;
        };
        for member in members {
            merged.entry((is_other(&member), member.name.clone())).or_insert(member);
        }
    }
    Shape::Struct(merged.into_values().collect())
}

/// Decodes a payload. A value within it that does not fit its type becomes null, and the text then
/// names the first such value.
pub(crate) fn cell<'a>(
    shape: &Shape,
    payload: &'a [u8],
) -> Result<(Cell<'a>, Option<String>), SchemaError> {
    let mut converter = Converter { budget: Budget::for_payload(payload.len()), flaw: None };
    let cell =
        Reader::of_payload(payload)?.whole(|reader| Ok(converter.fitting(shape, reader, 0)?))??;
    Ok((cell, converter.flaw))
}

/// Converts the JSON of one payload to cells.
struct Converter {
    budget: Budget,
    /// The first reason why the cell lacks a part of the payload.
    flaw: Option<String>,
}

impl Converter {
    /// Converts the next value like [`Self::convert`], and consumes it even if it does not fit its
    /// shape. That is the inner error. The outer one is for a payload that cannot be read.
    fn fitting<'a>(
        &mut self,
        shape: &Shape,
        reader: &mut Reader<'a>,
        depth: usize,
    ) -> Result<Result<Cell<'a>, Mismatch>, Mismatch> {
        let start = reader.clone();
        match self.convert(shape, reader, depth) {
            Ok(cell) => Ok(Ok(cell)),
            Err(error) if error.is_fatal() => Err(error),
            Err(error) => {
                // If the error was one of the syntax, it comes again.
                *reader = start;
                reader.tree(depth)?;
                Ok(Err(error))
            }
        }
    }

    /// Converts the next value, which is nested `depth` levels deep, to a cell of the given `shape`.
    /// Null fits every shape.
    fn convert<'a>(
        &mut self,
        shape: &Shape,
        reader: &mut Reader<'a>,
        depth: usize,
    ) -> Result<Cell<'a>, Mismatch> {
        if *shape == Shape::Json {
            return Ok(json_cell(&reader.tree(depth)?));
        }
        let wrong =
            || Mismatch::new("the value has another type than in the schema, or is too large");
        Ok(match (shape, reader.token(depth)?) {
            (_, Token::Null) => Cell::Null,
            (Shape::Scalar(Scalar::Boolean), Token::Bool(value)) => Cell::Long(value.into()),
            (Shape::Scalar(Scalar::String), Token::String(text)) => text_cell(text),
            (Shape::Scalar(Scalar::Long), Token::Number(text)) => {
                // JSON Schema counts `1.0` and `1e3` as integers too.
                let number = text
                    .parse()
                    .ok()
                    .or_else(|| Decimal::parse(text)?.unscaled(0)?.try_into().ok());
                Cell::Long(number.ok_or_else(wrong)?)
            }
            (Shape::Scalar(Scalar::Double), Token::Number(text)) => Cell::Double(
                text.parse().ok().filter(|number: &f64| number.is_finite()).ok_or_else(wrong)?,
            ),
            // JSON has no such numbers, so Java writes them as texts.
            (Shape::Scalar(Scalar::Double), Token::String(text)) => match &*text {
                "NaN" => Cell::Double(f64::NAN),
                "Infinity" => Cell::Double(f64::INFINITY),
                "-Infinity" => Cell::Double(f64::NEG_INFINITY),
                _ => return Err(wrong()),
            },
            (Shape::List(element), Token::Array) => {
                let mut items = Vec::new();
                while reader.has_element()? {
                    items.push(self.convert(element, reader, depth + 1)?);
                }
                Cell::Items(items)
            }
            (Shape::Map(_, shape), Token::Object) => {
                let mut entries = Vec::new();
                while let Some(key) = reader.next_name()? {
                    entries.push((Name(key), self.convert(shape, reader, depth + 1)?));
                }
                // The cell of a map has its keys and values in turns.
                let entries = keep_last(entries).into_iter();
                Cell::Items(
                    entries.flat_map(|(Name(key), value)| [text_cell(key), value]).collect(),
                )
            }
            (Shape::Struct(members), Token::Object) => self.object(members, reader, depth + 1)?,
            _ => return Err(wrong()),
        })
    }

    /// Converts the members of an object to the cell of a struct. If the schema allows undeclared
    /// properties, the struct has an extra last member (`is_other`), which takes them all as one JSON
    /// text. Otherwise they are left out. The declared members are sorted by name.
    fn object<'a>(
        &mut self,
        members: &[Member],
        reader: &mut Reader<'a>,
        depth: usize,
    ) -> Result<Cell<'a>, Mismatch> {
        self.budget.spend(size_of::<Cell<'_>>() * members.len())?;
        let is_open = members.last().is_some_and(is_other);
        let declared = if is_open { &members[..members.len() - 1] } else { members };

        let mut items = vec![Cell::Null; members.len()];
        let mut others = Vec::new();
        while let Some(name) = reader.next_name()? {
            // Most names differ in their first bytes, which a loop compares sooner than a call of `memcmp`.
            let Ok(index) =
                declared.binary_search_by(|member| member.name.bytes().cmp(name.bytes()))
            else {
                let value = reader.tree(depth)?;
                if is_open {
                    others.push((name.into_owned(), value));
                } else {
                    self.leave_out(&name, Mismatch::new("the schema has no such property"));
                }
                continue;
            };
            let cell = self
                .fitting(&declared[index].shape, reader, depth)
                .map_err(|error| error.within(&name))?;
            items[index] = cell.unwrap_or_else(|why| {
                self.leave_out(&name, why);
                Cell::Null
            });
        }

        if !others.is_empty() {
            items[declared.len()] = json_cell(&Json::Object(keep_last(others)));
        }
        Ok(Cell::Items(items))
    }

    /// Notes why the property `name` is missing from the cell.
    fn leave_out(&mut self, name: &str, why: Mismatch) {
        self.flaw.get_or_insert_with(|| {
            format!("{} is left out: {}", short(name), SchemaError::from(why).message)
        });
    }
}

fn text_cell(text: Cow<'_, str>) -> Cell<'_> {
    Cell::Bytes(match text {
        Cow::Borrowed(text) => text.as_bytes().into(),
        Cow::Owned(text) => text.into_bytes().into(),
    })
}

/// The cell for a column of JSON texts.
fn json_cell(json: &Json) -> Cell<'static> {
    if *json == Json::Null { Cell::Null } else { text_cell(json.print(Fractions::Spelled).into()) }
}
