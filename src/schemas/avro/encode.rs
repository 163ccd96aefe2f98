//! From JSON to Avro's binary encoding.
//!
//! Avro's JSON encoding is taken as Java takes it. Where Java refuses, this also takes a branch of a union without its
//! wrapper, a logical type in its readable form, and a record without the fields that have defaults.

use super::{AvroSchema, Field, Id, Kind, Primitive, Record, Type};
use crate::SchemaError;
use crate::framing::{read_zigzag, write_zigzag};
use crate::given::{Given, Member};
use crate::limits::{Budget, VALUE_DEPTH_MAX};
use crate::mismatch::{Mismatch, short};
use crate::spelling::Rounded;

/// Appends the binary encoding of `value` to `out`. `rounded` has the numbers that lost digits when
/// the JSON was parsed, which a decimal must refuse.
pub(super) fn encode(
    schema: &AvroSchema,
    value: &Given<'_>,
    rounded: &Rounded,
    out: &mut Vec<u8>,
) -> Result<(), SchemaError> {
    let start = out.len();
    let budget = Budget::for_payload(usize::MAX);
    let mut encoder =
        Encoder { types: &schema.types, rounded, out, budget, is_in_schema_default: false };
    encoder.value(schema.root, value, 0)?;
    if schema.is_bare_bytes() {
        // Remove the length, as Confluent's serializers do.
        let mut bytes = &out[start..];
        read_zigzag(&mut bytes);
        let end = out.len() - bytes.len();
        out.drain(start..end);
    }
    Ok(())
}

struct Encoder<'a> {
    types: &'a [Type],
    rounded: &'a Rounded,
    out: &'a mut Vec<u8>,
    /// The work budget, which also pays for union branches that were tried in vain.
    budget: Budget,
    /// Whether the value is a default, which has no union wrappers and may have fields that its record lacks.
    is_in_schema_default: bool,
}

fn expected(value_type: &Type, value: &Given<'_>) -> Mismatch {
    let readable =
        if value_type.logical.is_some() { " or a valid text of its logical type" } else { "" };
    Mismatch::new(format!(
        "expected {}{readable}, found {}",
        short(value_type.label()),
        value.kind()
    ))
}

impl Encoder<'_> {
    fn spend(&mut self, bytes: usize) -> Result<(), Mismatch> {
        self.budget.spend(bytes).map_err(|_| {
            Mismatch::fatal("the value is too large, or fits too many branches of unions")
        })
    }

    /// Encodes `value` as the type `id`. `depth` is the level at which it is nested. An error gets
    /// the path to the faulty value, to which `within` adds one index or key at each level.
    fn value(&mut self, id: Id, value: &Given<'_>, depth: usize) -> Result<(), Mismatch> {
        // Unions can have one value encoded many times over, so all work is charged to a budget.
        self.spend(32 + value.as_str().map_or(0, str::len))?;
        if depth > VALUE_DEPTH_MAX {
            return Err(Mismatch::fatal(format!(
                "the value is nested too deeply: more than {VALUE_DEPTH_MAX} levels"
            )));
        }

        let types = self.types;
        match (&types[id].kind, value) {
            (Kind::Union(branches), _) => self.union(branches, value, depth),
            (Kind::Record(record), Given::Object(values)) => self.record(record, values, depth + 1),
            // An array or a map is written as one block, and then the count 0 that ends it.
            (Kind::Array(id), Given::Array(items)) => {
                self.begin_block(items.len());
                for (index, item) in items.iter().enumerate() {
                    let result = self.value(*id, item, depth + 1);
                    result.map_err(|error| error.within(&index.to_string()))?;
                }
                self.out.push(0);
                Ok(())
            }
            (Kind::Map(id), Given::Object(values)) => {
                self.begin_block(values.len());
                for (key, value) in values {
                    self.spend(key.len())?;
                    self.write_with_length(key.as_bytes());
                    self.value(*id, value, depth + 1).map_err(|error| error.within(key))?;
                }
                self.out.push(0);
                Ok(())
            }
            _ => self.scalar(&types[id], value),
        }
    }

    /// Encodes `value` as a primitive, a fixed or an enum type. Any other type is a mismatch.
    fn scalar(&mut self, value_type: &Type, value: &Given<'_>) -> Result<(), Mismatch> {
        let wrong_type = || expected(value_type, value);
        match (&value_type.kind, value) {
            (Kind::Primitive(Primitive::Null), Given::Null) => {}
            (Kind::Primitive(Primitive::Boolean), Given::Bool(value)) => {
                self.out.push((*value).into())
            }
            (Kind::Primitive(Primitive::Int | Primitive::Long), _) => {
                // A date or a time may also be given as a text.
                let number = integer(value)
                    .or_else(|| value_type.logical?.read_number(value.as_str()?))
                    .ok_or_else(wrong_type)?;
                if value_type.is(Primitive::Int) && i32::try_from(number).is_err() {
                    return Err(Mismatch::new("the number is too large for an int"));
                }
                write_zigzag(number, self.out);
            }
            (Kind::Primitive(Primitive::Float), _) => {
                let number = value.as_double().ok_or_else(wrong_type)?;
                if number.is_finite() && (number as f32).is_infinite() {
                    return Err(Mismatch::new("the number is too large for a float"));
                }
                self.out.extend((number as f32).to_le_bytes());
            }
            (Kind::Primitive(Primitive::Double), _) => {
                self.out.extend(value.as_double().ok_or_else(wrong_type)?.to_le_bytes());
            }
            (Kind::Primitive(Primitive::String), Given::String(text)) => {
                self.write_with_length(text.as_bytes())
            }
            (Kind::Primitive(Primitive::Bytes), _) => {
                self.write_with_length(&self.bytes(value_type, value, None)?)
            }
            (Kind::Fixed(size), _) => {
                self.spend(*size)?;
                let bytes = self.bytes(value_type, value, Some(*size))?;
                if bytes.len() != *size {
                    return Err(Mismatch::new(format!(
                        "expected {size} bytes, found {}",
                        bytes.len()
                    )));
                }
                self.out.extend(bytes);
            }
            (Kind::Enum(symbols), Given::String(symbol)) => {
                let position = symbols.positions.get(&**symbol).ok_or_else(|| {
                    Mismatch::new(format!(
                        "\"{}\" is not a symbol of {}",
                        short(symbol),
                        short(value_type.label())
                    ))
                })?;
                write_zigzag(*position as i64, self.out);
            }
            _ => return Err(wrong_type()),
        }
        Ok(())
    }

    /// Converts a value of the type `bytes` or of a fixed type with `size`: from the readable form
    /// of its logical type, or else from a string with one character for each byte.
    fn bytes(
        &self,
        value_type: &Type,
        value: &Given<'_>,
        size: Option<usize>,
    ) -> Result<Vec<u8>, Mismatch> {
        if let Some(logical) = value_type.logical
            && !self.is_in_schema_default
            && let Some(bytes) =
                logical.read_bytes(value, size, self.rounded).map_err(Mismatch::new)?
        {
            return Ok(bytes);
        }
        let text = value.as_str().ok_or_else(|| expected(value_type, value))?;
        let bytes: Result<_, _> = text.chars().map(u8::try_from).collect();
        bytes.map_err(|_| Mismatch::new("bytes are written as characters from \\u0000 to \\u00ff"))
    }

    /// Encodes the fields of a record in the schema's order. Missing fields take their defaults.
    fn record(
        &mut self,
        record: &Record,
        members: &[Member<'_>],
        depth: usize,
    ) -> Result<(), Mismatch> {
        // Usually the members are the fields, in their order.
        let is_in_order = members
            .iter()
            .map(|(name, _)| &**name)
            .eq(record.fields.iter().map(|field| &*field.name));
        let reordered = if is_in_order { None } else { Some(self.by_position(record, members)?) };

        for (position, field) in record.fields.iter().enumerate() {
            self.spend(8 + field.name.len() / 8)?;
            let value = reordered
                .as_ref()
                .map_or_else(|| Some(&members[position].1), |values| values[position]);
            match value {
                Some(value) => {
                    self.value(field.id, value, depth).map_err(|error| error.within(&field.name))?
                }
                None => self.default(field, depth)?,
            }
        }
        Ok(())
    }

    /// The value that `members` give to each field of `record`.
    fn by_position<'v>(
        &mut self,
        record: &Record,
        members: &'v [Member<'v>],
    ) -> Result<Vec<Option<&'v Given<'v>>>, Mismatch> {
        self.spend(record.fields.len())?;
        let mut values = vec![None; record.fields.len()];
        for (name, value) in members {
            self.spend(8 + name.len())?;
            match record.positions.get(&**name) {
                Some(position) => values[*position] = Some(value),
                None if self.is_in_schema_default => {}
                None => {
                    return Err(Mismatch::new(format!(
                        "the schema has no field \"{}\"",
                        short(name)
                    )));
                }
            }
        }
        Ok(values)
    }

    fn default(&mut self, field: &Field, depth: usize) -> Result<(), Mismatch> {
        let Some(default) = &field.default else {
            let name = short(&field.name);
            return Err(Mismatch::new(format!(
                "the field \"{name}\" is missing and has no default"
            )));
        };
        self.spend(default.size())?;
        let outer = std::mem::replace(&mut self.is_in_schema_default, true);
        let result = self.value(field.id, &Given::from(&default.clone().into_value()), depth);
        self.is_in_schema_default = outer;
        result.map_err(|error| error.within(&field.name))
    }

    /// Encodes a value of a union: the index of a branch, then the value. Tries first the branch
    /// that a wrapper such as `{"int": 1}` names, and then the value as it is with each branch in
    /// turn.
    fn union(&mut self, branches: &[Id], value: &Given<'_>, depth: usize) -> Result<(), Mismatch> {
        let types = self.types;
        // An object with one key is a wrapper if that key names a branch. A default from the schema
        // never has a wrapper.
        let only_entry = match value {
            Given::Object(entries) if entries.len() == 1 && !self.is_in_schema_default => {
                entries.first()
            }
            _ => None,
        };
        // Charge the work budget for going through the branches and comparing their names.
        self.spend(branches.len() * (2 + only_entry.map_or(0, |(label, _)| label.len() / 32)))?;
        let wrapped_attempt = only_entry.and_then(|(label, inner)| {
            let position = branches.iter().position(|id| types[*id].label() == &**label)?;
            Some((position, inner))
        });

        // Float branches are tried last: a float would round a number that a later branch keeps
        // exactly. A default keeps the schema's order.
        let (floats, others): (Vec<_>, Vec<_>) = (0..branches.len()).partition(|&position| {
            !self.is_in_schema_default && types[branches[position]].is(Primitive::Float)
        });
        let unwrapped_attempts = others.into_iter().chain(floats).map(|position| (position, value));

        // Encode each attempt straight into the output, and take it back if it fails.
        let start = self.out.len();
        let mut likeliest_error = None::<Mismatch>;
        for (attempt, (position, value)) in
            wrapped_attempt.into_iter().chain(unwrapped_attempts).enumerate()
        {
            write_zigzag(position as i64, self.out);
            let Err(error) = self.value(branches[position], value, depth) else { return Ok(()) };
            self.out.truncate(start);
            // A limit of work or depth was reached, so no other branch is tried.
            if error.is_fatal() {
                return Err(error);
            }

            // Keep the error of the branch that the user most likely meant: the only one besides
            // null, the one that the wrapper names, or one that failed only further inside the
            // value.
            let is_only_non_null =
                branches.len() == 2 && types[branches[1 - position]].is(Primitive::Null);
            let is_named_by_wrapper = attempt == 0 && wrapped_attempt.is_some();
            let is_meant = is_only_non_null || is_named_by_wrapper || error.depth() > 0;
            if is_meant && likeliest_error.is_none() {
                likeliest_error = Some(error);
            }
        }
        Err(likeliest_error.unwrap_or_else(|| self.no_branch(branches, value)))
    }

    fn no_branch(&self, branches: &[Id], value: &Given<'_>) -> Mismatch {
        let labels: Vec<_> =
            branches.iter().take(10).map(|id| short(self.types[*id].label())).collect();
        Mismatch::new(format!(
            "{} fits no branch of the union: {}",
            value.kind(),
            labels.join(", ")
        ))
    }

    fn begin_block(&mut self, count: usize) {
        if count > 0 {
            write_zigzag(count as i64, self.out);
        }
    }

    fn write_with_length(&mut self, bytes: &[u8]) {
        write_zigzag(bytes.len() as i64, self.out);
        self.out.extend(bytes);
    }
}

/// The value as an integer. `1.0` counts too, as long as a double holds it exactly.
fn integer(value: &Given<'_>) -> Option<i64> {
    let value = value.as_number()?;
    if let Some(number) = value.as_i64() {
        return Some(number);
    }
    let number = value.as_f64()?;
    let is_whole = number.fract() == 0.0 && number.abs() < 2_f64.powi(53);
    is_whole.then_some(number as i64)
}
